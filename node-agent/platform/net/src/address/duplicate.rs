//! Pure: finds another machine that has a virtual IP of the group (RFC 5227; for IPv6, RFC 4861 §7.2.2).
//!
//! RFC 5227 probes before an address is used, which takes seconds, and would find the old leader. So a failover does
//! not wait: the leader probes afterwards, keeps the address, and reports a duplicate. Unlike the RFC, it probes again
//! and again, because a machine that gets the address later responds to clients by unicast, which the leader never sees.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

use crate::address::announcement::arp;

/// A MAC address.
pub(crate) type Mac = [u8; 6];

/// Delay before a new leader first probes for a duplicate of its virtual IP. By then the address has expired on the
/// machine of a stalled former leader.
const FIRST_PROBE: Duration = Duration::from_secs(3);

/// How long responses to a probe are collected.
const LISTEN: Duration = Duration::from_secs(1);

/// Pause between probes while no duplicate is known. With the listening time, this gives one probe every 10 s.
const PAUSE: Duration = Duration::from_secs(9);

/// A duplicate counts as gone after this many probes in a row without its response: one may get lost.
const SILENT_PROBES: u8 = 3;

/// The probes for one address, and their result.
#[derive(Debug)]
pub(crate) struct Probing {
    /// When the next probe is sent, or the running one ends.
    due: Instant,
    is_listening: bool,
    duplicate: Option<Mac>,
    silent: u8,
}

/// The next action in probing for a duplicate address.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Send a probe, and collect the responses.
    Send,
    /// Stop collecting, and call [`Probing::heard`].
    Collect,
}

impl Probing {
    /// Starts probing for a virtual IP that this machine acquired at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            due: now + FIRST_PROBE,
            is_listening: false,
            duplicate: None,
            silent: 0,
        }
    }

    pub(crate) fn step(&mut self, now: Instant) -> Option<Step> {
        if now < self.due {
            return None;
        }
        if self.is_listening {
            return Some(Step::Collect);
        }
        (self.is_listening, self.due) = (true, now + LISTEN);
        Some(Step::Send)
    }

    /// Takes the result of a probe: the other machine that claimed the address, if any.
    pub(crate) fn heard(&mut self, claimant: Option<Mac>, now: Instant) {
        self.silent = claimant.map_or(self.silent.saturating_add(1), |_| 0);
        self.duplicate = claimant.or(self.duplicate.filter(|_| self.silent < SILENT_PROBES));
        self.is_listening = false;
        self.due = now + self.duplicate.map_or(PAUSE, |_| LISTEN);
    }

    /// The alarm about `address`, while another machine has it.
    pub(crate) fn alarm(&self, address: IpAddr) -> Option<String> {
        let mac = self.duplicate?.map(|byte| format!("{byte:02x}")).join(":");
        Some(format!(
            "duplicate address: the machine with the MAC address {mac} also has the virtual IP {address}, and clients \
             may reach it instead; remove the address there, or give the group another one"
        ))
    }
}

/// An ARP probe (RFC 5227 §1.1): an announcement without the sender's IP address, so that it changes no ARP cache.
pub(crate) fn arp_probe(address: Ipv4Addr, mac: Mac) -> [u8; 42] {
    let mut frame = arp(address, mac);
    frame[28..32].fill(0);
    frame
}

/// Builds a neighbour solicitation (RFC 4861 §4.3), and the solicited-node multicast address that it goes to (RFC 4291
/// §2.7.1). Unlike standard duplicate address detection, it is sent with a source address. Without one, the response
/// would be multicast and redirect all clients.
///
/// ```text
/// 0          1        2            4          8         24         25                   26
/// | type=135 | code=0 | checksum=0 | reserved | address | option=1 | length=1 (8 bytes) | MAC |
/// ```
pub(crate) fn solicitation(address: Ipv6Addr, mac: Mac) -> ([u8; 32], Ipv6Addr) {
    let mut message = [0; 32];
    message[0] = 135;
    message[8..24].copy_from_slice(&address.octets());
    message[24..26].copy_from_slice(&[1, 1]);
    message[26..].copy_from_slice(&mac);
    let prefix = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).to_bits();
    (
        message,
        Ipv6Addr::from_bits(prefix | address.to_bits() & 0xff_ffff),
    )
}

/// The MAC address of the machine that claims `address` in a packet. A claim is an ARP frame with that sender (RFC 5227
/// §2.4), or a neighbour advertisement with that target. `announcement.rs` shows both layouts.
pub(crate) fn claimant(address: IpAddr, packet: &[u8]) -> Option<Mac> {
    let mac = match address {
        IpAddr::V4(address) => {
            let is_claim =
                packet.get(12..20)? == [8, 6, 0, 1, 8, 0, 6, 4] && packet.get(28..32)? == address.octets();
            packet.get(22..28).filter(|_| is_claim)?
        }
        IpAddr::V6(address) => {
            let is_claim = packet.get(..2)? == [136, 0] && packet.get(8..24)? == address.octets();
            let mut options = packet.get(24..).filter(|_| is_claim)?;
            // Each option begins with its type, and its length in units of 8 bytes (RFC 4861 §4.6).
            while *options.first()? != 2 {
                let units = options.get(1).filter(|units| **units > 0)?;
                options = options.get(usize::from(*units) * 8..)?;
            }
            options.get(2..8)?
        }
    };
    mac.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::announcement::advertisement;

    const MAC: Mac = [2, 0, 0, 0, 0, 7];

    #[test]
    #[expect(clippy::disallowed_methods, reason = "only differences are used")]
    fn duplicate_is_reported_at_once_and_outlasts_lost_responses() {
        let start = Instant::now();
        let mut probing = Probing::new(start);
        let mut responses = [None, Some(MAC), None, None, None, None].into_iter();
        let mut seen = Vec::new();
        for second in 0..=30 {
            let now = start + Duration::from_secs(second);
            if probing.step(now) == Some(Step::Collect) {
                probing.heard(responses.next().unwrap(), now);
                seen.push((second, probing.duplicate.is_some()));
            }
        }
        assert_eq!(
            seen,
            [
                (4, false),
                (14, true),
                (16, true),
                (18, true),
                (20, false),
                (30, false)
            ]
        );
    }

    #[test]
    fn only_whole_claims_of_this_address_count() {
        let (ipv4, ipv6) = (Ipv4Addr::new(10, 0, 0, 100), "fd00::12:3456".parse().unwrap());
        let (solicitation, group) = solicitation(ipv6, MAC);
        assert_eq!(group.to_string(), "ff02::1:ff12:3456");
        for (address, other, claim, probe) in [
            (
                IpAddr::V4(ipv4),
                "10.0.0.101",
                &arp(ipv4, MAC)[..32],
                &arp_probe(ipv4, MAC)[..],
            ),
            (
                IpAddr::V6(ipv6),
                "fd00::1",
                &advertisement(ipv6, MAC)[..],
                &solicitation[..],
            ),
        ] {
            assert_eq!(claimant(address, claim), Some(MAC));
            assert_eq!(claimant(other.parse().unwrap(), claim), None);
            assert_eq!(claimant(address, probe), None);
            assert!((0..claim.len()).all(|length| claimant(address, &claim[..length]).is_none()));
        }
        let mut endless = advertisement(ipv6, MAC);
        endless[24..26].copy_from_slice(&[1, 0]);
        assert_eq!(claimant(IpAddr::V6(ipv6), &endless), None);
    }
}
