//! The outbox, a durable queue of offline writes. Writes are synced to disk before they are acknowledged, and are
//! merged in order once a quorum is available again.

mod file;
pub mod log;
pub mod queue;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base::blocking;
use kv_api::{OutboxWrite, Value};
use kv_store::{Change, Item, KvState, OfflineWrite, Outcome, Owner};
use replication::{NodeId, Replica};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use crate::Upstream;
use crate::consensus::batcher::Batcher;
use crate::consensus::numbers::Number;
use file::{Broken, Disk};
use log::Stored;
use queue::{Draft, Own, Shown, Writes};

/// Maximum number of queued jobs for the file. Jobs that queue up together share one fsync.
const QUEUE_MAX: usize = 4096;
/// Delay before a merge is retried. A leadership change ends the wait.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// How long to wait for a committed merge to be applied here before sending it again. The retry is a no-op, unless an
/// edge cache's group was restored from an older backup.
const SHOWN_WITHIN: Duration = Duration::from_secs(60);

/// Where queued writes are sent to be merged.
pub(crate) enum Merger {
    /// To the leader of this member's group.
    Leader(Batcher),
    /// From an edge cache to a member of its upstream group.
    Upstream(Arc<dyn Upstream>),
}

impl Merger {
    /// Merges writes; `None` if no outcome was reported.
    async fn merge(&self, member: NodeId, writes: Vec<(Owner, OfflineWrite)>) -> Option<Outcome> {
        match self {
            Self::Leader(batcher) => batcher.propose_internal(Change::merge(member, writes)).await.ok(),
            Self::Upstream(upstream) => upstream.merge(member, writes).await,
        }
    }
}

/// This member's outbox. Clones share it.
#[derive(Clone)]
pub struct Outbox {
    shared: Arc<Shared>,
    replica: Replica<KvState>,
    writer: mpsc::Sender<Job>,
}

struct Shared {
    held: Mutex<Held>,
    /// Notified when a write is queued or merged.
    changed: watch::Sender<()>,
    is_damaged: bool,
}

#[derive(Default)]
struct Held {
    writes: Writes,
    /// All writes up to this sequence number are on disk.
    synced: u64,
    /// The IDs of original requests that the leader may have logged, by the write's sequence number. They stay pending
    /// until the write is merged, so that the group can deduplicate them.
    numbers: Vec<(u64, Number)>,
    /// The permanent failure, if any, that makes the outbox refuse all writes.
    failed: Option<String>,
}

enum Job {
    Append(Own, oneshot::Sender<Result<(), String>>),
    /// All writes are merged, so the file can be truncated.
    Clear,
}

/// Space reserved for one write in the outbox. Dropping this releases it.
pub(crate) struct OutboxSlot {
    shared: Arc<Shared>,
    bytes: usize,
}

impl Drop for OutboxSlot {
    fn drop(&mut self) {
        self.shared.held().writes.release(self.bytes);
    }
}

impl Shared {
    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Outbox {
    /// Loads the file, and starts the tasks that write it and merge the queued writes.
    pub(crate) fn open(
        path: &Path,
        replica: Replica<KvState>,
        merger: Merger,
        tasks: &TaskTracker,
    ) -> io::Result<Self> {
        let (disk, recovered) = Disk::open(path)?;
        let writes = Writes::of(&recovered);
        if !writes.is_empty() {
            info!(
                writes = writes.len(),
                "the outbox has queued offline writes that are not committed yet"
            );
        }
        let held = Held {
            synced: writes.last(),
            writes,
            ..Held::default()
        };
        let shared = Arc::new(Shared {
            held: Mutex::new(held),
            changed: watch::channel(()).0,
            is_damaged: recovered.is_damaged,
        });
        let (writer, jobs) = mpsc::channel(QUEUE_MAX);
        let outbox = Self {
            shared: shared.clone(),
            replica: replica.clone(),
            writer,
        };
        tasks.spawn(write(disk, shared, replica, jobs));
        let forgetting = outbox.clone();
        tasks.spawn(async move { forgetting.forget().await });
        let merging = outbox.clone();
        tasks.spawn(async move { merging.merge(&merger).await });
        Ok(outbox)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.shared.held().writes.is_empty()
    }

    /// Reserves space for a write. The error says why there is none.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<OutboxSlot, String> {
        let mut held = self.shared.held();
        if let Some(failed) = &held.failed {
            return Err(failed.clone());
        }
        if !held.writes.promise(bytes) {
            return Err(format!(
                "the outbox of this member is full: {} offline writes of {} bytes in total are waiting for a quorum",
                held.writes.len(),
                held.writes.bytes()
            ));
        }
        Ok(OutboxSlot {
            shared: self.shared.clone(),
            bytes,
        })
    }

