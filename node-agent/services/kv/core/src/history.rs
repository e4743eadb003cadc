//! The history: the most recent events, without gaps, for watches and for reads at older revisions.
//!
//! At first it serves only watches. When a client first uses etcd's API, MVCC history is enabled: each event then also
//! records the version that it replaced, and the writes of one transaction share a revision.
//!
//! An edge cache has events only for the keys that it mirrors, so its history may skip revisions.

mod deletions;
mod events;
mod undo;
mod versions;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use replication::Blob;
use serde::{Deserialize, Serialize};

use crate::{Declined, Key, KvState, Outcome, Pair, Range, Record, Span};
pub(crate) use deletions::Deletions;
pub(crate) use events::EventLog;
use events::{Chunk, Size};
pub(crate) use undo::Undo;
use versions::Versions;

/// Maximum number of events while MVCC history is disabled.
const EVENTS_MAX: usize = 16_384;
/// Maximum total size of the events' keys and values while MVCC history is disabled.
const BYTES_MAX: u64 = 8 << 20;
/// Overhead of an event's [`Trace`] in bytes, counted against the history's size limit.
const TRACE_COST: u64 = 200;

/// A compaction that leaves at most this many events indexes them again, which takes a few milliseconds.
const REINDEXED_MAX: usize = if cfg!(test) { 6 } else { 8192 };

/// A former index and compacted events, which take long to free.
pub(crate) type Removed = (Versions, VecDeque<Arc<Chunk>>);

/// A put or delete of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The store's revision after the change.
    pub revision: u64,
    /// The key that changed.
    pub key: Key,
    /// The new value; `None` if the key was deleted.
    pub value: Option<Blob>,
    /// The event's MVCC metadata; `None` if the event predates MVCC history. Edge caches do not receive this field, and
    /// snapshots store it in a separate section.
    #[serde(skip)]
    pub trace: Option<Trace>,
}

/// The MVCC metadata of an [`Event`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trace {
    /// The revision at which the key was created; 0 for a delete.
    pub created: u64,
    /// Number of writes since the key was created; 0 for a delete.
    pub version: u64,
    /// ID of the lease that the key is attached to; 0 for none.
    pub lease: u64,
    /// The version that the event replaced; `None` if the key did not exist, or that version is compacted. It is held
    /// apart, so that the event of a new key is small and needs no allocation.
    pub before: Option<Arc<Record>>,
}

/// The requested events or journal entries have been compacted or evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compacted {
    /// The oldest revision or entry number that is still available; the next one if none is.
    pub oldest: u64,
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(crate) struct History {
    /// Events up to and including this revision have been dropped.
    compacted: u64,
    events: EventLog,
    /// The index of the events that have a [`Trace`].
    #[serde(skip)]
    versions: Versions,
    /// Compacted events that `versions` still lists. Unlisting them all at once would hold up the store.
    #[serde(skip)]
    retired: VecDeque<Arc<Chunk>>,
    #[serde(skip)]
    mvcc: Option<MvccWindow>,
    /// `None` before log format 5. Snapshots store them in a separate section.
    #[serde(skip)]
    deletions: Option<Arc<Deletions>>,
    /// Whether deleted values are exempt from the size limit, so that watchers see a deletion of any weight. They have counted
    /// against the quota, or against this limit when they were written. So the keys and the history together stay within the
    /// sum of the two.
    #[serde(skip)]
    keeps_deleted: bool,
}

/// The bounds of the MVCC history. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MvccWindow {
    /// Size limit of the history in bytes.
    pub(crate) bytes_max: u64,
    /// The revision at which MVCC history was enabled. Events up to and including it have no [`Trace`].
    pub(crate) since: u64,
    /// The revision of the last explicit compaction; 0 if there was none.
    pub(crate) compacted: u64,
}

impl History {
    /// An empty history whose first event will come after `revision`.
    pub(crate) fn after(revision: u64) -> Self {
        Self {
            compacted: revision,
            ..Self::default()
        }
    }

