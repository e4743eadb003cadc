//! Sequence numbers in this member's session. Tracks which requests are pending, so that the group can drop its
//! deduplication records for the rest.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use kv_core::Owner;
use parking_lot::Mutex;

/// Maximum number of requests whose client was told `unknown` and has not looked the outcome up yet. The group keeps
/// the outcomes of these requests. At the limit, the oldest one is released.
const UNKNOWN_MAX: usize = 1024;

/// Assigns and tracks the sequence numbers of this member's requests.
#[derive(Debug, Default)]
pub(crate) struct SequenceTracker(Mutex<SequenceState>);

#[derive(Debug, Default)]
struct SequenceState {
    /// The session's ID; 0 until one is open.
    session: u64,
    next: u64,
    pending: BTreeSet<u64>,
    unknown: VecDeque<(u64, Owner)>,
}

/// The ID of a request in this member's session. The request is pending until this is dropped.
#[derive(Debug)]
pub(crate) struct SequenceNumber {
    pub(crate) session: u64,
    pub(crate) seq: u64,
    pub(crate) owner: Owner,
    numbers: Arc<SequenceTracker>,
}

impl SequenceTracker {
    /// The session's ID; 0 until one is open.
    pub(crate) fn session(&self) -> u64 {
        self.0.lock().session
    }

    /// Switches to a new session.
    pub(crate) fn begin(&self, session: u64) {
        *self.0.lock() = SequenceState {
            session,
            ..SequenceState::default()
        };
    }

    /// Assigns the next sequence number; `None` until a session is open.
    pub(crate) fn next(self: &Arc<Self>, owner: Owner) -> Option<SequenceNumber> {
        let mut state = self.0.lock();
        if state.session == 0 {
            return None;
        }
        state.next += 1;
        let seq = state.next;
        state.pending.insert(seq);
        Some(SequenceNumber {
            session: state.session,
            seq,
            owner,
            numbers: self.clone(),
        })
    }

    /// The session's ID and its lowest pending sequence number.
    pub(crate) fn floor(&self) -> (u64, u64) {
        let state = self.0.lock();
        let lowest = state.pending.first().copied().unwrap_or(state.next + 1);
        (state.session, lowest)
    }

    /// Lets the group drop the outcome of a request whose client was told `unknown`, because the client has now learned
    /// that outcome.
    pub(crate) fn settle(&self, owner: Owner, session: u64, seq: u64) {
        let mut state = self.0.lock();
        if state.session == session && state.unknown.contains(&(seq, owner)) {
            state.unknown.retain(|unknown| *unknown != (seq, owner));
            state.pending.remove(&seq);
        }
    }
}

impl SequenceNumber {
    /// Keeps the request pending after this is dropped: its client got `unknown`, and may look the outcome up later.
    pub(crate) fn leave_unknown(&self) {
        let mut state = self.numbers.0.lock();
        if state.session != self.session {
            return;
        }
        state.unknown.push_back((self.seq, self.owner));
        if state.unknown.len() > UNKNOWN_MAX
            && let Some((oldest, _)) = state.unknown.pop_front()
        {
            state.pending.remove(&oldest);
        }
    }
}

impl Drop for SequenceNumber {
    fn drop(&mut self) {
        let mut state = self.numbers.0.lock();
        if state.session == self.session && !state.unknown.contains(&(self.seq, self.owner)) {
            state.pending.remove(&self.seq);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: Owner = Owner::NONE;

    #[test]
    fn floor_is_the_lowest_unanswered_number() {
        let numbers = Arc::new(SequenceTracker::default());
        assert!(numbers.next(OWNER).is_none());
        numbers.begin(7);
        assert_eq!(numbers.floor(), (7, 1));
        let (first, second) = (numbers.next(OWNER).unwrap(), numbers.next(OWNER).unwrap());
        drop(second);
        assert_eq!(numbers.floor(), (7, 1));
        first.leave_unknown();
        drop(first);
        assert_eq!(numbers.floor(), (7, 1));
        numbers.settle(Owner::of("another"), 7, 1);
        assert_eq!(numbers.floor(), (7, 1));
        numbers.settle(OWNER, 7, 1);
        assert_eq!(numbers.floor(), (7, 3));
    }

    #[test]
    fn numbers_of_an_old_session_change_nothing_in_the_new_one() {
        let numbers = Arc::new(SequenceTracker::default());
        numbers.begin(7);
        let old = numbers.next(OWNER).unwrap();
        numbers.begin(8);
        let new = numbers.next(OWNER).unwrap();
        drop(old);
        assert_eq!(numbers.floor(), (8, new.seq));
    }
}
