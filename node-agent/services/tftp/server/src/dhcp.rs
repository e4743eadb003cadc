//! The ProxyDHCP server. Every member listens, so that a new leader can answer at once, and only the member that serves
//! TFTP answers. `message.rs` has the protocol, `networks.rs` picks the server's address, and `decision.rs` the file.

mod decision;
mod message;
mod networks;
mod socket;
mod stall;
mod udp;

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use replication::Replica;
use tftp_core::packet::{PROBE_MODE, PROBE_RESPONSE};
use tftp_core::state::TftpState;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::boot::history::{Protocol, RequestRecord};
use crate::boot::{Platform, Standing};
use crate::dhcp::decision::{Decision, Unanswered, decide};
use crate::dhcp::message::{BootRequest, Client, PROXY_PORT, SERVER_PORT, Server};
use crate::dhcp::networks::Delivery;
use crate::dhcp::socket::{Arrival, DhcpSocket};
use crate::requests::{Controls, Metrics, request_log};

pub use networks::ServerAddress;

const HEALTH_PART: &str = "ProxyDHCP";
/// The only port at which firmware looks for a TFTP server.
const TFTP_PORT: u16 = 69;
/// Delay before the ports are opened again after an error.
const OPEN_RETRY: Duration = Duration::from_secs(1);
/// How often the history is searched for machines that have stalled, and how many times after the last offer.
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const STALL_CHECKS: usize = 24;
/// The size of an Ethernet frame's payload. Boot clients send less than half of it.
const MESSAGE_BYTES_MAX: usize = 1500;
const WITHOUT_RAW_SOCKET: &str = "without CAP_NET_RAW, ProxyDHCP answers relays only at a virtual IP, and dnsmasq on \
                                  this machine needs `bind-interfaces`";

/// Configuration of the ProxyDHCP server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyDhcpOptions {
    /// Whether devices without an assignment of their own get an answer too.
    pub answers_all: bool,
    /// The address that clients are sent to.
    pub address: ServerAddress,
    /// The port of the TFTP server. Any port but 69 raises an alarm, because firmware cannot use it.
    pub tftp_port: u16,
    /// Where plain HTTP listens, if it does.
    pub http: Option<SocketAddr>,
}

/// Tells network boot clients where to boot from. It never hands out an IP address.
pub struct ProxyDhcp {
    replica: Replica<TftpState>,
    controls: Controls,
    metrics: Metrics,
    offered: Notify,
}

impl ProxyDhcp {
    /// Creates the server for the TFTP server with these `controls` and `metrics`.
    #[must_use]
    pub const fn new(replica: Replica<TftpState>, controls: Controls, metrics: Metrics) -> Self {
        Self {
            replica,
            controls,
            metrics,
            offered: Notify::const_new(),
        }
    }

    /// Serves while `options` has a value. A port that cannot be opened raises an alarm, and is retried.
    pub fn serve(
        self,
        mut options: watch::Receiver<Option<ProxyDhcpOptions>>,
    ) -> BoxFuture<'static, Infallible> {
        Box::pin(async move {
            loop {
                let current = options.borrow_and_update().clone();
                let serving = async {
                    match &current {
                        Some(current) => self.serve_with(current).await,
                        None => self.replica.health().well(HEALTH_PART),
                    }
                    std::future::pending().await
                };
                tokio::select! {
                    Ok(()) = options.changed() => {}
                    never = serving => return never,
                    never = self.report_stalls() => return never,
                }
            }
        })
    }

    async fn serve_with(&self, options: &ProxyDhcpOptions) {
        let (health, port) = (self.replica.health(), options.tftp_port);
        if port != TFTP_PORT {
            let why =
                format!("ProxyDHCP is off: firmware needs TFTP on port {TFTP_PORT}, but the port is {port}");
            return health.trouble(HEALTH_PART, why);
        }
        loop {
            let served = async {
                let sockets = open(&options.address)?;
                health.well(HEALTH_PART);
                try_join_all(sockets.iter().map(|socket| self.receive(socket, options))).await
            };
            if let Err(error) = served.await {
                health.ineligible(HEALTH_PART, format!("ProxyDHCP cannot answer: {error}"));
            }
            sleep(OPEN_RETRY).await;
        }
    }

    async fn receive(&self, socket: &DhcpSocket, options: &ProxyDhcpOptions) -> io::Result<()> {
        let mut buffer = [0; MESSAGE_BYTES_MAX];
        loop {
            let (payload, arrival) = socket.receive(&mut buffer).await?;
            let serves = self.serves();
            if serves && payload == PROBE_MODE.as_bytes() {
                // The sender reports a lost response.
                socket
                    .send(PROBE_RESPONSE.as_bytes(), arrival.local, arrival.from, &arrival)
                    .ok();
            } else if let Some(request) = BootRequest::decode(payload, socket.port()).filter(|_| serves) {
                self.answer(socket, request, &arrival, options);
            }
        }
    }

    fn answer(
        &self,
        socket: &DhcpSocket,
        mut request: BootRequest<'_>,
        arrival: &Arrival,
        options: &ProxyDhcpOptions,
    ) {
        let subnets = arrival.is_broadcast.then(|| arrival.subnets());
        let delivery = Delivery {
            local: arrival.local,
            is_broadcast: arrival.is_broadcast,
            is_relayed: request.is_relayed(),
            subnets: subnets.unwrap_or_default(),
        };
        let Some(address) = options.address.choose(&delivery) else {
            let standing = self.replica.local(|state| Standing::of(state, &request.identity));
            let is_expected = matches!(standing, Standing::Assigned | Standing::RaspberryPi);
            if let Some(why) = options.address.why_unserved(&delivery).filter(|_| is_expected) {
                self.note(&request, arrival, Err(("other_network", why)));
            }
            return;
        };
        let server = Server {
            address,
            http: options.http,
        };
        let (asking, answers_all) = ((request.client, &request.identity), options.answers_all);
        let decided = self.replica.local(|state| decide(state, asking, answers_all));
        let answered = decided.and_then(|decision| {
            request.client = decision.client;
            let refusal = if decision.is_local { "local" } else { "unsupported" };
            let response = request
                .respond(server, &decision.file)
                .map_err(|why| (refusal, why))?;
            let sent = socket.send(&response, address, request.destination(arrival.from), arrival);
            sent.map_err(|error| ("failed", error.to_string()))?;
            self.offered.notify_one();
            match decision.client {
                Client::UBoot(_) => Err(("unsupported", u_boot_remedy(&decision.file, address))),
                _ => Ok(decision),
            }
        });
        self.note(&request, arrival, answered);
    }

    fn note(&self, request: &BootRequest<'_>, arrival: &Arrival, answered: Result<Decision, Unanswered>) {
        let (result, file, reason) = match answered {
            Ok(decision) if decision.is_local => ("local", decision.file, String::new()),
            Ok(decision) => ("answered", decision.file, String::new()),
            Err((result, reason)) => (result, String::new(), reason),
        };
        let (mac, client) = (request.identity.mac, client_name(request.client));
        let uuid = request.identity.uuid.map(tracing::field::display);
        info!(%mac, uuid, client, file, result, reason, "ProxyDHCP request");
        self.metrics.dhcp_request(result);
        let address = (!request.is_discover).then(|| (*arrival.from.ip()).into());
        self.metrics.request_log().note(RequestRecord {
            mac: Some(mac),
            file,
            end: result.to_owned(),
            reason,
            ..request_log::record(Protocol::Dhcp, address, client)
        });
    }

    /// Adds the likely cause to the history of each machine that has stopped after an offer.
    async fn report_stalls(&self) -> Infallible {
        loop {
            self.offered.notified().await;
            for _ in 0..STALL_CHECKS {
                sleep(STALL_CHECK_INTERVAL).await;
                let metrics = self.metrics.clone();
                if self.serves() {
                    // It fails only while the process ends.
                    base::blocking(move || note_stalls(&metrics)).await.ok();
                }
            }
        }
    }

    fn serves(&self) -> bool {
        (self.replica.lease().is_valid() || *self.controls.read_only.borrow()) && self.replica.rules().is_ok()
    }
}