    /// Drops all events and restarts the history after `revision`. MVCC history stays enabled if it was.
    pub(crate) fn restart_after(&mut self, revision: u64) {
        let mvcc = self.mvcc.take().map(|mvcc| MvccWindow {
            since: revision,
            compacted: 0,
            ..mvcc
        });
        *self = Self {
            mvcc,
            deletions: self
                .deletions
                .take()
                .map(|_| Arc::new(Deletions::new(revision + 1))),
            keeps_deleted: self.keeps_deleted,
            ..Self::after(revision)
        };
    }

    /// A history with these events, which follow the revision `compacted`.
    pub(crate) fn of(compacted: u64, events: EventLog) -> Self {
        Self {
            events,
            ..Self::after(compacted)
        }
    }

    /// The revision up to which events have been dropped.
    pub(crate) const fn dropped_to(&self) -> u64 {
        self.compacted
    }

    /// Whether a snapshot can leave the history out.
    pub(crate) const fn is_empty(&self) -> bool {
        self.events.len() == 0
    }

    /// Size of the events in bytes.
    pub(crate) const fn bytes(&self) -> u64 {
        self.events.size().bytes
    }

    /// The part of [`History::bytes`] that counts against the limit.
    const fn limited_bytes(&self) -> u64 {
        let Size { bytes, deleted } = self.events.size();
        if self.keeps_deleted {
            bytes - deleted
        } else {
            bytes
        }
    }

    pub(crate) const fn keep_deleted(&mut self) {
        self.keeps_deleted = true;
    }

    /// The deletions among the evicted events, if they are recorded.
    pub(crate) fn deletions(&self) -> Option<&Deletions> {
        self.deletions.as_deref()
    }

    pub(crate) fn set_deletions(&mut self, deletions: Deletions) {
        self.deletions = Some(Arc::new(deletions));
    }

    /// Whether MVCC history is enabled, so that each new event needs a [`Trace`].
    pub(crate) const fn is_mvcc(&self) -> bool {
        self.mvcc.is_some()
    }

    /// The bounds of the MVCC history; `None` until MVCC history is enabled.
    pub(crate) const fn mvcc(&self) -> Option<&MvccWindow> {
        self.mvcc.as_ref()
    }

    /// Restores the bounds of the MVCC history from a snapshot.
    pub(crate) fn set_mvcc(&mut self, mvcc: MvccWindow) {
        self.mvcc = Some(mvcc);
    }

    pub(crate) const fn events(&self) -> &EventLog {
        &self.events
    }

    /// The traces in event order, each with whether it is the first one of its key.
    pub(crate) fn traces(&self) -> impl Iterator<Item = (&Trace, bool)> {
        let first = self.events.first();
        (first..)
            .zip(self.events.iter())
            .filter_map(move |(number, event)| {
                let trace = event.trace.as_ref()?;
                Some((
                    trace,
                    self.versions.get(&event.key)?.first_from(first) == Some(number),
                ))
            })
    }

    /// Gives the newest `count` events of a snapshot their traces. `next` gets the key's previous event that has one.
    pub(crate) fn add_traces<E>(
        &mut self,
        count: usize,
        mut next: impl FnMut(Option<&Event>) -> Result<Trace, E>,
    ) -> Result<(), E> {
        let mut plain = std::mem::take(&mut self.events);
        while let Some(mut event) = plain.pop_oldest() {
            if plain.len() < count {
                let previous = self.versions.get(&event.key);
                event.trace = Some(next(
                    previous.and_then(|numbers| self.events.get(numbers.last())),
                )?);
            }
            self.append(event);
        }
        Ok(())
    }

    /// Enables MVCC history from `revision` on. If it is already enabled, only the size limit changes.
    pub(crate) fn enable_mvcc(&mut self, revision: u64, bytes_max: u64) {
        match &mut self.mvcc {
            Some(mvcc) => mvcc.bytes_max = bytes_max,
            None => {
                self.mvcc = Some(MvccWindow {
                    bytes_max,
                    since: revision,
                    compacted: 0,
                });
            }
        }
        self.evict();
    }

    /// The oldest revision that can be read.
    pub(crate) fn readable_from(&self) -> u64 {
        match &self.mvcc {
            Some(mvcc) => mvcc.since.max(mvcc.compacted).max(self.compacted),
            None => u64::MAX,
        }
    }

