//! The Linux interface of this module: rtnetlink for addresses (rtnetlink(7)), and raw sockets for announcements. It
//! contains no policy.

mod icmp_rule;
mod interfaces;
mod probe;
pub(crate) mod tcp;

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddrV6};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::Duration;

use ipnet::IpNet;
use netlink_packet_core::{
    DefaultMessage, DefaultNla, Emitable as _, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_DUMP_INTR,
    NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload, NlasIterator,
};
use nix::ifaddrs::getifaddrs;
use nix::libc;
use nix::sys::socket::{LinkAddr, MsgFlags};
use rustix::io::{Errno, retry_on_intr};
use rustix::net::sockopt::{Timeout, set_ipv6_multicast_hops, set_socket_timeout};
use rustix::net::{
    AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, ipproto, netdevice, socket_with,
};

use crate::address::announcement::{advertisement, arp};
use crate::address::plan::{Interface, Machine, Obstacle, Plan, Present, TTL_SECONDS};
pub(crate) use probe::Probe;

/// Timeout for a netlink response. Linux normally has it ready when the request returns.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Linux sends netlink dumps in chunks of at most 32 KiB (`netlink_recvmsg`).
const CHUNK_BYTES_MAX: usize = 32 * 1024;

/// Maximum number of addresses read from the machine.
const PRESENT_MAX: usize = 4096;

/// Maximum number of attempts to read a dump that changes while it is read.
const READS_MAX: usize = 3;

/// `ARPHRD_ETHER` (linux/if_arp.h).
const ETHERNET: u16 = 1;

/// The IPv6 all-nodes multicast address.
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// A short-lived rtnetlink socket. Opening a new one each time avoids stale responses to earlier requests.
pub(crate) struct Kernel {
    socket: OwnedFd,
    sequence: u32,
}

impl Kernel {
    pub(crate) fn open() -> Result<Self, Obstacle> {
        // Protocol 0 is `NETLINK_ROUTE`.
        Self::open_for(None).map_err(Obstacle::Read)
    }

