//! Determines the listen and advertise addresses of a member on a plain machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use anyhow::{Context, bail};

use super::known_hosts::KnownHosts;

/// The address at which the other members reach this one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AdvertiseAddress {
    /// Host name or IP address; an IPv6 address has no brackets.
    host: String,
    port: u16,
}

/// Adds `port` to an address or name that has none.
pub(super) fn with_port(address: &str, port: u16) -> String {
    let address = address.trim();
    if let Ok(ip) = address.trim_matches(['[', ']']).parse::<IpAddr>() {
        return SocketAddr::new(ip, port).to_string();
    }
    if address.contains(':') {
        address.to_owned()
    } else {
        format!("{address}:{port}")
    }
}

impl AdvertiseAddress {
    /// Reads `host:port`.
    pub(super) fn new(address: &str) -> anyhow::Result<Self> {
        let parts = address.rsplit_once(':');
        let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) =
            parts.with_context(|| format!("`{}` is not of the form host:port", address.escape_debug()))?;
        Ok(Self {
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
        })
    }

    /// Determines this machine's address by finding it among the seeds (`host:port`). A machine that is not a seed uses
    /// `port` and the local IP address from which it reaches the seeds, or without a route its `last` address.
    pub(super) fn find(
        seeds: &[String],
        port: u16,
        known: &KnownHosts,
        last: Option<&str>,
    ) -> anyhow::Result<Self> {
        let (mut own, mut reached_from) = (Vec::new(), None);
        for seed in seeds {
            // Skip a seed name that does not resolve: assume that it belongs to another machine, which may be powered
            // off.
            let resolved = seed
                .to_socket_addrs()
                .map_or_else(|_| Vec::from_iter(known.get(seed).copied()), Vec::from_iter);
            for address in resolved {
                match source_towards(address) {
                    Some(source) if source == address.ip() || is_own_host_name(seed, address) => {
                        own.push(seed)
                    }
                    source => reached_from = reached_from.or(source),
                }
            }
        }
        own.dedup();
        match *own {
            [own] => Self::new(own),
            [_, _, ..] => bail!(
                "several seeds ({}) point to this machine, so this member's address is ambiguous: set it \
                 with --advertise",
                own.iter()
                    .map(|seed| seed.as_str())
                    .collect::<Vec<_>>()
                    .join(" and ")
            ),
            [] => match reached_from {
                Some(host) => Ok(Self {
                    host: host.to_string(),
                    port,
                }),
                None => Self::new(last.context("there is no route to any of the seeds: is the network up?")?),
            },
        }
    }

    /// Derives the member's name from its address.
    pub(super) fn name(&self) -> String {
        self.host.replace([':', '%'], "-")
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// `host:port` of one of the member's ports, as others reach it.
    pub(super) fn at(&self, port: u16) -> String {
        match self.host.parse() {
            Ok(ip) => SocketAddr::new(ip, port).to_string(),
            Err(_) => format!("{}:{port}", self.host),
        }
    }

    /// The listen address: all addresses of the machine, including those that it gets later. A member on loopback
    /// listens only there.
    pub(super) fn listen(&self, port: u16) -> SocketAddr {
        if let Ok(ip) = self.host.parse::<IpAddr>()
            && ip.is_loopback()
        {
            return SocketAddr::new(ip, port);
        }
        // Binding fails on a kernel without IPv6.
        let has_ipv6 = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
        let all = if has_ipv6 {
            IpAddr::V6(Ipv6Addr::UNSPECIFIED)
        } else {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED)
        };
        SocketAddr::new(all, port)
    }
}

/// Whether `name` is a host name that resolves to the loopback address `address`. Debian and Ubuntu map a machine's own
/// name to 127.0.1.1 in /etc/hosts.
fn is_own_host_name(name: &str, address: SocketAddr) -> bool {
    address.ip().is_loopback() && name.parse::<SocketAddr>().is_err()
}

/// The address at which the `seeds` reach this machine, whose advertised address `name` resolves to `address` here. The
/// two differ if /etc/hosts maps the name to a loopback address. Resolves the seeds then, which blocks.
pub fn seen_by_others(name: &str, address: SocketAddr, seeds: &[String]) -> SocketAddr {
    if !is_own_host_name(name, address) {
        return address;
    }
    let others = seeds
        .iter()
        .flat_map(|seed| seed.to_socket_addrs().into_iter().flatten());
    let source = others
        .filter(|other| !other.ip().is_loopback())
        .find_map(source_towards);
    source.map_or(address, |source| SocketAddr::new(source, address.port()))
}

/// The local IP address that the kernel would use to reach `address`. It equals `address` if that belongs to this
/// machine. No packet is sent.
fn source_towards(address: SocketAddr) -> Option<IpAddr> {
    let any = match address {
        SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(address).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_added_where_there_is_none() {
        for (given, full) in [
            ("10.0.0.1", "10.0.0.1:7"),
            ("10.0.0.1:8", "10.0.0.1:8"),
            ("fd00::1", "[fd00::1]:7"),
            ("[fd00::1]", "[fd00::1]:7"),
            ("[fd00::1]:8", "[fd00::1]:8"),
            ("boot-1.example", "boot-1.example:7"),
            ("boot-1.example:8", "boot-1.example:8"),
        ] {
            assert_eq!(with_port(given, 7), full);
            let place = AdvertiseAddress::new(full).unwrap();
            assert_eq!(place.at(place.port()), full);
        }
    }

    #[test]
    fn machine_finds_itself_among_the_seeds() {
        let find = |seeds: &[&str]| {
            AdvertiseAddress::find(
                &seeds.iter().map(ToString::to_string).collect::<Vec<_>>(),
                7,
                &KnownHosts::new(),
                None,
            )
        };
        assert_eq!(
            find(&["127.0.0.1:1", "no-such-name.invalid:1"]).unwrap().at(1),
            "127.0.0.1:1"
        );
        assert!(
            find(&["127.0.0.1:1", "127.0.0.1:2"])
                .unwrap_err()
                .to_string()
                .contains("--advertise")
        );
        // `127.1.1` is no IP address for Rust, but the resolver maps it to 127.1.0.1, as /etc/hosts would map a name.
        assert_eq!(find(&["127.1.1:1"]).unwrap().at(1), "127.1.1:1");
        assert_eq!(AdvertiseAddress::new("[fd00::1]:1").unwrap().name(), "fd00--1");
    }
}
