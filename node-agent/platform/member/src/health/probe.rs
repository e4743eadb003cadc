//! A member's client ports, and one request for each that needs no credentials and changes nothing.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use operator_api::config::{MemberConfig, ServiceSettings};
use replication::Node;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{AlertDescription, ClientConfig, DigitallySignedStruct, SignatureScheme};
use tftp_core::packet::{PROBE_MODE, PROBE_RESPONSE};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream, UdpSocket};
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

/// The ports for DHCP relays (RFC 2131 §4.1), and for firmware that has an address (PXE 2.1 §2.2.4).
const PROXY_DHCP_PORTS: [u16; 2] = [67, 4011];
/// How much of a response is read.
const RESPONSE_BYTES_MAX: usize = 1024;

/// What clients speak on a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protocol {
    Tftp,
    ProxyDhcp,
    Http,
    Store,
    Adc,
    /// ADC after a PROXY header, which the hub expects from its `proxyNetworks`.
    ProxiedAdc,
}

/// A client port at one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    pub(super) protocol: Protocol,
    pub(super) address: SocketAddr,
    has_tls: bool,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.protocol {
            Protocol::Tftp => "TFTP",
            Protocol::ProxyDhcp => "ProxyDHCP",
            Protocol::Http => "HTTP",
            Protocol::Store => "key-value",
            Protocol::Adc | Protocol::ProxiedAdc => "ADC",
        };
        write!(f, "{name} port at {}", self.address)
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

/// The ports that the leader serves, at the addresses that it listens on.
pub(super) fn of_leader(config: &MemberConfig) -> Vec<Port> {
    match &config.service {
        ServiceSettings::Tftp(tftp) => {
            let mut ports = vec![Port::new(Protocol::Tftp, tftp.listen, false)];
            ports.extend(of_every_member(config));
            if tftp.proxy_dhcp.is_some() && config.cache.is_none() {
                let at = |ip, port| Port::new(Protocol::ProxyDhcp, SocketAddr::new(ip, port), false);
                let virtual_ips = Vec::from_iter(config.leader_addresses().filter(IpAddr::is_ipv4));
                for ip in &virtual_ips {
                    ports.extend(PROXY_DHCP_PORTS.map(|port| at(*ip, port)));
                }
                if virtual_ips.is_empty() {
                    // Without CAP_NET_RAW, port 67 then takes only broadcasts.
                    let own = Some(tftp.listen.ip()).filter(IpAddr::is_ipv4);
                    ports.push(at(
                        own.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
                        PROXY_DHCP_PORTS[1],
                    ));
                }
            }
            ports
        }
        ServiceSettings::Kv(kv) => vec![Port::new(Protocol::Store, kv.listen, kv.tls.is_some())],
        ServiceSettings::Adc(adc) => vec![Port::new(Protocol::Adc, adc.listen, false)],
    }
}

/// The port that a member serves whether or not it leads.
pub(super) fn of_every_member(config: &MemberConfig) -> Option<Port> {
    Some(match &config.service {
        ServiceSettings::Tftp(tftp) => {
            let http = tftp.http.as_ref()?;
            Port::new(Protocol::Http, http.listen, http.tls.is_some())
        }
        ServiceSettings::Kv(kv) => Port::new(Protocol::Store, kv.member_listen, kv.tls.is_some()),
        ServiceSettings::Adc(adc) => Port::new(Protocol::Adc, adc.member_listen?, false),
    })
}

impl Port {
    const fn new(protocol: Protocol, address: SocketAddr, has_tls: bool) -> Self {
        Self {
            protocol,
            address,
            has_tls,
        }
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

    /// This port as its own machine reaches it. A pod's TFTP server responds only from the pod's address.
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
    pub(super) fn for_own_machine(mut self, config: &MemberConfig) -> Self {
        let has_address = |network: &String| {
            network
                .parse()
                .is_ok_and(|network: ipnet::IpNet| network.contains(&self.address.ip()))
        };
        if matches!(&config.service, ServiceSettings::Adc(adc) if adc.limits.proxy_networks.iter().any(has_address))
        {
            self.protocol = Protocol::ProxiedAdc;
        }
        self
    }

    /// Checks only that packets pass, so that a busy member is not mistaken for a firewall.
    pub(super) async fn reach(self) -> io::Result<()> {
        match self.protocol {
            Protocol::Tftp | Protocol::ProxyDhcp => self.send_datagram().await.map(drop),
            _ => TcpStream::connect(self.address).await.map(drop),
        }
    }

    /// Makes a request from the port's own machine. A refusal is an error of the kind `Other`. The caller sets the timeout.
    pub(super) async fn request(self) -> io::Result<()> {
        let response = match self.protocol {
            Protocol::Tftp | Protocol::ProxyDhcp => self.send_datagram().await,
            _ => self.send_stream().await,
        };
        // Without a client certificate, the handshake is all the proof that a probe can get.
        let needs_certificate = rustls::Error::AlertReceived(AlertDescription::CertificateRequired);
        match response {
            Ok(text) if text.contains(self.transcript().1) => Ok(()),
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

    /// The request, and a part of the right response.
    fn transcript(self) -> (String, &'static str) {
        let http = |line| {
            (
                format!("{line} HTTP/1.1\r\nHost: probe\r\nConnection: close\r\n\r\n"),
                "HTTP/1.1 200",
            )
        };
        match self.protocol {
            // A read request (RFC 1350 §5).
            Protocol::Tftp => (format!("\0\x01-\0{PROBE_MODE}\0"), PROBE_RESPONSE),
            Protocol::ProxyDhcp => (PROBE_MODE.to_owned(), PROBE_RESPONSE),
            Protocol::Http => http("OPTIONS *"),
            // A linearizable read.
            Protocol::Store => http("GET /readyz?exclude=group"),
            Protocol::Adc => ("HSUP ADBASE ADTIGR\n".to_owned(), "ISUP "),
            Protocol::ProxiedAdc => ("PROXY UNKNOWN\r\nHSUP ADBASE ADTIGR\n".to_owned(), "ISUP "),
        }
    }

    async fn send_datagram(self) -> io::Result<String> {
        let any = if self.address.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
        // ProxyDHCP reads port 67 without binding it, so Linux calls it unreachable. Only a connected socket hears that.
        if (self.protocol, self.address.port()) != (Protocol::ProxyDhcp, PROXY_DHCP_PORTS[0]) {
            socket.connect(self.address).await?;
        }
        socket
            .send_to(self.transcript().0.as_bytes(), self.address)
            .await?;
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
        stream.write_all(self.transcript().0.as_bytes()).await.ok();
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
