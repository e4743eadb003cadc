//! The cursors of one stream, and the scan that finds their next events. Both APIs use it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use kv_store::etcd::Span;
use kv_store::{Event, KvState};
use tokio::sync::watch;

use super::batch::{self, EventBatch, EventSource, SearchResult};
use super::index::{Subscription, WatchIndex};
use super::span_map::SpanMap;
use crate::access::{Grant, Level};

/// The position and filter of one watch.
#[derive(Debug, Clone)]
pub struct WatchCursor {
    /// The watched keys.
    pub span: Span,
    /// The first revision that has not been sent yet.
    pub next: u64,
    /// Whether puts are filtered out.
    pub skips_puts: bool,
    /// Whether deletions are filtered out.
    pub skips_deletes: bool,
}

impl WatchCursor {
    /// Whether the watch still has to send this event.
    #[must_use]
    pub fn wants(&self, event: &Event) -> bool {
        let is_skipped = match event.value {
            Some(_) => self.skips_puts,
            None => self.skips_deletes,
        };
        event.revision >= self.next && !is_skipped && self.span.has(&event.key)
    }

    /// Whether `revision` may be reported to the client as this watch's progress. The client would resume at the
    /// revision after it. So a member that lags behind the client's previous member must report nothing, or the client
    /// would get events twice.
    #[must_use]
    pub const fn is_at(&self, revision: u64) -> bool {
        self.next == revision + 1
    }
}

/// How a set reads the history.
#[derive(Clone, Copy)]
pub(super) struct ScanPolicy {
    /// Returns the oldest revision that can be watched.
    pub(super) oldest: fn(&KvState) -> u64,
    /// Limit on the number of events multiplied by the number of watches in one scan. It bounds how long the scan holds
    /// the state's lock.
    pub(super) comparisons_max: usize,
}

/// The watches of one stream by ID. Each carries data `T` that belongs to the API server (native or etcd).
pub struct WatchSet<T> {
    source: Arc<EventSource>,
    policy: ScanPolicy,
    watches: BTreeMap<i64, (WatchCursor, T)>,
    applied: watch::Receiver<u64>,
    subscription: Subscription,
}

impl<T> Drop for WatchSet<T> {
    fn drop(&mut self) {
        for (id, (cursor, _)) in &self.watches {
            self.subscription.remove(*id, &cursor.span);
        }
    }
}

/// The result of [`WatchSet::scan`].
pub struct WatchScan {
    /// The store's revision at the time of the scan.
    pub revision: u64,
    /// The next events. Each cursor selects its own with [`WatchCursor::wants`].
    pub batch: Option<EventBatch>,
    /// The watches that were removed from the set because their next revision is compacted.
    pub compacted: Vec<i64>,
    /// The oldest revision that can be watched.
    pub oldest: u64,
    /// The first revision whose events can include the previous value. That value belongs to an earlier revision, which
    /// may be compacted.
    pub previous_from: u64,
    /// The revision at which the next scan continues; 0 if this one made no progress.
    next: u64,
}

impl<T> WatchSet<T> {
    pub(super) fn new(source: Arc<EventSource>, index: &Arc<WatchIndex>, policy: ScanPolicy) -> Self {
        let mut applied = source.replica.applied();
        applied.mark_changed();
        Self {
            source,
            policy,
            watches: BTreeMap::new(),
            applied,
            subscription: index.subscribe(),
        }
    }

    /// The number of watches.
    #[must_use]
    pub fn len(&self) -> usize {
        self.watches.len()
    }

    /// Whether the set has no watches.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    /// Adds a watch.
    pub fn insert(&mut self, id: i64, cursor: WatchCursor, data: T) {
        self.remove(id);
        let quiet = self.subscription.insert(id, &cursor.span);
        self.skip(quiet);
        self.watches.insert(id, (cursor, data));
    }

    /// Moves the cursors past revisions that have no events for them.
    fn skip(&mut self, quiet: Range<u64>) {
        if quiet.is_empty() {
            return;
        }
        for (cursor, _) in self
            .watches
            .values_mut()
            .filter(|(cursor, _)| quiet.contains(&cursor.next))
        {
            cursor.next = quiet.end;
        }
    }

