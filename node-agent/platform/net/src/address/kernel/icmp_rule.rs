//! A routing rule that suppresses ICMP "port unreachable" from a virtual IP (ip-rule(8)).
//!
//! After the leader's process is killed, its machine keeps the address for up to a second and would report the port as
//! closed. UEFI clients abort on that, although the next leader is about to respond.

use std::io;
use std::net::IpAddr;

use netlink_packet_core::{DefaultNla, Emitable as _, NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL};
use nix::libc;
use rustix::io::Errno;
use rustix::net::AddressFamily;

use super::{Kernel, is};

// Constants from linux/fib_rules.h.
const FRA_SRC: u16 = 2;
const FRA_PRIORITY: u16 = 6;
const FRA_IP_PROTO: u16 = 22;
const FRA_DPORT_RANGE: u16 = 24;
const FR_ACT_BLACKHOLE: u8 = 6;

// IP protocol numbers (RFC 792, RFC 4443).
const ICMP: u8 = 1;
const ICMPV6: u8 = 58;

/// Priority of the rule: directly after the rule for local addresses, which has priority 0.
const PRIORITY: u32 = 1;

impl Kernel {
    /// Suppresses ICMP "port unreachable" messages from `address`.
    pub(crate) fn suppress_port_unreachable(&mut self, address: IpAddr) -> io::Result<()> {
        let added = self.rule(libc::RTM_NEWRULE, NLM_F_CREATE | NLM_F_EXCL, address);
        unless(added, Errno::EXIST)
    }

    /// Removes the rule that [`Self::suppress_port_unreachable`] added, even if a killed process added it.
    pub(crate) fn allow_port_unreachable(&mut self, address: IpAddr) -> io::Result<()> {
        let removed = self.rule(libc::RTM_DELRULE, 0, address);
        unless(removed, Errno::NOENT)
    }

    fn rule(&mut self, kind: u16, flags: u16, address: IpAddr) -> io::Result<()> {
        // In a route lookup, Linux puts the type and code of an ICMP message where the port would be.
        let (family, bytes, protocol, unreachable) = match address {
            IpAddr::V4(address) => (AddressFamily::INET, address.octets().to_vec(), ICMP, [3, 3]),
            IpAddr::V6(address) => (AddressFamily::INET6, address.octets().to_vec(), ICMPV6, [1, 4]),
        };
        let port = u16::from_be_bytes(unreachable).to_ne_bytes();
        let family = u8::try_from(family.as_raw()).map_err(io::Error::other)?;
        let bits = u8::try_from(8 * bytes.len()).map_err(io::Error::other)?;
        // `struct fib_rule_hdr`: family, lengths of destination and source, TOS, table, two reserved bytes, action, flags.
        let mut body = vec![family, 0, bits, 0, 0, 0, 0, FR_ACT_BLACKHOLE, 0, 0, 0, 0];
        let attributes = [
            DefaultNla::new(FRA_SRC, bytes),
            DefaultNla::new(FRA_PRIORITY, PRIORITY.to_ne_bytes().to_vec()),
            DefaultNla::new(FRA_IP_PROTO, vec![protocol]),
            DefaultNla::new(FRA_DPORT_RANGE, [port, port].concat()),
        ];
        attributes.as_slice().emit(&mut body).map_err(io::Error::other)?;
        self.ask(kind, NLM_F_ACK | flags, body, |_| Ok(())).map(drop)
    }
}

fn unless(done: io::Result<()>, but: Errno) -> io::Result<()> {
    match done {
        Err(error) if is(&error, &[but]) => Ok(()),
        done => done,
    }
}
