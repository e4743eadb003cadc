//! Wakes only the streams that watch a changed key, so that idle streams cost a write nothing.
//!
//! One task per member looks each new event up in an index of all watched spans. A stream that was not woken may skip the
//! revisions that this task has checked, so its watches do not fall behind a compaction.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};

use kv_core::KvState;
use kv_core::etcd::Span;
use parking_lot::Mutex;
use replication::Replica;
use tokio::sync::{Notify, watch};

use super::span_map::SpanMap;

/// The task releases its locks at the first revision boundary after this many lookups and comparisons.
const STEPS_MAX: usize = 1 << 16;

/// A stream's number, and the ID of one of its watches.
type WatchId = (u64, i64);

/// The watched spans of all streams of a member.
pub(crate) struct WatchIndex {
    replica: Replica<KvState>,
    spans: Mutex<Spans>,
    has_streams: watch::Sender<bool>,
}

/// The index itself.
#[derive(Default)]
struct Spans {
    /// The first revision that has not been checked.
    next: u64,
    watched: SpanMap<WatchId>,
    streams: BTreeMap<u64, Sleeper>,
    streams_made: u64,
}

struct Sleeper {
    wake: Arc<Notify>,
    /// The first revision that was checked against all of the stream's spans, and is not reported to it yet.
    since: u64,
    /// The first revision from `since` on that may concern the stream.
    hit: Option<u64>,
}

impl Sleeper {
    fn hit(&mut self, revision: u64) {
        if self.hit.is_none() {
            self.hit = Some(revision);
            self.wake.notify_one();
        }
    }
}

/// One stream's entry in the index. The stream must remove its spans before it drops this.
pub(super) struct Subscription {
    index: Arc<WatchIndex>,
    stream: u64,
    wake: Arc<Notify>,
}

impl WatchIndex {
    /// Creates the index, and the task that must run for it. The task ends with the index or the member.
    pub(super) fn new(replica: Replica<KvState>) -> (Arc<Self>, impl Future<Output = ()>) {
        let ((has_streams, in_use), applied) = (watch::channel(false), replica.applied());
        let index = Arc::new(Self {
            replica,
            spans: Mutex::default(),
            has_streams,
        });
        let task = Self::run(Arc::downgrade(&index), in_use, applied);
        (index, task)
    }

    /// The number of watches on all streams.
    pub(super) fn watches(&self) -> usize {
        self.spans.lock().watched.len()
    }

    async fn run(
        index: Weak<Self>,
        mut has_streams: watch::Receiver<bool>,
        mut applied: watch::Receiver<u64>,
    ) {
        loop {
            let is_in_use = *has_streams.borrow_and_update();
            let changed = tokio::select! {
                changed = has_streams.changed() => changed,
                changed = applied.changed(), if is_in_use => changed,
            };
            let Some(index) = index.upgrade() else { return };
            if changed.is_err() {
                return index.spans.lock().wake_all();
            }
            while !index.check() {
                tokio::task::yield_now().await;
            }
        }
    }

    fn check(&self) -> bool {
        let mut spans = self.spans.lock();
        self.replica.local(|state| spans.check(state))
    }

    pub(super) fn subscribe(self: &Arc<Self>) -> Subscription {
        let mut spans = self.spans.lock();
        if spans.streams.is_empty() {
            spans.next = self.replica.local(KvState::revision) + 1;
            self.has_streams.send_replace(true);
        }
        let (stream, wake) = spans.add_stream();
        Subscription {
            index: self.clone(),
            stream,
            wake,
        }
    }
}

impl Subscription {
    /// Adds a span, and wakes the stream. Returns [`Subscription::take_quiet`] of the spans that it had before.
    pub(super) fn insert(&self, id: i64, span: &Span) -> Range<u64> {
        let mut spans = self.index.spans.lock();
        spans.watched.insert((self.stream, id), span);
        // The task may have checked the new watch's first revisions already, so the stream must scan once by itself.
        self.wake.notify_one();
        spans.take_quiet(self.stream)
    }

    pub(super) fn remove(&self, id: i64, span: &Span) {
        self.index.spans.lock().watched.remove((self.stream, id), span);
    }

