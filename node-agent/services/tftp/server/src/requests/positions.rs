//! Download positions (each client's last acknowledged block), which the leader streams to the other members outside
//! the Raft log.
//!
//! A checkpoint in the log locates a client only to within 32,767 blocks. This table is milliseconds behind, so a new
//! leader resends little more than what the old one had in flight. Delivery is best effort: with a stale or lost
//! position, the new leader must probe more blocks to find the client (see [`tftp_core::transfer`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use replication::PeerMessage;
use serde::{Deserialize, Serialize};
use tftp_core::state::SessionId;
use tokio::time::Instant;

/// The version byte that starts each message.
const MESSAGE_VERSION: u8 = 1;
/// Ended sessions are pruned once the table exceeds twice the number of running sessions by this many entries.
const SLACK: usize = 1024;
/// Assumed speed of a client until it is measured, in blocks per position message. It is the speed of a client on
/// loopback that acknowledges every block.
const FIRST_PACE: u64 = 32;
/// Upper bound of a client's assumed speed, in blocks per position message. A faster client responds to a new leader
/// before the leader has probed that many blocks.
const PACE_MAX: u64 = 128;
/// Assumed maximum number of position messages that a leader on a busy machine had not yet sent when it failed.
const MESSAGES_LOST: u64 = 4;
/// Blocks by which any client can be ahead of its published position: one just acknowledged, and the next in flight.
pub const AHEAD_MIN: u64 = 3;

/// A message of the leader to the other members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Message {
    /// The last acknowledged block of each session, counted without rolling over.
    acked: Vec<(SessionId, u64)>,
    /// Whether the leader has stopped sending, so that these positions and the earlier ones are final.
    is_final: bool,
}

/// The last known position of a session's client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientPosition {
    /// The last block that the client acknowledged.
    pub acked: u64,
    /// When this member learned of that ACK.
    pub since: Instant,
    /// The client's speed in blocks per position message; 0 if the leader reported the client as stalled.
    pace: u64,
}

impl ClientPosition {
    fn new(acked: u64, now: Instant) -> Self {
        Self {
            acked,
            since: now,
            pace: FIRST_PACE,
        }
    }

    fn update(&mut self, acked: u64, now: Instant) {
        match acked.checked_sub(self.acked) {
            // The message is older than the known position.
            None => {}
            // A repeated position is the leader's signal that the client has stalled.
            Some(0) => self.pace = 0,
            Some(read) => {
                let pace = read.max(self.pace / 2).min(PACE_MAX);
                *self = Self {
                    acked,
                    since: now,
                    pace,
                };
            }
        }
    }

    /// How many blocks beyond this position the client may have received before the leader failed.
    pub fn ahead(&self) -> u64 {
        AHEAD_MIN + MESSAGES_LOST * self.pace
    }
}

/// The latest client positions that this member knows. Clones share the table.
#[derive(Debug, Clone, Default)]
pub struct PositionTable(Arc<Mutex<Positions>>);

#[derive(Debug, Default)]
struct Positions {
    by_session: BTreeMap<SessionId, ClientPosition>,
    /// The highest term seen in any message.
    term: u64,
    /// The term whose leader published its final positions.
    exact_term: Option<u64>,
}

impl PositionTable {
    /// Records one session's position on the leader itself.
    pub fn note(&self, id: SessionId, acked: u64) {
        self.0.lock().update(id, acked, Instant::now());
    }

    /// Applies a message from a leader. Late messages from an earlier term are ignored.
    pub fn update(&self, told: &PeerMessage) {
        let Some((&MESSAGE_VERSION, body)) = told.message.split_first() else {
            return;
        };
        let Ok(message) = postcard::from_bytes::<Message>(body) else {
            return;
        };
        let mut positions = self.0.lock();
        if told.term < positions.term {
            return;
        }
        positions.term = told.term;
        let now = Instant::now();
        for (id, acked) in message.acked {
            positions.update(id, acked, now);
        }
        if message.is_final {
            positions.exact_term = Some(told.term);
        } else if positions.exact_term == Some(told.term) {
            // The leader has resumed serving, so its positions are no longer final.
            positions.exact_term = None;
        }
    }

