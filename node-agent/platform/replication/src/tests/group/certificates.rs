//! Mutual TLS between members, and certificates that change while the group runs.

use std::{fs, io};

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::*;

const NAME: &str = "peer.quorate";
/// The HTTP/2 client preface (RFC 9113 §3.4), with empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// A CA and a certificate that it issued, in PEM.
struct TestCa {
    ca: String,
    certificate: String,
    key: String,
    issuer: Arc<rcgen::Issuer<'static, rcgen::KeyPair>>,
}

/// Makes a certificate differ from a peer's.
type Flaw = fn(&mut rcgen::CertificateParams);

/// Each way in which a certificate of the group's CA can fail to be a peer's, with a word of the reason.
const FLAWS: [(Flaw, &str); 4] = [
    (
        |params| params.subject_alt_names = vec![rcgen::SanType::DnsName("shop.web".try_into().unwrap())],
        "shop.web",
    ),
    (
        |params| params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth],
        "usage for client authentication",
    ),
    (
        |params| params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth],
        "usage for server authentication",
    ),
    (
        |params| params.not_after = rcgen::date_time_ymd(2001, 1, 1),
        "expired",
    ),
];

impl TestCa {
    fn new() -> Self {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(Vec::<String>::new()).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let ca = params.self_signed(&key).unwrap();
        let without_certificate = Self {
            ca: ca.pem(),
            certificate: String::new(),
            key: String::new(),
            issuer: Arc::new(rcgen::Issuer::new(params, key)),
        };
        without_certificate.issue(|_| {})
    }

    /// The same CA with another certificate.
    fn issue(&self, flaw: Flaw) -> Self {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new(vec![NAME.to_owned()]).unwrap();
        flaw(&mut params);
        Self {
            ca: self.ca.clone(),
            certificate: params.signed_by(&key, &self.issuer).unwrap().pem(),
            key: key.serialize_pem(),
            issuer: self.issuer.clone(),
        }
    }

    /// Writes the files of a member that trusts only this CA and presents its certificate.
    fn begin(&self, directory: &Path) -> PeerTls {
        let files = PeerTls {
            ca_file: directory.join("ca.pem"),
            cert_file: directory.join("cert.pem"),
            key_file: directory.join("key.pem"),
            server_name: NAME.to_owned(),
            optional: false,
        };
        self.show(&files, &[self]);
        files
    }

    /// Rewrites the files so that the member trusts `trusted` and presents this CA's certificate. The new files are
    /// renamed into place, as a kubelet does.
    fn show(&self, files: &PeerTls, trusted: &[&Self]) {
        let ca_bundle: String = trusted.iter().map(|one| one.ca.as_str()).collect();
        let contents = [
            (&files.ca_file, &ca_bundle),
            (&files.cert_file, &self.certificate),
            (&files.key_file, &self.key),
        ];
        for (path, text) in contents {
            let new = path.with_extension("new");
            fs::write(&new, text).unwrap();
            fs::rename(new, path).unwrap();
        }
    }

    /// Connects to a member with this CA's certificate, trusting only this CA. Returns the member's certificate if it
    /// accepts the connection.
    async fn call(&self, address: SocketAddr) -> io::Result<CertificateDer<'static>> {
        let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate(&self.ca)).unwrap();
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate(&self.certificate)], key)
            .unwrap();
        config.alpn_protocols = vec![b"h2".to_vec()];
        let stream = TcpStream::connect(address).await?;
        let name = ServerName::try_from(NAME).unwrap();
        let mut stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
        let shown = stream.get_ref().1.peer_certificates().unwrap()[0]
            .clone()
            .into_owned();
        // With TLS 1.3 a caller learns afterwards that it was refused.
        stream.write_all(PREFACE).await?;
        stream.read_u8().await?;
        Ok(shown)
    }

    fn is_shown(&self, shown: &CertificateDer<'_>) -> bool {
        *shown == CertificateDer::from_pem_slice(self.certificate.as_bytes()).unwrap()
    }
}

