//! Bounds on what a transaction reads. Each of its 1,024 steps may list the whole store.

use std::ops::ControlFlow;

use super::read::Seen;
use super::{Found, Pair, Range, Span, Step, StepDone, Txn, TxnDone};
use crate::KvState;

/// Keys that a transaction may read beyond one list of the whole store. Their [`Pair`]s take 16 MB.
const FURTHER_PAIRS_MAX: usize = 250_000;
/// Steps of a transaction. Each finds at most one pair that has no bytes at all.
const STEPS_MAX: usize = 1024;

/// What a transaction may still gather.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Allowance {
    bytes: usize,
    pairs: usize,
    is_exceeded: bool,
}

impl Allowance {
    /// Allows `bytes` of keys and values in at most `pairs_max` pairs.
    pub(crate) fn new(bytes: usize, pairs_max: usize) -> Self {
        Self {
            bytes,
            // More pairs than this have more than `bytes`.
            pairs: bytes.saturating_add(STEPS_MAX).min(pairs_max),
            is_exceeded: false,
        }
    }

    pub(super) const fn is_exceeded(&self) -> bool {
        self.is_exceeded
    }

    /// Gathers what `read` finds, which is told the most pairs that it may return and gives none if there are more. Once the
    /// allowance is exceeded, nothing is read any more.
    pub(super) fn gather(&mut self, read: impl FnOnce(usize) -> Option<Found>) -> Found {
        if !self.is_exceeded
            && let Some(found) = read(self.pairs)
            && let Some(pairs) = self.pairs.checked_sub(found.pairs.len())
            && let Some(bytes) = self.bytes.checked_sub(found.pairs.iter().map(Pair::bytes).sum())
        {
            (self.pairs, self.bytes) = (pairs, bytes);
            return found;
        }
        self.is_exceeded = true;
        Found::default()
    }
}

/// What a branch of a transaction reads.
#[derive(Default, Clone, Copy)]
struct Size {
    pairs: usize,
    bytes: usize,
}

impl KvState {
    /// The most keys that one transaction may read. Any single range has fewer, also at an old revision.
    #[must_use]
    pub fn pairs_max(&self) -> usize {
        self.items.len() + self.history.events().len() + FURTHER_PAIRS_MAX
    }

    /// Bytes of memory that the response to a transaction would refer to now, in its larger branch; none if it would have
    /// more than [`KvState::pairs_max`] keys. An estimate where steps read what earlier ones write, or sort before a limit.
    #[must_use]
    pub fn response_bytes(&self, txn: &Txn) -> Option<usize> {
        let size = self.add_txn(txn, Size::default())?;
        Some(size.bytes + size.pairs * size_of::<Pair>())
    }

    fn add_txn(&self, txn: &Txn, before: Size) -> Option<Size> {
        let branch = |steps: &[Step]| {
            let whole = |span: Span| Range::now(span);
            steps.iter().try_fold(before, |size, step| match step {
                Step::Range(range) => self.add_range(range, size),
                Step::Put(put) if put.previous => self.add_range(&whole(Span::one(put.key.clone())), size),
                Step::Delete(delete) if delete.previous => self.add_range(&whole(delete.span.clone()), size),
                Step::Put(_) | Step::Delete(_) => Some(size),
                Step::Txn(txn) => self.add_txn(txn, size),
            })
        };
        let (then, otherwise) = (branch(&txn.then)?, branch(&txn.otherwise)?);
        Some(Size {
            pairs: then.pairs.max(otherwise.pairs),
            bytes: then.bytes.max(otherwise.bytes),
        })
    }

    fn add_range(&self, range: &Range, mut size: Size) -> Option<Size> {
        if range.count_only {
            return Some(size);
        }
        let pairs_max = self.pairs_max();
        let last = size.pairs.saturating_add(range.pairs_max());
        self.visit(&range.span, range.revision, |key, seen| {
            if range.takes(&seen) {
                size.pairs += 1;
                size.bytes += key.len();
                size.bytes += match seen {
                    _ if range.keys_only => 0,
                    Seen::Now(item) => item.value.len(),
                    Seen::Then(record) => record.value.len(),
                };
            }
            match size.pairs >= last || size.pairs > pairs_max {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        });
        (size.pairs <= pairs_max).then_some(size)
    }
}

impl Pair {
    /// Size of the key and the value together.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.key.len() + self.record.value.len()
    }

    /// Bytes of memory that the pair takes or keeps from being freed.
    #[must_use]
    pub fn memory(&self) -> usize {
        size_of::<Self>() + self.bytes()
    }
}

impl Found {
    /// [`Pair::memory`] of all pairs.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.pairs.iter().map(Pair::memory).sum()
    }
}

impl TxnDone {
    /// Size of the keys and values that were read.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.sum(Pair::bytes)
    }

    /// [`Pair::memory`] of all that was read.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.sum(Pair::memory)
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
