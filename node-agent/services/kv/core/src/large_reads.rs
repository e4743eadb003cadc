//! Outcomes that contain more stored data than a session can keep.
//!
//! Every member collects as much of a request's reads as a session keeps for retries, because sessions are replicated
//! state. Only the member whose client is waiting collects more, and receives it through its [`OutcomeSink`]. The sink
//! never influences the replicated state.

use std::fmt::Debug;
use std::sync::{Arc, OnceLock};

use replication::LogTime;

use crate::etcd::{Step as EtcdStep, Txn};
use crate::read_limits::ReadBudget;
use crate::session::VALUE_BYTES_KEPT_MAX;
use crate::{Blob, Change, KvState, Outcome, Owner, Request, Step, StepResult, native};

/// Identifies a request in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId {
    /// ID of the session.
    pub session: u64,
    /// The request's sequence number in its session.
    pub seq: u64,
    /// The identity of the token that sent the request.
    pub owner: Owner,
}

/// Receives the large outcomes that this member's clients wait for. It is called while the state is locked, so it must
/// not block.
pub trait OutcomeSink: Debug + Send + Sync {
    /// How many bytes of keys and values to collect for a request; 0 if no client of this member waits for it.
    fn bytes_wanted(&self, request: RequestId) -> usize;
    /// Receives the full outcome of a request from the log entry at `index`.
    fn deliver(&self, request: RequestId, index: u64, outcome: &Outcome);
}

/// Delivers large outcomes to this member's waiting clients. This is the only part of the state that differs between
/// members, and snapshots do not include it.
#[derive(Debug, Default)]
pub(crate) struct LargeReads {
    sink: OnceLock<Arc<dyn OutcomeSink>>,
    /// [`OutcomeSink::bytes_wanted`] of the request that is being applied.
    bytes_wanted: usize,
}

impl KvState {
    /// Installs the receiver of large outcomes, unless the state already has one. A state that was read from a snapshot
    /// has none.
    pub fn attach<A: OutcomeSink + 'static>(&self, sink: &Arc<A>) {
        self.large_reads.sink.get_or_init(|| sink.clone());
    }

    /// Runs `apply` for the request `id`. If the outcome is too large for a session, the sink receives it, and the
    /// result is [`Outcome::Withheld`] instead.
    pub(crate) fn with_large_reads(
        &mut self,
        at: LogTime,
        id: RequestId,
        apply: impl FnOnce(&mut Self) -> Outcome,
    ) -> Outcome {
        let wanted = |sink: &Arc<dyn OutcomeSink>| sink.bytes_wanted(id);
        self.large_reads.bytes_wanted = self.large_reads.sink.get().map_or(0, wanted);
        let outcome = apply(self);
        self.large_reads.bytes_wanted = 0;
        if outcome.bytes_read() <= VALUE_BYTES_KEPT_MAX {
            return outcome;
        }
        if let Some(sink) = self.large_reads.sink.get() {
            sink.deliver(id, at.index, &outcome);
        }
        outcome.withheld(at.index)
    }

    /// The read budget of the transaction that is being applied.
    pub(crate) fn read_budget(&self) -> ReadBudget {
        let bytes = self.large_reads.bytes_wanted.max(VALUE_BYTES_KEPT_MAX);
        ReadBudget::new(bytes, self.pairs_max())
    }
}

impl Request {
    /// The request's session, sequence number and owner.
    #[must_use]
    pub fn id(&self) -> RequestId {
        RequestId {
            session: self.session,
            seq: self.seq,
            owner: match &self.change {
                Change::By { caller, .. } => caller.owner,
                _ => Owner::NONE,
            },
        }
    }
}

impl Change {
    /// Whether the outcome may hold stored keys or values.
    #[must_use]
    pub fn reads(&self) -> bool {
        match self {
            Self::Swap { .. } | Self::SwapFor { .. } => true,
            Self::Transact(transaction) => {
                let mut steps = transaction.then.iter().chain(&transaction.otherwise);
                steps.any(|step| matches!(step, Step::Get { .. }))
            }
            Self::Txn(txn) => txn_reads(txn),
            Self::By { change, .. } | Self::Guarded { change, .. } | Self::AsUser { change, .. } => {
                change.reads()
            }
            _ => false,
        }
    }
}

fn txn_reads(txn: &Txn) -> bool {
    txn.steps().any(|step| match step {
        EtcdStep::Range(_) => true,
        EtcdStep::Put(put) => put.previous,
        EtcdStep::Delete(delete) => delete.previous,
        EtcdStep::Txn(txn) => txn_reads(txn),
    })
}

impl Outcome {
    /// Size of the stored keys and values in the outcome.
    #[must_use]
    pub fn bytes_read(&self) -> usize {
        let found = |made: &StepResult| match made {
            StepResult::Found {
                value: Some(value), ..
            } => value.len(),
            _ => 0,
        };
        match self {
            Self::Differs {
                value: Some(value), ..
            } => value.len(),
            Self::Transacted { made, .. } => made.iter().map(found).sum(),
            Self::Txn { done, .. } => done.bytes(),
            _ => 0,
        }
    }

    /// The stored values in the outcome.
    pub fn values_mut(&mut self) -> Vec<&mut Blob> {
        match self {
            Self::Differs { value, .. } => value.iter_mut().collect(),
            Self::Transacted { made, .. } => Vec::from_iter(made.iter_mut().filter_map(|made| match made {
                StepResult::Found { value, .. } => value.as_mut(),
                _ => None,
            })),
            Self::Txn { done, .. } => done.values_mut(),
            Self::Withheld { fallback, .. } => fallback.values_mut(),
            _ => Vec::new(),
        }
    }

    /// The [`Outcome::Withheld`] that replaces this outcome, which is too large for a session. `index` is its log
    /// entry.
    pub(crate) fn withheld(&self, index: u64) -> Self {
        let fallback = match self {
            Self::Transacted {
                holds,
                made,
                revision,
            } => Self::Transacted {
                holds: *holds,
                made: native::without_large_values(made, VALUE_BYTES_KEPT_MAX),
                revision: *revision,
            },
            Self::Txn { done, .. } if done.changes() => Self::Forgotten,
            _ => Self::Cancelled,
        };
        Self::Withheld {
            index,
            fallback: Box::new(fallback),
        }
    }
}

#[cfg(test)]
mod tests;
