//! The last changes of the store, for those who watch it: none missing between the oldest and the newest. Changes that are
//! made together share a revision. Only a cache has no events for some revisions: those of changes that it was not told.
//!
//! Once a client has used etcd's API, each event also tells what it replaced. So old revisions can be read.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::etcd::Record;
use super::{Key, Value};

/// How many events are kept for watchers alone.
const EVENTS_MAX: usize = 16_384;
/// Bytes of keys and values that these may have together.
const BYTES_MAX: u64 = 8 << 20;
/// Bytes that an event counts besides keys and values once the past can be read.
const TRACE_COST: u64 = 200;

/// One change of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The store's revision after the change.
    pub revision: u64,
    /// The key that changed.
    pub key: Key,
    /// The new value; none when the key was removed.
    pub value: Option<Value>,
    /// What etcd's API tells of the change; none for changes that were made before a client used it. Members do not send
    /// it to caches, and snapshots hold it in a part of its own.
    #[serde(skip)]
    pub trace: Option<Arc<Trace>>,
}

/// What etcd's API tells of a change besides the new value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trace {
    /// The revision at which the key was made; 0 when it was removed.
    pub created: u64,
    /// How often the key was written since; 0 when it was removed.
    pub version: u64,
    /// Id of the lease with which the key ends; 0 for none.
    pub lease: u64,
    /// What the key held before; none if it was absent.
    pub before: Option<Record>,
}

/// The requested events or journal entries are not kept any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compacted {
    /// The oldest revision or entry number that is kept; if nothing is kept, the next one.
    pub oldest: u64,
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(super) struct History {
    /// Events up to this revision are not kept any more.
    compacted: u64,
    events: VecDeque<Event>,
    #[serde(skip)]
    bytes: u64,
    #[serde(skip)]
    past: Option<Past>,
}

/// How far the past can be read. A stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Past {
    /// Bytes that the events may count together.
    pub(super) bytes_max: u64,
    /// Changes up to this revision have no trace.
    pub(super) begun: u64,
    /// A client has declared that it does not need revisions before this one; 0 if none has.
    pub(super) compacted: u64,
}

impl History {
    /// An empty history that goes on with the revision after this one.
    pub(super) fn after(revision: u64) -> Self {
        Self {
            compacted: revision,
            ..Self::default()
        }
    }

    /// Forgets all events, as if the store had begun with this revision.
    pub(super) fn begin_after(&mut self, revision: u64) {
        let past = self.past.take().map(|past| Past {
            begun: revision,
            compacted: 0,
            ..past
        });
        *self = Self {
            past,
            ..Self::after(revision)
        };
    }

    /// Recomputes the fields that snapshots do not hold.
    pub(super) fn index(&mut self) {
        self.bytes = self.events.iter().map(Event::cost).sum();
    }

    /// Whether a snapshot can leave the history out.
    pub(super) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Bytes that the events count together.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether events need a [`Trace`].
    pub(super) const fn is_traced(&self) -> bool {
        self.past.is_some()
    }

    /// How far the past can be read; none before a client has used etcd's API.
    pub(super) const fn past(&self) -> Option<&Past> {
        self.past.as_ref()
    }

    /// Sets what [`History::past`] returns, from a snapshot.
    pub(super) fn set_past(&mut self, past: Past) {
        self.past = Some(past);
    }

    /// The events, for the part of a snapshot that has their traces.
    pub(super) const fn events(&self) -> &VecDeque<Event> {
        &self.events
    }

    /// The events, to add their traces from a snapshot.
    pub(super) const fn events_mut(&mut self) -> &mut VecDeque<Event> {
        &mut self.events
    }

    /// Keeps the past from now on, `revision` included, in so many bytes.
    pub(super) fn keep(&mut self, revision: u64, bytes_max: u64) {
        match &mut self.past {
            Some(past) => past.bytes_max = bytes_max,
            None => {
                self.past = Some(Past {
                    bytes_max,
                    begun: revision,
                    compacted: 0,
                });
            }
        }
        self.make_room();
    }

    /// The oldest revision that can be read.
    pub(super) fn readable_from(&self) -> u64 {
        match &self.past {
            Some(past) => past.begun.max(past.compacted).max(self.compacted),
            None => u64::MAX,
        }
    }

    /// The oldest revision whose changes can be told with all that etcd's API tells.
    pub(super) fn watchable_from(&self) -> u64 {
        let begun = self.past.as_ref().map_or(u64::MAX, |past| past.begun);
        begun.max(self.compacted).saturating_add(1)
    }

    /// Forgets the events before a revision. Returns whether that revision could be read so far.
    pub(super) fn compact(&mut self, revision: u64) -> bool {
        let from = self.readable_from();
        let Some(past) = &mut self.past else {
            return false;
        };
        if revision < from || revision <= past.compacted {
            return false;
        }
        past.compacted = revision;
        while self.events.front().is_some_and(|event| event.revision < revision) {
            self.drop_oldest();
        }
        // Places for hundreds of thousands of events take tens of megabytes.
        self.events.shrink_to(2 * self.events.len());
        self.compacted = self.compacted.max(revision.saturating_sub(1));
        true
    }

    /// Appends an event of the last revision, or of a later one. The oldest events make room for it.
    pub(super) fn push(&mut self, event: Event) {
        self.bytes += event.cost();
        self.events.push_back(event);
        self.make_room();
    }

    fn make_room(&mut self) {
        let (events_max, bytes_max) = match &self.past {
            Some(past) => (usize::MAX, past.bytes_max),
            None => (EVENTS_MAX, BYTES_MAX),
        };
        // A single event that is larger than the limit stays until the next one comes.
        while self.events.len() > events_max || (self.bytes > bytes_max && self.events.len() > 1) {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        if let Some(oldest) = self.events.pop_front() {
            self.bytes -= oldest.cost();
            self.compacted = oldest.revision;
        }
    }

    /// The events from `revision` on; none if it lies in the future.
    pub(super) fn since(&self, revision: u64) -> Result<impl Iterator<Item = &Event>, Compacted> {
        if revision <= self.compacted {
            return Err(Compacted {
                oldest: self.compacted + 1,
            });
        }
        let skipped = self.events.partition_point(|event| event.revision < revision);
        Ok(self.events.range(skipped..))
    }

    /// The events after a revision that can be read, with their traces.
    pub(super) fn after_revision(&self, revision: u64) -> impl Iterator<Item = (&Event, &Trace)> {
        let skipped = self.events.partition_point(|event| event.revision <= revision);
        let later = self.events.range(skipped..);
        later.filter_map(|event| Some((event, event.trace.as_deref()?)))
    }
}

impl Event {
    /// Size of the key and the value together.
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
        assert_eq!(history.bytes, BYTES_MAX + 1);
    }
}