    /// Removes a watch. Returns whether it existed.
    pub fn remove(&mut self, id: i64) -> bool {
        let removed = self.watches.remove(&id);
        removed
            .map(|(cursor, _)| self.subscription.remove(id, &cursor.span))
            .is_some()
    }

    /// Removes the watches on keys that `grant` may not read, and returns their IDs.
    pub fn remove_forbidden(&mut self, grant: &Grant) -> Vec<i64> {
        let forbidden = self
            .watches
            .extract_if(.., |_, (cursor, _)| !grant.allows_span(Level::Read, &cursor.span));
        unsubscribe(&self.subscription, forbidden)
    }

    /// The watch with this ID.
    #[must_use]
    pub fn get(&self, id: i64) -> Option<&(WatchCursor, T)> {
        self.watches.get(&id)
    }

    /// The watch with this ID, for changing it.
    pub fn get_mut(&mut self, id: i64) -> Option<&mut (WatchCursor, T)> {
        self.watches.get_mut(&id)
    }

    /// All watches, in the order of their IDs.
    pub fn iter(&self) -> impl Iterator<Item = (i64, &WatchCursor, &T)> {
        self.watches
            .iter()
            .map(|(id, (cursor, data))| (*id, cursor, data))
    }

    /// Like [`WatchSet::iter`], with mutable access to each watch's data `T`.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (i64, &WatchCursor, &mut T)> {
        self.watches
            .iter_mut()
            .map(|(id, (cursor, data))| (*id, &*cursor, data))
    }

    /// Waits until a watched key may have changed since the last scan. Returns `false` when the member stops. Cancel-safe.
    pub async fn changed(&mut self) -> bool {
        self.changed_or(false).await
    }

    /// Like [`WatchSet::changed`], and with `for_any_key` also for keys that are not watched.
    pub async fn changed_or(&mut self, for_any_key: bool) -> bool {
        tokio::select! {
            biased;
            () = self.subscription.woken() => self.applied.has_changed().is_ok(),
            changed = self.applied.changed(), if for_any_key => changed.is_ok(),
        }
    }

    /// Finds the next events that any watch wants. For a large revision this waits for memory. Send the events, then
    /// call [`WatchSet::advance`].
    pub async fn scan(&mut self) -> WatchScan {
        self.applied.mark_unchanged();
        self.skip(self.subscription.take_quiet());
        let (mut scan, found) = self.search();
        match found {
            Some(SearchResult::Small { events, next }) => {
                scan.batch = (!events.is_empty()).then(|| EventBatch::new(events, None));
                scan.next = next;
            }
            // Report the compacted watches first, without waiting for memory. The next scan loads the large revision.
            Some(SearchResult::Large(_)) if !scan.compacted.is_empty() => scan.next = 0,
            Some(SearchResult::Large(revision)) => {
                scan.batch = Box::pin(self.source.large_revision(revision)).await;
                scan.next = if scan.batch.is_some() { revision + 1 } else { 0 };
            }
            None => {}
        }
        scan
    }

    /// The watches that want events of a batch, each with the indexes from its first such event to its last.
    #[must_use]
    pub fn receivers(&self, batch: &EventBatch) -> BTreeMap<i64, Range<usize>> {
        let (mut matcher, mut receivers) = (Matcher::new(&self.watches), BTreeMap::new());
        for (index, event) in batch.events().iter().enumerate() {
            matcher.find(event, |id| {
                receivers.entry(id).or_insert(index..index).end = index + 1
            });
        }
        receivers
    }

    /// Moves all cursors past a scan. Returns whether they have caught up with the scan's revision.
    pub fn advance(&mut self, scan: &WatchScan) -> bool {
        for (cursor, _) in self.watches.values_mut() {
            cursor.next = cursor.next.max(scan.next);
        }
        scan.next > scan.revision
    }

    /// Serves a watch that starts at the very first revision of the MVCC history, which a normal scan would treat as
    /// compacted. Returns the events of that revision, and the store's revision. Patroni needs this, because it watches
    /// from the revision that it has just read.
    #[must_use]
    pub fn initial_events(&self, cursor: &WatchCursor) -> Option<(EventBatch, u64)> {
        let read = |state: &KvState| Some((state.beginning(cursor.next, &cursor.span)?, state.revision()));
        let (events, revision) = self.source.replica.local(read)?;
        let reserved = self
            .source
            .responses
            .overdraw(events.iter().map(Event::memory).sum());
        Some((EventBatch::new(events, reserved), revision))
    }

    /// The part of a scan that holds the state's lock.
    fn search(&mut self) -> (WatchScan, Option<SearchResult>) {
        let (watches, policy) = (&mut self.watches, self.policy);
        let mut compacted = Vec::new();
        let (mut scan, found) = self.source.replica.local(|state| {
            let oldest = (policy.oldest)(state);
            for (cursor, _) in watches.values_mut() {
                if cursor.next < oldest && state.is_quiet_since(&cursor.span, cursor.next) {
                    cursor.next = oldest;
                }
            }
            compacted.extend(watches.extract_if(.., |_, (cursor, _)| cursor.next < oldest));
            let scan = WatchScan {
                compacted: Vec::new(),
                revision: state.revision(),
                batch: None,
                oldest,
                previous_from: state.compacted() + 1,
                next: state.revision() + 1,
            };
            let mut matcher = Matcher::new(watches);
            let wants = |event: &Event| {
                let mut is_wanted = false;
                matcher.find(event, |_| is_wanted = true);
                is_wanted
            };
            let first = watches.values().map(|(cursor, _)| cursor.next).min();
            let search =
                |first| batch::search(state, first, policy.comparisons_max / watches.len(), wants).ok();
            (scan, first.and_then(search))
        });
        // The index takes the state's lock while it holds its own, so it must not be called with the state locked.
        scan.compacted = unsubscribe(&self.subscription, compacted.into_iter());
        (scan, found)
    }
}

