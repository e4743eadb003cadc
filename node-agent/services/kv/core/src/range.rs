//! The range engine, for both APIs.
//!
//! [`KvState::scan`] iterates over a span of keys. [`KvState::find`] builds on it, and adds an older revision, filters,
//! sorting and a limit. An older revision is the current keyspace with the later events of the history undone.

use std::iter::Peekable;

use replication::Blob;
use serde::{Deserialize, Serialize};

use crate::history::Undo;
use crate::keyspace::Items;
use crate::leases::Leases;
use crate::{Declined, End, Item, Key, KvState, Record, Span};

/// A sorted range with a limit buffers at least this many keys beyond the limit before it sorts and truncates.
const SORTED_SURPLUS_MIN: usize = 1024;

/// A range request. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    /// The keys to read.
    pub span: Span,
    /// The revision to read at; 0 for the current one.
    pub revision: u64,
    /// Maximum number of keys to return; 0 for no limit.
    pub limit: u64,
    /// The sort order of the result; `None` for key order.
    pub order: Option<Order>,
    /// Whether to return the keys without their values.
    pub keys_only: bool,
    /// Whether to return only the number of keys.
    pub count_only: bool,
    /// Inclusive minimum and maximum of [`Record::modified`]; 0 for no bound. Other keys are filtered out.
    pub modified: (u64, u64),
    /// Inclusive minimum and maximum of [`Record::created`]; 0 for no bound. Other keys are filtered out.
    pub created: (u64, u64),
}

/// The sort order of a [`Range`]. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// The field to sort by.
    pub by: Field,
    /// Whether the order is descending.
    pub falls: bool,
}

/// A field of a [`Pair`] to sort by. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Field {
    /// The key itself.
    Key,
    /// The number of writes since the key was created ([`Record::version`]).
    Version,
    /// The revision at which the key was created ([`Record::created`]).
    Created,
    /// The revision at which the value was written ([`Record::modified`]).
    Modified,
    /// The stored bytes ([`Record::value`]).
    Value,
}

/// The result of a [`Range`]. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The matching keys, in the requested order.
    pub pairs: Vec<Pair>,
    /// Whether more keys match than the limit allows.
    pub more: bool,
    /// Number of keys in the span, regardless of filters and limit.
    pub count: u64,
}

/// A key with its record. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    /// The key.
    pub key: Key,
    /// The key's record. Its value is empty if the request had [`Range::keys_only`].
    pub record: Record,
}

/// A key and its record, borrowed from the store by a [`Scan`].
#[derive(Debug, Clone, Copy)]
pub struct PairRef<'a> {
    key: &'a Key,
    version: KeyVersion<'a>,
}

#[derive(Debug, Clone, Copy)]
enum KeyVersion<'a> {
    /// The version in the keyspace. Its lease is looked up only on demand.
    Current(&'a Item, &'a Leases),
    /// A version from the history, which a later event replaced.
    Replaced(&'a Record),
}

/// Iterator over the keys of a span at one revision, in key order.
#[derive(Debug)]
pub struct Scan<'a> {
    leases: &'a Leases,
    current: Peekable<Items<'a>>,
    /// For an older revision, the records that override `current`.
    undo: Option<Undo<'a>>,
}

