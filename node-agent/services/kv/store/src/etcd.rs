//! What etcd's API asks of the store and is answered: keys with their whole record, spans of keys, old revisions, and
//! nested transactions that make one revision. Pure.
//!
//! A stored format: variants and fields are only appended.

mod import;
mod read;
mod size;
mod txn;

use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::{Key, Value};
pub(super) use size::Allowance;

/// What the store holds for a key, with what etcd's API tells of it. That of an absent key has zeros.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The stored bytes.
    pub value: Value,
    /// The revision at which the key was made.
    pub created: u64,
    /// The revision at which the value was written.
    pub modified: u64,
    /// How often the key was written since it was made, from 1.
    pub version: u64,
    /// Id of the lease with which the key ends; 0 for none.
    pub lease: u64,
}

/// A key with its record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    /// The key.
    pub key: Key,
    /// What the store holds for it; without the value where only keys were asked for.
    pub record: Record,
}

/// The borders of a range in an ordered map.
type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// One key, or all keys between two.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The first key.
    pub key: Key,
    /// Where the span ends.
    pub end: End,
}

/// The end of a [`Span`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    /// After the first key: the span has this one only.
    Here,
    /// Before this key.
    Before(Key),
    /// After the last key of the store.
    Nowhere,
}

impl Span {
    /// The span of one key.
    #[must_use]
    pub fn one(key: Key) -> Self {
        Self { key, end: End::Here }
    }

    /// Whether the span has this key.
    #[must_use]
    pub fn has(&self, key: &[u8]) -> bool {
        match &self.end {
            End::Here => *key == *self.key,
            End::Before(end) => *key >= *self.key && *key < **end,
            End::Nowhere => *key >= *self.key,
        }
    }

    /// Whether all keys of the span begin with a prefix.
    #[must_use]
    pub fn is_within(&self, prefix: &[u8]) -> bool {
        self.key.starts_with(prefix)
            && match (&self.end, after_prefix(prefix)) {
                (End::Here, _) | (_, None) => true,
                (End::Before(end), Some(after)) => **end <= *after,
                (End::Nowhere, Some(_)) => false,
            }
    }

    /// The keys that begin with a prefix.
    #[must_use]
    pub fn of_prefix(prefix: &[u8]) -> Self {
        Self {
            key: Key::from(prefix),
            end: match after_prefix(prefix) {
                Some(after) => End::Before(Key::from(&after[..])),
                None => End::Nowhere,
            },
        }
    }

    /// The borders of the span in an ordered map; none for a span without keys.
    fn bounds(&self) -> Option<Bounds<'_>> {
        let first = Bound::Included(&*self.key);
        match &self.end {
            End::Here => Some((first, Bound::Included(&*self.key))),
            End::Before(end) => (*self.key < **end).then_some((first, Bound::Excluded(&**end))),
            End::Nowhere => Some((first, Bound::Unbounded)),
        }
    }
}

/// The first key after all that begin with a prefix; none if no key follows them.
#[must_use]
pub fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut after = prefix[..=last].to_vec();
    after[last] += 1;
    Some(after)
}

/// Reads a span of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    /// The keys to read.
    pub span: Span,
    /// The revision at which they are read; 0 for the present one.
    pub revision: u64,
    /// How many keys are answered at most; 0 for all.
    pub limit: u64,
    /// The order of the answer; none for that of the keys.
    pub order: Option<Order>,
    /// Whether values are left out.
    pub keys_only: bool,
    /// Whether the keys are only counted.
    pub count_only: bool,
    /// Keys that were last written outside these revisions are left out; 0 for no limit.
    pub modified: (u64, u64),
    /// Keys that were made outside these revisions are left out; 0 for no limit.
    pub created: (u64, u64),
}

impl Range {
    /// Reads a span as it is now.
    #[must_use]
    pub const fn now(span: Span) -> Self {
        Self {
            span,
            revision: 0,
            limit: 0,
            order: None,
            keys_only: false,
            count_only: false,
            modified: (0, 0),
            created: (0, 0),
        }
    }
}

/// By what keys are ordered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// What is compared.
    pub by: Field,
    /// Whether the greatest comes first.
    pub falls: bool,
}

/// A part of a [`Pair`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Field {
    /// The key itself.
    Key,
    /// See [`Record::version`].
    Version,
    /// See [`Record::created`].
    Created,
    /// See [`Record::modified`].
    Modified,
    /// See [`Record::value`].
    Value,
}

/// Stores a value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The key to write.
    pub key: Key,
    /// The new value; none keeps the present one.
    pub value: Option<Value>,
    /// Id of the lease with which the key ends, 0 for none; without a number it keeps its present one.
    pub lease: Option<u64>,
    /// Whether the answer has what was there before.
    pub previous: bool,
}

