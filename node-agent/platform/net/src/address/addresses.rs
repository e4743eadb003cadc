//! Pure: the validated virtual IPs of a group.

use std::net::IpAddr;

use ipnet::IpNet;

/// Maximum number of virtual IPs per group. Each is renewed four times a second.
pub const ADDRESSES_MAX: usize = 8;

/// The virtual IPs that the leader's machine holds: IPv4 or IPv6 addresses with their prefix lengths.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses {
    networks: Vec<IpNet>,
    interface: Option<String>,
    has_own_hardware: bool,
}

/// Why a list of virtual IPs is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAddresses {
    /// The text is not an address with a prefix length.
    #[error("`{0}` is not an IP address with a prefix length, such as 10.0.0.100/24")]
    NoAddress(String),
    /// There are more than [`ADDRESSES_MAX`] addresses.
    #[error("{0} addresses are too many: a group has at most {ADDRESSES_MAX} virtual IPs")]
    TooMany(usize),
    /// The same address is listed twice, possibly with different prefix lengths.
    #[error("the virtual IP {0} is given twice")]
    Twice(IpAddr),
    /// An unspecified, loopback, multicast or broadcast address.
    #[error("{0} cannot be a virtual IP: it is not a unicast address of a network")]
    NotOfOneMachine(IpAddr),
    /// The network address: the first address of a subnet.
    #[error("{0} is a whole network: give one address of it as the virtual IP, with the same prefix length")]
    Network(IpNet),
    /// The broadcast address: the last address of an IPv4 subnet.
    #[error("{0} is the broadcast address of its network: give another address of it")]
    Broadcast(IpNet),
}

impl Addresses {
    /// Validates the virtual IPs. Without `interface`, each goes to the interface that has another address in the same
    /// subnet.
    ///
    /// With `interface`, that interface gets all of them.
    ///
    /// # Errors
    /// When there are too many addresses, or one cannot be assigned to a host.
    pub fn try_new(networks: Vec<IpNet>, interface: Option<String>) -> Result<Self, InvalidAddresses> {
        if networks.len() > ADDRESSES_MAX {
            return Err(InvalidAddresses::TooMany(networks.len()));
        }
        for (index, network) in networks.iter().enumerate() {
            let address = network.addr();
            if networks[..index].iter().any(|other| other.addr() == address) {
                return Err(InvalidAddresses::Twice(address));
            }
            check(*network)?;
        }
        Ok(Self {
            networks,
            interface,
            has_own_hardware: false,
        })
    }

    /// Sets whether each IPv4 virtual IP gets a virtual MAC address that moves with it. That helps clients that ignore
    /// ARP updates during a download. However, many wireless networks and hypervisors block such MAC addresses.
    #[must_use]
    pub fn with_own_hardware(self, own: bool) -> Self {
        Self {
            has_own_hardware: own,
            ..self
        }
    }

    /// Parses addresses such as `10.0.0.100/24`, and validates them like [`Self::try_new`].
    ///
    /// # Errors
    /// When one is not an address with a prefix length, and as [`Self::try_new`].
    pub fn parse(addresses: &[String], interface: Option<String>) -> Result<Self, InvalidAddresses> {
        let networks = addresses.iter().map(|text| {
            let network = text.trim().parse();
            network.map_err(|_| InvalidAddresses::NoAddress(text.escape_debug().to_string()))
        });
        Self::try_new(networks.collect::<Result<_, _>>()?, interface)
    }

    /// The virtual IPs with their prefix lengths, in the configured order.
    #[must_use]
    pub fn networks(&self) -> &[IpNet] {
        &self.networks
    }

    /// Whether each IPv4 virtual IP has a virtual MAC address.
    #[must_use]
    pub fn has_own_hardware(&self) -> bool {
        self.has_own_hardware
    }

    /// The configured interface, if any.
    #[must_use]
    pub fn interface(&self) -> Option<&str> {
        self.interface.as_deref()
    }
}

fn check(network: IpNet) -> Result<(), InvalidAddresses> {
    let address = network.addr();
    let is_broadcast = matches!(address, IpAddr::V4(address) if address.is_broadcast());
    if address.is_unspecified() || address.is_loopback() || address.is_multicast() || is_broadcast {
        return Err(InvalidAddresses::NotOfOneMachine(address));
    }
    // Subnets of one or two addresses reserve no network or broadcast address (RFC 3021, RFC 6164).
    if network.max_prefix_len() - network.prefix_len() <= 1 {
        return Ok(());
    }
    // In IPv6, the first address is the subnet-router anycast address (RFC 4291 §2.6.1).
    if address == network.network() {
        return Err(InvalidAddresses::Network(network));
    }
    if address.is_ipv4() && address == network.broadcast() {
        return Err(InvalidAddresses::Broadcast(network));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(addresses: &[&str]) -> Result<(), InvalidAddresses> {
        let networks = addresses.iter().map(|address| address.parse().unwrap());
        Addresses::try_new(networks.collect(), None).map(drop)
    }

    #[test]
    fn addresses_of_one_machine_are_taken() {
        for address in [
            "10.0.0.100/24",
            "10.0.0.100/32",
            "10.0.0.100/31",
            "fd00::100/64",
            "fd00::/127",
            "fd00::ffff:ffff:ffff:ffff/64",
        ] {
            assert_eq!(check(&[address]), Ok(()), "{address}");
        }
        assert_eq!(check(&["10.0.0.100/24", "fd00::100/64"]), Ok(()));
    }

    #[test]
    fn text_needs_the_prefix() {
        let parse = |text: &str| Addresses::parse(&[text.to_owned()], None);
        assert_eq!(
            parse(" 10.0.0.100/24").unwrap().networks(),
            ["10.0.0.100/24".parse().unwrap()]
        );
        for text in ["10.0.0.100", "10.0.0.100/33", "boot.example/24", ""] {
            assert_eq!(parse(text), Err(InvalidAddresses::NoAddress(text.to_owned())));
        }
    }

    #[test]
    fn others_are_refused() {
        for address in [
            "0.0.0.0/0",
            "127.0.0.1/8",
            "224.0.0.1/24",
            "255.255.255.255/32",
            "::/128",
            "::1/128",
            "ff02::1/64",
        ] {
            let refused = InvalidAddresses::NotOfOneMachine(address.parse::<IpNet>().unwrap().addr());
            assert_eq!(check(&[address]), Err(refused));
        }
        for network in ["10.0.0.0/24", "fd00::/64"] {
            let refused = InvalidAddresses::Network(network.parse().unwrap());
            assert_eq!(check(&[network]), Err(refused));
        }
        let last = "10.0.0.255/24";
        assert_eq!(
            check(&[last]),
            Err(InvalidAddresses::Broadcast(last.parse().unwrap()))
        );
        assert_eq!(
            check(&["10.0.0.1/24", "10.0.0.2/24", "10.0.0.1/16"]),
            Err(InvalidAddresses::Twice("10.0.0.1".parse().unwrap()))
        );
        let many: Vec<_> = (1..=9).map(|last| format!("10.0.0.{last}/24")).collect();
        let many: Vec<_> = many.iter().map(String::as_str).collect();
        assert_eq!(check(&many), Err(InvalidAddresses::TooMany(9)));
        assert_eq!(check(&many[..ADDRESSES_MAX]), Ok(()));
    }
}