    /// The oldest revision from which every event is available with its [`Trace`].
    pub(crate) fn watchable_from(&self) -> u64 {
        let since = self.mvcc.as_ref().map_or(u64::MAX, |mvcc| mvcc.since);
        since.max(self.compacted).saturating_add(1)
    }

    /// Removes the events before `revision`, and returns what the caller should free. `None` if the revision is already
    /// compacted or MVCC history is disabled.
    fn compact(&mut self, revision: u64) -> Option<Removed> {
        let from = self.readable_from();
        let mvcc = self
            .mvcc
            .as_mut()
            .filter(|mvcc| revision >= from && revision > mvcc.compacted)?;
        mvcc.compacted = revision;
        self.compacted = self.compacted.max(revision.saturating_sub(1));
        if self.deletions.is_some() {
            self.set_deletions(Deletions::new(self.compacted + 1));
        }
        self.retired.extend(self.events.remove_chunks_before(revision));
        while self
            .events
            .iter()
            .next()
            .is_some_and(|event| event.revision < revision)
        {
            self.pop_oldest();
        }
        let mut chunks = match self.keeps_deleted {
            true => self.events.forget_replaced(revision),
            false => VecDeque::new(),
        };
        if self.events.len() > REINDEXED_MAX {
            return Some((Versions::default(), chunks));
        }
        chunks.append(&mut self.retired);
        let garbage = (std::mem::take(&mut self.versions), chunks);
        for (number, event) in (self.events.first()..).zip(self.events.iter()) {
            if event.trace.is_some() {
                self.versions.add(event.key.clone(), number);
            }
        }
        Some(garbage)
    }

    /// Unlists and frees one chunk of compacted events.
    pub(crate) fn tidy(&mut self) {
        if let Some(chunk) = self.retired.pop_front() {
            let end = self.events.first();
            chunk
                .events()
                .for_each(|event| self.versions.forget(&event.key, end));
        }
    }

    /// Evicts the events up to and including `revision`.
    pub(crate) fn trim(&mut self, revision: u64) {
        while self
            .events
            .iter()
            .next()
            .is_some_and(|event| event.revision <= revision)
        {
            self.drop_oldest();
        }
        self.compacted = self.compacted.max(revision);
    }

    /// Appends an event, and evicts the oldest ones beyond the limits. Revisions must not decrease.
    pub(crate) fn push(&mut self, event: Event) {
        self.append(event);
        self.evict();
    }

    fn append(&mut self, event: Event) {
        if event.trace.is_some() {
            self.versions.add(event.key.clone(), self.events.end());
        }
        self.events.push(event);
    }

    fn pop_oldest(&mut self) -> Option<Event> {
        let oldest = self.events.pop_oldest()?;
        self.versions.forget(&oldest.key, self.events.first());
        Some(oldest)
    }

    fn evict(&mut self) {
        let (events_max, bytes_max) = match &self.mvcc {
            Some(mvcc) => (usize::MAX, mvcc.bytes_max),
            None => (EVENTS_MAX, BYTES_MAX),
        };
        // A single event that is larger than the limit stays until the next one comes.
        while self.events.len() > events_max || (self.limited_bytes() > bytes_max && self.events.len() > 1) {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.pop_oldest() {
            self.compacted = oldest.revision;
            if let (None, Some(deletions)) = (&oldest.value, &mut self.deletions) {
                Arc::make_mut(deletions).record(&oldest.key, oldest.revision);
            }
        }
    }

    /// The events from `revision` on. The iterator is empty if `revision` is in the future.
    pub(crate) fn since(&self, revision: u64) -> Result<impl Iterator<Item = &Event>, Compacted> {
        if revision <= self.compacted {
            return Err(Compacted {
                oldest: self.compacted + 1,
            });
        }
        Ok(self.events.since(revision))
    }
}

impl Event {
    /// Size of the key and the value in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Blob::len)
    }

    /// Bytes of memory that a copy of the event takes or keeps from being freed.
    #[must_use]
    pub fn memory(&self) -> usize {
        size_of::<Self>() + usize::try_from(self.size().bytes).unwrap_or_default()
    }

