//! The log entries of etcd's API, and their translation into the engine's operations.
//!
//! These types are a stored format: variants and fields are only appended. The engine's types that appear inside them are
//! re-exported here.

mod import;

use replication::LogTime;
use serde::{Deserialize, Serialize};

pub use crate::command::Declined;
pub use crate::keyspace::Record;
pub use crate::range::{Field, Found, Order, Pair, Range};
pub use crate::span::{End, Span, after_prefix};
pub use crate::transaction::{Compare, Delete, Relation, StepDone, Target, TxnDone};
use crate::transaction::{EngineTxn, Op, PutOp};
use crate::{Key, KvState, Lifetime, Outcome, Value};

/// Executes `then` if all comparisons hold, otherwise `otherwise`. All of its writes share one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// The comparisons that choose the branch.
    pub compare: Vec<Compare>,
    /// The steps to execute if all comparisons hold.
    pub then: Vec<Step>,
    /// The steps to execute if a comparison fails.
    pub otherwise: Vec<Step>,
}

/// A step of a [`Txn`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Reads keys. At the current revision it sees the writes of earlier steps.
    Range(Range),
    /// Stores a value.
    Put(Put),
    /// Deletes keys.
    Delete(Delete),
    /// A nested transaction. Its comparisons see the keys as they were before the outermost transaction.
    Txn(Box<Txn>),
}

/// Stores a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The key to write.
    pub key: Key,
    /// The new value; `None` keeps the current one (etcd's `ignore_value`).
    pub value: Option<Value>,
    /// ID of the lease to attach the key to, or 0 for none; `None` keeps the current lease (etcd's `ignore_lease`).
    pub lease: Option<u64>,
    /// Whether to return the previous pair.
    pub previous: bool,
}

impl KvState {
    pub(crate) fn apply_etcd_txn(&mut self, at: LogTime, txn: Txn) -> Outcome {
        let mut budget = self.read_budget();
        let done = match self.transact(at, txn.into(), &mut budget) {
            Ok(done) => done,
            Err(declined) => return Outcome::Declined(declined),
        };
        let revision = self.revision;
        let outcome = Outcome::Txn { done, revision };
        match budget.is_exceeded() {
            true => outcome.withheld(at.index),
            false => outcome,
        }
    }

    /// Executes a read-only transaction, which needs no log entry. [`KvState::response_bytes`] estimates the size of the
    /// result beforehand.
    ///
    /// # Errors
    /// If it reads a revision that is compacted or in the future.
    ///
    /// # Panics
    /// If the transaction writes. Check [`Txn::only_reads`] first.
    pub fn answer_txn(&self, txn: &Txn) -> Result<TxnDone, Declined> {
        let holds = self.all_hold(&txn.compare);
        let steps = if holds { &txn.then } else { &txn.otherwise };
        let read = |step: &Step| match step {
            Step::Range(range) => self.find(range).map(StepDone::Range),
            Step::Txn(txn) => self.answer_txn(txn).map(StepDone::Txn),
            Step::Put(_) | Step::Delete(_) => panic!("expected a read-only transaction"),
        };
        let steps = steps.iter().map(read).collect::<Result<_, _>>()?;
        Ok(TxnDone { holds, steps })
    }
}

impl From<Txn> for EngineTxn {
    fn from(txn: Txn) -> Self {
        Self {
            compare: txn.compare,
            then: txn.then.into_iter().map(Op::from).collect(),
            otherwise: txn.otherwise.into_iter().map(Op::from).collect(),
        }
    }
}

impl From<Step> for Op {
    fn from(step: Step) -> Self {
        match step {
            Step::Range(range) => Self::Range(range),
            Step::Put(put) => Self::Put(PutOp {
                key: put.key,
                value: put.value,
                lifetime: put.lease.map(|lease| match lease {
                    0 => Lifetime::Forever,
                    id => Lifetime::Lease(id),
                }),
                previous: put.previous,
            }),
            Step::Delete(delete) => Self::Delete(delete),
            Step::Txn(txn) => Self::Txn(Box::new((*txn).into())),
        }
    }
}

impl Txn {
    /// Whether the transaction is read-only in all of its branches.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        self.steps().all(|step| match step {
            Step::Range(_) => true,
            Step::Put(_) | Step::Delete(_) => false,
            Step::Txn(txn) => txn.only_reads(),
        })
    }

    /// The steps of both branches.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.then.iter().chain(&self.otherwise)
    }

    /// Calls `visit` for each put, in both branches and in nested transactions.
    pub fn puts<'a>(&'a self, visit: &mut dyn FnMut(&'a Put)) {
        for step in self.steps() {
            match step {
                Step::Put(put) => visit(put),
                Step::Txn(txn) => txn.puts(visit),
                Step::Range(_) | Step::Delete(_) => {}
            }
        }
    }

    /// Total size of all keys and values in bytes, including those of the comparisons.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let compared = self.compare.iter().map(|one| {
            let value = match &one.target {
                Target::Value(value) => value.len(),
                _ => 0,
            };
            one.span.bytes() + value
        });
        let steps = self.steps().map(|step| match step {
            Step::Range(range) => range.span.bytes(),
            Step::Put(put) => put.key.len() + put.value.as_ref().map_or(0, Value::len),
            Step::Delete(delete) => delete.span.bytes(),
            Step::Txn(txn) => txn.bytes(),
        });
        compared.chain(steps).sum()
    }
}

#[cfg(test)]
mod tests;
