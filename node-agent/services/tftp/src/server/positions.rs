//! How far the clients are: streamed from the leader to the other members, outside the log.
//!
//! A checkpoint in the log says within 32,767 blocks where a client is; this board says it within
//! milliseconds, so that a new leader sends just what the old one had outstanding. It is best effort: a
//! position that is a little old costs a short walk (see [`crate::transfer`]), a lost one a longer walk.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use replication::Told;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::state::SessionId;

/// The first byte of a message.
const MESSAGE_VERSION: u8 = 1;
/// Entries that the board keeps beyond twice the running sessions before it forgets those that ended.
const SLACK: usize = 1024;
/// Blocks that a client is assumed to read between two messages until its pace is known: that of a lockstep
/// client over loopback.
const FIRST_PACE: u64 = 32;
/// Limit of the pace. With a faster one, the new leader would hear the client before it
/// has tried so many blocks.
const PACE_MAX: u64 = 128;
/// Limit of the messages that a dying leader on a busy machine did not send any more.
const MESSAGES_LOST: u64 = 4;
/// Blocks that a client can be ahead of a message at any pace: one was just acknowledged, and
/// the next one is under way.
pub(crate) const AHEAD_MIN: u64 = 3;

/// A message of the leader to the other members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Message {
    /// The last acknowledged block of each session, counted without rolling over.
    acked: Vec<(SessionId, u64)>,
    /// The leader has stopped sending: these, and those told before, are its last positions.
    is_final: bool,
}

/// Where a session's client was when last heard of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClientPosition {
    /// The last block that it acknowledged.
    pub(crate) acked: u64,
    /// When this member learned of it.
    pub(crate) since: Instant,
    /// Blocks that it reads between two messages; 0 when the leader said that it stands still.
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
            // An old message.
            None => {}
            // A position is told again when the client did not answer in time.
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

    /// Blocks beyond this position that the client may have received from the leader that told it, before
    /// that leader died.
    pub(crate) fn ahead(&self) -> u64 {
        AHEAD_MIN + MESSAGES_LOST * self.pace
    }
}

/// The newest positions that this member knows.
#[derive(Debug, Clone, Default)]
pub(crate) struct PositionTable(Arc<Mutex<Positions>>);

#[derive(Debug, Default)]
struct Positions {
    by_session: BTreeMap<SessionId, ClientPosition>,
    /// The highest term of all messages so far.
    term: u64,
    /// The term whose leader said its last words.
    exact_term: Option<u64>,
}

impl PositionTable {
    fn lock(&self) -> MutexGuard<'_, Positions> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes one session's position, on the leader.
    pub(crate) fn note(&self, id: SessionId, acked: u64) {
        self.lock().update(id, acked, Instant::now());
    }

    /// Notes what a leader told; what an older leader tells late is ignored.
    pub(crate) fn update(&self, told: &Told) {
        let Some((&MESSAGE_VERSION, body)) = told.message.split_first() else {
            return;
        };
        let Ok(message) = postcard::from_bytes::<Message>(body) else {
            return;
        };
        let mut positions = self.lock();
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
            // The leader served on after its last words.
            positions.exact_term = None;
        }
    }

    /// Where the session's client was when last heard of.
    pub(crate) fn get(&self, id: SessionId) -> Option<ClientPosition> {
        self.lock().by_session.get(&id).copied()
    }

    /// Whether the positions are exact for the leader of `term`: its predecessor said its last words.
    pub(crate) fn is_exact_for(&self, term: u64) -> bool {
        self.lock().exact_term.is_some_and(|exact| exact + 1 == term)
    }

    /// Forgets sessions that ended, once there are many.
    pub(crate) fn forget_unless(&self, running: usize, lives: impl Fn(SessionId) -> bool) {
        let mut positions = self.lock();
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

/// A message with these positions.
pub(crate) fn message(acked: Vec<(SessionId, u64)>, is_final: bool) -> Bytes {
    postcard::to_extend(&Message { acked, is_final }, vec![MESSAGE_VERSION])
        .expect("numbers in memory always serialise")
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(term: u64, acked: &[(u64, u64)], is_final: bool) -> Told {
        let acked = acked.iter().map(|(id, block)| (SessionId(*id), *block)).collect();
        Told {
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
        // An old message changes nothing, a repeated one says that the client is silent.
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
        assert!(!position_table.is_exact_for(4), "somebody led in between");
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
            position_table.update(&Told {
                from: 1,
                term: 1,
                message: Bytes::copy_from_slice(bytes),
            });
        }
        assert_eq!(position_table.lock().term, 0);
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(
            &message(vec![(SessionId(7), 300)], true)[..],
            [1, 1, 7, 0xac, 2, 1]
        );
    }
}