    fn size(&self) -> Size {
        let before = self.trace.as_ref().and_then(|trace| trace.before.as_ref());
        let before = before.map_or(0, |record| record.value.len() as u64);
        Size {
            bytes: self.bytes() as u64 + self.trace.as_ref().map_or(0, |_| TRACE_COST + before),
            deleted: if self.value.is_none() { before } else { 0 },
        }
    }
}

impl KvState {
    /// The events from revision `from` on, oldest first. The iterator is empty if `from` is in the future.
    ///
    /// # Errors
    /// If the history no longer reaches back to `from`.
    pub fn changes(&self, from: u64) -> Result<impl Iterator<Item = &Event>, Compacted> {
        self.history.since(from)
    }

    /// Corrects copies of events for watchers. If a transaction writes a key twice, the later event has the transaction's own
    /// write as its [`Trace::before`]. etcd reports the key as it was at the previous revision.
    pub fn show_previous_revisions(&self, events: &mut [Event]) {
        for events in events.chunk_by_mut(|one, next| one.revision == next.revision) {
            let (revision, mut first_puts) = (events[0].revision, None);
            for Event { key, trace, .. } in events {
                let is_repeated =
                    |trace: &&mut Trace| trace.before.as_ref().is_some_and(|it| it.modified == revision);
                if let Some(trace) = trace.as_mut().filter(is_repeated) {
                    let first_puts = first_puts.get_or_insert_with(|| self.replaced_by_puts(revision));
                    trace.before = first_puts.get(&*key).copied().flatten().cloned();
                }
            }
        }
    }

    /// What the first put of each key in a revision has replaced.
    fn replaced_by_puts(&self, revision: u64) -> BTreeMap<&Key, Option<&Arc<Record>>> {
        let (events, mut replaced) = (self.history.events.since(revision), BTreeMap::new());
        for event in events.take_while(|event| event.revision == revision) {
            if let (Some(_), Some(trace)) = (&event.value, &event.trace) {
                replaced.entry(&event.key).or_insert(trace.before.as_ref());
            }
        }
        replaced
    }

    /// Whether a watch of `span` from the evicted revision `from` misses nothing if it starts at
    /// [`KvState::watchable_from`] instead. Never true for a revision that a client has compacted.
    #[must_use]
    pub fn is_quiet_since(&self, span: &Span, from: u64) -> bool {
        let (history, dropped_to) = (&self.history, self.history.compacted);
        let (Some(mvcc), Some(deletions)) = (history.mvcc(), history.deletions()) else {
            return false;
        };
        // Eviction may have stopped in the middle of a revision.
        let mut rest = history
            .events
            .iter()
            .take_while(|event| event.revision <= dropped_to);
        from > mvcc.since
            && (mvcc.compacted..=dropped_to).contains(&from)
            && !deletions.may_have(span, from)
            && !rest.any(|event| span.has(&event.key))
            && self.scan_at(span, dropped_to).all(|pair| pair.modified() < from)
    }