    /// The revisions since the last call that are known to have no event for this stream. The stream must scan the history
    /// afterwards, because it is woken again only for later revisions.
    pub(super) fn take_quiet(&self) -> Range<u64> {
        self.index.spans.lock().take_quiet(self.stream)
    }

    /// Waits until the stream may have new events. Cancel-safe.
    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut spans = self.index.spans.lock();
        spans.streams.remove(&self.stream);
        if spans.streams.is_empty() {
            self.index.has_streams.send_replace(false);
        }
    }
}

impl Spans {
    fn add_stream(&mut self) -> (u64, Arc<Notify>) {
        self.streams_made += 1;
        let wake = Arc::<Notify>::default();
        self.streams.insert(
            self.streams_made,
            Sleeper {
                wake: wake.clone(),
                since: self.next,
                hit: None,
            },
        );
        (self.streams_made, wake)
    }

    fn take_quiet(&mut self, stream: u64) -> Range<u64> {
        let Some(sleeper) = self.streams.get_mut(&stream) else {
            return 0..0;
        };
        std::mem::replace(&mut sleeper.since, self.next)..sleeper.hit.take().unwrap_or(self.next)
    }

    /// Checks some of the new events. Returns whether it has checked all.
    fn check(&mut self, state: &KvState) -> bool {
        let end = state.revision() + 1;
        // A snapshot or a compaction has removed unchecked events, or an edge cache has started again.
        let Some(events) = state.changes(self.next).ok().filter(|_| self.next <= end) else {
            self.wake_all();
            self.next = end;
            return true;
        };
        let (mut steps, mut revision) = (0, 0);
        for event in events {
            if event.revision > revision && steps >= STEPS_MAX {
                self.next = event.revision;
                return false;
            }
            revision = event.revision;
            steps += self.wake_watchers(&event.key, revision);
        }
        self.next = end.max(revision + 1);
        true
    }

    /// Returns the number of lookups and comparisons, at least 1.
    fn wake_watchers(&mut self, key: &[u8], revision: u64) -> usize {
        self.watched.find(key, |(stream, _)| {
            if let Some(sleeper) = self.streams.get_mut(&stream) {
                sleeper.hit(revision);
            }
        })
    }

    fn wake_all(&mut self) {
        let next = self.next;
        self.streams.values_mut().for_each(|sleeper| sleeper.hit(next));
    }
}

#[cfg(test)]
mod tests {
    use kv_core::Key;
    use kv_core::etcd::End;

    use super::*;

    /// All keys of up to three of these bytes.
    fn keys() -> Vec<Key> {
        let longer = |keys: &[Vec<u8>]| {
            Vec::from_iter(
                keys.iter()
                    .flat_map(|key| [0, 1, 255].map(|byte| [&key[..], &[byte]].concat())),
            )
        };
        let one = longer(&[Vec::new()]);
        let two = longer(&one);
        [longer(&two), two, one]
            .concat()
            .iter()
            .map(|key| Key::from(&key[..]))
            .collect()
    }

    #[test]
    fn a_key_wakes_exactly_the_streams_that_watch_it() {
        let ends = keys()
            .into_iter()
            .map(End::Before)
            .chain([End::Here, End::Nowhere]);
        let all = ends.flat_map(|end| {
            keys().into_iter().map(move |key| Span {
                key,
                end: end.clone(),
            })
        });
        let mut spans = Spans::default();
        let streams = Vec::from_iter(all.map(|span| {
            let (stream, _) = spans.add_stream();
            spans.watched.insert((stream, 0), &span);
            (stream, span)
        }));
        for key in keys() {
            let since = spans.next;
            spans.wake_watchers(&key, since + 3);
            spans.next += 10;
            for (stream, span) in &streams {
                let quiet = if span.has(&key) { 3 } else { 10 };
                assert_eq!(
                    spans.take_quiet(*stream),
                    since..since + quiet,
                    "{key:?} in {span:?}"
                );
            }
        }
        for (stream, span) in &streams {
            spans.watched.remove((*stream, 0), span);
        }
        assert!(spans.watched == SpanMap::default());
    }
}
