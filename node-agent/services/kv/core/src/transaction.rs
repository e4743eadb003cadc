//! The transaction engine, for both APIs. `native.rs` and `etcd.rs` translate their log entries into an [`EngineTxn`].
//!
//! A transaction runs in two phases. Planning evaluates all comparisons and validates the chosen branches without changing
//! anything. Execution then cannot fail, so a transaction takes effect completely or not at all.

use std::cmp::Ordering;

use replication::{Blob, LogTime};
use serde::{Deserialize, Serialize};

use crate::read_limits::ReadBudget;
use crate::write::WriteOrigin;
use crate::{Declined, End, Found, Key, KvState, Lifetime, Pair, Range, Record, Span, Value};

/// A transaction in the engine's own form, a superset of what both APIs can express. It is never stored.
pub(crate) struct EngineTxn {
    pub(crate) compare: Vec<Compare>,
    pub(crate) then: Vec<Op>,
    pub(crate) otherwise: Vec<Op>,
}

/// One operation of an [`EngineTxn`].
pub(crate) enum Op {
    Range(Range),
    Put(PutOp),
    Delete(Delete),
    Txn(Box<EngineTxn>),
}

pub(crate) struct PutOp {
    pub(crate) key: Key,
    /// `None` keeps the current value.
    pub(crate) value: Option<Value>,
    /// `None` keeps the current TTL or lease.
    pub(crate) lifetime: Option<Lifetime>,
    /// Whether to return the previous pair.
    pub(crate) previous: bool,
}

/// Deletes a span of keys. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    /// The keys to delete.
    pub span: Span,
    /// Whether to return the deleted pairs.
    pub previous: bool,
}

/// A condition that must hold for every key of a span. Stored on disk, so its encoding must stay compatible.
///
/// As in etcd, an empty span is compared as one record of zeros, except that a comparison of values never holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    /// The keys to compare.
    pub span: Span,
    /// The operator, with the stored field on its left and `target` on its right.
    pub relation: Relation,
    /// The field to compare, and the operand.
    pub target: Target,
}

/// The operator of a [`Compare`]. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    /// The stored field equals the operand.
    Equal,
    /// The stored field is greater than the operand.
    Greater,
    /// The stored field is less than the operand.
    Less,
    /// The stored field differs from the operand.
    NotEqual,
}

/// The field that a [`Compare`] looks at, with its operand. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// Compares the number of writes since the key was created ([`Record::version`]).
    Version(u64),
    /// Compares the revision at which the key was created ([`Record::created`]).
    Created(u64),
    /// Compares the revision at which the value was written ([`Record::modified`]).
    Modified(u64),
    /// Compares the stored bytes ([`Record::value`]).
    Value(Value),
    /// Compares the ID of the key's lease ([`Record::lease`]).
    Lease(u64),
}

/// The result of a transaction. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnDone {
    /// Whether all comparisons held.
    pub holds: bool,
    /// The result of each step of the executed branch, in order.
    pub steps: Vec<StepDone>,
}

/// The result of one step of a transaction. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepDone {
    /// The keys that were read.
    Range(Found),
    /// The value was stored.
    Put {
        /// The previous pair, if the step requested it and the key existed.
        previous: Option<Pair>,
    },
    /// The keys were deleted.
    Delete {
        /// Number of deleted keys.
        deleted: u64,
        /// The deleted pairs, if the step requested them.
        previous: Vec<Pair>,
    },
    /// The result of a nested transaction.
    Txn(TxnDone),
}

/// The validated branch of a transaction.
struct TxnPlan {
    holds: bool,
    ops: Vec<PlannedOp>,
}

enum PlannedOp {
    /// A read of the current revision, which must see the writes before it.
    Range(Range),
    /// A read of an explicit revision. It ran during planning, because the transaction's own writes may push that revision
    /// out of the history.
    Found(Found),
    Put(PutOp),
    Delete(Delete),
    Txn(TxnPlan),
}

impl KvState {
    /// Executes a transaction. Reads that exceed `budget` return nothing; the writes do not depend on the budget.
    ///
    /// # Errors
    /// If a step of a chosen branch is invalid. Nothing has changed then.
    pub(crate) fn transact(
        &mut self,
        at: LogTime,
        txn: EngineTxn,
        budget: &mut ReadBudget,
    ) -> Result<TxnDone, Declined> {
        let plan = self.plan(txn, budget)?;
        Ok(self.in_one_revision(|state| state.execute(at, plan, budget)))
    }

    /// Whether all comparisons hold at the current revision.
    pub(crate) fn all_hold(&self, compare: &[Compare]) -> bool {
        compare.iter().all(|compare| {
            let mut pairs = self.scan(&compare.span).peekable();
            match pairs.peek() {
                Some(_) => pairs.all(|pair| compare.holds(&pair.record())),
                None => !matches!(compare.target, Target::Value(_)) && compare.holds(&Record::default()),
            }
        })
    }

    fn plan(&self, txn: EngineTxn, budget: &mut ReadBudget) -> Result<TxnPlan, Declined> {
        let holds = self.all_hold(&txn.compare);
        let branch = if holds { txn.then } else { txn.otherwise };
        let ops = branch.into_iter().map(|op| self.plan_op(op, budget));
        let ops = ops.collect::<Result<_, _>>()?;
        Ok(TxnPlan { holds, ops })
    }

