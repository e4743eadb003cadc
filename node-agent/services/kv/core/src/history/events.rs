//! The events of the history, in copy-on-write chunks. A clone or a compaction takes time per chunk, not per event. Only
//! the events of the compacted revision itself are visited.

use std::collections::VecDeque;
use std::ops::{AddAssign, SubAssign};
use std::sync::Arc;

use serde::ser::SerializeSeq as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Event;

/// Maximum number of events in a chunk.
const CHUNK_EVENTS_MAX: usize = if cfg!(test) { 4 } else { 512 };

/// A queue of events in revision order.
#[derive(Debug, Default, Clone)]
pub(crate) struct EventLog {
    /// No chunk is empty, and those between the first and the last are full.
    chunks: VecDeque<Arc<Chunk>>,
    /// The number of the oldest event. Events are numbered without gaps, and differently on each member.
    first: u64,
    len: usize,
    size: Size,
}

#[derive(Debug, Default, Clone)]
pub(crate) struct Chunk {
    events: VecDeque<Event>,
    size: Size,
}

/// What events weigh, in bytes.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Size {
    pub(crate) bytes: u64,
    /// The part of `bytes` that deleted values make up.
    pub(crate) deleted: u64,
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        (self.bytes, self.deleted) = (self.bytes + other.bytes, self.deleted + other.deleted);
    }
}

impl SubAssign for Size {
    fn sub_assign(&mut self, other: Self) {
        (self.bytes, self.deleted) = (self.bytes - other.bytes, self.deleted - other.deleted);
    }
}

impl EventLog {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn size(&self) -> Size {
        self.size
    }

    /// The number of the oldest event.
    pub(crate) const fn first(&self) -> u64 {
        self.first
    }

    /// The number of the next event.
    pub(crate) const fn end(&self) -> u64 {
        self.first + self.len as u64
    }

    /// The event with this number.
    pub(crate) fn get(&self, number: u64) -> Option<&Event> {
        // As if the first chunk were full.
        let place = usize::try_from(number.checked_sub(self.first)?).ok()? + self.gap();
        match place / CHUNK_EVENTS_MAX {
            0 => self.chunks.front()?.events.get(place - self.gap()),
            chunk => self.chunks.get(chunk)?.events.get(place % CHUNK_EVENTS_MAX),
        }
    }

    /// The number of the first event from `revision` on.
    pub(crate) fn number_of(&self, revision: u64) -> u64 {
        let place = self.chunks.partition_point(|chunk| chunk.ends_before(revision));
        let Some(chunk) = self.chunks.get(place) else {
            return self.end();
        };
        let before = (place * CHUNK_EVENTS_MAX).saturating_sub(self.gap());
        self.first + (before + chunk.events.partition_point(|event| event.revision < revision)) as u64
    }

    /// How many events the first chunk lacks.
    fn gap(&self) -> usize {
        CHUNK_EVENTS_MAX - self.chunks.front().map_or(0, |first| first.events.len())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Event> {
        self.since(0)
    }

    /// The events from `revision` on.
    pub(crate) fn since(&self, revision: u64) -> impl Iterator<Item = &Event> {
        let first = self.chunks.partition_point(|chunk| chunk.ends_before(revision));
        self.chunks.range(first..).flat_map(move |chunk| {
            let skipped = chunk.events.partition_point(|event| event.revision < revision);
            chunk.events.range(skipped..)
        })
    }

    pub(crate) fn push(&mut self, event: Event) {
        let (size, last) = (event.size(), self.chunks.back());
        if last.is_none_or(|last| last.events.len() >= CHUNK_EVENTS_MAX) {
            self.chunks.push_back(Arc::default());
        }
        if let Some(last) = self.chunks.back_mut().map(Arc::make_mut) {
            last.events.push_back(event);
            last.size += size;
        }
        self.len += 1;
        self.size += size;
    }

    pub(crate) fn pop_oldest(&mut self) -> Option<Event> {
        let first = Arc::make_mut(self.chunks.front_mut()?);
        let event = first.events.pop_front()?;
        first.size -= event.size();
        self.size -= event.size();
        if first.events.is_empty() {
            self.chunks.pop_front();
        }
        (self.first, self.len) = (self.first + 1, self.len - 1);
        Some(event)
    }

    /// Removes the chunks that end before `revision`.
    pub(crate) fn remove_chunks_before(&mut self, revision: u64) -> Vec<Arc<Chunk>> {
        let whole = self.chunks.partition_point(|chunk| chunk.ends_before(revision));
        let removed: Vec<_> = self.chunks.drain(..whole).collect();
        for chunk in &removed {
            self.len -= chunk.events.len();
            self.size -= chunk.size;
            self.first += chunk.events.len() as u64;
        }
        removed
    }

    /// Drops the older versions that the events of `revision`, which must be the oldest, have replaced. Returns the former
    /// chunks, which still hold them and take long to free.
    pub(crate) fn forget_replaced(&mut self, revision: u64) -> VecDeque<Arc<Chunk>> {
        let has_revision =
            |chunk: &Arc<Chunk>| chunk.events.front().is_some_and(|it| it.revision == revision);
        let (count, mut former) = (self.chunks.partition_point(has_revision), VecDeque::new());
        for chunk in self.chunks.range_mut(..count) {
            former.push_back(chunk.clone());
            self.size -= chunk.size;
            let Chunk { events, size } = Arc::make_mut(chunk);
            *size = Size::default();
            for event in events {
                if let Some(trace) = event.trace.as_mut().filter(|_| event.revision == revision) {
                    trace.before.take_if(|before| before.modified < revision);
                }
                *size += event.size();
            }
            self.size += *size;
        }
        former
    }
}

impl Chunk {
    pub(crate) fn events(&self) -> impl Iterator<Item = &Event> {
        self.events.iter()
    }

    fn ends_before(&self, revision: u64) -> bool {
        self.events.back().is_none_or(|last| last.revision < revision)
    }
}

impl FromIterator<Event> for EventLog {
    fn from_iter<I: IntoIterator<Item = Event>>(events: I) -> Self {
        let mut log = Self::default();
        events.into_iter().for_each(|event| log.push(event));
        log
    }
}

/// Stored as a list of events.
impl Serialize for EventLog {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len))?;
        self.iter().try_for_each(|event| list.serialize_element(event))?;
        list.end()
    }
}

impl<'de> Deserialize<'de> for EventLog {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<Event>::deserialize(deserializer).map(Self::from_iter)
    }
}
