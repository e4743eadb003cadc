//! Limits on how much a transaction reads. Without them, each of its 1,024 steps could list the whole store.

use crate::etcd::{Step, Txn};
use crate::{Found, KvState, Pair, Range, Span};

/// Number of keys that a transaction may read beyond one listing of the whole store. Their [`Pair`]s take 16 MB.
const EXTRA_PAIRS_MAX: usize = 250_000;
/// Maximum number of steps in a transaction. Each step finds at most one pair whose key and value are both empty.
const STEPS_MAX: usize = 1024;

/// How many bytes and pairs a transaction may still read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadBudget {
    bytes: usize,
    pairs: usize,
    is_exceeded: bool,
}

impl ReadBudget {
    /// Allows `bytes` of keys and values in at most `pairs_max` pairs.
    pub(crate) fn new(bytes: usize, pairs_max: usize) -> Self {
        Self {
            bytes,
            // All but a few pairs take at least one byte, so more pairs than this must exceed `bytes`, and a read can
            // stop there.
            pairs: bytes.saturating_add(STEPS_MAX).min(pairs_max),
            is_exceeded: false,
        }
    }

    pub(crate) fn unlimited() -> Self {
        Self::new(usize::MAX, usize::MAX)
    }

    pub(crate) const fn is_exceeded(&self) -> bool {
        self.is_exceeded
    }

    /// Executes a range request and charges its result to the budget. Once the budget is exceeded, every result is empty.
    pub(crate) fn read(&mut self, state: &KvState, range: &Range) -> Found {
        if !self.is_exceeded
            && let Some(found) = state.find_at_most(range, self.pairs)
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

/// How much a branch of a transaction reads.
#[derive(Default, Clone, Copy)]
struct ReadSize {
    pairs: usize,
    bytes: usize,
}

impl KvState {
    /// Maximum number of keys that one transaction may read. A single range always stays below it, at any revision.
    #[must_use]
    pub fn pairs_max(&self) -> usize {
        self.keyspace.len() + self.history.events().len() + EXTRA_PAIRS_MAX
    }

    /// Bytes of memory that the result of a transaction would reference, for the larger of its branches. `None` if it would
    /// have more than [`KvState::pairs_max`] keys.
    ///
    /// This is only an estimate if a step reads what an earlier step writes, or sorts before it applies a limit.
    #[must_use]
    pub fn response_bytes(&self, txn: &Txn) -> Option<usize> {
        let size = self.add_txn(txn, ReadSize::default())?;
        Some(size.bytes + size.pairs * size_of::<Pair>())
    }

    fn add_txn(&self, txn: &Txn, before: ReadSize) -> Option<ReadSize> {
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
        Some(ReadSize {
            pairs: then.pairs.max(otherwise.pairs),
            bytes: then.bytes.max(otherwise.bytes),
        })
    }

    fn add_range(&self, range: &Range, mut size: ReadSize) -> Option<ReadSize> {
        if range.count_only {
            return Some(size);
        }
        let pairs_max = self.pairs_max();
        let last = size.pairs.saturating_add(range.pairs_max());
        let scan = self.scan_at(&range.span, range.revision);
        for pair in scan.filter(|pair| range.matches(pair.created(), pair.modified())) {
            size.pairs += 1;
            size.bytes += pair.key().len() + if range.keys_only { 0 } else { pair.value().len() };
            if size.pairs >= last || size.pairs > pairs_max {
                break;
            }
        }
        (size.pairs <= pairs_max).then_some(size)
    }
}