impl Group {
    /// Waits until all members report the same certificate digest, and it differs from `before`.
    async fn everyone_read_others_than(&self, before: &str) -> String {
        within("reading the files", async {
            loop {
                let said = self
                    .members
                    .values()
                    .map(|member| member.node.status().peer_certificates);
                let mut said: Vec<_> = said.map(Option::unwrap).collect();
                said.dedup();
                if let [one] = &said[..]
                    && one != before
                {
                    return one.clone();
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        })
        .await
    }
}

/// Waits until the member's alarm is as wanted; an empty text means that there is none.
async fn alarm(member: &Member, is_wanted: impl Fn(&str) -> bool) -> String {
    within("another alarm", async {
        loop {
            let alarm = member.node.status().alarm.unwrap_or_default();
            if is_wanted(&alarm) {
                return alarm;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_speak_mutual_tls_and_refuse_plain_callers() {
    let mut group = Group::new();
    group.tls = Some(TestCa::new().begin(group.directory.path()));
    let mut group = group.of_three().await;
    group.propose("sealed").await;
    group.everyone_has("sealed").await;
    // A member without certificates cannot follow.
    group.tls = None;
    group.start(3).await;
    let options = group.members[&3].options.clone();
    let leader = group.leader().await;
    let identity = leader
        .node
        .add_learner(options.name, options.peer_advertise, options.admin_advertise)
        .await
        .unwrap();
    group.members[&3].node.join(identity).await.unwrap();
    let refused = leader.replica.ask(identity.node_id, Bytes::new()).await;
    assert!(refused.is_err());
    assert!(group.members[&3].replica.local(|ledger| ledger.lines.is_empty()));
}

#[tokio::test(flavor = "multi_thread")]
async fn group_gets_its_first_certificates_member_by_member() {
    let mut group = Group::new().of_three().await;
    let files = TestCa::new().begin(group.directory.path());
    // TLS is optional at first, until every member has a certificate.
    for optional in [true, false] {
        group.tls = Some(PeerTls {
            optional,
            ..files.clone()
        });
        for member in 0..3 {
            let options = group.stop(member).await;
            let line = format!("without {member}, optional: {optional}");
            group.propose(&line).await;
            let tls = group.tls.clone();
            group.start_with(member, NodeOptions { tls, ..options }).await;
            group.everyone_has(&line).await;
        }
    }
    let address = group.members[&1].options.peer_listen;
    let mut with_secret_hint = TcpStream::connect(address).await.unwrap();
    with_secret_hint.write_all(PREFACE).await.unwrap();
    // Expect a TLS alert or a closed connection, but no HTTP/2.
    let mut answer = Vec::new();
    with_secret_hint.read_to_end(&mut answer).await.ok();
    assert!(answer.len() < 16, "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ca_rotation_keeps_the_leader() {
    let (old, new) = (TestCa::new(), TestCa::new());
    let mut group = Group::new();
    let files = old.begin(group.directory.path());
    group.tls = Some(files.clone());
    let mut group = group.of_three().await;
    let leader = group.leader().await;
    let (leads, term) = (leader.replica.id(), leader.node.status().term);
    let mut read = group.everyone_read_others_than("").await;
    let addresses: Vec<_> = group
        .members
        .values()
        .map(|member| member.options.peer_listen)
        .collect();

    old.show(&files, &[&old, &new]);
    read = group.everyone_read_others_than(&read).await;
    assert!(old.is_shown(&old.call(addresses[0]).await.unwrap()));
    new.show(&files, &[&old, &new]);
    read = group.everyone_read_others_than(&read).await;
    for address in &addresses {
        assert!(new.is_shown(&new.call(*address).await.unwrap()));
    }
    new.show(&files, &[&new]);
    group.everyone_read_others_than(&read).await;
    for address in &addresses {
        new.call(*address).await.unwrap();
        old.call(*address).await.unwrap_err();
    }
    group.propose("after all").await;
    group.everyone_has("after all").await;
    let leader = group.leader().await;
    assert_eq!((leader.replica.id(), leader.node.status().term), (leads, term));

    // A restarted member never saw the old files. Its connections work, in both directions.
    let is_follower = |member: &&Member| member.replica.id() != leads;
    let follower = group
        .members
        .values()
        .find(is_follower)
        .unwrap()
        .options
        .name
        .clone();
    let number = follower.trim_start_matches("m-").parse().unwrap();
    let options = group.stop(number).await;
    group.propose("without it").await;
    group.start_with(number, options).await;
    group.everyone_has("without it").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_cannot_be_used_leave_what_was_there_and_are_complained_about() {
    let good = TestCa::new();
    let mut group = Group::new();
    let files = good.begin(group.directory.path());
    group.tls = Some(files.clone());
    group.start(0).await;
    let member = &group.members[&0];
    assert_eq!(member.node.status().alarm, None);
    let others_key = TestCa::new().key;
    for (text, why) in [
        ("oops", "no private key in PEM"),
        (&*others_key, "does not match the certificate"),
    ] {
        fs::write(&files.key_file, text).unwrap();
        let said = alarm(member, |said| said.contains(why));
        assert!(said.await.contains("key.pem"));
        assert!(good.is_shown(&good.call(member.options.peer_listen).await.unwrap()));
    }
    fs::write(&files.key_file, &good.key).unwrap();
    alarm(member, str::is_empty).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_that_is_no_peers_opens_no_connection_and_replaces_no_valid_one() {
    let good = TestCa::new();
    let mut group = Group::new();
    let files = good.begin(group.directory.path());
    group.tls = Some(files.clone());
    group.start(0).await;
    let member = &group.members[&0];
    for (flaw, why) in FLAWS {
        let flawed = good.issue(flaw);
        assert!(flawed.call(member.options.peer_listen).await.is_err(), "{why}");
        flawed.show(&files, &[&good]);
        alarm(member, |said| said.contains(why)).await;
        assert!(good.is_shown(&good.call(member.options.peer_listen).await.unwrap()));
    }
}

#[test]
fn member_with_a_flawed_certificate_starts_only_if_its_dates_are_the_flaw() {
    let (ca, directory) = (TestCa::new(), tempfile::tempdir().unwrap());
    for (flaw, why) in FLAWS {
        let opened = crate::transport::tls::Certificates::open(&ca.issue(flaw).begin(directory.path()));
        match opened {
            Ok(_) => assert_eq!(why, "expired"),
            Err(error) => assert!(why != "expired" && error.to_string().contains(why), "{error}"),
        }
    }
}
