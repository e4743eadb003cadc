//! The TCP connections that a virtual IP leaves behind when it moves to another machine. Pure.
//!
//! A client that only reads never learns that its server is gone. The address's new holder cannot send it a reset,
//! because it does not know the connection's sequence numbers. So it *tickles* the client with a segment that has wrong
//! ones. The client responds with an ACK that has the right ones (RFC 9293 §3.10.7.4), and the holder's kernel answers
//! that ACK with a valid reset.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// Maximum number of connections that are reported or remembered: twice the users of the largest hub.
pub(crate) const CONNECTIONS_MAX: usize = 200_000;
/// The IP protocol number of TCP.
pub(crate) const TCP: u8 = 6;
/// First byte of a report.
const VERSION: u8 = 1;
/// Bytes of an address and a port in a report.
const END_BYTES: usize = 18;
/// Maximum number of connections in one report, which makes 144 KiB.
const REPORT_CONNECTIONS_MAX: usize = 4096;
/// How often the holder reports all its connections. In between, it reports only new ones.
const REPORT_ALL_EVERY: Duration = Duration::from_secs(10);
/// A connection that two full reports have left out is closed.
const CLOSED_AFTER: Duration = Duration::from_secs(25);
/// The calls of [`StaleConnections::due`] that return a connection. Tickles are repeated because packets get lost, and
/// because a client may still send to the former holder's MAC address.
const ROUNDS: [u8; 5] = [1, 2, 4, 8, 16];
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// A TCP connection at a virtual IP. IPv4 addresses are never IPv4-mapped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    /// The virtual IP, and the port of the service.
    pub server: SocketAddr,
    /// The client's address and port.
    pub client: SocketAddr,
}

impl Connection {
    /// Encodes reports for other members; none without connections.
    ///
    /// ```text
    /// | 1 | for each connection: server address (16, IPv4-mapped) | port (2) | client address (16) | port (2) |
    /// ```
    pub fn encode(connections: &[Self]) -> impl Iterator<Item = Vec<u8>> {
        connections.chunks(REPORT_CONNECTIONS_MAX).map(|connections| {
            let mut report = vec![VERSION];
            for end in connections.iter().flat_map(|one| [one.server, one.client]) {
                report.extend(match end.ip() {
                    IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
                    IpAddr::V6(address) => address.octets(),
                });
                report.extend(end.port().to_be_bytes());
            }
            report
        })
    }

    /// The connections in a report; none if it is of another version.
    pub fn decode(report: &[u8]) -> impl Iterator<Item = Self> {
        let end = |&[address @ .., high, low]: &[u8; END_BYTES]| {
            SocketAddr::new(
                IpAddr::from(address).to_canonical(),
                u16::from_be_bytes([high, low]),
            )
        };
        let (ends, _) = report.strip_prefix(&[VERSION]).unwrap_or_default().as_chunks();
        let (pairs, _) = ends.as_chunks();
        pairs.iter().map(move |[server, client]| Self {
            server: end(server),
            client: end(client),
        })
    }

    /// The TCP segments that make the client respond. Linux NAT routers drop an ACK outside the window, but forward a
    /// SYN-ACK, which the client also answers (RFC 5961 §4.2). The bare ACK is for firewalls that do the opposite.
    pub(crate) fn tickles(&self) -> [[u8; 20]; 2] {
        [SYN | ACK, ACK].map(|flags| {
            let mut segment = [0; 20];
            segment[..2].copy_from_slice(&self.server.port().to_be_bytes());
            segment[2..4].copy_from_slice(&self.client.port().to_be_bytes());
            // A header of five words, and a window that is not closed.
            segment[12..16].copy_from_slice(&[5 << 4, flags, 0xff, 0xff]);
            let checksum = self.checksum(&segment);
            segment[16..18].copy_from_slice(&checksum.to_be_bytes());
            segment
        })
    }

