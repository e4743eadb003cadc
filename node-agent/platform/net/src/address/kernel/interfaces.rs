//! Reads the carrier and the counters of interfaces, and creates and removes the macvlan interfaces that carry virtual MAC addresses
//! (ip-link(8)).

use std::{fs, io};

use netlink_packet_core::{DefaultNla, Emitable as _, NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NlasIterator};
use nix::libc;
use rustix::io::Errno;
use rustix::net::{AddressFamily, netdevice};

use super::{Kernel, is};
use crate::address::plan::{Interface, Obstacle};
use crate::address::virtual_mac::MacvlanInterface;

// Constants from linux/if_link.h.
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_DATA: u16 = 2;
const IFLA_MACVLAN_MODE: u16 = 1;
const MACVLAN_MODE_BRIDGE: u32 = 4;
const IFLA_INET_CONF: u16 = 1;

/// IPv4 settings (ip-sysctl), with their names and their numbers in linux/ip.h.
const RP_FILTER: (&str, u16) = ("rp_filter", 8);
const ARP_ANNOUNCE: (&str, u16) = ("arp_announce", 18);
const ARP_IGNORE: (&str, u16) = ("arp_ignore", 19);
pub(super) const PROMOTE_SECONDARIES: (&str, u16) = ("promote_secondaries", 20);

/// An MTU below 1280 disables IPv6 (RFC 8200 §5), which keeps the macvlan interface from autoconfiguring addresses.
/// Outgoing packets use the parent interface and its normal MTU.
const TOO_SMALL_FOR_IPV6: u32 = 1279;

impl Kernel {
    /// Whether the interface is up and has a carrier.
    pub(crate) fn has_carrier(&mut self, interface: &Interface) -> Result<bool, Obstacle> {
        // `IFF_RUNNING` follows the carrier with a delay of up to a second, and `IFF_LOWER_UP` at once.
        let wanted = libc::IFF_UP | libc::IFF_LOWER_UP;
        let mut flags = 0;
        let request = self.ask(
            libc::RTM_GETLINK,
            NLM_F_ACK,
            link_header(interface.index, 0),
            |link| {
                let bytes = link.payload().get(8..).and_then(<[u8]>::first_chunk);
                flags = bytes.map_or(0, |bytes| i32::from_ne_bytes(*bytes));
                Ok(())
            },
        );
        request.map_err(Obstacle::Read)?;
        Ok(flags & wanted == wanted)
    }

    /// The number of frames that the interface has received.
    pub(crate) fn received_frames(&mut self, interface: &Interface) -> Result<u64, Obstacle> {
        let (header, mut frames) = (link_header(interface.index, 0), 0);
        let header_bytes = header.len();
        let request = self.ask(libc::RTM_GETLINK, NLM_F_ACK, header, |link| {
            let mut attributes = NlasIterator::new(link.payload().get(header_bytes..).unwrap_or_default())
                .into_iter()
                .flatten();
            let counters = attributes.find(|attribute| attribute.kind_bare() == libc::IFLA_STATS64);
            // `rx_packets` is the first field of `rtnl_link_stats64`.
            let bytes = counters.and_then(|counters| counters.value().first_chunk().copied());
            frames = bytes.map_or(0, u64::from_ne_bytes);
            Ok(())
        });
        request.map_err(Obstacle::Read)?;
        Ok(frames)
    }

    /// Creates a macvlan interface on the parent `below`. From then on, the parent responds to ARP only for its own
    /// addresses.
    pub(crate) fn create_macvlan(
        &mut self,
        own: &MacvlanInterface,
        below: &Interface,
    ) -> Result<Interface, Obstacle> {
        let made = self.remake(own, below);
        made.map_err(|source| obstacle(source, &below.name))
    }

