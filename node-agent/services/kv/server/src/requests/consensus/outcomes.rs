//! Collects large outcomes from this member's own state machine instead of the leader's response. They then share their
//! values with the store, and never cross the network.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kv_core::{KvState, Outcome, OutcomeSink, RequestId};
use parking_lot::Mutex;
use replication::Replica;

use crate::requests::deadline::{Deadline, now, reached};

/// Minimum time to wait for this member to apply an entry, even if it was committed at or after the client's deadline.
const APPLY_WAIT_MIN: Duration = Duration::from_secs(1);

/// The requests whose outcomes this member waits for.
#[derive(Debug, Default)]
pub(crate) struct OutcomeCollector {
    /// One slot per awaited outcome, keyed by request ID and a counter. The counter distinguishes concurrent attempts
    /// of the same request.
    slots: Mutex<BTreeMap<(RequestId, u64), OutcomeSlot>>,
    next: AtomicU64,
}

/// The latest outcome of a request, with the index of its log entry.
type OutcomeSlot = Option<(u64, Outcome)>;

/// A registration for the outcome of one request. Dropping it unregisters the request.
pub(crate) struct ExpectedOutcome<'a> {
    outcomes: &'a OutcomeCollector,
    key: (RequestId, u64),
}

impl OutcomeCollector {
    /// Makes the state machine collect what a request reads. Call it before proposing the request.
    pub(crate) fn expect<'a>(
        self: &'a Arc<Self>,
        replica: &Replica<KvState>,
        request: RequestId,
    ) -> ExpectedOutcome<'a> {
        replica.local(|state| state.attach(self));
        let key = (request, self.next.fetch_add(1, Ordering::Relaxed));
        self.slots.lock().insert(key, None);
        ExpectedOutcome { outcomes: self, key }
    }
}

impl OutcomeSink for OutcomeCollector {
    fn bytes_wanted(&self, request: RequestId) -> usize {
        let slots = self.slots.lock();
        let mut waiting = slots.range((request, 0)..=(request, u64::MAX));
        waiting.next().map_or(0, |_| usize::MAX)
    }

    fn deliver(&self, request: RequestId, index: u64, outcome: &Outcome) {
        for (_, slot) in self.slots.lock().range_mut((request, 0)..=(request, u64::MAX)) {
            *slot = Some((index, outcome.clone()));
        }
    }
}

impl ExpectedOutcome<'_> {
    /// The outcome of the log entry at `index`, if this member has applied the entry and collected its outcome.
    pub(crate) fn take(&self, index: u64) -> Option<Outcome> {
        let mut slots = self.outcomes.slots.lock();
        let outcome = slots.get_mut(&self.key)?;
        // Accept only the outcome from the log entry at `index`. An earlier attempt of the request may have a different
        // outcome, because an attempt that changed nothing is not recorded and is executed again.
        let (_, outcome) = outcome.take_if(|(at, _)| *at >= index)?;
        Some(outcome)
    }

    /// Like [`ExpectedOutcome::take`], after waiting for this member to apply the entry. Returns `None` if the deadline
    /// passes first, a snapshot replaced the entry, or the request read more than a transaction may.
    pub(crate) async fn applied(
        &self,
        replica: &Replica<KvState>,
        index: u64,
        deadline: Deadline,
    ) -> Option<Outcome> {
        if let Some(outcome) = self.take(index) {
            return Some(outcome);
        }
        tokio::select! {
            biased;
            () = replica.applied_to(index) => {}
            () = reached(deadline.at.map(|at| at.max(now() + replica.stretch(APPLY_WAIT_MIN)))) => {}
        }
        self.take(index)
    }
}

impl Drop for ExpectedOutcome<'_> {
    fn drop(&mut self) {
        self.outcomes.slots.lock().remove(&self.key);
    }
}
