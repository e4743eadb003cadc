//! Batches of events for watches. Each stream copies small batches for itself. A large revision is loaded and charged
//! to the memory budget once, and is shared by all streams, which filter it while they send it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use kv_core::etcd::Span;
use kv_core::{Blob, Compacted, Event, KvState};
use parking_lot::Mutex;
use replication::Replica;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::sync::OnceCell;

use crate::requests::budget::{Budget, Reserved};

/// Maximum memory of the events that a stream copies for itself.
const OWN_BYTES_MAX: usize = 32 << 10;

/// The events of one or more complete revisions, in order. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct EventBatch(Arc<OnceCell<LoadedEvents>>);

#[derive(Debug)]
struct LoadedEvents {
    events: Vec<Event>,
    reserved: Reserved,
}

/// The large revisions that streams are currently loading or sending.
#[derive(Default)]
struct LargeRevisions(Mutex<BTreeMap<u64, Weak<OnceCell<LoadedEvents>>>>);

/// The result of [`search`].
pub(crate) enum SearchResult {
    /// All wanted events before the revision `next`; possibly none.
    Small { events: Vec<Event>, next: u64 },
    /// The next wanted events are in this revision, which must be loaded with [`EventSource::large_revision`].
    Large(u64),
}

/// The events of a batch that one watch of the native API wants. It is serialized for edge caches as a plain list.
#[derive(Debug, Clone)]
pub struct Changes {
    batch: EventBatch,
    /// The watched keys; `None` for all keys.
    span: Option<Span>,
}

/// Searches the history for wanted events, starting at the revision `from`. Stops at the first revision boundary after
/// `seen_max` events.
pub(crate) fn search(
    state: &KvState,
    from: u64,
    seen_max: usize,
    wants: impl FnMut(&Event) -> bool,
) -> Result<SearchResult, Compacted> {
    let mut found = copy_wanted(state, from, seen_max, wants)?;
    if let SearchResult::Small { events, .. } = &mut found {
        state.show_previous_revisions(events);
    }
    Ok(found)
}

fn copy_wanted(
    state: &KvState,
    from: u64,
    seen_max: usize,
    mut wants: impl FnMut(&Event) -> bool,
) -> Result<SearchResult, Compacted> {
    let (mut events, mut bytes, mut revision) = (Vec::<Event>::new(), 0, 0);
    for (seen, event) in state.changes(from)?.enumerate() {
        if event.revision > revision && seen >= seen_max.max(1) {
            let next = event.revision;
            return Ok(SearchResult::Small { events, next });
        }
        revision = event.revision;
        if !wants(event) {
            continue;
        }
        bytes += event.memory();
        if bytes > OWN_BYTES_MAX {
            // The events of one revision are never split.
            events.truncate(events.partition_point(|earlier| earlier.revision < revision));
            return Ok(match events.is_empty() {
                true => SearchResult::Large(revision),
                false => SearchResult::Small {
                    events,
                    next: revision,
                },
            });
        }
        events.push(event.clone());
    }
    // An edge cache's revision advances without events for the keys that it does not hold.
    let next = from.max(state.revision().max(revision) + 1);
    Ok(SearchResult::Small { events, next })
}

/// Where watches get their events: the store's history, and the large revisions that they share.
pub(crate) struct EventSource {
    pub(super) replica: Replica<KvState>,
    pub(super) responses: Budget,
    large_revisions: LargeRevisions,
}

impl EventSource {
    pub(super) fn new(replica: Replica<KvState>, responses: Budget) -> Self {
        Self {
            replica,
            responses,
            large_revisions: LargeRevisions::default(),
        }
    }