    fn open_for(protocol: Option<Protocol>) -> io::Result<Self> {
        let socket = socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            protocol,
        )?;
        set_socket_timeout(&socket, Timeout::Recv, Some(RESPONSE_TIMEOUT))?;
        Ok(Self { socket, sequence: 0 })
    }

    /// The machine's addresses, and the interface called `name`.
    pub(crate) fn machine(&mut self, name: Option<&str>) -> Result<Machine, Obstacle> {
        let named = name.map(|name| match netdevice::name_to_index(&self.socket, name) {
            Ok(index) => Ok(Interface {
                index,
                name: name.to_owned(),
            }),
            Err(Errno::NODEV) => Err(Obstacle::NoInterface(name.to_owned())),
            Err(error) => Err(Obstacle::Read(error.into())),
        });
        Ok(Machine {
            named: named.transpose()?,
            present: self.present().map_err(Obstacle::Read)?,
        })
    }

    fn present(&mut self) -> io::Result<Vec<Present>> {
        for _ in 0..READS_MAX {
            let mut found = Vec::new();
            // An empty `ifaddrmsg`: all families, all interfaces.
            let whole = self.ask(libc::RTM_GETADDR, NLM_F_DUMP, vec![0; 8], |message| {
                found.extend(decode(message.payload()));
                if found.len() > PRESENT_MAX {
                    return Err(io::Error::other(format!(
                        "the machine has more than {PRESENT_MAX} addresses"
                    )));
                }
                Ok(())
            })?;
            if whole {
                return Ok(self.with_names(found));
            }
        }
        Err(io::Error::other(
            "the address list changed during every attempt to read it",
        ))
    }

    fn with_names(&self, found: Vec<(u32, IpNet, Option<u32>)>) -> Vec<Present> {
        let mut present: Vec<Present> = Vec::with_capacity(found.len());
        for (index, network, seconds) in found {
            let interface = match present.last() {
                // The kernel lists addresses grouped by interface.
                Some(last) if last.interface.index == index => last.interface.clone(),
                _ => match netdevice::index_to_name(&self.socket, index) {
                    Ok(name) => Interface { index, name },
                    // The interface is gone, and its addresses with it.
                    Err(_) => continue,
                },
            };
            present.push(Present {
                interface,
                network,
                seconds,
            });
        }
        present
    }

    /// Adds the address to the planned interface, or renews it there.
    pub(crate) fn put(
        &mut self,
        network: IpNet,
        interface: &Interface,
        plan: &Plan<'_>,
    ) -> Result<(), Obstacle> {
        if network.addr().is_ipv4() && plan.is_alone && plan.own.is_none() {
            // The first address of a subnet is its primary one. By default, Linux removes all later ones together with it.
            let raised = self.raise(interface, &[(interfaces::PROMOTE_SECONDARIES, 1)]);
            raised.map_err(|error| unchanged(network, interface, error))?;
        }
        let mut flags = 0;
        if plan.own.is_some() {
            // Add no route for the macvlan interface: the route to the subnet belongs to its parent interface.
            flags |= libc::IFA_F_NOPREFIXROUTE;
        }
        if network.addr().is_ipv6() {
            // Skip duplicate address detection: the old leader's machine may still have the address.
            flags |= libc::IFA_F_NODAD;
            if !plan.is_alone {
                // Without this flag, the machine's own route to the subnet could expire with this address.
                flags |= libc::IFA_F_NOPREFIXROUTE;
            }
        }
        // A preferred lifetime of 0 keeps IPv6 from using the address as the source of outgoing connections (RFC 6724,
        // rule 3).
        let [preferred, created, updated] = [0; 3];
        let lifetime = [preferred, TTL_SECONDS, created, updated];
        let more = vec![
            DefaultNla::new(libc::IFA_FLAGS, flags.to_ne_bytes().to_vec()),
            DefaultNla::new(
                libc::IFA_CACHEINFO,
                lifetime.iter().flat_map(|word| word.to_ne_bytes()).collect(),
            ),
        ];
        // Replace the address only if it was already there as a virtual IP. Otherwise fail if it exists, because an
        // administrator may have just configured it.
        let existing = if plan.is_there { NLM_F_REPLACE } else { NLM_F_EXCL };
        self.change(
            libc::RTM_NEWADDR,
            NLM_F_CREATE | existing,
            network,
            interface,
            more,
        )
    }

    /// Removes an address. Succeeds if it is already gone.
    pub(crate) fn remove(&mut self, present: &Present) -> Result<(), Obstacle> {
        let removed = self.change(
            libc::RTM_DELADDR,
            0,
            present.network,
            &present.interface,
            Vec::new(),
        );
        match removed {
            Err(Obstacle::Change { source, .. }) if is(&source, &[Errno::ADDRNOTAVAIL, Errno::NODEV]) => {
                Ok(())
            }
            other => other,
        }
    }

    /// Checks whether this process may change addresses. Only the kernel can tell: a process in a container can have
    /// the capability, but not for this network namespace.
    pub(crate) fn may_change(&mut self, network: IpNet) -> Result<(), Obstacle> {
        // Test the permission with a request for interface 0, which never exists. Linux checks the permission before it
        // looks the interface up.
        let nowhere = Present {
            interface: Interface {
                index: 0,
                name: String::new(),
            },
            network,
            seconds: None,
        };
        self.remove(&nowhere)
    }

    fn change(
        &mut self,
        kind: u16,
        flags: u16,
        network: IpNet,
        interface: &Interface,
        more: Vec<DefaultNla>,
    ) -> Result<(), Obstacle> {
        let changed = encode(network, interface.index, more)
            .and_then(|body| self.ask(kind, NLM_F_ACK | flags, body, |_| Ok(())));
        changed
            .map(drop)
            .map_err(|error| unchanged(network, interface, error))
    }

    /// Sends a request and passes each part of the response to `take`. Returns false if a dump was interrupted by a
    /// concurrent change.
    fn ask(
        &mut self,
        kind: u16,
        flags: u16,
        body: Vec<u8>,
        mut take: impl FnMut(&DefaultMessage) -> io::Result<()>,
    ) -> io::Result<bool> {
        self.sequence += 1;
        let header = NetlinkHeader::new(NLM_F_REQUEST | flags, self.sequence, 0);
        let request = NetlinkMessage::new(header, NetlinkPayload::from(DefaultMessage::new(kind, body)));
        let mut bytes = Vec::new();
        request.emit(&mut bytes).map_err(io::Error::other)?;
        rustix::net::send(&self.socket, &bytes, SendFlags::empty())?;
        let mut chunk = vec![0; CHUNK_BYTES_MAX];
        let mut whole = true;
        loop {
            let (length, _) =
                retry_on_intr(|| rustix::net::recv(&self.socket, chunk.as_mut_slice(), RecvFlags::empty()))?;
            let mut rest = &chunk[..length];
            while !rest.is_empty() {
                let message =
                    NetlinkMessage::<DefaultMessage>::deserialize(rest).map_err(io::Error::other)?;
                let (header, payload) = message.into_parts();
                // Netlink messages are aligned to four bytes.
                let length =
                    usize::try_from(header.length).map_or(rest.len(), |length| length.next_multiple_of(4));
                rest = rest.get(length..).unwrap_or_default();
                whole &= header.flags & NLM_F_DUMP_INTR == 0;
                match payload {
                    NetlinkPayload::InnerMessage(message) => take(&message)?,
                    NetlinkPayload::Error(error) if !error.is_ack() => return Err(error.to_io()),
                    NetlinkPayload::Error(_) | NetlinkPayload::Done(_) => return Ok(whole),
                    _ => {}
                }
            }
        }
    }
}

