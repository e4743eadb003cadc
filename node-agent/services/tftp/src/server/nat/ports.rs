//! Clients whose packets come from another port than their own.
//!
//! Kubernetes nodes translate a Service's address connection by connection. When a member sends a packet
//! while the nodes are forgetting the client's connection, they take it for a new connection, which occupies
//! the client's port for half a minute. If the client is routed to that member within this time, its packets
//! arrive with another source port, while its session is still known by the old one.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::state::SessionKey;

/// Limit of unknown ports whose last ACK is kept. When it is reached, all are forgotten:
/// clients repeat themselves.
const UNKNOWN_PORTS_MAX: usize = 256;
/// A repeated ACK counts only after this time. One that comes sooner was duplicated by the network, and not
/// repeated by the client.
const RETRANSMISSION_GAP_MIN: Duration = Duration::from_millis(100);

/// Which clients are heard from another port than their session's.
#[derive(Debug, Default)]
pub(super) struct RemappedPorts {
    /// The last ACK from each port that belongs to no session, and when it came first.
    unknown: BTreeMap<SessionKey, (u16, Duration)>,
    /// The session that each other port belongs to.
    sessions: BTreeMap<SessionKey, SessionKey>,
    /// The other port of each session's client, and whether the client was heard there last.
    others: BTreeMap<SessionKey, (SessionKey, bool)>,
}

impl RemappedPorts {
    /// Where the session's client was heard last.
    pub(super) fn of(&self, session: SessionKey) -> SessionKey {
        match self.others.get(&session) {
            Some(&(other, true)) => other,
            _ => session,
        }
    }

    /// Notes that the client was heard from its session's port.
    pub(super) fn note_own_port(&mut self, session: SessionKey) {
        if let Some((_, is_there)) = self.others.get_mut(&session) {
            *is_there = false;
        }
    }

    /// Forgets the other port of a session.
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

    /// Finds the session that `other` was assigned to, and notes that its client is heard there again.
    pub(super) fn session(&mut self, other: SessionKey) -> Option<SessionKey> {
        let session = *self.sessions.get(&other)?;
        self.others.insert(session, (other, true));
        Some(session)
    }

    /// Whether the same ACK came from this port before, at least [`REPETITION_MIN`] ago.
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
        assert!(!ports.is_retransmitted(at(2), 6, now + ms(400)), "somebody else");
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
        // Where it was heard last counts.
        ports.note_own_port(at(1));
        assert_eq!(ports.of(at(1)), at(1));
        assert_eq!(ports.session(at(8)), Some(at(1)));
        assert_eq!(ports.of(at(1)), at(8));
        ports.forget(at(1));
        assert_eq!(ports.of(at(1)), at(1));
        assert!(ports.sessions.is_empty() && ports.others.is_empty());
    }
}
