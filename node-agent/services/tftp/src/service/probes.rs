//! The boot server's client ports, and a request for each that needs no credentials and changes nothing.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use member::health::{ClientPorts, Port, Protocol};
use operator_api::MemberConfig;
use operator_api::config::Protocol::{Tcp, Udp};
use operator_api::config::ServiceSettings;
use tftp_core::packet::{PROBE_MODE, PROBE_RESPONSE};

/// The port for DHCP relays (RFC 2131 §4.1), which ProxyDHCP reads without binding it.
const RELAY_PORT: u16 = 67;
/// The port for firmware that has an address (PXE 2.1 §2.2.4).
const PXE_PORT: u16 = 4011;

const TFTP: Protocol = Protocol {
    name: "TFTP",
    transport: Udp,
    // A read request (RFC 1350 §5).
    request: &["\0\x01-\0", PROBE_MODE, "\0"],
    response: PROBE_RESPONSE,
};

const PROXY_DHCP: Protocol = Protocol {
    name: "ProxyDHCP",
    transport: Udp,
    request: &[PROBE_MODE],
    response: PROBE_RESPONSE,
};

const HTTP: Protocol = Protocol {
    name: "HTTP",
    transport: Tcp,
    request: &["OPTIONS * HTTP/1.1\r\nHost: probe\r\nConnection: close\r\n\r\n"],
    response: "HTTP/1.1 200",
};

pub(super) fn ports(config: &MemberConfig) -> ClientPorts {
    let ServiceSettings::Tftp(tftp) = &config.service else {
        return ClientPorts::default();
    };
    let http = tftp
        .http
        .as_ref()
        .map(|http| Port::new(&HTTP, http.listen, http.tls.is_some()));
    let mut of_leader = vec![Port::new(&TFTP, tftp.listen, false)];
    of_leader.extend(http);
    if tftp.proxy_dhcp.is_some() && config.cache.is_none() {
        let at = |ip, port| Port::new(&PROXY_DHCP, SocketAddr::new(ip, port), false);
        let virtual_ips = Vec::from_iter(config.leader_addresses().filter(IpAddr::is_ipv4));
        for ip in &virtual_ips {
            of_leader.extend([at(*ip, RELAY_PORT).unbound(), at(*ip, PXE_PORT)]);
        }
        if virtual_ips.is_empty() {
            // Without CAP_NET_RAW, port 67 then takes only broadcasts.
            let own = Some(tftp.listen.ip()).filter(IpAddr::is_ipv4);
            of_leader.push(at(own.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), PXE_PORT));
        }
    }
    ClientPorts {
        of_leader,
        of_every_member: http,
        ..ClientPorts::default()
    }
}