    fn remake(&mut self, own: &MacvlanInterface, below: &Interface) -> io::Result<Interface> {
        // A killed process may have left this interface on a different parent.
        self.delete(own)?;
        let kind = [
            DefaultNla::new(IFLA_INFO_KIND, b"macvlan".to_vec()),
            nest(IFLA_INFO_DATA, &[number(IFLA_MACVLAN_MODE, MACVLAN_MODE_BRIDGE)])?,
        ];
        let attributes = [
            DefaultNla::new(libc::IFLA_IFNAME, [own.name.as_bytes(), &[0]].concat()),
            DefaultNla::new(libc::IFLA_ADDRESS, own.mac.to_vec()),
            number(libc::IFLA_LINK, below.index),
            number(libc::IFLA_MTU, TOO_SMALL_FOR_IPV6),
            nest(libc::IFLA_LINKINFO, &kind)?,
        ];
        self.link(
            libc::RTM_NEWLINK,
            NLM_F_CREATE | NLM_F_EXCL,
            (0, false),
            &attributes,
        )?;
        let made = Interface {
            index: netdevice::name_to_index(&self.socket, &own.name)?,
            name: own.name.clone(),
        };
        // Use loose reverse path filtering: requests arrive on this interface, but responses leave through the parent.
        self.raise(&made, &[(RP_FILTER, 2), (ARP_IGNORE, 1)])?;
        // Keep the parent interface from using the virtual IP in ARP. Otherwise neighbours would learn two MAC
        // addresses for it.
        self.raise(below, &[(ARP_IGNORE, 1), (ARP_ANNOUNCE, 2)])?;
        self.link(libc::RTM_SETLINK, 0, (made.index, true), &[])?;
        Ok(made)
    }

    /// Removes an interface that [`Self::create_macvlan`] created, if it exists.
    pub(crate) fn remove_macvlan(&mut self, own: &MacvlanInterface) -> Result<(), Obstacle> {
        let removed = self.delete(own);
        removed.map_err(|source| obstacle(source, &own.name))
    }

    fn delete(&mut self, own: &MacvlanInterface) -> io::Result<()> {
        let index = match netdevice::name_to_index(&self.socket, &own.name) {
            Err(Errno::NODEV) => return Ok(()),
            index => index?,
        };
        match self.link(libc::RTM_DELLINK, 0, (index, false), &[]) {
            Err(error) if is(&error, &[Errno::NODEV]) => Ok(()),
            removed => removed,
        }
    }

    /// Raises each of the interface's settings to at least the given value.
    pub(super) fn raise(&mut self, interface: &Interface, least: &[((&str, u16), u32)]) -> io::Result<()> {
        let lower = least.iter().filter(|((name, _), least)| {
            let file = format!("/proc/sys/net/ipv4/conf/{}/{name}", interface.name);
            let present = fs::read_to_string(file).ok();
            let present = present.and_then(|text| text.trim().parse::<u32>().ok());
            present.is_none_or(|present| present < *least)
        });
        let settings: Vec<_> = lower
            .map(|((_, setting), least)| number(*setting, *least))
            .collect();
        if settings.is_empty() {
            return Ok(());
        }
        // Use netlink, because a sandbox may forbid writing to /proc/sys.
        let ipv4 = nest(AddressFamily::INET.as_raw(), &[nest(IFLA_INET_CONF, &settings)?])?;
        self.link(
            libc::RTM_SETLINK,
            0,
            (interface.index, false),
            &[nest(libc::IFLA_AF_SPEC, &[ipv4])?],
        )
    }

    /// Sends a request for the interface with this index, and brings the interface up if `on`.
    fn link(
        &mut self,
        kind: u16,
        flags: u16,
        (index, on): (u32, bool),
        attributes: &[DefaultNla],
    ) -> io::Result<()> {
        let mut body = link_header(index, if on { libc::IFF_UP } else { 0 });
        attributes.emit(&mut body).map_err(io::Error::other)?;
        self.ask(kind, NLM_F_ACK | flags, body, |_| Ok(())).map(drop)
    }
}

/// `struct ifinfomsg` (linux/rtnetlink.h): family, padding, type, index, flags, and which of them to change.
fn link_header(index: u32, flags: i32) -> Vec<u8> {
    [
        [0; 4],
        index.to_ne_bytes(),
        flags.to_ne_bytes(),
        flags.to_ne_bytes(),
    ]
    .concat()
}

fn obstacle(source: io::Error, interface: &str) -> Obstacle {
    if is(&source, &[Errno::PERM]) {
        return Obstacle::MayNotChange(source);
    }
    Obstacle::Hardware {
        interface: interface.to_owned(),
        source,
    }
}

fn number(kind: u16, value: u32) -> DefaultNla {
    DefaultNla::new(kind, value.to_ne_bytes().to_vec())
}

/// Builds a nested netlink attribute.
fn nest(kind: u16, attributes: &[DefaultNla]) -> io::Result<DefaultNla> {
    let mut value = Vec::new();
    attributes.emit(&mut value).map_err(io::Error::other)?;
    Ok(DefaultNla::new(kind, value))
}
