//! Sends a probe for a duplicate address, and collects the responses.

use std::io;
use std::net::{IpAddr, SocketAddrV6};
use std::os::fd::{AsRawFd as _, OwnedFd};

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::{MsgFlags, SockaddrStorage, recvfrom, sendto};
use rustix::net::sockopt::{set_ipv6_multicast_hops, set_ipv6_multicast_loop};
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, eth, ipproto, socket_with};

use super::link;
use crate::address::duplicate::{Mac, arp_probe, claimant, solicitation};
use crate::address::plan::Interface;
use crate::address::virtual_mac::MacvlanInterface;

/// Maximum number of packets read per probe. The socket's buffer holds fewer.
const PACKETS_MAX: usize = 1024;

/// A probe that was sent. Its socket queues the ARP or `ICMPv6` packets that arrive until it is dropped.
pub(crate) struct Probe {
    socket: OwnedFd,
    address: IpAddr,
    interface: u32,
    /// Whether the probe was sent from the virtual MAC address.
    is_from_macvlan: bool,
}

impl Probe {
    pub(crate) fn send(address: IpAddr, interface: &Interface) -> io::Result<Self> {
        let link = link(interface)?;
        let mac = link.addr().unwrap_or_default();
        let open = |family, protocol| {
            let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
            socket_with(family, SocketType::RAW, flags, Some(protocol))
        };
        let socket = match address {
            IpAddr::V4(address) => {
                let socket = open(AddressFamily::PACKET, eth::ARP)?;
                sendto(
                    socket.as_raw_fd(),
                    &arp_probe(address, mac),
                    &link,
                    MsgFlags::empty(),
                )?;
                socket
            }
            IpAddr::V6(address) => {
                let socket = open(AddressFamily::INET6, ipproto::ICMPV6)?;
                // Neighbours accept only packets with hop limit 255, which no router has forwarded (RFC 4861 §7.1.1).
                set_ipv6_multicast_hops(&socket, 255)?;
                set_ipv6_multicast_loop(&socket, false)?;
                let (message, group) = solicitation(address, mac);
                let group = SocketAddrV6::new(group, 0, 0, interface.index);
                rustix::net::sendto(&socket, &message, SendFlags::empty(), &group)?;
                socket
            }
        };
        Ok(Self {
            socket,
            address,
            interface: interface.index,
            is_from_macvlan: matches!(address, IpAddr::V4(address) if MacvlanInterface::of(address).mac == mac),
        })
    }

    /// Another machine that has claimed the address since the probe was sent. Does not wait.
    pub(crate) fn other_claimant(self) -> Option<Mac> {
        // Collect this machine's own MAC addresses, so that they do not count as duplicates. Linux responds for an
        // address on every interface, and two interfaces may be in one network.
        let links = getifaddrs()
            .ok()?
            .filter_map(|found| found.address?.as_link_addr()?.addr());
        let mut own: Vec<_> = links.collect();
        if let IpAddr::V4(address) = self.address {
            // Every machine that holds the address has the same virtual MAC address.
            own.retain(|mac| self.is_from_macvlan || *mac != MacvlanInterface::of(address).mac);
        }
        let mut packet = [0; 128];
        for _ in 0..PACKETS_MAX {
            let (length, from) = recvfrom::<SockaddrStorage>(self.socket.as_raw_fd(), &mut packet).ok()?;
            // Ignore packets from other interfaces: another network of this machine may use the same private IPv4
            // addresses.
            let link = from.as_ref().and_then(SockaddrStorage::as_link_addr);
            let is_here = link.is_none_or(|link| u32::try_from(link.ifindex()) == Ok(self.interface));
            let claimant = claimant(self.address, &packet[..length]);
            if is_here && claimant.is_some_and(|mac| !own.contains(&mac)) {
                return claimant;
            }
        }
        None
    }
}