impl KvState {
    /// Iterates over the keys of a span at the current revision.
    #[must_use]
    pub fn scan(&self, span: &Span) -> Scan<'_> {
        self.scan_at(span, 0)
    }

    /// Iterates over the keys of a span at a revision; 0 means the current one. The result is exact only if
    /// [`KvState::check_revision`] accepts the revision.
    pub(crate) fn scan_at(&self, span: &Span, revision: u64) -> Scan<'_> {
        Scan {
            leases: &self.leases,
            current: self.keyspace.range(span).peekable(),
            undo: self.is_past(revision).then(|| self.history.undo(revision, span)),
        }
    }

    const fn is_past(&self, revision: u64) -> bool {
        revision > 0 && revision < self.revision
    }

    /// The number of keys that a range's span has at its revision. `rest` is its scan, which has passed `passed` of them.
    fn count(&self, range: &Range, passed: usize, rest: &Scan<'_>) -> u64 {
        if rest.undo.is_none() {
            return (passed + rest.current.len()) as u64;
        }
        let growth = self.history.growth_since(range.revision, &range.span);
        self.keyspace
            .range(&range.span)
            .len()
            .saturating_sub_signed(growth) as u64
    }

    /// Executes a range request.
    ///
    /// # Errors
    /// If the revision is compacted or in the future.
    pub fn find(&self, range: &Range) -> Result<Found, Declined> {
        self.check_revision(range.revision)?;
        Ok(self.find_at_most(range, usize::MAX).unwrap_or_default())
    }

    /// Executes a range request whose revision was checked. Returns `None` if the result would have more than `pairs_max`
    /// keys.
    pub(crate) fn find_at_most(&self, range: &Range, pairs_max: usize) -> Option<Found> {
        let (mut pairs, mut count) = (Vec::new(), 0);
        let limit = range.pairs_max();
        // One key beyond the limit shows that there are more.
        let kept = limit.saturating_add(1);
        let mut scan = self.scan_at(&range.span, range.revision);
        while !range.count_only
            && (range.order.is_some() || pairs.len() < kept)
            && let Some(pair) = scan.next()
        {
            count += 1;
            if !range.matches(pair.created(), pair.modified()) {
                continue;
            }
            pairs.push(Pair {
                key: pair.key.clone(),
                record: pair.record(),
            });
            if let Some(order) = range.order
                && pairs.len().saturating_sub(kept) > kept.max(SORTED_SURPLUS_MIN)
            {
                order.sort(&mut pairs);
                pairs.truncate(kept);
            }
            if pairs.len().min(limit) > pairs_max {
                return None;
            }
        }
        Some(range.finish(pairs, self.count(range, count, &scan)))
    }

    /// The first keys of a range request in key order, up to its limit or until they have `bytes_max` bytes. Filters and the
    /// sort order are ignored.
    ///
    /// # Errors
    /// If the revision is compacted or in the future.
    pub fn page(&self, range: &Range, bytes_max: usize) -> Result<Found, Declined> {
        self.check_revision(range.revision)?;
        let (mut scan, mut found, mut bytes) =
            (self.scan_at(&range.span, range.revision), Found::default(), 0);
        let limit = if range.count_only { 0 } else { range.pairs_max() };
        while found.pairs.len() < limit
            && bytes < bytes_max
            && let Some(pair) = scan.next()
        {
            let mut pair = Pair {
                key: pair.key.clone(),
                record: pair.record(),
            };
            if range.keys_only {
                pair.record.value = Blob::default();
            }
            bytes += pair.memory();
            found.pairs.push(pair);
        }
        found.count = self.count(range, found.pairs.len(), &scan);
        found.more = found.count > found.pairs.len() as u64 && !range.count_only;
        Ok(found)
    }

    /// All keys at a revision; 0 means the current one. The result shares its keys and values with the store.
    ///
    /// # Errors
    /// If the revision is compacted or in the future.
    pub fn everything(&self, revision: u64) -> Result<Found, Declined> {
        self.find(&Range {
            revision,
            ..Range::now(Span::of_prefix(b""))
        })
    }

    /// The [`Found::hash`] of all keys at a revision; 0 means the current one.
    ///
    /// # Errors
    /// If the revision is compacted or in the future.
    pub fn hash(&self, revision: u64) -> Result<u32, Declined> {
        self.everything(revision).map(|all| all.hash())
    }

    /// The current items from `key` on, with the metadata that edge caches replicate. Clients' reads use
    /// [`KvState::scan`].
    pub fn range_from(&self, key: &[u8]) -> impl DoubleEndedIterator<Item = (&Key, &Item)> {
        self.keyspace.range(&Span {
            key: key.into(),
            end: End::Nowhere,
        })
    }
}

impl<'a> Iterator for Scan<'a> {
    type Item = PairRef<'a>;

    fn next(&mut self) -> Option<PairRef<'a>> {
        let leases = self.leases;
        let current = |(key, item)| PairRef {
            key,
            version: KeyVersion::Current(item, leases),
        };
        while let Some(undo) = &mut self.undo
            && let Some(key) = undo.peek()
        {
            if let Some(unchanged) = self.current.next_if(|(other, _)| *other < key) {
                return Some(current(unchanged));
            }
            let Some(record) = undo.take() else { continue };
            self.current.next_if(|(other, _)| *other == key);
            // A key without a record was created after the revision that is being read, so it is skipped.
            if let Some(record) = record {
                let version = KeyVersion::Replaced(record);
                return Some(PairRef { key, version });
            }
        }
        self.current.next().map(current)
    }
}

