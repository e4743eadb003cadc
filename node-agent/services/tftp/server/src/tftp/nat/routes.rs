//! Chooses the return path to each client: the leader's own port, or the follower that relayed the client's packets.

use std::collections::BTreeMap;
use std::time::Duration;

use tftp_core::state::SessionKey;
use tftp_core::transfer::Input;
use tracing::info;

use super::ports::RemappedPorts;
use super::relay::{ReturnChannel, encode_response};
use crate::tftp::session::{Session, of_client};

/// Maximum number of relayed clients. Further ones get no response, and retry.
const RELAYED_MAX: usize = 4096;

/// The return paths of clients that are relayed or whose port was remapped. Empty outside Kubernetes.
#[derive(Default)]
pub(crate) struct Routes {
    /// Clients whose responses go through a follower.
    relayed: BTreeMap<SessionKey, ReturnChannel>,
    ports: RemappedPorts,
    /// Set while the leader sends packets because of a timer, not in response to a client. Such packets are never
    /// relayed through a follower: the client may be routed elsewhere by now, and would see an unknown source address.
    /// A relayed client therefore only gets responses.
    pub(crate) is_unsolicited: bool,
}

impl Routes {
    /// Records that a follower relayed a packet of this client, so that responses take the same path. Returns false if
    /// the packet must be ignored.
    pub(crate) fn note_relayed(
        &mut self,
        key: SessionKey,
        back: &ReturnChannel,
        session: Option<&Session>,
    ) -> bool {
        // This client has already reached the leader directly, so the relayed datagram is an old, delayed one.
        if session.is_some_and(|session| session.is_routed_here) {
            return false;
        }
        if self.relayed.len() >= RELAYED_MAX && !self.relayed.contains_key(&key) {
            self.relayed.retain(|_, back| !back.is_closed());
            if self.relayed.len() >= RELAYED_MAX {
                return false;
            }
        }
        self.relayed.insert(key, back.clone());
        true
    }

    /// Records that a packet of this client arrived directly at this member's port.
    pub(crate) fn note_direct(&mut self, key: SessionKey) {
        self.relayed.remove(&key);
    }

    /// Whether responses to this client are sent directly from this member's port.
    pub(crate) fn is_here(&self, key: SessionKey) -> bool {
        !self.relayed.contains_key(&key)
    }

    /// Records that the client's last packet came from the session's own port.
    pub(crate) fn note_own_port(&mut self, session: SessionKey) {
        self.ports.note_own_port(session);
    }

    /// Removes the return path of a session that has ended.
    pub(crate) fn forget(&mut self, session: SessionKey) {
        self.relayed.remove(&session);
        self.ports.forget(session);
    }

    /// Finds the session for a packet from an unknown port, which NAT may have remapped.
    ///
    /// A retransmitted ACK is assigned to a session of the same client address if exactly one fits. That session must
    /// have been resumed after a failover, have received nothing since, and be able to accept the ACK.
    pub(crate) fn find_remapped_session(
        &mut self,
        heard: SessionKey,
        input: Input,
        sessions: &BTreeMap<SessionKey, Session>,
        now: Duration,
    ) -> Option<SessionKey> {
        let Input::Ack(number) = input else {
            return self.is_here(heard).then(|| self.ports.session(heard)).flatten();
        };
        let candidates = of_client(sessions, heard)
            .filter(|(_, session)| session.awaits_client() && session.transfer.can_be_at(number))
            .map(|(key, _)| *key);
        self.find_remapped(heard, number, candidates, now)
    }

    /// Finds the session for a packet with block `number` from a port that NAT may have remapped; the general form of
    /// [`Routes::find_remapped_session`]. `candidates` are the client's sessions that could accept the packet.
    pub(crate) fn find_remapped(
        &mut self,
        heard: SessionKey,
        number: u16,
        candidates: impl Iterator<Item = SessionKey>,
        now: Duration,
    ) -> Option<SessionKey> {
        if !self.is_here(heard) {
            return None;
        }
        if let Some(session) = self.ports.session(heard) {
            return Some(session);
        }
        let mut candidates = candidates.filter(|key| key.local() == heard.local());
        let session = candidates.next()?;
        if candidates.next().is_some() || !self.ports.is_retransmitted(heard, number, now) {
            return None;
        }
        info!(peer = %session.peer(), from = %heard.peer(), "NAT has changed a client's source port; continuing its transfer");
        self.note_direct(session);
        self.ports.assign(heard, session);
        Some(session)
    }

    /// Routes packets of `segment` bytes each; the last may be shorter. Returns the addresses for a direct send, or
    /// `None` if the packets were relayed or dropped.
    pub(crate) fn send(&self, key: SessionKey, contents: &[u8], segment: usize) -> Option<SessionKey> {
        let Some(back) = self.relayed.get(&key) else {
            return Some(self.ports.of(key));
        };
        if !self.is_unsolicited {
            for packet in contents.chunks(segment.max(1)) {
                // If the channel is full the packet is dropped, like any UDP packet.
                back.try_send(encode_response(key.peer(), packet)).ok();
            }
        }
        None
    }
}