    /// The checksum of a segment and its pseudo-header (RFC 9293 §3.1), whose words have the same sum in both families.
    fn checksum(&self, segment: &[u8; 20]) -> u16 {
        let octets = |end: SocketAddr| match end.ip() {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        let bytes = [
            &octets(self.server)[..],
            &octets(self.client),
            &[0, TCP, 0, 20],
            segment,
        ]
        .concat();
        let words = bytes.as_chunks().0.iter().map(|word| u16::from_be_bytes(*word));
        !words.fold(0u16, |sum, word| {
            let (sum, carry) = sum.overflowing_add(word);
            sum + u16::from(carry)
        })
    }
}

/// Decides which of its connections the holder reports.
#[derive(Debug, Default)]
pub struct OwnConnections {
    reported: BTreeSet<Connection>,
    all_reported_at: Option<Instant>,
}

impl OwnConnections {
    /// The connections to report, of those that are open now: the new ones, and every 10 s all of them.
    pub fn news(&mut self, now: Instant, open: BTreeSet<Connection>) -> Vec<Connection> {
        if self.all_reported_at.is_none_or(|at| now >= at + REPORT_ALL_EVERY) {
            self.all_reported_at = Some(now);
            self.reported.clear();
        }
        let news = open.difference(&self.reported).copied().collect();
        self.reported = open;
        news
    }
}

/// The connections that other members have reported. They are stale once this machine holds their address.
#[derive(Debug, Default)]
pub struct StaleConnections {
    /// When each was last reported, and how many rounds have passed since this machine took its address.
    known: BTreeMap<Connection, (Instant, u8)>,
}

impl StaleConnections {
    /// Records a report. Only a report expires connections, so they outlast a long time without a leader.
    pub fn hear(&mut self, now: Instant, reported: impl Iterator<Item = Connection>) {
        self.known.retain(|_, (at, _)| now < *at + CLOSED_AFTER);
        for connection in reported {
            if self.known.len() < CONNECTIONS_MAX || self.known.contains_key(&connection) {
                self.known.insert(connection, (now, 0));
            }
        }
    }

    /// The number of connections that are remembered.
    #[must_use]
    pub fn count(&self) -> usize {
        self.known.len()
    }

    /// The connections to tickle now, sorted. Call it twice a second while this machine holds the addresses `held`.
    pub fn due(&mut self, held: &[IpAddr]) -> Vec<Connection> {
        let mut due = Vec::new();
        self.known.retain(|connection, (_, round)| {
            if held.contains(&connection.server.ip()) {
                *round += 1;
                due.extend(ROUNDS.contains(round).then_some(*connection));
            }
            ROUNDS.last() != Some(round)
        });
        due
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "tests need a time to start from")]
mod tests {
    use super::*;

    fn connection(server: &str, client: &str) -> Connection {
        Connection {
            server: server.parse().unwrap(),
            client: client.parse().unwrap(),
        }
    }

    fn at_port(port: u16) -> Connection {
        connection("10.0.0.100:1511", &format!("10.0.0.7:{port}"))
    }

    #[test]
    fn reports_have_these_bytes() {
        let mapped = |host| [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 10, 0, 0, host];
        let bytes = [&[1][..], &mapped(100), &[5, 231], &mapped(7), &[1, 2]].concat();
        assert_eq!(Vec::from_iter(Connection::encode(&[at_port(258)])), [bytes]);
        let mut many = Vec::from_iter((1..5000).map(at_port));
        many.push(connection("[fd00::100]:80", "[fd00::7]:9"));
        let reports = Vec::from_iter(Connection::encode(&many));
        assert_eq!(reports.len(), 2);
        assert!(
            reports
                .iter()
                .flat_map(|report| Connection::decode(report))
                .eq(many)
        );
        assert_eq!(Connection::decode(&[2; 37]).count(), 0);
    }

    #[test]
    fn new_connections_are_reported_at_once_and_all_every_ten_seconds() {
        let (start, mut own) = (Instant::now(), OwnConnections::default());
        let mut news = |seconds, open: &[u16]| {
            let open = open.iter().copied().map(at_port).collect();
            let news = own.news(start + Duration::from_secs(seconds), open);
            Vec::from_iter(news.iter().map(|one| one.client.port()))
        };
        assert_eq!(news(0, &[1, 2]), [1, 2]);
        assert_eq!(news(9, &[2, 3]), [3]);
        assert_eq!(news(10, &[2, 3]), [2, 3]);
    }

    #[test]
    fn only_open_connections_at_held_addresses_are_tickled_five_times() {
        let (start, mut stale) = (Instant::now(), StaleConnections::default());
        stale.hear(start, [at_port(1), at_port(2)].into_iter());
        let elsewhere = connection("10.0.0.101:1511", "10.0.0.7:3");
        stale.hear(start + CLOSED_AFTER, [at_port(2), elsewhere].into_iter());
        assert_eq!(stale.due(&[]), []);
        let held = [at_port(1).server.ip()];
        assert_eq!(
            Vec::from_iter((0..300).flat_map(|_| stale.due(&held))),
            [at_port(2); 5]
        );
    }
}
