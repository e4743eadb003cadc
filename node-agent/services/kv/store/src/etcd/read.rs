//! Reads keys as they are, and as they were: an old revision is the present one without the changes after it.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::{Compare, Declined, Field, Found, Order, Pair, Range, Record, Relation, Span, Target};
use crate::history::Trace;
use crate::{Event, Item, Key, KvState, Value};

/// A sorted range with a limit drops what lies beyond the limit whenever it has gathered so many further keys.
const SORTED_SURPLUS_MIN: usize = 1024;

/// What a key held at the revision that is read, without a copy of it.
pub(super) enum Seen<'a> {
    Now(&'a Item),
    Then(&'a Record),
}

impl KvState {
    /// What the store holds for a key.
    #[must_use]
    pub fn record(&self, key: &[u8]) -> Option<Record> {
        self.items.get(key).map(|item| self.record_of(key, item))
    }

    fn record_of(&self, key: &[u8], item: &Item) -> Record {
        item.clone().into_record(self.leases.lease_of(key))
    }

    /// The keys that a range asks for.
    ///
    /// # Errors
    /// When its revision is not kept any more, or lies in the future.
    pub fn find(&self, range: &Range) -> Result<Found, Declined> {
        self.check_revision(range.revision)?;
        Ok(self.find_at_most(range, usize::MAX).unwrap_or_default())
    }

    /// The keys of a range whose revision was checked; none if there are more than `pairs_max`.
    pub(super) fn find_at_most(&self, range: &Range, pairs_max: usize) -> Option<Found> {
        let (mut pairs, mut count) = (Vec::new(), 0);
        let limit = range.pairs_max();
        // One key beyond the limit tells that there are more.
        let kept = limit.saturating_add(1);
        let is_too_many = |pairs: &[Pair]| pairs.len().min(limit) > pairs_max;
        self.visit(&range.span, range.revision, |key, seen| {
            count += 1;
            let has_enough = range.order.is_none() && pairs.len() >= kept;
            if range.count_only || has_enough || !range.takes(&seen) {
                return ControlFlow::Continue(());
            }
            pairs.push(Pair {
                key: key.clone(),
                record: match seen {
                    Seen::Now(item) => self.record_of(key, item),
                    Seen::Then(record) => record.clone(),
                },
            });
            if let Some(order) = range.order
                && pairs.len().saturating_sub(kept) > kept.max(SORTED_SURPLUS_MIN)
            {
                order.sort(&mut pairs);
                pairs.truncate(kept);
            }
            match is_too_many(&pairs) {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        });
        (!is_too_many(&pairs)).then(|| range.cut(pairs, count))
    }

    /// The changes of the revision with which the readable past begins; none if `revision` is another one, or is not kept any
    /// more. The history cannot tell them: it has no trace of that revision, and in a restored store no event either.
    #[must_use]
    pub fn beginning(&self, revision: u64, span: &Span) -> Option<Vec<Event>> {
        self.history.past().filter(|past| past.begun == revision)?;
        let range = Range {
            revision,
            modified: (revision, revision),
            ..Range::now(span.clone())
        };
        let event = |key: Key, value: Option<Value>, record: &Record| Event {
            revision,
            key,
            value,
            trace: Some(Arc::new(Trace {
                created: record.created,
                version: record.version,
                lease: record.lease,
                before: None,
            })),
        };
        let stored = self.find(&range).ok()?.pairs.into_iter();
        let stored = stored.map(|Pair { key, record }| event(key, Some(record.value.clone()), &record));
        let changes = self.history.since(revision).into_iter().flatten();
        let removed = changes
            .take_while(|change| change.revision == revision)
            .filter(|change| change.value.is_none() && span.has(&change.key))
            .map(|change| event(change.key.clone(), None, &Record::default()));
        Some(stored.chain(removed).collect())
    }

    /// All keys at a revision; 0 stands for the present one. They share their bytes with the store.
    ///
    /// # Errors
    /// When the revision is not kept any more, or lies in the future.
    pub fn everything(&self, revision: u64) -> Result<Found, Declined> {
        self.find(&Range {
            revision,
            ..Range::now(Span::of_prefix(b""))
        })
    }

    /// The [`Found::hash`] of all keys at a revision; 0 stands for the present one.
    ///
    /// # Errors
    /// When the revision is not kept any more, or lies in the future.
    pub fn hash(&self, revision: u64) -> Result<u32, Declined> {
        self.everything(revision).map(|all| all.hash())
    }

    /// Whether the keys of a revision can be read; 0 stands for the present one.
    pub(super) fn check_revision(&self, revision: u64) -> Result<(), Declined> {
        if revision > self.revision {
            return Err(Declined::Future);
        }
        if revision > 0 && revision < self.history.readable_from() {
            return Err(Declined::Compacted);
        }
        Ok(())
    }

    /// Shows each key of a span, in order, as it was at a revision, until `see` breaks.
    pub(super) fn visit<'a>(
        &'a self,
        span: &Span,
        revision: u64,
        mut see: impl FnMut(&'a Key, Seen<'a>) -> ControlFlow<()>,
    ) {
        let Some(bounds) = span.bounds() else {
            return;
        };
        let mut present = self.items.range::<[u8], _>(bounds).peekable();
        // What later changes replaced. The first of them tells what the key held at the revision.
        let mut replaced: BTreeMap<&Key, Option<&Record>> = BTreeMap::new();
        if revision > 0 && revision < self.revision {
            for (event, trace) in self.history.after_revision(revision) {
                if span.has(&event.key)
                    && let Entry::Vacant(place) = replaced.entry(&event.key)
                {
                    place.insert(trace.before.as_ref());
                }
            }
        }
        for (key, before) in replaced {
            while let Some((earlier, item)) = present.next_if(|(other, _)| *other < key) {
                if see(earlier, Seen::Now(item)).is_break() {
                    return;
                }
            }
            present.next_if(|(other, _)| *other == key);
            if before.is_some_and(|record| see(key, Seen::Then(record)).is_break()) {
                return;
            }
        }
        present.any(|(key, item)| see(key, Seen::Now(item)).is_break());
    }

    /// Whether a comparison holds.
    pub(super) fn compares(&self, compare: &Compare) -> bool {
        let (mut is_empty, mut holds) = (true, true);
        self.visit(&compare.span, 0, |key, seen| {
            is_empty = false;
            holds = holds
                && match seen {
                    Seen::Now(item) => compare.holds(&self.record_of(key, item)),
                    Seen::Then(record) => compare.holds(record),
                };
            match holds {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        });
        if !is_empty {
            return holds;
        }
        !matches!(compare.target, Target::Value(_)) && compare.holds(&Record::default())
    }
}

impl Found {
    /// A sum of the keys with their records, equal on all members.
    #[must_use]
    pub fn hash(&self) -> u32 {
        let mut hash = 0;
        for Pair { key, record } in &self.pairs {
            hash = crc32c::crc32c_append(hash, key);
            hash = crc32c::crc32c_append(hash, record.value.as_ref());
            for number in [record.created, record.modified, record.version, record.lease] {
                hash = crc32c::crc32c_append(hash, &number.to_le_bytes());
            }
        }
        hash
    }
}

impl Compare {
    fn holds(&self, record: &Record) -> bool {
        let order = match &self.target {
            Target::Version(version) => record.version.cmp(version),
            Target::Created(revision) => record.created.cmp(revision),
            Target::Modified(revision) => record.modified.cmp(revision),
            Target::Value(value) => record.value.cmp(value),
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

impl Range {
    /// The answer, if the span had these pairs only; they are in the order of their keys.
    #[must_use]
    pub fn of(&self, mut pairs: Vec<Pair>) -> Found {
        let count = pairs.len() as u64;
        pairs.retain(|pair| !self.count_only && self.takes(&Seen::Then(&pair.record)));
        self.cut(pairs, count)
    }

    /// Sorts what was found, and leaves out what was not asked for.
    fn cut(&self, mut pairs: Vec<Pair>, count: u64) -> Found {
        if let Some(order) = self.order {
            order.sort(&mut pairs);
        }
        let limit = usize::try_from(self.limit).unwrap_or(usize::MAX);
        let more = limit > 0 && pairs.len() > limit;
        if more {
            pairs.truncate(limit);
        }
        if self.keys_only {
            pairs
                .iter_mut()
                .for_each(|pair| pair.record.value = Value::empty());
        }
        Found { pairs, more, count }
    }

    /// The most keys that the response may have.
    pub(super) fn pairs_max(&self) -> usize {
        match self.limit {
            0 => usize::MAX,
            limit => usize::try_from(limit).unwrap_or(usize::MAX),
        }
    }

    /// Whether the key was made and written within the wanted revisions.
    pub(super) fn takes(&self, seen: &Seen<'_>) -> bool {
        let (created, modified) = match seen {
            Seen::Now(item) => (item.created(), item.revision),
            Seen::Then(record) => (record.created, record.modified),
        };
        let within = |revision: u64, (from, to): (u64, u64)| revision >= from && (to == 0 || revision <= to);
        within(modified, self.modified) && within(created, self.created)
    }
}

impl Order {
    /// Sorts pairs that are in the order of their keys; equal ones stay in it.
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
