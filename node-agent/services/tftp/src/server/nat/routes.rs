//! Where the leader's clients are answered: from its own port, or through the member that received their
//! packets.

use std::collections::BTreeMap;
use std::time::Duration;

use tracing::info;

use super::ports::RemappedPorts;
use super::relay::{ReturnChannel, encode_response};
use crate::server::session::Session;
use crate::state::SessionKey;
use crate::transfer::Input;

/// Limit of clients that are answered through other members. Further ones get no answer, and ask again.
const RELAYED_MAX: usize = 4096;

/// The clients that are not answered simply where their session began. Without Kubernetes there are none.
#[derive(Default)]
pub(in crate::server) struct Routes {
    /// Clients that are answered through another member.
    relayed: BTreeMap<SessionKey, ReturnChannel>,
    ports: RemappedPorts,
    /// Whether packets are sent now without being an answer to one that just came. Then none goes through
    /// another member: the nodes may route the client elsewhere by now, and it would get the packet from an
    /// address that it does not know. Such a client has to speak first.
    pub(in crate::server) is_unsolicited: bool,
}

impl Routes {
    /// Notes that another member passed on a packet of this client, and is to send the answers. Returns false
    /// if the packet must be ignored.
    pub(in crate::server) fn note_relayed(
        &mut self,
        key: SessionKey,
        back: &ReturnChannel,
        session: Option<&Session>,
    ) -> bool {
        // A client that was heard at this member's own port is routed here. So this is an old datagram that
        // was under way for long.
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

    /// Notes that the client was heard at this member's own port.
    pub(in crate::server) fn note_direct(&mut self, key: SessionKey) {
        self.relayed.remove(&key);
    }

    /// Whether the client is answered from this member's own port.
    pub(in crate::server) fn is_here(&self, key: SessionKey) -> bool {
        !self.relayed.contains_key(&key)
    }

    /// Notes that the client was heard from its session's port.
    pub(in crate::server) fn note_own_port(&mut self, session: SessionKey) {
        self.ports.note_own_port(session);
    }

    /// Forgets the client of a session that has ended.
    pub(in crate::server) fn forget(&mut self, session: SessionKey) {
        self.relayed.remove(&session);
        self.ports.forget(session);
    }

    /// Finds the session of a client whose packet came from a port that belongs to no session.
    ///
    /// An ACK that came twice is assigned to a session of the same client address, if exactly one
    /// fits. It must have been taken over, its client must not have been heard since, and the ACK
    /// must be possible for it.
    pub(in crate::server) fn find_remapped_session(
        &mut self,
        heard: SessionKey,
        input: Input,
        sessions: &BTreeMap<SessionKey, Session>,
        now: Duration,
    ) -> Option<SessionKey> {
        let Input::Ack(number) = input else {
            return self.is_here(heard).then(|| self.ports.session(heard)).flatten();
        };
        let sessions = sessions.range(SessionKey::first_of(heard.client())..);
        let candidates = sessions
            .filter(|(_, session)| session.awaits_client() && session.transfer.can_be_at(number))
            .map(|(key, _)| *key);
        self.find_remapped(heard, number, candidates, now)
    }

    /// As [`Routes::session_behind`], for a packet with this block number. `candidates` are the sessions that it is possible
    /// for, in order, from the client's first one on.
    pub(in crate::server) fn find_remapped(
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
        let mut candidates = candidates
            .take_while(|key| key.client() == heard.client())
            .filter(|key| key.local() == heard.local());
        let session = candidates.next()?;
        if candidates.next().is_some() || !self.ports.is_retransmitted(heard, number, now) {
            return None;
        }
        info!(peer = %session.peer(), from = %heard.peer(), "a client is heard from another port than its own");
        self.note_direct(session);
        self.ports.assign(heard, session);
        Some(session)
    }

    /// Returns where this member's own port has to send packets for a client. None if they went through another
    /// member, or must not be sent now. They have `segment` bytes each (the last may be shorter).
    pub(in crate::server) fn send(
        &self,
        key: SessionKey,
        contents: &[u8],
        segment: usize,
    ) -> Option<SessionKey> {
        let Some(back) = self.relayed.get(&key) else {
            return Some(self.ports.of(key));
        };
        if !self.is_unsolicited {
            for packet in contents.chunks(segment.max(1)) {
                // Without room in the channel the packet is lost, as on any network.
                back.try_send(encode_response(key.peer(), packet)).ok();
            }
        }
        None
    }
}