    /// The last known position of a session's client.
    pub fn get(&self, id: SessionId) -> Option<ClientPosition> {
        self.0.lock().by_session.get(&id).copied()
    }

    /// Whether the leader of `term` knows the exact download positions. It does if the leader of the previous term
    /// published its final positions.
    pub fn is_exact_for(&self, term: u64) -> bool {
        self.0.lock().exact_term.is_some_and(|exact| exact + 1 == term)
    }

    /// Prunes the sessions for which `lives` is false, once enough of them have accumulated.
    pub fn forget_unless(&self, running: usize, lives: impl Fn(SessionId) -> bool) {
        let mut positions = self.0.lock();
        if positions.by_session.len() > 2 * running + SLACK {
            positions.by_session.retain(|id, _| lives(*id));
        }
    }
}

impl Positions {
    fn update(&mut self, id: SessionId, acked: u64, now: Instant) {
        match self.by_session.get_mut(&id) {
            Some(position) => position.update(acked, now),
            None => drop(self.by_session.insert(id, ClientPosition::new(acked, now))),
        }
    }
}

/// Encodes a message with these positions.
pub fn message(acked: Vec<(SessionId, u64)>, is_final: bool) -> Bytes {
    postcard::to_extend(&Message { acked, is_final }, vec![MESSAGE_VERSION])
        .expect("numbers in memory always serialise")
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(term: u64, acked: &[(u64, u64)], is_final: bool) -> PeerMessage {
        let acked = acked.iter().map(|(id, block)| (SessionId(*id), *block)).collect();
        PeerMessage {
            from: 1,
            term,
            message: message(acked, is_final),
        }
    }

    #[test]
    fn positions_only_grow_and_old_leaders_are_not_heard() {
        let position_table = PositionTable::default();
        position_table.update(&told(2, &[(7, 100)], false));
        position_table.update(&told(2, &[(7, 90)], false));
        position_table.update(&told(1, &[(7, 500)], false));
        assert_eq!(
            position_table.get(SessionId(7)).map(|position| position.acked),
            Some(100)
        );
        assert_eq!(position_table.get(SessionId(8)), None);
    }

    #[test]
    fn a_client_can_be_as_far_ahead_as_it_is_fast() {
        let start = Instant::now();
        let after = |ms| start + std::time::Duration::from_millis(ms);
        let mut position = ClientPosition::new(0, start);
        for message in 1..20 {
            position.update(message * 2, after(message * 2));
        }
        assert_eq!(position.ahead(), AHEAD_MIN + MESSAGES_LOST * 2);
        // An old message changes nothing. A duplicate position means that the client is stalled.
        position.update(7, after(50));
        assert_eq!((position.acked, position.since), (38, after(38)));
        position.update(38, after(240));
        assert_eq!((position.ahead(), position.since), (AHEAD_MIN, after(38)));
        position.update(10_000, after(242));
        assert_eq!(position.ahead(), AHEAD_MIN + MESSAGES_LOST * PACE_MAX);
    }

    #[test]
    fn final_positions_are_exact_for_the_next_term_only() {
        let position_table = PositionTable::default();
        position_table.update(&told(2, &[], true));
        assert!(position_table.is_exact_for(3));
        assert!(!position_table.is_exact_for(4), "another member led in between");
        position_table.update(&told(3, &[], false));
        assert!(!position_table.is_exact_for(5));
    }

    #[test]
    fn final_positions_of_a_leader_that_continues_are_not_exact() {
        let position_table = PositionTable::default();
        position_table.update(&told(2, &[(7, 100)], true));
        position_table.update(&told(2, &[(7, 200)], false));
        assert!(!position_table.is_exact_for(3));
    }

    #[test]
    fn garbage_is_ignored() {
        let position_table = PositionTable::default();
        for bytes in [&b""[..], b"\x01", b"\x02\x00\x00", b"\x01\xff\xff\xff"] {
            position_table.update(&PeerMessage {
                from: 1,
                term: 1,
                message: Bytes::copy_from_slice(bytes),
            });
        }
        assert_eq!(position_table.0.lock().term, 0);
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(
            &message(vec![(SessionId(7), 300)], true)[..],
            [1, 1, 7, 0xac, 2, 1]
        );
    }
}