/// `struct ifaddrmsg` with its attributes (linux/if_addr.h):
///
/// ```text
/// 0        1               2         3         4                 8
/// | family | prefix length | flags=0 | scope=0 | interface (u32) | IFA_LOCAL | IFA_ADDRESS | more ...
/// ```
fn encode(network: IpNet, interface: u32, more: Vec<DefaultNla>) -> io::Result<Vec<u8>> {
    let (family, address) = match network.addr() {
        IpAddr::V4(address) => (AddressFamily::INET, address.octets().to_vec()),
        IpAddr::V6(address) => (AddressFamily::INET6, address.octets().to_vec()),
    };
    let family = u8::try_from(family.as_raw()).map_err(io::Error::other)?;
    let mut body = vec![family, network.prefix_len(), 0, 0];
    body.extend(interface.to_ne_bytes());
    let mut attributes = vec![
        DefaultNla::new(libc::IFA_LOCAL, address.clone()),
        DefaultNla::new(libc::IFA_ADDRESS, address),
    ];
    attributes.extend(more);
    attributes.emit(&mut body).map_err(io::Error::other)?;
    Ok(body)
}

/// Decodes an `ifaddrmsg` into interface index, address and remaining seconds (`None` if permanent). Returns `None` for
/// other address families.
fn decode(body: &[u8]) -> Option<(u32, IpNet, Option<u32>)> {
    let ([_family, prefix_length, _flags, _scope, interface @ ..], attributes) =
        body.split_first_chunk::<8>()?;
    let (mut local, mut address, mut seconds) = (None, None, None);
    for attribute in NlasIterator::new(attributes).ok()? {
        let value = attribute.value();
        match attribute.kind_bare() {
            libc::IFA_LOCAL => local = ip(value),
            // `IFA_ADDRESS` equals `IFA_LOCAL`, except on point-to-point links, where it is the remote end.
            libc::IFA_ADDRESS => address = ip(value),
            libc::IFA_CACHEINFO => seconds = value.get(4..).and_then(<[u8]>::first_chunk),
            _ => {}
        }
    }
    let network = IpNet::new(local.or(address)?, *prefix_length).ok()?;
    let seconds = seconds.map(|seconds| u32::from_ne_bytes(*seconds));
    Some((
        u32::from_ne_bytes(*interface),
        network,
        seconds.filter(|seconds| *seconds != u32::MAX),
    ))
}

fn ip(value: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(value).map(IpAddr::from);
    ipv4.or_else(|_| <[u8; 16]>::try_from(value).map(IpAddr::from))
        .ok()
}

fn unchanged(address: IpNet, interface: &Interface, source: io::Error) -> Obstacle {
    if is(&source, &[Errno::PERM]) {
        return Obstacle::MayNotChange(source);
    }
    Obstacle::Change {
        address,
        interface: interface.name.clone(),
        source,
    }
}

fn is(error: &io::Error, errors: &[Errno]) -> bool {
    Errno::from_io_error(error).is_some_and(|error| errors.contains(&error))
}

