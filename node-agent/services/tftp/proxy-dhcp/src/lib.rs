//! The ProxyDHCP server. Every member listens, so that a new leader can answer at once, and only the member that serves
//! TFTP answers. `message.rs` has the protocol.

mod message;
mod socket;

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::try_join_all;
use replication::Replica;
use tftp_boot::history::{Protocol, RequestRecord};
use tftp_boot::{Platform, Standing};
use tftp_files::path::FilePath;
use tftp_files::state::TftpState;
use tftp_protocol::packet::{PROBE_MODE, PROBE_RESPONSE};
use tftp_requests::{Controls, Metrics, request_log};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::info;

use crate::message::{BootRequest, Client, PROXY_PORT, SERVER_PORT, Server};
use socket::{Arrival, DhcpSocket};

const HEALTH_PART: &str = "ProxyDHCP";
/// The only port at which firmware looks for a TFTP server.
const TFTP_PORT: u16 = 69;
/// Delay before the ports are opened again after an error.
const OPEN_RETRY: Duration = Duration::from_secs(1);
/// The size of an Ethernet frame's payload. Boot clients send less than half of it.
const MESSAGE_BYTES_MAX: usize = 1500;

/// Configuration of the ProxyDHCP server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProxyDhcpOptions {
    /// Whether devices without an assignment of their own get an answer too.
    pub answers_all: bool,
    /// The address that clients are sent to.
    pub address: ServerAddress,
    /// The port of the TFTP server. Any port but 69 raises an alarm, because firmware cannot use it.
    pub tftp_port: u16,
    /// The port for plain HTTP, if there is one.
    pub http_port: Option<u16>,
}

/// The address that ProxyDHCP names as the boot server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerAddress {
    /// The group's virtual IP. DHCP relays can forward to it.
    Virtual(Ipv4Addr),
    /// The address that the TFTP server listens on. If it is unspecified: that of the interface that the client is on.
    Own(Ipv4Addr),
}

/// Tells network boot clients where to boot from. It never hands out an IP address.
pub struct ProxyDhcp {
    replica: Replica<TftpState>,
    controls: Controls,
    metrics: Metrics,
}

