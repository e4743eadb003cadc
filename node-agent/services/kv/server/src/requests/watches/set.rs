//! The cursors of one stream, and the scan that finds their next events. Both APIs use it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use kv_core::{Event, KvState};
use tokio::sync::watch;

use super::batch::{self, EventBatch, EventSource, SearchResult};
use super::cursors::{Cursors, WatchCursor};
use super::index::{Subscription, WatchIndex};
use crate::requests::access::{Grant, Level};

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
    watches: Cursors<T>,
    applied: watch::Receiver<u64>,
    subscription: Subscription,
}

impl<T> Drop for WatchSet<T> {
    fn drop(&mut self) {
        for (id, span, ..) in self.watches.iter() {
            self.subscription.remove(id, span);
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

impl WatchScan {
    /// The revision up to which the batch is complete. A client that resumes after it misses no event.
    #[must_use]
    pub fn complete_to(&self) -> u64 {
        self.revision.min(self.next.saturating_sub(1))
    }
}

impl<T> WatchSet<T> {
    pub(super) fn new(source: Arc<EventSource>, index: &Arc<WatchIndex>, policy: ScanPolicy) -> Self {
        let mut applied = source.replica.applied();
        applied.mark_changed();
        Self {
            source,
            policy,
            watches: Cursors::new(),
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
        self.len() == 0
    }

    /// Adds a watch.
    pub fn insert(&mut self, id: i64, cursor: WatchCursor, data: T) {
        self.remove(id);
        let quiet = self.subscription.insert(id, &cursor.span);
        self.skip(quiet);
        self.watches.insert(id, cursor, data);
    }

    /// Moves the cursors past revisions that have no events for them.
    fn skip(&mut self, quiet: Range<u64>) {
        if !quiet.is_empty() {
            self.watches
                .advance(|next| if quiet.contains(&next) { quiet.end } else { next });
        }
    }

    /// Removes a watch. Returns whether it existed.
    pub fn remove(&mut self, id: i64) -> bool {
        self.watches
            .remove(id)
            .map(|span| self.subscription.remove(id, &span))
            .is_some()
    }

    /// Removes the watches on keys that `grant` may not read, and returns their IDs.
    pub fn remove_forbidden(&mut self, grant: &Grant) -> Vec<i64> {
        let forbidden = self
            .watches
            .iter()
            .filter(|(_, span, ..)| !grant.allows_span(Level::Read, span));
        let mut ids = Vec::from_iter(forbidden.map(|(id, ..)| id));
        ids.retain(|id| self.remove(*id));
        ids
    }

    /// The cursor of the watch with this ID.
    #[must_use]
    pub fn cursor(&self, id: i64) -> Option<WatchCursor> {
        self.watches.get(id)
    }

    /// Moves a watch past the revision of its [`WatchSet::initial_events`].
    pub fn skip_initial(&mut self, id: i64) {
        if let Some(cursor) = self.cursor(id) {
            self.watches.set_next(id, cursor.next + 1);
        }
    }

    /// Whether the set has watches, and [`WatchCursor::is_at`] holds for all.
    #[must_use]
    pub fn is_at(&self, revision: u64) -> bool {
        !self.is_empty() && self.watches.positions().all(|next| next == revision + 1)
    }

    /// The data of the watch with this ID.
    pub fn data_mut(&mut self, id: i64) -> Option<&mut T> {
        self.watches.data_mut(id)
    }

    /// The data of all watches, in the order of their IDs.
    pub fn data(&self) -> impl Iterator<Item = (i64, &T)> {
        self.watches.iter().map(|(id, .., data)| (id, data))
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

    /// Finds the next events that any watch wants. It may wait for memory and for the disk. Send the events, then
    /// call [`WatchSet::advance`].
    pub async fn scan(&mut self) -> WatchScan {
        self.applied.mark_unchanged();
        self.skip(self.subscription.take_quiet());
        let (mut scan, found) = self.search();
        match found {
            // Report the compacted watches first, without waiting for memory or the disk. The next scan loads the events.
            Some(_) if !scan.compacted.is_empty() => scan.next = 0,
            Some(SearchResult::Small { events, next }) => {
                let events = batch::with_values(events).await;
                scan.batch = (!events.is_empty()).then(|| EventBatch::new(events, None));
                scan.next = next;
            }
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
        let mut receivers = BTreeMap::new();
        for (index, event) in batch.events().iter().enumerate() {
            self.watches.find(event, |id| {
                receivers.entry(id).or_insert(index..index).end = index + 1
            });
        }
        receivers
    }

    /// Moves all cursors past a scan. Returns whether they have caught up with the scan's revision.
    pub fn advance(&mut self, scan: &WatchScan) -> bool {
        self.watches.advance(|next| next.max(scan.next));
        scan.next > scan.revision
    }

    /// Serves a watch that starts at the very first revision of the MVCC history, which a normal scan would treat as
    /// compacted. Returns the events of that revision. Patroni needs this, because it watches
    /// from the revision that it has just read.
    #[must_use]
    pub fn initial_events(&self, cursor: &WatchCursor) -> Option<EventBatch> {
        let read = |state: &KvState| state.beginning(cursor.next, &cursor.span);
        let events = self.source.replica.local(read)?;
        let reserved = self
            .source
            .responses
            .overdraw(events.iter().map(Event::memory).sum());
        Some(EventBatch::new(events, reserved))
    }

    /// The part of a scan that holds the state's lock.
    fn search(&mut self) -> (WatchScan, Option<SearchResult>) {
        let (watches, policy) = (&mut self.watches, self.policy);
        let mut compacted = Vec::new();
        let (mut scan, found) = self.source.replica.local(|state| {
            let oldest = (policy.oldest)(state);
            if watches.positions().any(|next| next < oldest) {
                let lost = watches
                    .iter()
                    .filter(|(_, span, next, _)| *next < oldest && !state.is_quiet_since(span, *next));
                let lost = Vec::from_iter(lost.map(|(id, ..)| id));
                compacted.extend(lost.into_iter().filter_map(|id| Some((id, watches.remove(id)?))));
                watches.advance(|next| next.max(oldest));
            }
            let scan = WatchScan {
                compacted: Vec::new(),
                revision: state.revision(),
                batch: None,
                oldest,
                previous_from: state.compacted() + 1,
                next: state.revision() + 1,
            };
            let wants = |event: &Event| {
                let mut is_wanted = false;
                watches.find(event, |_| is_wanted = true);
                is_wanted
            };
            let first = watches.positions().min();
            let search =
                |first| batch::search(state, first, policy.comparisons_max / watches.len(), wants).ok();
            (scan, first.and_then(search))
        });
        // The index takes the state's lock while it holds its own, so it must not be called with the state locked.
        for (id, span) in compacted {
            self.subscription.remove(id, &span);
            scan.compacted.push(id);
        }
        (scan, found)
    }
}
