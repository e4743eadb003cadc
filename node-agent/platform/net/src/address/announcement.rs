//! Pure: gratuitous ARP and unsolicited neighbour advertisements after a virtual IP has moved, and their schedule.
//! Without them, neighbours would keep sending to the old machine for a minute or longer.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, Instant};

/// Delays between the first ARP announcements. There are several because each may be lost.
const ARP_PAUSES: [Duration; 4] = [
    Duration::from_millis(100),
    Duration::from_millis(200),
    Duration::from_millis(700),
    Duration::from_secs(1),
];

/// Delays between the first IPv6 neighbour advertisements: at most three, a second apart (RFC 4861 §7.2.6, §10).
const ADVERTISEMENT_PAUSES: [Duration; 2] = [Duration::from_secs(1); 2];

/// Interval at which the leader keeps announcing a virtual IP after the first few times. A paused former leader that
/// resumes may briefly claim the address, and the announcements correct the neighbours' caches.
const LATER: Duration = Duration::from_secs(10);

/// Announcement schedule of one virtual IP.
#[derive(Debug)]
pub(crate) struct Announcing {
    sent: usize,
    next: Instant,
}

impl Announcing {
    /// Starts the schedule for a virtual IP that this machine acquired at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self { sent: 0, next: now }
    }

    pub(crate) fn next(&self) -> Instant {
        self.next
    }

    /// Notes that `address` was announced.
    pub(crate) fn sent(&mut self, address: IpAddr, now: Instant) {
        let pauses = match address {
            IpAddr::V4(_) => ARP_PAUSES.as_slice(),
            IpAddr::V6(_) => &ADVERTISEMENT_PAUSES,
        };
        self.next = now + pauses.get(self.sent).copied().unwrap_or(LATER);
        self.sent += 1;
    }
}

/// Builds an ARP announcement (RFC 5227 §1.1) with its Ethernet header: a broadcast request for the sender's own
/// address.
///
/// ```text
/// 0                   6     12         14               22    28        32            38
/// | ff:ff:ff:ff:ff:ff | MAC | type=ARP | request, sizes | MAC | address | 0 (6 bytes) | address |
/// ```
pub(crate) fn arp(address: Ipv4Addr, mac: [u8; 6]) -> [u8; 42] {
    let mut frame = [0; 42];
    frame[..6].fill(0xff);
    frame[6..12].copy_from_slice(&mac);
    // EtherType ARP; then Ethernet (1), IPv4 (0x0800), their addresses of 6 and 4 bytes, request (1).
    frame[12..22].copy_from_slice(&[8, 6, 0, 1, 8, 0, 6, 4, 0, 1]);
    frame[22..28].copy_from_slice(&mac);
    frame[28..32].copy_from_slice(&address.octets());
    frame[38..].copy_from_slice(&address.octets());
    frame
}

/// Builds an unsolicited neighbour advertisement (RFC 4861 §4.4). The kernel fills in the checksum.
///
/// ```text
/// 0          1        2            4            8         24         25                   26
/// | type=136 | code=0 | checksum=0 | O=override | address | option=2 | length=1 (8 bytes) | MAC |
/// ```
pub(crate) fn advertisement(address: Ipv6Addr, mac: [u8; 6]) -> [u8; 32] {
    let mut message = [0; 32];
    message[0] = 136;
    message[4] = 0b0010_0000;
    message[8..24].copy_from_slice(&address.octets());
    message[24..26].copy_from_slice(&[2, 1]);
    message[26..].copy_from_slice(&mac);
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    const HARDWARE: [u8; 6] = [2, 0, 0, 0, 0, 7];

    /// Returns the times of the first announcements, in milliseconds after this machine acquired the address.
    #[expect(clippy::disallowed_methods, reason = "only differences are used")]
    fn times(address: &str) -> Vec<u128> {
        let start = Instant::now();
        let mut announcing = Announcing::new(start);
        let times = (0..7).map(|_| {
            let now = announcing.next();
            announcing.sent(address.parse().unwrap(), now);
            (now - start).as_millis()
        });
        times.collect()
    }

    /// Some announcements must come after 1.3 s, because the old machine may respond for the address until then.
    #[test]
    fn announcements_are_repeated() {
        assert_eq!(times("10.0.0.100"), [0, 100, 300, 1000, 2000, 12_000, 22_000]);
        assert_eq!(
            times("fd00::100"),
            [0, 1000, 2000, 12_000, 22_000, 32_000, 42_000]
        );
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "only differences are used")]
    fn late_announcements_do_not_pile_up() {
        let start = Instant::now();
        let mut announcing = Announcing::new(start);
        let late = start + Duration::from_secs(60);
        announcing.sent("10.0.0.100".parse().unwrap(), late);
        assert_eq!(announcing.next(), late + ARP_PAUSES[0]);
    }

    #[test]
    fn arp_announcement_asks_all_for_the_own_address() {
        let frame = arp(Ipv4Addr::new(10, 0, 0, 100), HARDWARE);
        #[rustfmt::skip]
        assert_eq!(frame, [
            0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2, 0, 0, 0, 0, 7, 0x08, 0x06,
            0, 1, 0x08, 0, 6, 4, 0, 1,
            2, 0, 0, 0, 0, 7, 10, 0, 0, 100,
            0, 0, 0, 0, 0, 0, 10, 0, 0, 100,
        ]);
    }

    #[test]
    fn advertisement_overrides_and_is_unsolicited() {
        let message = advertisement("fd00::100".parse().unwrap(), HARDWARE);
        #[rustfmt::skip]
        assert_eq!(message, [
            136, 0, 0, 0, 0x20, 0, 0, 0,
            0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0,
            2, 1, 2, 0, 0, 0, 0, 7,
        ]);
    }
}
