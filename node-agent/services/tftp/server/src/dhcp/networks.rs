//! Decides which of the server's addresses a client is sent to. Pure.

use std::net::Ipv4Addr;

/// The addresses that ProxyDHCP may name as the boot server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerAddress {
    /// The group's virtual IPs, at least one. A client gets the one in its network, or the one that its relay used.
    Virtual(Vec<Ipv4Addr>),
    /// The address that the TFTP server listens on. If it is unspecified: that of the interface that the client is on.
    Own(Ipv4Addr),
}

/// An address of an interface, and its netmask.
pub(crate) type Subnet = (Ipv4Addr, Ipv4Addr);

/// How a request reached this machine.
#[derive(Debug)]
pub(crate) struct Delivery {
    /// The address that it was sent to. For a broadcast, an address of this machine.
    pub(crate) local: Ipv4Addr,
    pub(crate) is_broadcast: bool,
    pub(crate) is_relayed: bool,
    /// The subnets of the interface on which a broadcast arrived.
    pub(crate) subnets: Vec<Subnet>,
}

impl ServerAddress {
    /// The address to name in the response; `None` if the request is not for this server.
    ///
    /// A relay must name one of these addresses. What it sends to another address of this machine is meant for a DHCP
    /// server here, and would get no offer after a failover.
    pub(crate) fn choose(&self, delivery: &Delivery) -> Option<Ipv4Addr> {
        let served = match self {
            Self::Virtual(addresses) => addresses,
            Self::Own(address) if address.is_unspecified() => std::slice::from_ref(&delivery.local),
            Self::Own(address) => std::slice::from_ref(address),
        };
        if !delivery.is_broadcast {
            return served.contains(&delivery.local).then_some(delivery.local);
        }
        let is_on_link = |address: &&Ipv4Addr| {
            let mut subnets = delivery.subnets.iter();
            subnets.any(|(own, mask)| own & mask == *address & mask)
        };
        let routed = served.first().filter(|_| delivery.is_relayed);
        served.iter().find(is_on_link).or(routed).copied()
    }

    /// The cause and the remedy if [`Self::choose`] finds no address. `None` for an interface without an address, such
    /// as the parent of a virtual MAC address, which receives a copy of each broadcast.
    pub(crate) fn why_unserved(&self, delivery: &Delivery) -> Option<String> {
        let (served, remedy) = match self {
            Self::Virtual(_) => ("a virtual IP".to_owned(), "add a virtual IP there"),
            Self::Own(address) => (address.to_string(), "listen on all addresses"),
        };
        if !delivery.is_broadcast {
            return Some(format!(
                "the relay sent the request to {}: point it at {served}",
                delivery.local
            ));
        }
        let (own, mask) = delivery.subnets.first()?;
        let network = format!("{}/{}", own & mask, mask.to_bits().count_ones());
        Some(format!(
            "the network {network} is not served: {remedy}, or relay DHCP to {served}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_request_gets_the_address_in_its_network_or_the_one_that_its_relay_used() {
        let ip = |network, host| Ipv4Addr::new(10, 0, network, host);
        let broadcast = |network, is_relayed| Delivery {
            local: ip(network, 1),
            is_broadcast: true,
            is_relayed,
            subnets: vec![(ip(network, 1), Ipv4Addr::new(255, 255, 255, 0))],
        };
        let relayed_to = |local| Delivery {
            local,
            is_broadcast: false,
            ..broadcast(1, true)
        };
        let bare = Delivery {
            subnets: Vec::new(),
            ..broadcast(1, false)
        };
        let group = ServerAddress::Virtual(vec![ip(1, 100), ip(2, 100)]);
        let (any, one) = (
            ServerAddress::Own(Ipv4Addr::UNSPECIFIED),
            ServerAddress::Own(ip(1, 1)),
        );
        let cases = [
            (&group, broadcast(1, false)),
            (&group, broadcast(2, false)),
            (&group, broadcast(3, false)),
            (&group, broadcast(3, true)),
            (&group, relayed_to(ip(2, 100))),
            (&group, relayed_to(ip(2, 1))),
            (&group, bare),
            (&any, broadcast(3, false)),
            (&any, relayed_to(ip(2, 1))),
            (&one, broadcast(2, false)),
            (&one, relayed_to(ip(1, 1))),
        ];
        let lines = cases.map(|(server, delivery)| match server.choose(&delivery) {
            Some(address) => format!("{address}\n"),
            None => format!(
                "{}\n",
                server.why_unserved(&delivery).as_deref().unwrap_or("ignored")
            ),
        });
        expect![[r#"
            10.0.1.100
            10.0.2.100
            the network 10.0.3.0/24 is not served: add a virtual IP there, or relay DHCP to a virtual IP
            10.0.1.100
            10.0.2.100
            the relay sent the request to 10.0.2.1: point it at a virtual IP
            ignored
            10.0.3.1
            10.0.2.1
            the network 10.0.2.0/24 is not served: listen on all addresses, or relay DHCP to 10.0.1.1
            10.0.1.1
        "#]]
        .assert_eq(&lines.concat());
    }
}