/// Removes a span of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    /// The keys to remove.
    pub span: Span,
    /// Whether the answer has what was removed.
    pub previous: bool,
}

/// Carries out `then` if all comparisons hold, otherwise `otherwise`. All changes together make one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// The comparisons that decide.
    pub compare: Vec<Compare>,
    /// Steps for when all comparisons hold.
    pub then: Vec<Step>,
    /// Steps for when a comparison does not hold.
    pub otherwise: Vec<Step>,
}

/// A step of a [`Txn`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Reads keys, after the steps before it.
    Range(Range),
    /// Stores a value.
    Put(Put),
    /// Removes keys.
    Delete(Delete),
    /// A transaction of its own. Its comparisons look at the keys as they were before the outer one.
    Txn(Box<Txn>),
}

/// A condition that must hold of every key of a span. One without keys is compared as if it had a key of zeros, but has no
/// value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    /// The keys to look at.
    pub span: Span,
    /// How what the key has relates to `target`.
    pub relation: Relation,
    /// What is compared, and with what.
    pub target: Target,
}

/// How the left side of a comparison relates to the right one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relation {
    /// They are equal.
    Equal,
    /// The left one is greater.
    Greater,
    /// The left one is less.
    Less,
    /// They are not equal.
    NotEqual,
}

/// The right side of a comparison.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// See [`Record::version`].
    Version(u64),
    /// See [`Record::created`].
    Created(u64),
    /// See [`Record::modified`].
    Modified(u64),
    /// See [`Record::value`].
    Value(Value),
    /// See [`Record::lease`].
    Lease(u64),
}

/// What a [`Txn`] did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnDone {
    /// Whether all comparisons held.
    pub holds: bool,
    /// What its steps did, in their order.
    pub steps: Vec<StepDone>,
}

/// What a [`Step`] did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepDone {
    /// The keys that were read.
    Range(Found),
    /// The value was stored.
    Put {
        /// What was there before, if that was asked for.
        previous: Option<Pair>,
    },
    /// The keys were removed.
    Delete {
        /// How many there were.
        deleted: u64,
        /// What they held, if that was asked for.
        previous: Vec<Pair>,
    },
    /// What the inner transaction did.
    Txn(TxnDone),
}

/// The answer to a [`Range`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The keys, in the order that was asked for.
    pub pairs: Vec<Pair>,
    /// Whether there are more than the limit allowed.
    pub more: bool,
    /// How many keys the span has.
    pub count: u64,
}

/// Why nothing was done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Declined {
    /// There is no such lease.
    #[error("there is no such lease")]
    NoLease,
    /// A key was to keep its value or lease, and is not there.
    #[error("there is no such key")]
    NoKey,
    /// The revision is not kept any more.
    #[error("this revision is compacted")]
    Compacted,
    /// There is no such revision yet.
    #[error("there is no such revision yet")]
    Future,
    /// There is a lease of this id already.
    #[error("there is such a lease already")]
    LeaseExists,
    /// The caller may not use a lease. Only a guarded change has this outcome.
    #[error("the lease was granted to another token, or has keys that this token may not remove")]
    ForeignLease,
}

impl Step {
    /// Whether the step changes nothing.
    fn only_reads(&self) -> bool {
        match self {
            Self::Range(_) => true,
            Self::Put(_) | Self::Delete(_) => false,
            Self::Txn(txn) => txn.only_reads(),
        }
    }
}

impl Txn {
    /// Whether no branch of the transaction changes anything.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        self.steps().all(Step::only_reads)
    }

    /// The steps of both branches.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.then.iter().chain(&self.otherwise)
    }

    /// Calls `see` for each value that the transaction may store, in both branches and in inner transactions.
    pub fn puts<'a>(&'a self, see: &mut dyn FnMut(&'a Put)) {
        for step in self.steps() {
            match step {
                Step::Put(put) => see(put),
                Step::Txn(txn) => txn.puts(see),
                Step::Range(_) | Step::Delete(_) => {}
            }
        }
    }

    /// Size of all keys and values together, also of those in comparisons.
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

impl Span {
    fn bytes(&self) -> usize {
        let end = match &self.end {
            End::Before(end) => end.len(),
            End::Here | End::Nowhere => 0,
        };
        self.key.len() + end
    }
}

impl TxnDone {
    /// Whether the transaction stored or removed anything.
    #[must_use]
    pub fn changes(&self) -> bool {
        self.steps.iter().any(|step| match step {
            StepDone::Range(_) => false,
            StepDone::Put { .. } => true,
            StepDone::Delete { deleted, .. } => *deleted > 0,
            StepDone::Txn(done) => done.changes(),
        })
    }
}

#[cfg(test)]
mod tests;
