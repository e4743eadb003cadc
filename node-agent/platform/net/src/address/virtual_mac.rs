//! Pure: the virtual MAC address that moves with an IPv4 virtual IP.
//!
//! Some clients, such as GRUB, resolve their server's MAC address once and ignore ARP updates until the download ends.
//! They survive a failover only if the new leader's machine has the same MAC address.

use std::net::Ipv4Addr;

/// A macvlan interface that carries one virtual IP and its virtual MAC address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MacvlanInterface {
    /// Interface name, within Linux's limit of 15 bytes.
    pub(crate) name: String,
    pub(crate) mac: [u8; 6],
}

impl MacvlanInterface {
    /// Derives the interface from the address, so it is the same on every machine and unique in the network.
    pub(crate) fn of(address: Ipv4Addr) -> Self {
        let [first, second, third, fourth] = address.octets();
        Self {
            name: format!("vmac-{:08x}", u32::from(address)),
            // The leading 0x02 marks a locally administered MAC address (IEEE 802).
            mac: [0x02, 0x51, first, second, third, fourth],
        }
    }
}
