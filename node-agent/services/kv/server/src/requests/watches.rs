//! Watches: the changes of keys in revision order, from any revision that is still in the history.
//!
//! A watch is a cursor into the history that every member holds, so it needs no queue. Events that a slow client has
//! not taken stay in the history. If they are compacted away first, the watch is cancelled.

pub(crate) mod batch;
mod cursors;
pub(crate) mod index;
mod set;
pub(crate) mod signal;
mod span_map;

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use hyper::StatusCode;
use kv_api::Refusal;
use kv_core::etcd::Span;
use kv_core::{Compacted, KvState};
use replication::{Replica, Shutdown};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::TaskTracker;

use crate::requests::RequestError;
use crate::requests::budget::Budget;
use crate::requests::deadline::{Deadline, now};
use crate::requests::events::{EventStream, StreamEvent};
use crate::requests::reads::ReadBarrier;
use batch::EventSource;
pub use batch::{Changes, EventBatch};
pub use cursors::WatchCursor;
use index::WatchIndex;
use set::ScanPolicy;
pub use set::{WatchScan, WatchSet};

/// How long a watch stream may be idle before it sends its current revision as a heartbeat. The heartbeat lets both
/// ends detect a dead connection. It also advances the client's resume point, which would otherwise be compacted if the
/// watched keys never change.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// Streams of the native API need only the events.
const EVENTS: ScanPolicy = ScanPolicy {
    // Revision 0 is never available, so the error names the oldest one that is.
    oldest: |state| state.changes(0).err().map_or(1, |compacted| compacted.oldest),
    comparisons_max: 1024,
};

/// Streams of etcd's API also need the versions and previous values, which only the MVCC history has.
const MVCC: ScanPolicy = ScanPolicy {
    oldest: KvState::watchable_from,
    comparisons_max: 1 << 17,
};

/// Creates watches.
pub struct Watches {
    replica: Replica<KvState>,
    barrier: Arc<ReadBarrier>,
    source: Arc<EventSource>,
    pub(crate) index: Arc<WatchIndex>,
    tasks: TaskTracker,
}

impl Watches {
    pub(crate) fn new(barrier: Arc<ReadBarrier>, responses: Budget, tasks: TaskTracker) -> Self {
        let replica = barrier.replica.clone();
        let source = Arc::new(EventSource::new(replica.clone(), responses));
        let (index, waking) = WatchIndex::new(replica.clone());
        tasks.spawn(waking);
        Self {
            replica,
            barrier,
            source,
            index,
            tasks,
        }
    }

    /// Watches the keys with a prefix, or with `exact` the one key, from the revision `from` or else from now on. The
    /// caller has checked the client's rights.
    ///
    /// # Errors
    /// When `from` is compacted, or this member has not replayed its log by the deadline.
    pub async fn stream(
        &self,
        prefix: Arc<str>,
        exact: bool,
        from: Option<u64>,
        deadline: Deadline,
        until: Shutdown,
    ) -> Result<EventStream, Refusal> {
        if !self.barrier.recovered(deadline).await {
            return Err(Refusal {
                timeout: true,
                ..Refusal::new(StatusCode::GATEWAY_TIMEOUT, RequestError::Recovering.to_string())
            });
        }
        let mut set = WatchSet::new(self.source.clone(), &self.index, EVENTS);
        let next = match from {
            Some(from) => from.max(1),
            None => self.replica.local(KvState::revision) + 1,
        };
        let span = match exact {
            true => Span::one(prefix.into()),
            false => Span::of_prefix(prefix.as_bytes()),
        };
        self.replica.local(|state| match state.changes(next) {
            Err(Compacted { oldest }) if !state.is_quiet_since(&span, next) => Err(compacted(next, oldest)),
            _ => Ok(()),
        })?;
        let cursor = WatchCursor {
            span: span.clone(),
            next,
            skips_puts: false,
            skips_deletes: false,
        };
        set.insert(0, cursor, ());
        let watch = SingleWatch {
            set,
            span,
            until,
            heartbeat_at: now() + HEARTBEAT,
        };
        let events = stream::unfold(watch, |mut watch| async move {
            watch.next_event().await.map(|event| (event, watch))
        });
        Ok(stream::iter([StreamEvent::Watching { next }])
            .chain(events)
            .boxed())
    }

    /// An empty set for a stream that multiplexes many watches over the MVCC history.
    ///
    /// # Errors
    /// When this member has not replayed its log by the deadline.
    pub async fn multiplexed<T>(&self, deadline: Deadline) -> Result<WatchSet<T>, RequestError> {
        match self.barrier.recovered(deadline).await {
            true => Ok(WatchSet::new(self.source.clone(), &self.index, MVCC)),
            false => Err(RequestError::Recovering),
        }
    }

    /// The number of open watches of both APIs, and those of lock waiters.
    pub(crate) fn count(&self) -> usize {
        self.index.watches()
    }

    /// Runs the driver of a multiplexed stream as a task of the service.
    pub fn spawn(&self, driver: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(driver);
    }
}

fn compacted(from: u64, oldest: u64) -> Refusal {
    Refusal {
        oldest: Some(oldest),
        ..Refusal::new(
            StatusCode::GONE,
            format!(
                "revision {from} has been compacted, the oldest available is {oldest}: read the keys again"
            ),
        )
    }
}

/// The state of one stream of [`Watches::stream`].
struct SingleWatch {
    /// Holds the watch's single cursor; empty once the stream has ended.
    set: WatchSet<()>,
    span: Span,
    until: Shutdown,
    heartbeat_at: Instant,
}

impl SingleWatch {
    async fn next_event(&mut self) -> Option<StreamEvent> {
        while !self.set.is_empty() {
            let scan = tokio::select! {
                biased;
                scan = self.set.scan() => scan,
                () = self.until.requested() => return None,
            };
            if !scan.compacted.is_empty() {
                return Some(StreamEvent::Compacted { oldest: scan.oldest });
            }
            let is_caught_up = self.set.advance(&scan);
            if let Some(batch) = scan.batch {
                self.heartbeat_at = now() + HEARTBEAT;
                return Some(StreamEvent::Changes(Changes::new(batch, Some(self.span.clone()))));
            }
            if !is_caught_up {
                tokio::task::yield_now().await;
                continue;
            }
            // The scan has just moved the cursor past the revisions that concern other keys.
            if now() >= self.heartbeat_at {
                self.heartbeat_at = now() + HEARTBEAT;
                let cursor = self.set.cursor(0)?;
                return Some(StreamEvent::Watching { next: cursor.next });
            }
            tokio::select! {
                is_running = self.set.changed() => if !is_running {
                    return None;
                },
                () = sleep_until(self.heartbeat_at) => {}
                () = self.until.requested() => return None,
            }
        }
        None
    }
}