    /// Loads all events of a revision once there is memory for them; `None` if the revision was compacted meanwhile.
    pub(crate) async fn large_revision(&self, revision: u64) -> Option<EventBatch> {
        let batch = self.large_revisions.batch(revision);
        let gather = async || -> Result<LoadedEvents, Compacted> {
            let size = |state: &KvState| of_revision(state, revision).map(|all| all.map(Event::memory).sum());
            let reserved = self.responses.take(self.replica.local(size)?).await;
            let copy = |state: &KvState| {
                let mut events = Vec::from_iter(of_revision(state, revision)?.cloned());
                state.show_previous_revisions(&mut events);
                Ok::<_, Compacted>(events)
            };
            let events = with_values(self.replica.local(copy)?).await;
            Ok(LoadedEvents { events, reserved })
        };
        batch.0.get_or_try_init(gather).await.ok()?;
        Some(batch)
    }
}

/// Loads the new values of events. The previous ones, of which one revision can have gigabytes, are read while they are sent.
pub(super) async fn with_values(mut events: Vec<Event>) -> Vec<Event> {
    Blob::load_all(Vec::from_iter(
        events.iter_mut().filter_map(|event| event.value.as_mut()),
    ))
    .await;
    events
}

fn of_revision(state: &KvState, revision: u64) -> Result<impl Iterator<Item = &Event>, Compacted> {
    let events = state.changes(revision)?;
    Ok(events.take_while(move |event| event.revision == revision))
}

impl LargeRevisions {
    fn batch(&self, revision: u64) -> EventBatch {
        let mut all = self.0.lock();
        if let Some(shared) = all.get(&revision).and_then(Weak::upgrade) {
            return EventBatch(shared);
        }
        all.retain(|_, batch| batch.strong_count() > 0);
        let batch = EventBatch::default();
        all.insert(revision, Arc::downgrade(&batch.0));
        batch
    }
}

impl EventBatch {
    pub(crate) fn new(events: Vec<Event>, reserved: Reserved) -> Self {
        Self(Arc::new(OnceCell::from(LoadedEvents { events, reserved })))
    }

    /// All events of the batch.
    pub fn events(&self) -> &[Event] {
        self.0.get().map_or(&[], |gathered| &gathered.events)
    }

    /// The batch's reservation. A message that refers to the events must hold it, so that a slow client can be evicted.
    pub fn reserved(&self) -> Reserved {
        self.0.get().and_then(|gathered| gathered.reserved.clone())
    }

    /// The wanted events in an index range, as an iterator that owns the batch.
    pub fn select<F: Fn(&Event) -> bool>(
        self,
        indexes: std::ops::Range<usize>,
        wants: F,
    ) -> impl Iterator<Item = Event> + use<F> {
        indexes.filter_map(move |index| self.events().get(index).filter(|event| wants(event)).cloned())
    }
}

impl Changes {
    pub(crate) const fn new(batch: EventBatch, span: Option<Span>) -> Self {
        Self { batch, span }
    }

    /// The wanted events.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Event> {
        let events = self.batch.events().iter();
        events.filter(|event| self.span.as_ref().is_none_or(|span| span.has(&event.key)))
    }

    /// Like [`Changes::iter`], as an iterator that owns the batch.
    pub fn into_events(self) -> impl Iterator<Item = Event> {
        let (all, span) = (0..self.batch.events().len(), self.span);
        self.batch.select(all, move |event| {
            span.as_ref().is_none_or(|span| span.has(&event.key))
        })
    }

    /// The memory reservation for these events; see [`EventBatch::reserved`].
    pub fn reserved(&self) -> Reserved {
        self.batch.reserved()
    }
}

impl PartialEq for Changes {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Changes {}

impl Serialize for Changes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.iter().collect::<Vec<_>>().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Changes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(|events| Self::new(EventBatch::new(events, None), None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_are_sent_the_list_of_the_wanted_events() {
        let event = |key: &str| Event {
            revision: 3,
            key: key.into(),
            value: None,
            trace: None,
        };
        let batch = EventBatch::new(vec![event("a"), event("b")], None);
        let changes = Changes::new(batch, Some(Span::of_prefix(b"b")));
        let bytes = postcard::to_allocvec(&changes).unwrap();
        assert_eq!(bytes, b"\x01\x03\x01b\0");
        assert_eq!(postcard::from_bytes::<Changes>(&bytes).unwrap(), changes);
    }
}