fn note_stalls(metrics: &Metrics) {
    for device in metrics.history().devices() {
        let record = request_log::record(Protocol::Dhcp, None, "no request");
        if let Some((mac, reason)) = device.mac.zip(stall::cause(&device.requests, record.unix_ms)) {
            info!(%mac, reason, "a network boot has stalled");
            metrics.request_log().note(RequestRecord {
                mac: Some(mac),
                end: stall::STALLED.to_owned(),
                reason,
                ..record
            });
        }
    }
}

fn u_boot_remedy(file: &str, server: Ipv4Addr) -> String {
    let file = if file.is_empty() {
        "quorate-boot/loaders/CPU.efi"
    } else {
        file
    };
    format!(
        "U-Boot ignores ProxyDHCP, so the DHCP server must name the file (dnsmasq: dhcp-boot={file},,{server})"
    )
}

/// Opens the ports. The error names the remedy if another process has one of them.
fn open(address: &ServerAddress) -> io::Result<Vec<DhcpSocket>> {
    let (served, virtual_ips) = match address {
        ServerAddress::Virtual(addresses) => (&addresses[..], &addresses[..]),
        ServerAddress::Own(address) => (std::slice::from_ref(address), &[][..]),
    };
    let remedy = "stop the other PXE server, such as dnsmasq with `pxe-service`";
    let mut sockets = bind_all(served, PROXY_PORT, remedy)?;
    match DhcpSocket::raw(SERVER_PORT) {
        Ok(socket) => sockets.push(socket),
        Err(error) => {
            // None is bound to the machine's own addresses, where it would take the unicast packets of a DHCP server.
            let addresses = [&[Ipv4Addr::BROADCAST], virtual_ips].concat();
            let remedy = "grant this process CAP_NET_RAW, or set `bind-interfaces` in dnsmasq";
            sockets.extend(bind_all(&addresses, SERVER_PORT, remedy)?);
            warn!(%error, "{WITHOUT_RAW_SOCKET}");
        }
    }
    Ok(sockets)
}

fn bind_all(addresses: &[Ipv4Addr], port: u16, remedy: &str) -> io::Result<Vec<DhcpSocket>> {
    let sockets = addresses.iter().map(|address| DhcpSocket::bind(*address, port));
    sockets
        .collect::<io::Result<_>>()
        .map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => io::Error::new(error.kind(), format!("{error}; {remedy}")),
            _ => error,
        })
}

const fn client_name(client: Client) -> &'static str {
    match client {
        Client::Pxe(Platform::Bios) => "BIOS",
        Client::Pxe(_) => "UEFI PXE",
        Client::Http(_) => "UEFI HTTP",
        Client::Ipxe { .. } => "iPXE",
        Client::RaspberryPi => "Raspberry Pi",
        Client::UBoot(_) => "U-Boot",
        Client::Unsupported(_) => "unknown firmware",
    }
}