    /// Queues a write, waits until it is on disk, and returns its sequence number. `number` is the ID of the original
    /// request, if the leader may have logged it already.
    pub(crate) async fn append(
        &self,
        draft: Draft,
        number: Option<Number>,
        room: OutboxSlot,
    ) -> Result<u64, String> {
        let (done, stored) = oneshot::channel();
        let own = self.replica.local(|state| {
            let mut held = self.shared.held();
            let merged = state.merged(draft.member);
            let present = state.get(&*draft.key);
            let own = held.writes.draw_up(draft, present, merged);
            held.writes.keep(own.clone());
            held.numbers
                .extend(number.map(|number| (own.write.number, number)));
            own
        });
        drop(room);
        let at = own.write.number;
        // Writes must reach the file in sequence order, because that is the order of the merge. The runtime has one
        // thread, and nothing is awaited between numbering and queueing unless the queue is full.
        let queued = self.writer.send(Job::Append(own, done)).await;
        let stored = match queued {
            Ok(()) => stored
                .await
                .unwrap_or_else(|_| Err("this member is stopping".to_owned())),
            Err(_) => Err("this member is stopping".to_owned()),
        };
        match stored {
            Ok(()) => {
                self.shared.changed.send_replace(());
                Ok(at)
            }
            Err(reason) => {
                let mut held = self.shared.held();
                held.writes.forget(at);
                held.numbers.retain(|(number, _)| *number != at);
                Err(reason)
            }
        }
    }

    /// A key's item with the queued writes applied, if there are any, and its item in the replicated state.
    pub(crate) fn shows(&self, key: &str) -> (Option<Shown>, Option<Item>) {
        self.replica.local(|state| {
            let present = state.get(key);
            let held = self.shared.held();
            (held.writes.shows(key, present, held.synced), present.cloned())
        })
    }