/// Announces to the neighbours on this interface that this machine has `address`.
pub(crate) fn announce(address: IpAddr, interface: &Interface) -> Result<(), Obstacle> {
    let announced = announcing_socket(address).and_then(|socket| {
        let link = link(interface)?;
        let mac = link.addr().unwrap_or_default();
        match address {
            IpAddr::V4(address) => {
                let frame = arp(address, mac);
                nix::sys::socket::sendto(socket.as_raw_fd(), &frame, &link, MsgFlags::empty())?;
            }
            IpAddr::V6(address) => {
                // Neighbours accept only packets with hop limit 255, which no router has forwarded (RFC 4861 §7.1.2).
                set_ipv6_multicast_hops(&socket, 255)?;
                let all = SocketAddrV6::new(ALL_NODES, 0, 0, interface.index);
                let message = advertisement(address, mac);
                rustix::net::sendto(&socket, &message, SendFlags::empty(), &all)?;
            }
        }
        Ok(())
    });
    announced.map_err(|error| announces_not(error, address, interface))
}

/// Whether this process may announce `address`.
pub(crate) fn may_announce(address: IpAddr, interface: &Interface) -> Result<(), Obstacle> {
    let opened = announcing_socket(address);
    opened
        .map(drop)
        .map_err(|error| announces_not(error, address, interface))
}

fn announces_not(error: io::Error, address: IpAddr, interface: &Interface) -> Obstacle {
    if is(&error, &[Errno::PERM]) {
        return Obstacle::MayNotAnnounce(error);
    }
    Obstacle::Announce {
        address,
        interface: interface.name.clone(),
        source: error,
    }
}

/// Opens a socket for a single announcement. A long-lived one would fill up with unread packets.
fn announcing_socket(address: IpAddr) -> io::Result<OwnedFd> {
    let (family, protocol): (_, Option<Protocol>) = match address {
        // A packet socket without a protocol receives nothing (packet(7)).
        IpAddr::V4(_) => (AddressFamily::PACKET, None),
        IpAddr::V6(_) => (AddressFamily::INET6, Some(ipproto::ICMPV6)),
    };
    Ok(socket_with(
        family,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        protocol,
    )?)
}

/// Returns the MAC address of an interface.
fn link(interface: &Interface) -> io::Result<LinkAddr> {
    let links = getifaddrs()?.filter_map(|found| found.address?.as_link_addr().copied());
    let mut ethernet = links.filter(|link| link.hatype() == ETHERNET);
    ethernet
        .find(|link| u32::try_from(link.ifindex()) == Ok(interface.index))
        .ok_or_else(|| io::Error::other("it is not an Ethernet interface"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_read_as_it_was_written() {
        for (network, seconds) in [("10.0.0.100/24", Some(1)), ("fd00::100/64", None)] {
            let network = network.parse().unwrap();
            let lifetime = [0, seconds.unwrap_or(u32::MAX), 0, 0];
            let lifetime = lifetime.iter().flat_map(|word| word.to_ne_bytes()).collect();
            let more = vec![DefaultNla::new(libc::IFA_CACHEINFO, lifetime)];
            let body = encode(network, 7, more).unwrap();
            assert_eq!(decode(&body), Some((7, network, seconds)));
            // A truncated message neither panics nor decodes to a different address.
            for length in 0..body.len() {
                let cut = decode(&body[..length]);
                assert!(cut.is_none_or(|(_, found, _)| found == network), "{length}");
            }
        }
    }

    /// A point-to-point address has a local and a remote end, and only the local one belongs to this machine.
    #[test]
    fn of_a_point_to_point_link_the_near_end_counts() {
        let distant = DefaultNla::new(libc::IFA_ADDRESS, vec![10, 0, 0, 2]);
        let body = encode("10.0.0.1/32".parse().unwrap(), 1, vec![distant]).unwrap();
        assert_eq!(decode(&body), Some((1, "10.0.0.1/32".parse().unwrap(), None)));
    }

    #[test]
    fn this_machine_has_a_loopback_address() {
        let machine = Kernel::open().unwrap().machine(Some("lo")).unwrap();
        let loopback = machine
            .present
            .iter()
            .find(|present| present.network.addr().is_loopback());
        let loopback = loopback.expect("it is always there");
        assert_eq!(
            (Some(&loopback.interface), loopback.seconds),
            (machine.named.as_ref(), None)
        );
        let missing = Kernel::open().unwrap().machine(Some("missing"));
        assert!(matches!(missing, Err(Obstacle::NoInterface(name)) if name == "missing"));
    }
}