/// Why a boot client gets no answer: a value of the label `result`, and details for the administrator.
type Unanswered = (&'static str, String);

impl ProxyDhcp {
    /// Creates the server for the TFTP server with these `controls` and `metrics`.
    #[must_use]
    pub const fn new(replica: Replica<TftpState>, controls: Controls, metrics: Metrics) -> Self {
        Self {
            replica,
            controls,
            metrics,
        }
    }

    /// Serves while `options` has a value. A port that cannot be opened raises an alarm, and is retried.
    pub fn serve(
        self,
        mut options: watch::Receiver<Option<ProxyDhcpOptions>>,
    ) -> BoxFuture<'static, Infallible> {
        Box::pin(async move {
            loop {
                let current = *options.borrow_and_update();
                let serving = async {
                    match current {
                        Some(current) => self.serve_with(current).await,
                        None => self.replica.health().well(HEALTH_PART),
                    }
                    std::future::pending().await
                };
                tokio::select! {
                    Ok(()) = options.changed() => {}
                    never = serving => return never,
                }
            }
        })
    }

    async fn serve_with(&self, options: ProxyDhcpOptions) {
        let (health, port) = (self.replica.health(), options.tftp_port);
        if port != TFTP_PORT {
            let why =
                format!("ProxyDHCP is off: firmware needs TFTP on port {TFTP_PORT}, but the port is {port}");
            return health.trouble(HEALTH_PART, why);
        }
        loop {
            let served = async {
                let sockets = open(options.address)?;
                health.well(HEALTH_PART);
                try_join_all(sockets.iter().map(|socket| self.receive(socket, options))).await
            };
            if let Err(error) = served.await {
                health.ineligible(HEALTH_PART, format!("ProxyDHCP cannot answer: {error}"));
            }
            sleep(OPEN_RETRY).await;
        }
    }

    async fn receive(&self, socket: &DhcpSocket, options: ProxyDhcpOptions) -> io::Result<()> {
        let mut buffer = [0; MESSAGE_BYTES_MAX];
        loop {
            let (length, arrival) = socket.receive(&mut buffer).await?;
            let serves = (self.replica.lease().is_valid() || *self.controls.read_only.borrow())
                && self.replica.rules().is_ok();
            if serves && buffer[..length] == *PROBE_MODE.as_bytes() {
                // The sender reports a lost response.
                socket
                    .send(PROBE_RESPONSE.as_bytes(), arrival.local, arrival.from, &arrival)
                    .ok();
            } else if let Some(request) =
                BootRequest::decode(&buffer[..length], socket.port()).filter(|_| serves)
                && let Some(address) = server_address(options.address, &request, &arrival)
            {
                let server = Server {
                    address,
                    http_port: options.http_port,
                };
                let answered = self.admit(&request, options).and_then(|()| {
                    let response = request.respond(server).map_err(|why| ("unsupported", why))?;
                    let sent = socket.send(&response, address, request.destination(arrival.from), &arrival);
                    sent.map_err(|error| ("failed", error.to_string()))
                });
                self.note(&request, &arrival, answered);
            }
        }
    }

    /// Checks that the device may boot, and that the group has the file for it.
    fn admit(&self, request: &BootRequest<'_>, options: ProxyDhcpOptions) -> Result<(), Unanswered> {
        self.replica.local(|state| {
            match Standing::of(state, &request.identity) {
                Standing::Local => {
                    return Err(("local", "the device is assigned to its local disk".to_owned()));
                }
                Standing::Unknown if !options.answers_all => {
                    return Err(("unknown", "no profile is assigned to the device".to_owned()));
                }
                Standing::Unknown | Standing::Assigned => {}
            }
            let is_stored = |file| FilePath::try_new(file).is_ok_and(|path| state.lookup(&path).is_some());
            match request.file().filter(|file| !is_stored(file)) {
                Some(file) => Err((
                    "no_loader",
                    format!("{file} is missing: see `quorate-agent boot --loaders`"),
                )),
                None => Ok(()),
            }
        })
    }

    fn note(&self, request: &BootRequest<'_>, arrival: &Arrival, answered: Result<(), Unanswered>) {
        let file = request.file().filter(|_| answered.is_ok()).unwrap_or_default();
        let (result, reason) = answered.err().unwrap_or(("answered", String::new()));
        let (mac, client) = (request.identity.mac, client_name(request.client));
        let uuid = request.identity.uuid.map(tracing::field::display);
        info!(%mac, uuid, client, file, result, reason, "ProxyDHCP request");
        self.metrics.dhcp_request(result);
        let address = (!request.is_discover).then(|| (*arrival.from.ip()).into());
        self.metrics.request_log().note(RequestRecord {
            mac: Some(mac),
            file: file.to_owned(),
            end: result.to_owned(),
            reason,
            ..request_log::record(Protocol::Dhcp, address, client)
        });
    }
}

/// Opens the ports. None is bound to port 67 of the machine's own addresses, where it would take the unicast packets of
/// a DHCP server on the same machine.
fn open(address: ServerAddress) -> io::Result<Vec<DhcpSocket>> {
    let mut sockets = vec![DhcpSocket::bind(Ipv4Addr::BROADCAST, SERVER_PORT)?];
    match address {
        ServerAddress::Virtual(address) => {
            sockets.push(DhcpSocket::bind(address, SERVER_PORT)?);
            sockets.push(DhcpSocket::bind(address, PROXY_PORT)?);
        }
        ServerAddress::Own(address) => sockets.push(DhcpSocket::bind(address, PROXY_PORT)?),
    }
    Ok(sockets)
}

/// The address to name in the response; `None` for a broadcast in a network that the server does not serve.
fn server_address(
    configured: ServerAddress,
    request: &BootRequest<'_>,
    arrival: &Arrival,
) -> Option<Ipv4Addr> {
    let address = match configured {
        ServerAddress::Own(address) if address.is_unspecified() => arrival.local,
        ServerAddress::Own(address) | ServerAddress::Virtual(address) => address,
    };
    let is_broadcast = request.is_discover && !request.is_relayed();
    (!is_broadcast || arrival.is_on_link(address)).then_some(address)
}

const fn client_name(client: Client) -> &'static str {
    match client {
        Client::Pxe(Platform::Bios) => "BIOS",
        Client::Pxe(_) => "UEFI PXE",
        Client::Http(_) => "UEFI HTTP",
        Client::Ipxe { .. } => "iPXE",
        Client::RaspberryPi => "Raspberry Pi",
        Client::Unsupported(_) => "unknown firmware",
    }
}
