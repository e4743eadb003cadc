//! A member's client ports, and one request for each that needs no credentials and changes nothing.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use ipnet::IpNet;
use operator_api::config::{MemberConfig, Protocol as Transport};
use replication::Node;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{AlertDescription, ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

/// How much of a response is read.
const RESPONSE_BYTES_MAX: usize = 1024;

/// What clients speak on a port.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Protocol {
    /// Its name in alarms, such as `TFTP`.
    pub name: &'static str,
    /// TCP or UDP.
    pub transport: Transport,
    /// The parts of a request that needs no credentials and changes nothing.
    pub request: &'static [&'static str],
    /// A part of the right response.
    pub response: &'static str,
}

/// A client port at one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    pub(super) protocol: &'static Protocol,
    pub(super) address: SocketAddr,
    has_tls: bool,
    is_bound: bool,
    is_proxied: bool,
}

/// The client ports of a member, at the addresses that they listen on.
#[derive(Debug, Default)]
pub struct ClientPorts {
    /// Those that the leader serves. The first has the service's main protocol.
    pub of_leader: Vec<Port>,
    /// The one that a member serves whether or not it leads.
    pub of_every_member: Option<Port>,
    /// The networks whose connections must start with a PROXY header.
    pub proxy_networks: Vec<IpNet>,
}

/// Returns a service's ports in a configuration.
pub type PortsOf = fn(&MemberConfig) -> ClientPorts;

impl ClientPorts {
    /// The port that every member serves at the leader's addresses too. Its number may differ between members.
    pub(super) fn web(&self) -> Option<Port> {
        self.of_every_member
            .filter(|port| self.of_leader.iter().skip(1).any(|listed| listed == port))
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} port at {}", self.protocol.name, self.address)
    }
}

/// Awaits a probe for `timeout` plus the group's slack. The slack may grow meanwhile, as when a link has just turned slow.
pub(super) async fn within(
    node: &Node,
    timeout: Duration,
    probe: impl Future<Output = io::Result<()>>,
) -> io::Result<()> {
    let (began, mut probe) = (Instant::now(), Box::pin(probe));
    loop {
        match timeout_at(began + node.stretch(timeout), &mut probe).await {
            Err(_) if began.elapsed() < node.stretch(timeout) => {}
            outcome => return outcome?,
        }
    }
}

impl Port {
    /// A port with an ordinary socket.
    #[must_use]
    pub const fn new(protocol: &'static Protocol, address: SocketAddr, has_tls: bool) -> Self {
        Self {
            protocol,
            address,
            has_tls,
            is_bound: true,
            is_proxied: false,
        }
    }

    /// Marks a UDP port that the service reads without binding it.
    #[must_use]
    pub const fn unbound(mut self) -> Self {
        self.is_bound = false;
        self
    }

    const fn at(mut self, ip: IpAddr) -> Self {
        self.address.set_ip(ip);
        self
    }

    /// This port at each virtual IP that it listens on.
    pub(super) fn at_virtual_ips(self, config: &MemberConfig) -> Vec<Self> {
        config
            .leader_addresses()
            .filter(|ip| self.listens_on(*ip))
            .map(|ip| self.at(ip))
            .collect()
    }

    /// This port as its own machine reaches it. A pod's UDP server responds only from the pod's address.
    pub(super) fn local(self, config: &MemberConfig) -> Self {
        let of_pod = config
            .kubernetes
            .iter()
            .flat_map(|pod| pod.addresses().unwrap_or_default());
        let mut own = of_pod.chain([Ipv4Addr::LOCALHOST.into()]);
        own.find(|ip| self.listens_on(*ip)).map_or(self, |ip| self.at(ip))
    }

    fn listens_on(self, ip: IpAddr) -> bool {
        let listen = self.address.ip();
        ip == listen || listen.is_unspecified() && (listen.is_ipv6() || ip.is_ipv4())
    }

    /// This port as it treats a client at its own address.
    pub(super) fn for_own_machine(mut self, proxy_networks: &[IpNet]) -> Self {
        self.is_proxied = proxy_networks
            .iter()
            .any(|network| network.contains(&self.address.ip()));
        self
    }

    /// Checks only that packets pass, so that a busy member is not mistaken for a firewall.
    pub(super) async fn reach(self) -> io::Result<()> {
        match self.protocol.transport {
            Transport::Udp => self.send_datagram().await.map(drop),
            Transport::Tcp => TcpStream::connect(self.address).await.map(drop),
        }
    }

    /// Makes a request from the port's own machine. A refusal is an error of the kind `Other`. The caller sets the timeout.
    pub(super) async fn request(self) -> io::Result<()> {
        let response = match self.protocol.transport {
            Transport::Udp => self.send_datagram().await,
            Transport::Tcp => self.send_stream().await,
        };
        // Without a client certificate, the handshake is all the proof that a probe can get.
        let needs_certificate = rustls::Error::AlertReceived(AlertDescription::CertificateRequired);
        match response {
            Ok(text) if text.contains(self.protocol.response) => Ok(()),
            Ok(text) => Err(io::Error::other(format!(
                "it responds with `{}`",
                base::printable(text.lines().next().unwrap_or_default())
            ))),
            Err(error)
                if error.get_ref().and_then(|cause| cause.downcast_ref()) == Some(&needs_certificate) =>
            {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    fn message(self) -> String {
        let header = if self.is_proxied { "PROXY UNKNOWN\r\n" } else { "" };
        header.to_owned() + &self.protocol.request.concat()
    }

    async fn send_datagram(self) -> io::Result<String> {
        let any = if self.address.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
        // Linux calls a port unreachable that is read without being bound. Only a connected socket hears that.
        if self.is_bound {
            socket.connect(self.address).await?;
        }
        socket.send_to(self.message().as_bytes(), self.address).await?;
        let mut response = Vec::with_capacity(RESPONSE_BYTES_MAX);
        socket.recv_buf(&mut response).await?;
        Ok(String::from_utf8_lossy(&response).into_owned())
    }

    async fn send_stream(self) -> io::Result<String> {
        let socket = if self.address.is_ipv4() {
            TcpSocket::new_v4()
        } else {
            TcpSocket::new_v6()
        }?;
        // For a virtual IP, the kernel would choose the machine's own address as the source.
        socket.bind(SocketAddr::new(self.address.ip(), 0))?;
        let stream = socket.connect(self.address).await?;
        if !self.has_tls {
            return self.exchange(stream).await;
        }
        let config = ClientConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyCertificate))
            .with_no_client_auth();
        let handshake = TlsConnector::from(Arc::new(config)).connect(self.address.ip().into(), stream);
        self.exchange(handshake.await?).await
    }

    async fn exchange(self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<String> {
        // If the member has closed the connection, its response says why.
        stream.write_all(self.message().as_bytes()).await.ok();
        let mut response = Vec::with_capacity(RESPONSE_BYTES_MAX);
        stream.read_buf(&mut response).await?;
        Ok(String::from_utf8_lossy(&response).into_owned())
    }
}

/// A member sends its own port no secret, and does not know its clients' CA. Expiry has its own alarm.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}
