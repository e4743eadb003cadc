//! Users of a real hub over TLS, while its certificate is renewed.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use adc::server::{LiveSettings, Metrics, Options, Tls, serve};
use adc_core::state::AdcState;
use data_encoding::BASE32_NOPAD;
use operator_api::config::AdcSettings;
use prometheus::Registry;
use replication::{Durability, Node, NodeOptions, Shutdown, Timing};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tokio::sync::watch;
use uuid::Uuid;

/// Timeout of every wait. It is generous enough for any machine.
const TIMEOUT: Duration = Duration::from_secs(120);

fn options(socket: std::net::TcpListener, tls: Tls) -> Options {
    let mut settings = AdcSettings::at(socket.local_addr().unwrap(), None);
    (settings.hub.name, settings.limits.threads) = ("A Hub".to_owned(), 1);
    settings.limits.keep_alive_seconds = TIMEOUT.as_secs().try_into().unwrap();
    let live = LiveSettings::new(&settings, Some(tls), Vec::new()).unwrap();
    Options {
        listen: socket.local_addr().unwrap(),
        socket: Some(socket),
        live: watch::channel(Arc::new(live)).1,
        own_certificate: watch::Sender::new(None),
        configure: None,
        vault: None,
        metrics: Metrics::register(&Registry::new()).unwrap(),
    }
}

fn node_options(directory: &Path) -> NodeOptions {
    NodeOptions {
        name: "adc-0".to_owned(),
        data_dir: directory.join("data"),
        peer_listen: ([127, 0, 0, 1], 0).into(),
        peer_advertise: "127.0.0.1:1".to_owned(),
        admin_advertise: "127.0.0.1:2".to_owned(),
        timing: Timing::Lan,
        durability: Durability::Relaxed,
        tls: None,
        restore: None,
    }
}

/// Writes a new certificate and its key.
fn renew(directory: &Path) -> CertificateDer<'static> {
    let made = rcgen::generate_simple_self_signed(["hub.test".to_owned()]).unwrap();
    fs::write(directory.join("key.pem"), made.signing_key.serialize_pem()).unwrap();
    fs::write(directory.join("cert.pem"), made.cert.pem()).unwrap();
    made.cert.der().clone()
}

fn keyprint(certificate: &CertificateDer<'_>) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, certificate);
    format!("SHA256/{}", BASE32_NOPAD.encode(digest.as_ref()))
}

struct User(StreamOwned<ClientConnection, TcpStream>);

impl User {
    /// Connects, if the hub shows this certificate.
    fn connect(hub: SocketAddr, certificate: &CertificateDer<'static>) -> io::Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let name = ServerName::try_from("hub.test").unwrap();
        let mut stream = TcpStream::connect(hub)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut connection = ClientConnection::new(config.into(), name).unwrap();
        connection.complete_io(&mut stream)?;
        Ok(Self(StreamOwned::new(connection, stream)))
    }

    /// Begins to log in, and is given a SID.
    fn speaks(&mut self) {
        self.0.write_all(b"HSUP ADBASE ADTIGR\n").unwrap();
        let mut said = Vec::new();
        while !said.windows(6).any(|line| line == b"\nISID ") {
            let mut piece = [0; 1024];
            let length = self.0.read(&mut piece).unwrap();
            assert!(length > 0, "closed after {:?}", String::from_utf8_lossy(&said));
            said.extend_from_slice(&piece[..length]);
        }
    }
}

async fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    let waiting = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(TIMEOUT, waiting).await;
    waited.unwrap_or_else(|_| panic!("{what} did not happen within {TIMEOUT:?}"));
}

#[tokio::test]
async fn renewed_certificate_serves_new_users_and_a_broken_one_is_ignored() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let first = renew(directory);
    let tls = Tls::read(&directory.join("cert.pem"), &directory.join("key.pem")).unwrap();
    let (node, replica) = Node::start::<AdcState>(node_options(directory)).await.unwrap();
    node.initialize(Uuid::new_v4()).await.unwrap();
    let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let hub = socket.local_addr().unwrap();
    let until = Shutdown::new();
    let (options, stop) = (options(socket, tls.clone()), until.clone());
    let service = std::thread::spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().unwrap();
        runtime.block_on(serve(options, replica, stop))
    });
    let mut early = User::connect(hub, &first).unwrap();
    assert_eq!(tls.keyprint(), keyprint(&first));

    let second = renew(directory);
    eventually("the new certificate", || tls.keyprint() == keyprint(&second)).await;
    User::connect(hub, &second).unwrap().speaks();
    assert!(User::connect(hub, &first).is_err());
    early.speaks();
    eventually("good health", || node.health().alarm().is_none()).await;

    fs::write(directory.join("cert.pem"), "oops").unwrap();
    eventually("an alarm", || node.health().alarm().is_some()).await;
    let alarm = node.health().alarm().unwrap();
    assert!(alarm.contains("cert.pem") && !node.health().is_down(), "{alarm}");
    User::connect(hub, &second).unwrap().speaks();
    let third = renew(directory);
    eventually("good health", || node.health().alarm().is_none()).await;
    assert_eq!(tls.keyprint(), keyprint(&third));

    until.request();
    service.join().unwrap().unwrap();
    node.stop().await;
}