impl<'a> PairRef<'a> {
    /// The key.
    #[must_use]
    pub const fn key(self) -> &'a Key {
        self.key
    }

    /// The stored bytes.
    #[must_use]
    pub const fn value(self) -> &'a Blob {
        match self.version {
            KeyVersion::Current(item, _) => &item.value,
            KeyVersion::Replaced(record) => &record.value,
        }
    }

    /// The revision at which the key was created.
    #[must_use]
    pub const fn created(self) -> u64 {
        match self.version {
            KeyVersion::Current(item, _) => item.created(),
            KeyVersion::Replaced(record) => record.created,
        }
    }

    /// The revision at which the value was written.
    #[must_use]
    pub const fn modified(self) -> u64 {
        match self.version {
            KeyVersion::Current(item, _) => item.revision,
            KeyVersion::Replaced(record) => record.modified,
        }
    }

    /// The whole record. It shares its value with the store.
    #[must_use]
    pub fn record(self) -> Record {
        match self.version {
            KeyVersion::Current(item, leases) => item.clone().into_record(leases.lease_of(self.key)),
            KeyVersion::Replaced(record) => record.clone(),
        }
    }
}

impl Range {
    /// A request for all keys of a span at the current revision.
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

    /// Executes the range request on `pairs` instead of the store. `pairs` must be the keys of the request's span, in
    /// key order.
    #[must_use]
    pub fn of(&self, mut pairs: Vec<Pair>) -> Found {
        let count = pairs.len() as u64;
        pairs.retain(|pair| !self.count_only && self.matches(pair.record.created, pair.record.modified));
        self.finish(pairs, count)
    }

    /// Applies the sort order, the limit and `keys_only` to the matching pairs.
    fn finish(&self, mut pairs: Vec<Pair>, count: u64) -> Found {
        if let Some(order) = self.order {
            order.sort(&mut pairs);
        }
        let more = pairs.len() > self.pairs_max();
        pairs.truncate(self.pairs_max());
        if self.keys_only {
            pairs
                .iter_mut()
                .for_each(|pair| pair.record.value = Blob::default());
        }
        Found { pairs, more, count }
    }

    /// Whether the request sorts by value, and so reads the value of every key in its span.
    pub(crate) fn sorts_by_value(&self) -> bool {
        self.order.is_some_and(|order| order.by == Field::Value)
    }

    /// Maximum number of keys in the result.
    pub(crate) fn pairs_max(&self) -> usize {
        match self.limit {
            0 => usize::MAX,
            limit => usize::try_from(limit).unwrap_or(usize::MAX),
        }
    }

    /// Whether a key with these revisions passes the request's filters.
    pub(crate) fn matches(&self, created: u64, modified: u64) -> bool {
        let within = |revision: u64, (from, to): (u64, u64)| revision >= from && (to == 0 || revision <= to);
        within(modified, self.modified) && within(created, self.created)
    }
}

impl Order {
    /// The sort is stable, so ties stay in key order.
    fn sort(self, pairs: &mut [Pair]) {
        let number = |pair: &Pair| match self.by {
            Field::Version => pair.record.version,
            Field::Created => pair.record.created,
            Field::Modified => pair.record.modified,
            Field::Key | Field::Value => 0,
        };
        pairs.sort_by(|one, other| {
            let order = match self.by {
                Field::Key => one.key.cmp(&other.key),
                Field::Value => one.record.value.cmp(&other.record.value),
                _ => number(one).cmp(&number(other)),
            };
            if self.falls { order.reverse() } else { order }
        });
    }
}

impl Found {
    /// A CRC-32C of the keys and their records. It is the same on every member.
    #[must_use]
    pub fn hash(&self) -> u32 {
        let mut hash = 0;
        for Pair { key, record } in &self.pairs {
            hash = crc32c::crc32c_append(hash, key);
            hash = crc32c::crc32c_append(hash, &record.value.read());
            for number in [record.created, record.modified, record.version, record.lease] {
                hash = crc32c::crc32c_append(hash, &number.to_le_bytes());
            }
        }
        hash
    }

    /// The sum of [`Pair::memory`] over all pairs.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.pairs.iter().map(Pair::memory).sum()
    }
}

impl Pair {
    /// Size of the key and the value in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.key.len() + self.record.value.len()
    }

    /// Bytes of memory that the pair occupies or keeps from being freed.
    #[must_use]
    pub fn memory(&self) -> usize {
        size_of::<Self>() + self.bytes()
    }
}