/// Finds the watches that want each of a series of events. It indexes the watches once both are many, so that the cost is
/// their sum, and an idle stream holds no index.
struct Matcher<'a, T> {
    watches: &'a BTreeMap<i64, (WatchCursor, T)>,
    events_seen: usize,
    index: Option<SpanMap<i64>>,
}

impl<'a, T> Matcher<'a, T> {
    /// With at most this many watches or events, comparing them all is cheaper than an index.
    const COMPARED_MAX: usize = 16;

    const fn new(watches: &'a BTreeMap<i64, (WatchCursor, T)>) -> Self {
        Self {
            watches,
            events_seen: 0,
            index: None,
        }
    }

    fn find(&mut self, event: &Event, mut found: impl FnMut(i64)) {
        self.events_seen += 1;
        if self.events_seen.min(self.watches.len()) <= Self::COMPARED_MAX {
            let wanting = self.watches.iter().filter(|(_, (cursor, _))| cursor.wants(event));
            return wanting.for_each(|(id, _)| found(*id));
        }
        let index = self.index.get_or_insert_with(|| {
            let mut index = SpanMap::default();
            for (id, (cursor, _)) in self.watches {
                index.insert(*id, &cursor.span);
            }
            index
        });
        index.find(&event.key, |id| {
            if self.watches[&id].0.wants(event) {
                found(id);
            }
        });
    }
}

/// Removes these watches from the index, and returns their IDs.
fn unsubscribe<T>(
    subscription: &Subscription,
    removed: impl Iterator<Item = (i64, (WatchCursor, T))>,
) -> Vec<i64> {
    let removed = removed.inspect(|(id, (cursor, _))| subscription.remove(*id, &cursor.span));
    removed.map(|(id, _)| id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_events_and_watches_are_matched_by_an_index_with_the_same_result() {
        let cursor = |id: u8| WatchCursor {
            span: Span::of_prefix(id.to_string().as_bytes()),
            next: u64::from(id % 3),
            skips_puts: false,
            skips_deletes: id.is_multiple_of(5),
        };
        let watches = BTreeMap::from_iter((0..100).map(|id| (i64::from(id), (cursor(id), ()))));
        let mut matcher = Matcher::new(&watches);
        for key in 0..300 {
            let event = Event {
                revision: 1,
                key: key.to_string().as_bytes().into(),
                value: None,
                trace: None,
            };
            let mut found = Vec::new();
            matcher.find(&event, |id| found.push(id));
            assert_eq!(
                found,
                Vec::from_iter((0..100).filter(|id| watches[id].0.wants(&event))),
                "{key}"
            );
        }
        assert!(matcher.index.is_some());
    }
}