    /// The keys of the queued writes that match `is_wanted`.
    pub(crate) fn keys(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeSet<Arc<str>> {
        let held = self.shared.held();
        let keys = held.writes.iter().map(|own| &own.write.key);
        keys.filter(|key| is_wanted(key)).cloned().collect()
    }

    /// Waits until all currently queued writes are merged.
    pub async fn merged(&self) {
        let last = self
            .shared
            .held()
            .writes
            .iter()
            .last()
            .map(|own| own.write.number);
        if let Some(last) = last {
            self.merged_to(last).await;
        }
    }

    /// Waits until all writes up to a sequence number are merged.
    pub(crate) async fn merged_to(&self, number: u64) {
        let mut changed = self.shared.changed.subscribe();
        loop {
            let first = self
                .shared
                .held()
                .writes
                .iter()
                .next()
                .map(|own| own.write.number);
            if first.is_none_or(|first| first > number) {
                return;
            }
            if changed.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Removes writes from the outbox once this member has applied their merge. If they were removed earlier, local
    /// reads would miss them.
    async fn forget(&self) {
        let mut applied = self.replica.applied();
        loop {
            let is_empty_now = self.replica.local(|state| {
                let mut held = self.shared.held();
                let done = held.writes.merged(|member| state.merged(member));
                for number in &done {
                    held.writes.forget(*number);
                }
                if done.is_empty() {
                    return None;
                }
                held.numbers.retain(|(number, _)| !done.contains(number));
                Some(held.writes.is_empty())
            });
            if let Some(is_empty) = is_empty_now {
                self.shared.changed.send_replace(());
                if is_empty {
                    // If the queue is full, the file is truncated next time.
                    self.writer.try_send(Job::Clear).ok();
                }
            }
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// Merges the queued writes in order, one log entry at a time.
    async fn merge(&self, merger: &Merger) {
        let mut changed = self.shared.changed.subscribe();
        let mut leadership = self.replica.leadership();
        loop {
            changed.mark_unchanged();
            let batch = {
                let held = self.shared.held();
                held.writes.first_batch(held.synced)
            };
            let Some((member, remembered)) = batch else {
                if changed.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let last = remembered.last().map_or(0, |(_, write)| write.number);
            match merger.merge(member, remembered.clone()).await {
                Some(Outcome::Merged { stored, dropped }) => {
                    let all = remembered.iter().map(|(_, write)| write);
                    for lost in all.filter(|write| dropped.contains(&write.number)) {
                        warn!(key = &*lost.key, policy = ?lost.policy, number = lost.number,
                            "dropped a queued offline write: it lost a conflict, or its token may no longer write the key");
                    }
                    info!(stored, dropped = dropped.len(), "committed queued offline writes");
                    tokio::time::timeout(SHOWN_WITHIN, self.merged_to(last))
                        .await
                        .ok();
                }
                _ => {
                    leadership.mark_unchanged();
                    tokio::select! {
                        () = tokio::time::sleep(RETRY_AFTER) => {}
                        _ = leadership.changed() => {}
                    }
                }
            }
        }
    }

    /// Describes the outbox, listing at most `rows_max` writes.
    pub fn describe(&self, rows_max: usize) -> kv_api::Outbox {
        let held = self.shared.held();
        let row = |own: &Own| OutboxWrite {
            bytes: own.write.value.as_ref().map_or(0, Value::len),
            deletes: own.write.value.is_none(),
            key: own.write.key.clone(),
            number: own.write.number,
            policy: own.write.policy.name(),
            unix_ms: own.write.unix_ms,
        };
        kv_api::Outbox {
            bytes: held.writes.bytes(),
            damaged: self.shared.is_damaged,
            failed: held.failed.clone(),
            last: held.writes.last(),
            pending: held.writes.len(),
            writes: held.writes.iter().take(rows_max).map(row).collect(),
        }
    }

    /// The number and total size of the queued writes, and an alarm if the outbox has failed or was damaged.
    pub fn summary(&self) -> (usize, usize, Option<String>) {
        let held = self.shared.held();
        let alarm = held.failed.clone().or_else(|| {
            self.shared
                .is_damaged
                .then(|| "the outbox was damaged on the disk: acknowledged writes may be missing".to_owned())
        });
        (held.writes.len(), held.writes.bytes(), alarm)
    }
}

/// The task that writes the outbox file. Jobs that queue up together share one fsync.
async fn write(disk: Disk, shared: Arc<Shared>, replica: Replica<KvState>, mut jobs: mpsc::Receiver<Job>) {
    let mut disk = Some(disk);
    while let Some(first) = jobs.recv().await {
        let mut batch = vec![first];
        while batch.len() < QUEUE_MAX
            && let Ok(job) = jobs.try_recv()
        {
            batch.push(job);
        }
        let (mut records, mut waiting, mut last, mut clears) = (Vec::new(), Vec::new(), 0, false);
        for job in batch {
            match job {
                Job::Append(own, done) => {
                    last = last.max(own.write.number);
                    records.push(Stored::from(own));
                    waiting.push(done);
                }
                Job::Clear => clears = true,
            }
        }
        let outcome = match disk.take() {
            None => Err(shared.held().failed.clone().unwrap_or_default()),
            Some(mut taken) => {
                let anew = match shared.anew(clears, taken.wants_rewrite()) {
                    // The new file omits the merged writes. After a restart without a quorum, this member shows them
                    // only if its log records them as committed, so the log is synced first.
                    Some(all) if replica.keep_applied().await.is_ok() => Some(all),
                    _ => None,
                };
                let store = move || {
                    let outcome = match anew {
                        Some(all) => taken.begin(&all),
                        None => taken.append(&records),
                    };
                    (taken, outcome)
                };
                match blocking(store).await {
                    Ok((taken, outcome)) if !matches!(outcome, Err(Broken::ForGood(_))) => {
                        disk = Some(taken);
                        outcome
                            .map_err(|broken| format!("cannot queue offline writes at the moment: {broken}"))
                    }
                    Ok((_, Err(broken))) => Err(shared.fail(&broken.to_string())),
                    Ok((_, Ok(()))) => Ok(()),
                    Err(error) => Err(shared.fail(&error.to_string())),
                }
            }
        };
        if outcome.is_ok() {
            let mut held = shared.held();
            held.synced = held.synced.max(last);
        }
        for done in waiting {
            // Fails if the client has disconnected.
            done.send(outcome.clone()).ok();
        }
    }
}

impl Shared {
    /// If the file is due for a rewrite, the records of the new file: all queued writes.
    fn anew(&self, clears: bool, wants_rewrite: bool) -> Option<Vec<Stored>> {
        let held = self.held();
        let is_due = wants_rewrite || (clears && held.writes.is_empty());
        is_due.then(|| {
            let writes = held.writes.iter().cloned().map(Stored::from);
            std::iter::once(Stored::Last(held.writes.last()))
                .chain(writes)
                .collect()
        })
    }

    /// Refuses all further writes until this member is restarted. Returns the reason.
    fn fail(&self, reason: &str) -> String {
        let failed = format!("cannot queue offline writes until this member is restarted: {reason}");
        error!(failed, "the outbox failed");
        self.held().failed = Some(failed.clone());
        failed
    }
}
