//! An immutable view of the keys, for reads that take too long to hold the state's lock.

use crate::etcd::{Txn, TxnDone};
use crate::{Declined, End, Found, KvState, Range, Span};

/// A range over more keys than this takes milliseconds.
const KEYS_READ_IN_PLACE_MAX: usize = 10_000;

/// The keys and the MVCC history at one revision. It shares their memory with the store, which continues to change.
#[derive(Debug)]
pub struct View(KvState);

impl KvState {
    /// Takes a view, in a time that does not depend on the number of keys.
    #[must_use]
    pub fn view(&self) -> View {
        View(Self {
            keyspace: self.keyspace.clone(),
            revision: self.revision,
            history: self.history.clone(),
            leases: self.leases.of_keys(),
            ..Self::default()
        })
    }

    /// Whether a range visits so many keys, or so many values, that it should be read from a [`View`].
    #[must_use]
    pub fn is_long_read(&self, range: &Range) -> bool {
        let is_filtered = range.order.is_some() || (range.modified, range.created) != ((0, 0), (0, 0));
        range.span.end != End::Here
            && !range.count_only
            && (is_filtered || range.pairs_max() > KEYS_READ_IN_PLACE_MAX)
            && (self.keyspace.range(&range.span).len() > KEYS_READ_IN_PLACE_MAX
                || self.sorts_from_disk(range))
    }
}

impl View {
    /// The store's revision when the view was taken.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.0.revision
    }

    /// See [`KvState::find`].
    ///
    /// # Errors
    /// If the revision is compacted or in the future.
    pub fn find(&self, range: &Range) -> Result<Found, Declined> {
        self.0.find(range)
    }

    /// See [`KvState::response_bytes`] and [`KvState::answer_txn`]; `None` if the transaction reads too much.
    #[must_use]
    pub fn answer_txn(&self, txn: &Txn) -> Option<Result<TxnDone, Declined>> {
        self.0.response_bytes(txn).map(|_| self.0.answer_txn(txn))
    }

    /// All current keys.
    #[must_use]
    pub fn everything(&self) -> Found {
        // A read at the current revision cannot fail.
        self.find(&Range::now(Span::of_prefix(b""))).unwrap_or_default()
    }

    /// See [`KvState::hash`].
    ///
    /// # Errors
    /// If the revision is compacted or in the future.
    pub fn hash(&self, revision: u64) -> Result<u32, Declined> {
        self.0.hash(revision)
    }

    /// When a key's own TTL ends, in milliseconds since the Unix epoch; `None` if it has none.
    #[must_use]
    pub fn ttl_ends(&self, key: &[u8]) -> Option<u64> {
        self.0.ends(key)
    }
}