    /// The events of a span at the revision at which MVCC history starts. `None` if `revision` is a different one or is
    /// compacted.
    ///
    /// They are reconstructed from the keys. The history has no [`Trace`] for that revision, and in a restored store no
    /// event either.
    #[must_use]
    pub fn beginning(&self, revision: u64, span: &Span) -> Option<Vec<Event>> {
        self.history.mvcc().filter(|mvcc| mvcc.since == revision)?;
        let range = Range {
            revision,
            modified: (revision, revision),
            ..Range::now(span.clone())
        };
        let event = |key: Key, value: Option<Blob>, record: &Record| Event {
            revision,
            key,
            value,
            trace: Some(Trace {
                created: record.created,
                version: record.version,
                lease: record.lease,
                before: None,
            }),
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

    /// The size limit of the MVCC history in bytes; `None` if MVCC history is not enabled.
    #[must_use]
    pub fn past_bytes_max(&self) -> Option<u64> {
        self.history.mvcc().map(|mvcc| mvcc.bytes_max)
    }

    /// Whether the state has applied [`Change::KeepDeleted`](crate::Change::KeepDeleted).
    #[must_use]
    pub const fn keeps_deleted(&self) -> bool {
        self.history.keeps_deleted
    }

    /// Size of the history in bytes. It does not count against the quota.
    #[must_use]
    pub fn past_bytes(&self) -> u64 {
        self.history.bytes()
    }

    /// The oldest revision from which a watch of etcd's API can start.
    #[must_use]
    pub fn watchable_from(&self) -> u64 {
        self.history.watchable_from()
    }

    /// The revision of the last [`Change::Compact`](crate::Change::Compact); 0 if there was none.
    #[must_use]
    pub fn compacted(&self) -> u64 {
        self.history.mvcc().map_or(0, |mvcc| mvcc.compacted)
    }

    /// The oldest revision at which keys can be read.
    #[must_use]
    pub fn readable_from(&self) -> u64 {
        self.history.readable_from()
    }

    /// Checks that keys can be read at a revision; 0 means the current one.
    pub(crate) fn check_revision(&self, revision: u64) -> Result<(), Declined> {
        if revision > self.revision {
            return Err(Declined::Future);
        }
        if revision > 0 && revision < self.history.readable_from() {
            return Err(Declined::Compacted);
        }
        Ok(())
    }

    pub(crate) fn enable_mvcc(&mut self, bytes_max: u64) -> Outcome {
        self.history.enable_mvcc(self.revision, bytes_max);
        // In etcd's API, revision 0 means "current". An empty store therefore starts at 1, as etcd does.
        self.revision = self.revision.max(1);
        self.done()
    }

    pub(crate) fn compact(&mut self, revision: u64) -> Outcome {
        if revision > self.revision {
            Outcome::Declined(Declined::Future)
        } else if let Some(removed) = self.history.compact(revision) {
            self.garbage.push(removed);
            self.done()
        } else {
            Outcome::Declined(Declined::Compacted)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(revision: u64, bytes: usize) -> Event {
        Event {
            revision,
            key: "k".into(),
            value: Some(Blob::from(&vec![b'v'; bytes][..])),
            trace: None,
        }
    }

    fn revisions(history: &History, from: u64) -> Result<Vec<u64>, Compacted> {
        let events = history.since(from)?;
        Ok(events.map(|event| event.revision).collect())
    }

    #[test]
    fn events_are_read_from_a_revision_on() {
        let mut history = History::after(10);
        assert_eq!(revisions(&history, 11), Ok(vec![]));
        for revision in 11..=14 {
            history.push(event(revision, 1));
        }
        assert_eq!(revisions(&history, 11), Ok(vec![11, 12, 13, 14]));
        assert_eq!(revisions(&history, 13), Ok(vec![13, 14]));
        assert_eq!(revisions(&history, 99), Ok(vec![]));
        assert_eq!(revisions(&history, 10), Err(Compacted { oldest: 11 }));
        assert_eq!(revisions(&history, 0), Err(Compacted { oldest: 11 }));
    }

    #[test]
    fn revisions_may_be_missing() {
        let mut history = History::after(10);
        for revision in [13, 14, 20] {
            history.push(event(revision, 1));
        }
        assert_eq!(revisions(&history, 11), Ok(vec![13, 14, 20]));
        assert_eq!(revisions(&history, 14), Ok(vec![14, 20]));
        assert_eq!(revisions(&history, 15), Ok(vec![20]));
        assert_eq!(revisions(&history, 21), Ok(vec![]));
    }

    #[test]
    fn history_is_bounded_by_count_and_by_bytes() {
        let mut history = History::default();
        for revision in 1..=EVENTS_MAX as u64 + 5 {
            history.push(event(revision, 0));
        }
        assert_eq!(revisions(&history, 5), Err(Compacted { oldest: 6 }));
        assert_eq!(revisions(&history, 6).unwrap().len(), EVENTS_MAX);
        let mut history = History::default();
        for revision in 1..=20 {
            history.push(event(revision, 1 << 20));
        }
        assert_eq!(revisions(&history, 1), Err(Compacted { oldest: 14 }));
        history.push(event(21, 8 << 20));
        assert_eq!(revisions(&history, 21), Ok(vec![21]));
        assert_eq!(history.bytes(), BYTES_MAX + 1);
    }
}
