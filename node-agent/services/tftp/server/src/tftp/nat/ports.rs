//! Tracks clients whose source port was remapped by NAT.
//!
//! Kubernetes nodes translate a Service's address per connection. If a member sends a packet just as the node deletes
//! the client's conntrack entry, the packet creates a new entry that occupies the client's port for 30 s. If the client
//! is routed to that member during this time, its packets arrive with a different source port, while its session is
//! still keyed by the original one.

use std::collections::BTreeMap;
use std::time::Duration;

use tftp_core::state::SessionKey;

/// Maximum number of unknown ports whose last ACK is tracked. At the limit all are dropped; clients retransmit anyway.
const UNKNOWN_PORTS_MAX: usize = 256;
/// Minimum gap for a duplicate ACK to count as a client's retransmission. An earlier one was duplicated by the network.
const RETRANSMISSION_GAP_MIN: Duration = Duration::from_millis(100);

/// The mapping between sessions and their clients' remapped ports.
#[derive(Debug, Default)]
pub(super) struct RemappedPorts {
    /// For each port without a session: its last ACK, and when that ACK first arrived.
    unknown: BTreeMap<SessionKey, (u16, Duration)>,
    /// The session of each remapped port.
    sessions: BTreeMap<SessionKey, SessionKey>,
    /// The remapped port of each session, and whether the client's last packet came from it.
    others: BTreeMap<SessionKey, (SessionKey, bool)>,
}

impl RemappedPorts {
    /// The key under which the session's last packet arrived: its own, or the remapped one.
    pub(super) fn of(&self, session: SessionKey) -> SessionKey {
        match self.others.get(&session) {
            Some(&(other, true)) => other,
            _ => session,
        }
    }

    /// Records that the client's last packet came from the session's own port.
    pub(super) fn note_own_port(&mut self, session: SessionKey) {
        if let Some((_, is_there)) = self.others.get_mut(&session) {
            *is_there = false;
        }
    }

    /// Removes the remapped port of a session.
    pub(super) fn forget(&mut self, session: SessionKey) {
        if let Some((other, _)) = self.others.remove(&session) {
            self.sessions.remove(&other);
        }
    }

    pub(super) fn assign(&mut self, other: SessionKey, session: SessionKey) {
        self.forget(session);
        self.others.insert(session, (other, true));
        self.sessions.insert(other, session);
    }

    /// Returns the session that the remapped port `other` belongs to, and records that the client is using that port
    /// again.
    pub(super) fn session(&mut self, other: SessionKey) -> Option<SessionKey> {
        let session = *self.sessions.get(&other)?;
        self.others.insert(session, (other, true));
        Some(session)
    }

    /// Whether the same ACK arrived from this port before, at least [`RETRANSMISSION_GAP_MIN`] ago.
    pub(super) fn is_retransmitted(&mut self, from: SessionKey, number: u16, now: Duration) -> bool {
        if self.unknown.len() >= UNKNOWN_PORTS_MAX && !self.unknown.contains_key(&from) {
            self.unknown.clear();
        }
        let first = self.unknown.entry(from).or_insert((number, now));
        if first.0 != number {
            *first = (number, now);
        }
        let is_retransmitted = first.1 + RETRANSMISSION_GAP_MIN <= now;
        if is_retransmitted {
            self.unknown.remove(&from);
        }
        is_retransmitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> SessionKey {
        SessionKey::new(([192, 0, 2, 1], port).into(), ([192, 0, 2, 9], 69).into())
    }

    #[test]
    fn acks_count_when_a_client_repeats_them() {
        let mut ports = RemappedPorts::default();
        let (now, ms) = (Duration::from_secs(7), Duration::from_millis);
        assert!(!ports.is_retransmitted(at(1), 5, now));
        assert!(!ports.is_retransmitted(at(1), 5, now + ms(99)), "by the link");
        assert!(!ports.is_retransmitted(at(1), 6, now + ms(200)), "another one");
        assert!(!ports.is_retransmitted(at(2), 6, now + ms(400)), "another port");
        assert!(ports.is_retransmitted(at(1), 6, now + ms(300)));
        for port in 0..u16::try_from(3 * UNKNOWN_PORTS_MAX).unwrap() {
            ports.is_retransmitted(at(port), 1, now);
        }
        assert!(ports.unknown.len() <= UNKNOWN_PORTS_MAX);
    }

    #[test]
    fn a_session_is_heard_at_one_port_at_a_time() {
        let mut ports = RemappedPorts::default();
        assert_eq!(ports.of(at(1)), at(1));
        ports.assign(at(7), at(1));
        ports.assign(at(8), at(1));
        assert_eq!(ports.of(at(1)), at(8));
        assert_eq!(ports.session(at(7)), None);
        // The port of the most recent packet wins.
        ports.note_own_port(at(1));
        assert_eq!(ports.of(at(1)), at(1));
        assert_eq!(ports.session(at(8)), Some(at(1)));
        assert_eq!(ports.of(at(1)), at(8));
        ports.forget(at(1));
        assert_eq!(ports.of(at(1)), at(1));
        assert!(ports.sessions.is_empty() && ports.others.is_empty());
    }
}
