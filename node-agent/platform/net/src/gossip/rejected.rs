//! Records the senders of datagrams that fail authentication. Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Recent senders that failed authentication. Any host can add entries, so both the list and its logging are limited.
#[derive(Default)]
pub(crate) struct RejectedSenders(BTreeMap<IpAddr, RejectedSender>);

struct RejectedSender {
    /// The port of the last rejected datagram; `None` once an authentic one has come from there.
    port: Option<u16>,
    last: Duration,
    reported: Duration,
}

impl RejectedSenders {
    /// Records a rejected datagram. Returns whether it should be logged.
    pub(crate) fn note(&mut self, source: SocketAddr, now: Duration) -> bool {
        let (address, port) = (source.ip(), Some(source.port()));
        self.0
            .retain(|_, stranger| now.saturating_sub(stranger.last) < REPORTED_EVERY);
        if let Some(stranger) = self.0.get_mut(&address) {
            (stranger.port, stranger.last) = (port, now);
            let is_due = now.saturating_sub(stranger.reported) >= REPORTED_EVERY;
            if is_due {
                stranger.reported = now;
            }
            return is_due;
        }
        let is_noted = self.0.len() < SENDERS_MAX;
        if is_noted {
            let stranger = RejectedSender {
                port,
                last: now,
                reported: now,
            };
            self.0.insert(address, stranger);
        }
        is_noted
    }

    /// Records an authentic datagram: its sender has the right secret now.
    pub(crate) fn clear(&mut self, source: SocketAddr) {
        if let Some(stranger) = self.0.get_mut(&source.ip()) {
            stranger.port.take_if(|port| *port == source.port());
        }
    }

    /// Returns the senders of the last minute.
    pub(crate) fn recent(&self, now: Duration) -> Vec<IpAddr> {
        let recent = self
            .0
            .iter()
            .filter(|(_, stranger)| stranger.port.is_some() && now.saturating_sub(stranger.last) < SHOWN_FOR);
        recent.map(|(address, _)| *address).collect()
    }
}

/// Maximum number of senders kept: enough to diagnose a wrong secret.
const SENDERS_MAX: usize = 16;
const REPORTED_EVERY: Duration = Duration::from_secs(600);
const SHOWN_FOR: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stranger_is_reported_now_and_then() {
        let mut strangers = RejectedSenders::default();
        let address = IpAddr::from([10, 0, 0, 2]);
        let reported: Vec<u64> = (0..1300)
            .filter(|second| strangers.note((address, 1).into(), Duration::from_secs(*second)))
            .collect();
        assert_eq!(reported, [0, 600, 1200]);
        assert_eq!(strangers.recent(Duration::from_secs(1350)), [address]);
        assert_eq!(strangers.recent(Duration::from_secs(1360)), [] as [IpAddr; 0]);
    }

    #[test]
    fn stranger_that_gets_the_secret_is_no_longer_listed() {
        let mut strangers = RejectedSenders::default();
        let at = |port| SocketAddr::from(([10, 0, 0, 2], port));
        strangers.note(at(1), Duration::ZERO);
        for (port, listed) in [(2, 1), (1, 0)] {
            strangers.clear(at(port));
            assert_eq!(strangers.recent(Duration::ZERO).len(), listed);
        }
    }

    #[test]
    fn a_flood_from_many_addresses_fills_neither_memory_nor_log() {
        let mut strangers = RejectedSenders::default();
        let reported = (0..1000_u32)
            .filter(|address| strangers.note((address.to_be_bytes(), 1).into(), Duration::ZERO))
            .count();
        assert_eq!((reported, strangers.0.len()), (SENDERS_MAX, SENDERS_MAX));
    }
}
