//! Translates the writes of the native API into the engine's operations, and the results back.
//!
//! The native API differs from etcd's in four ways. A key can have its own TTL. A swap treats an absent key as an empty
//! value. Each step of a transaction reports a revision. Reads need no budget, because a step reads at most one key.

use std::sync::Arc;

use kv_api::Row;
use replication::{Blob, LogTime};
use serde::{Deserialize, Serialize};

use crate::read_limits::ReadBudget;
use crate::transaction::{Compare, Delete, EngineTxn, Op, PutOp, Relation, StepDone, Target};
use crate::write::WriteOrigin;
use crate::{Comparison, Condition, Item, KvState, Lifetime, Outcome, Range, Span, Step, Transaction, Value};

/// The result of one step of a native transaction. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepResult {
    /// The key was set or deleted.
    Changed {
        /// The store's revision after the change.
        revision: u64,
    },
    /// The key to delete did not exist.
    Absent,
    /// The result of a `Get`.
    Found {
        /// The value; `None` if the key does not exist.
        value: Option<Blob>,
        /// The revision at which the value was written; 0 if the key does not exist.
        revision: u64,
    },
    /// A `Get` read a value that was too large for the session to keep. This result appears only in the response to a
    /// retry.
    Forgotten,
}

impl KvState {
    /// Applies a `Set` or `SetFor`. It needs no transaction, since it has no comparison and one write.
    pub(crate) fn apply_set(
        &mut self,
        at: LogTime,
        key: Arc<str>,
        value: Value,
        lifetime: Lifetime,
    ) -> Outcome {
        if !self.leases.can_bind(lifetime) {
            return Outcome::NoLease;
        }
        let revision = self.put(
            key.into(),
            Blob::new(value),
            Some(lifetime),
            WriteOrigin::quorum(self.wall_ms(at.unix_ms)),
        );
        Outcome::Done { revision }
    }

    pub(crate) fn apply_delete(&mut self, key: &str) -> Outcome {
        match self.delete(key.as_bytes()) {
            Some(revision) => Outcome::Done { revision },
            None => Outcome::differs(None),
        }
    }

    /// Applies a `Swap` or `SwapFor`.
    pub(crate) fn apply_swap(
        &mut self,
        at: LogTime,
        key: Arc<str>,
        old: &Value,
        new: Value,
        lifetime: Lifetime,
    ) -> Outcome {
        let item = self.get(&*key);
        if item.map_or(old.is_empty(), |item| item.value.is(old.as_ref())) {
            self.apply_set(at, key, new, lifetime)
        } else {
            Outcome::differs(item)
        }
    }

    pub(crate) fn apply_native_txn(&mut self, at: LogTime, transaction: Transaction) -> Outcome {
        let mut step_revision = self.revision;
        // A missing lease is the only way in which a native step can be invalid.
        let Ok(done) = self.transact(at, transaction.into(), &mut ReadBudget::unlimited()) else {
            return Outcome::NoLease;
        };
        let revision = self.revision;
        // Each write took the next revision, unless all share the final one.
        let mut changed = || {
            step_revision = revision.min(step_revision + 1);
            StepResult::Changed {
                revision: step_revision,
            }
        };
        let results = done.steps.iter().map(|step| match step {
            StepDone::Range(found) => {
                let record = found.pairs.first().map(|pair| &pair.record);
                StepResult::Found {
                    value: record.map(|record| record.value.clone()),
                    revision: record.map_or(0, |record| record.modified),
                }
            }
            StepDone::Delete { deleted: 0, .. } => StepResult::Absent,
            // Native transactions do not nest, so every other step is a write.
            _ => changed(),
        });
        Outcome::Transacted {
            holds: done.holds,
            made: results.collect(),
            revision,
        }
    }
}

impl Outcome {
    /// The [`Outcome::Differs`] that reports a key's current item.
    pub(crate) fn differs(item: Option<&Item>) -> Self {
        Self::Differs {
            value: item.map(|item| item.value.clone()),
            revision: item.map_or(0, |item| item.revision),
        }
    }
}

impl From<Transaction> for EngineTxn {
    fn from(transaction: Transaction) -> Self {
        Self {
            compare: transaction.compare.into_iter().map(compare).collect(),
            then: transaction.then.into_iter().map(Op::from).collect(),
            otherwise: transaction.otherwise.into_iter().map(Op::from).collect(),
        }
    }
}

fn compare(comparison: Comparison) -> Compare {
    let (relation, target) = match comparison.condition {
        Condition::Value(value) => (Relation::Equal, Target::Value(value)),
        Condition::Revision(revision) => (Relation::Equal, Target::Modified(revision)),
        Condition::Exists(true) => (Relation::Greater, Target::Version(0)),
        Condition::Exists(false) => (Relation::Equal, Target::Version(0)),
    };
    Compare {
        span: Span::one(comparison.key.into()),
        relation,
        target,
    }
}

impl From<Step> for Op {
    fn from(step: Step) -> Self {
        match step {
            Step::Set { key, value, lifetime } => Self::Put(PutOp {
                key: key.into(),
                value: Some(value),
                lifetime: Some(lifetime),
                previous: false,
            }),
            Step::Delete { key } => Self::Delete(Delete {
                span: Span::one(key.into()),
                previous: false,
            }),
            Step::Get { key } => Self::Range(Range::now(Span::one(key.into()))),
        }
    }
}

/// It blocks on the disk unless [`Outcome::values_mut`] are loaded.
impl From<&StepResult> for Row {
    fn from(result: &StepResult) -> Self {
        match result {
            StepResult::Changed { revision } => Self {
                valid: Some(true),
                revision: Some(*revision),
                ..Self::default()
            },
            StepResult::Found {
                value: Some(value),
                revision,
            } => Self {
                valid: Some(true),
                value: value.read().into(),
                revision: Some(*revision),
                ..Self::default()
            },
            StepResult::Forgotten => Self {
                valid: Some(true),
                forgotten: true,
                ..Self::default()
            },
            StepResult::Absent | StepResult::Found { value: None, .. } => Self {
                valid: Some(false),
                ..Self::default()
            },
        }
    }
}

/// Copies step results for a session. Values that do not fit into a total of `bytes_max` become [`StepResult::Forgotten`].
pub(crate) fn without_large_values(results: &[StepResult], bytes_max: usize) -> Vec<StepResult> {
    let mut bytes_left = bytes_max;
    results
        .iter()
        .map(|one| match one {
            StepResult::Found {
                value: Some(value), ..
            } if value.len() > bytes_left => StepResult::Forgotten,
            StepResult::Found {
                value: Some(value), ..
            } => {
                bytes_left -= value.len();
                one.clone()
            }
            _ => one.clone(),
        })
        .collect()
}
