//! The history: the most recent events, without gaps, for watches and for reads at older revisions.
//!
//! At first it serves only watches. When a client first uses etcd's API, MVCC history is enabled: each event then also
//! records the version that it replaced, and the writes of one transaction share a revision.
//!
//! An edge cache has events only for the keys that it mirrors, so its history may skip revisions.

mod deletions;
mod events;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Declined, Key, KvState, Outcome, Pair, Range, Record, Span, Value};
pub(crate) use deletions::Deletions;
pub(crate) use events::{Chunk, EventLog};

/// Maximum number of events while MVCC history is disabled.
const EVENTS_MAX: usize = 16_384;
/// Maximum total size of the events' keys and values while MVCC history is disabled.
const BYTES_MAX: u64 = 8 << 20;
/// Overhead of an event's [`Trace`] in bytes, counted against the history's size limit.
const TRACE_COST: u64 = 200;

/// A put or delete of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The store's revision after the change.
    pub revision: u64,
    /// The key that changed.
    pub key: Key,
    /// The new value; `None` if the key was deleted.
    pub value: Option<Value>,
    /// The event's MVCC metadata; `None` if the event predates MVCC history. Edge caches do not receive this field, and
    /// snapshots store it in a separate section.
    #[serde(skip)]
    pub trace: Option<Arc<Trace>>,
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
    /// The version that the event replaced; `None` if the key did not exist.
    pub before: Option<Record>,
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
    #[serde(skip)]
    mvcc: Option<MvccWindow>,
    /// `None` before log format 5. Snapshots store them in a separate section.
    #[serde(skip)]
    deletions: Option<Arc<Deletions>>,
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

    /// Size of the events in bytes, as counted against the limit.
    pub(crate) const fn bytes(&self) -> u64 {
        self.events.bytes()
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

    /// Lets the snapshot reader attach the traces to the events.
    pub(crate) const fn events_mut(&mut self) -> &mut EventLog {
        &mut self.events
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

    /// Removes the events before `revision`, and returns most of them for the caller to free. `None` if the revision is
    /// already compacted or MVCC history is disabled.
    pub(crate) fn compact(&mut self, revision: u64) -> Option<Vec<Arc<Chunk>>> {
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
        Some(self.events.remove_before(revision))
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
        self.events.push(event);
        self.evict();
    }

    fn evict(&mut self) {
        let (events_max, bytes_max) = match &self.mvcc {
            Some(mvcc) => (usize::MAX, mvcc.bytes_max),
            None => (EVENTS_MAX, BYTES_MAX),
        };
        // A single event that is larger than the limit stays until the next one comes.
        while self.events.len() > events_max || (self.bytes() > bytes_max && self.events.len() > 1) {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.events.pop_oldest() {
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

    /// The keys of a span that changed after a readable revision, each with its record at that revision; `None` if the key
    /// did not exist then.
    pub(crate) fn replaced_after(&self, revision: u64, span: &Span) -> BTreeMap<&Key, Option<&Record>> {
        let mut replaced = BTreeMap::new();
        for event in self.events.since(revision + 1) {
            if let Some(trace) = &event.trace
                && span.has(&event.key)
            {
                // The first event of a key after `revision` holds, as its replaced record, what the key was at
                // `revision`.
                replaced.entry(&event.key).or_insert(trace.before.as_ref());
            }
        }
        replaced
    }
}

impl Event {
    /// Size of the key and the value in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, |value| value.as_ref().len())
    }

    /// Bytes of memory that a copy of the event takes or keeps from being freed.
    #[must_use]
    pub fn memory(&self) -> usize {
        size_of::<Self>() + usize::try_from(self.cost()).unwrap_or_default()
    }

    /// Bytes that the event counts against the limit of the history.
    fn cost(&self) -> u64 {
        let before = |trace: &Arc<Trace>| {
            trace
                .before
                .as_ref()
                .map_or(0, |record| record.value.len() as u64)
        };
        let trace = self.trace.as_ref().map_or(0, |trace| TRACE_COST + before(trace));
        self.bytes() as u64 + trace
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
                    |trace: &&mut Arc<Trace>| trace.before.as_ref().is_some_and(|it| it.modified == revision);
                if let Some(trace) = trace.as_mut().filter(is_repeated) {
                    let first_puts = first_puts.get_or_insert_with(|| self.replaced_by_puts(revision));
                    Arc::make_mut(trace).before = first_puts.get(&*key).copied().flatten().cloned();
                }
            }
        }
    }

    /// What the first put of each key in a revision has replaced.
    fn replaced_by_puts(&self, revision: u64) -> BTreeMap<&Key, Option<&Record>> {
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

    /// The size limit of the MVCC history in bytes; `None` if MVCC history is not enabled.
    #[must_use]
    pub fn past_bytes_max(&self) -> Option<u64> {
        self.history.mvcc().map(|mvcc| mvcc.bytes_max)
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
            self.garbage.extend(removed);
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
            value: Some(Value::from(&vec![b'v'; bytes][..])),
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