    fn plan_op(&self, op: Op, budget: &mut ReadBudget) -> Result<PlannedOp, Declined> {
        Ok(match op {
            Op::Range(range) if range.revision == 0 => PlannedOp::Range(range),
            Op::Range(range) => {
                self.check_revision(range.revision)?;
                PlannedOp::Found(budget.read(self, &range))
            }
            Op::Put(put) => {
                let needs_key = put.value.is_none() || put.lifetime.is_none();
                if needs_key && self.get(&put.key).is_none() {
                    return Err(Declined::NoKey);
                }
                if put
                    .lifetime
                    .is_some_and(|lifetime| !self.leases.can_bind(lifetime))
                {
                    return Err(Declined::NoLease);
                }
                PlannedOp::Put(put)
            }
            Op::Delete(delete) => PlannedOp::Delete(delete),
            Op::Txn(txn) => PlannedOp::Txn(self.plan(*txn, budget)?),
        })
    }

    fn execute(&mut self, at: LogTime, plan: TxnPlan, budget: &mut ReadBudget) -> TxnDone {
        // Avoid `collect` here: it could reuse the larger allocation of `ops`, and sessions keep this result for a long
        // time.
        let mut steps = Vec::with_capacity(plan.ops.len());
        steps.extend(plan.ops.into_iter().map(|op| match op {
            PlannedOp::Range(range) => StepDone::Range(budget.read(self, &range)),
            PlannedOp::Found(found) => StepDone::Range(found),
            PlannedOp::Put(put) => self.execute_put(at, put, budget),
            PlannedOp::Delete(delete) => self.execute_delete(&delete, budget),
            PlannedOp::Txn(plan) => StepDone::Txn(self.execute(at, plan, budget)),
        }));
        TxnDone {
            holds: plan.holds,
            steps,
        }
    }

    fn execute_put(&mut self, at: LogTime, put: PutOp, budget: &mut ReadBudget) -> StepDone {
        let previous = match put.previous {
            true => budget
                .read(self, &Range::now(Span::one(put.key.clone())))
                .pairs
                .pop(),
            false => None,
        };
        let current = || self.get(&put.key).map(|item| item.value.clone());
        let value = put.value.map(Blob::new).or_else(current).unwrap_or_default();
        self.put(
            put.key,
            value,
            put.lifetime,
            WriteOrigin::quorum(self.wall_ms(at.unix_ms)),
        );
        StepDone::Put { previous }
    }

    fn execute_delete(&mut self, delete: &Delete, budget: &mut ReadBudget) -> StepDone {
        let previous = match delete.previous {
            true => budget.read(self, &Range::now(delete.span.clone())).pairs,
            false => Vec::new(),
        };
        let deleted = if delete.span.end == End::Here {
            u64::from(self.delete(&delete.span.key).is_some())
        } else {
            let keys: Vec<Key> = self.scan(&delete.span).map(|pair| pair.key().clone()).collect();
            for key in &keys {
                self.delete(key);
            }
            keys.len() as u64
        };
        StepDone::Delete { deleted, previous }
    }
}

impl Compare {
    fn holds(&self, record: &Record) -> bool {
        let order = match &self.target {
            Target::Version(version) => record.version.cmp(version),
            Target::Created(revision) => record.created.cmp(revision),
            Target::Modified(revision) => record.modified.cmp(revision),
            Target::Value(value) => match self.relation {
                // Different lengths or checksums settle these without a read from the disk.
                Relation::Equal => return record.value.is(value.as_ref()),
                Relation::NotEqual => return !record.value.is(value.as_ref()),
                Relation::Greater | Relation::Less => (*record.value.read()).cmp(value.as_ref()),
            },
            Target::Lease(lease) => record.lease.cmp(lease),
        };
        match self.relation {
            Relation::Equal => order == Ordering::Equal,
            Relation::Greater => order == Ordering::Greater,
            Relation::Less => order == Ordering::Less,
            Relation::NotEqual => order != Ordering::Equal,
        }
    }
}

impl TxnDone {
    /// Whether the transaction stored or deleted anything.
    #[must_use]
    pub fn changes(&self) -> bool {
        self.steps.iter().any(|step| match step {
            StepDone::Range(_) => false,
            StepDone::Put { .. } => true,
            StepDone::Delete { deleted, .. } => *deleted > 0,
            StepDone::Txn(done) => done.changes(),
        })
    }

    /// Size of the returned keys and values in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.sum(Pair::bytes)
    }

    /// The sum of [`Pair::memory`] over all returned pairs.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.sum(Pair::memory)
    }

    /// The values of all returned pairs.
    pub fn values_mut(&mut self) -> Vec<&mut Blob> {
        let mut values = Vec::new();
        for step in &mut self.steps {
            let pairs = match step {
                StepDone::Range(found) => &mut found.pairs[..],
                StepDone::Put { previous } => previous.as_mut_slice(),
                StepDone::Delete { previous, .. } => previous,
                StepDone::Txn(done) => {
                    values.extend(done.values_mut());
                    continue;
                }
            };
            values.extend(pairs.iter_mut().map(|pair| &mut pair.record.value));
        }
        values
    }

    fn sum(&self, size: fn(&Pair) -> usize) -> usize {
        let steps = self.steps.iter().map(|step| match step {
            StepDone::Range(found) => found.pairs.iter().map(size).sum(),
            StepDone::Put { previous } => previous.iter().map(size).sum(),
            StepDone::Delete { previous, .. } => previous.iter().map(size).sum(),
            StepDone::Txn(done) => done.sum(size),
        });
        steps.sum()
    }
}
