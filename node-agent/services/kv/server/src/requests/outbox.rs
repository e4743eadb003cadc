//! The outbox, a durable queue of offline writes. Writes are synced to disk before they are acknowledged, and are
//! merged in order once a quorum is available again.

mod file;
pub mod log;
pub mod queue;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::blocking;
use kv_api::{OutboxWrite, Value};
use kv_core::{Change, Item, KvState, OfflineWrite, Outcome, Owner};
use parking_lot::Mutex;
use replication::{NodeId, Replica};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use crate::requests::access::Authenticator;
use crate::requests::consensus::batcher::Batcher;
use crate::requests::consensus::leader::LeaderClient;
use crate::requests::consensus::sequence::SequenceNumber;
use crate::requests::{Upstream, copied_group};
use file::{OutboxFile, OutboxFileError};
use log::OutboxRecord;
use queue::{NewOfflineWrite, OutboxQueue, PendingItem, QueuedWrite};

/// Maximum number of queued jobs for the file. Jobs that queue up together share one fsync.
const QUEUE_MAX: usize = 4096;
/// Delay before a merge is retried. A leadership change ends the wait.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// How long to wait for this member to apply a committed merge of offline writes, before the merge is sent again.
/// Resending has no effect on a group that has it.
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of one write. The outbox file takes a record of over 4 MiB for damage.
const WRITE_BYTES_MAX: usize = 3 << 20;

/// Where queued writes are sent to be merged.
pub(crate) enum Merger {
    /// To the leader of this member's group.
    Leader(Batcher, Arc<LeaderClient>, Authenticator),
    /// From an edge cache to a member of its upstream group.
    Upstream(Arc<dyn Upstream>),
}

impl Merger {
    /// Merges writes; `None` if no outcome was reported.
    async fn merge(&self, member: NodeId, mut writes: Vec<(Owner, OfflineWrite)>) -> Option<Outcome> {
        match self {
            Self::Leader(batcher, leader, authenticator) => {
                // This member accepted the writes by the rights that it knew while it was cut off.
                leader.await_rights().await.ok()?;
                authenticator.drop_forbidden(member, &mut writes);
                batcher.propose_internal(Change::merge(member, writes)).await.ok()
            }
            Self::Upstream(upstream) => upstream.merge(member, writes).await,
        }
    }
}

/// This member's outbox. Clones share it.
#[derive(Clone)]
pub struct Outbox {
    shared: Arc<OutboxShared>,
    replica: Replica<KvState>,
    writer: mpsc::Sender<FileJob>,
}

struct OutboxShared {
    locked: Mutex<OutboxState>,
    /// Notified when a write is queued or merged.
    changed: watch::Sender<()>,
    is_damaged: bool,
}

#[derive(Default)]
struct OutboxState {
    writes: OutboxQueue,
    /// All writes up to this sequence number are on disk.
    synced: u64,
    /// Request IDs of queued writes that were first sent to the leader, and so may already be in the Raft log. Each is
    /// paired with the write's outbox sequence number. An ID stays pending until its write is merged, so that the group
    /// can deduplicate the write.
    numbers: Vec<(u64, SequenceNumber)>,
    /// The permanent failure, if any, that makes the outbox refuse all writes.
    failed: Option<String>,
}

enum FileJob {
    Append(QueuedWrite, oneshot::Sender<Result<(), String>>),
    /// All writes are merged, so the file can be truncated.
    Clear,
}

/// Space reserved for one write in the outbox. Dropping this releases it.
pub(crate) struct OutboxSlot {
    shared: Arc<OutboxShared>,
    bytes: usize,
}

impl Drop for OutboxSlot {
    fn drop(&mut self) {
        self.shared.locked.lock().writes.release(self.bytes);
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
        let (disk, recovered) = OutboxFile::open(path)?;
        let writes = OutboxQueue::of(&recovered);
        if !writes.is_empty() {
            info!(
                writes = writes.len(),
                "the outbox has queued offline writes that are not committed yet"
            );
        }
        let locked = OutboxState {
            synced: writes.last(),
            writes,
            ..OutboxState::default()
        };
        let shared = Arc::new(OutboxShared {
            locked: Mutex::new(locked),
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
        self.shared.locked.lock().writes.is_empty()
    }

    /// Reserves space for a write. The error says why there is none.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<OutboxSlot, String> {
        if bytes > WRITE_BYTES_MAX {
            return Err("an offline write may have at most 3 MiB".to_owned());
        }
        let mut locked = self.shared.locked.lock();
        if let Some(failed) = &locked.failed {
            return Err(failed.clone());
        }
        if !locked.writes.promise(bytes) {
            return Err(format!(
                "the outbox of this member is full: {} offline writes of {} bytes in total are waiting for a quorum",
                locked.writes.len(),
                locked.writes.bytes()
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
        draft: NewOfflineWrite,
        number: Option<SequenceNumber>,
        slot: OutboxSlot,
    ) -> Result<u64, String> {
        let (done, stored) = oneshot::channel();
        let stopping = || "this member is stopping".to_owned();
        let place = self.writer.reserve().await.map_err(|_| stopping())?;
        let at = self.replica.local(|state| {
            let mut locked = self.shared.locked.lock();
            // A disk that has gone back in time does not know which numbers the group has merged since, and would drop as
            // duplicates. So numbers keep pace with the clock, in microseconds.
            let merged = state.merged(draft.member).max(draft.unix_ms.saturating_mul(1000));
            let present = state.get(&*draft.key);
            let entry = locked.writes.draw_up(draft, present, merged);
            locked.writes.keep(entry.clone());
            locked
                .numbers
                .extend(number.map(|number| (entry.write.number, number)));
            let at = entry.write.number;
            // Writes must reach the file in the order of the merge, so one lock covers numbering and queueing.
            place.send(FileJob::Append(entry, done));
            at
        });
        drop(slot);
        stored.await.unwrap_or_else(|_| Err(stopping())).map(|()| at)
    }

    /// Returns two views of a key: its item with the queued offline writes applied (`None` if none is queued), and its
    /// item in the replicated state.
    pub(crate) fn shows(&self, key: &str) -> (Option<PendingItem>, Option<Item>) {
        self.replica
            .local(|state| (self.shows_in(state, key), state.get(key).cloned()))
    }

    /// The first view of [`Outbox::shows`], for a caller that holds the state's lock.
    pub(crate) fn shows_in(&self, state: &KvState, key: &str) -> Option<PendingItem> {
        let locked = self.shared.locked.lock();
        locked.writes.shows(key, state.get(key), locked.synced)
    }

    /// The keys of the queued writes that match `is_wanted`.
    pub(crate) fn keys(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeSet<Arc<str>> {
        let locked = self.shared.locked.lock();
        let keys = locked.writes.iter().map(|entry| &entry.write.key);
        keys.filter(|key| is_wanted(key)).cloned().collect()
    }

    /// The ID under which the oldest write was queued that the group has yet to merge.
    #[must_use]
    pub fn next_writer(&self) -> Option<NodeId> {
        self.replica.local(|state| {
            let locked = self.shared.locked.lock();
            let next = locked
                .writes
                .iter()
                .find(|entry| entry.write.number > state.merged(entry.member));
            next.map(|entry| entry.member)
        })
    }

    /// Waits until all currently queued writes are merged.
    pub async fn merged(&self) {
        let last = self
            .shared
            .locked
            .lock()
            .writes
            .iter()
            .last()
            .map(|entry| entry.write.number);
        if let Some(last) = last {
            self.merged_to(last).await;
        }
    }

    /// Waits until all writes up to a sequence number are merged.
    async fn merged_to(&self, number: u64) {
        let mut changed = self.shared.changed.subscribe();
        loop {
            let first = self
                .shared
                .locked
                .lock()
                .writes
                .iter()
                .next()
                .map(|entry| entry.write.number);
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
        let (mut applied, mut queued) = (self.replica.applied(), self.shared.changed.subscribe());
        loop {
            let is_empty_now = self.replica.local(|state| {
                let mut locked = self.shared.locked.lock();
                let done = locked.writes.merged(|member| state.merged(member));
                for number in &done {
                    locked.writes.forget_merged(*number, state);
                }
                if done.is_empty() {
                    return None;
                }
                locked.numbers.retain(|(number, _)| !done.contains(number));
                Some(locked.writes.is_empty())
            });
            if let Some(is_empty) = is_empty_now {
                self.shared.changed.send_replace(());
                if is_empty {
                    // If the file writer's queue is full, skip the truncation; a later one will do it.
                    self.writer.try_send(FileJob::Clear).ok();
                }
            }
            let changed = if self.is_empty() {
                queued.changed().await
            } else {
                applied.changed().await
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Merges the queued writes in order, one log entry at a time.
    async fn merge(&self, merger: &Merger) {
        let mut changed = self.shared.changed.subscribe();
        let mut leadership = self.replica.office();
        loop {
            changed.mark_unchanged();
            let batch = {
                let locked = self.shared.locked.lock();
                locked.writes.first_batch(locked.synced)
            };
            let Some((member, mut remembered)) = batch else {
                if changed.changed().await.is_err() {
                    return;
                }
                continue;
            };
            // An edge cache has sent no original requests.
            if matches!(merger, Merger::Leader(..)) {
                remembered.truncate(queue::independent(&remembered));
            }
            let last = remembered.last().map_or(0, |(_, write)| write.number);
            let group = copied_group(&self.replica);
            match merger.merge(member, remembered.clone()).await {
                Some(Outcome::Merged { stored, dropped }) => {
                    let all = remembered.iter().map(|(_, write)| write);
                    for lost in all.filter(|write| dropped.contains(&write.number)) {
                        warn!(key = &*lost.key, policy = ?lost.policy, number = lost.number,
                            "dropped a queued offline write: it lost a conflict, or its token may no longer write the key");
                    }
                    info!(stored, dropped = dropped.len(), "committed queued offline writes");
                    tokio::select! {
                        () = self.merged_to(last) => {}
                        () = self.copies_other_than(group) => {}
                        () = tokio::time::sleep(APPLY_TIMEOUT) => {}
                    }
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

    /// Waits until an edge cache holds the keys of another group. A restored one lacks the last merges of the original.
    async fn copies_other_than(&self, group: u128) {
        let mut applied = self.replica.applied();
        while copied_group(&self.replica) == group {
            if applied.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Describes the outbox, listing at most `rows_max` writes.
    pub fn describe(&self, rows_max: usize) -> kv_api::Outbox {
        let locked = self.shared.locked.lock();
        let row = |entry: &QueuedWrite| OutboxWrite {
            bytes: entry.write.value.as_ref().map_or(0, Value::len),
            deletes: entry.write.value.is_none(),
            key: entry.write.key.clone(),
            number: entry.write.number,
            policy: entry.write.policy.name(),
            unix_ms: entry.write.unix_ms,
        };
        kv_api::Outbox {
            bytes: locked.writes.bytes(),
            damaged: self.shared.is_damaged,
            failed: locked.failed.clone(),
            last: locked.writes.last(),
            pending: locked.writes.len(),
            writes: locked.writes.iter().take(rows_max).map(row).collect(),
        }
    }

    /// The number and total size of the queued writes, and an alarm if the outbox has failed or was damaged.
    pub fn summary(&self) -> (usize, usize, Option<String>) {
        let locked = self.shared.locked.lock();
        let alarm = locked.failed.clone().or_else(|| {
            self.shared
                .is_damaged
                .then(|| "the outbox was damaged on the disk: acknowledged writes may be missing".to_owned())
        });
        (locked.writes.len(), locked.writes.bytes(), alarm)
    }
}

/// The task that writes the outbox file. Jobs that queue up together share one fsync.
async fn write(
    disk: OutboxFile,
    shared: Arc<OutboxShared>,
    replica: Replica<KvState>,
    mut jobs: mpsc::Receiver<FileJob>,
) {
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
                FileJob::Append(entry, done) => {
                    last = last.max(entry.write.number);
                    records.push(OutboxRecord::from(entry));
                    waiting.push(done);
                }
                FileJob::Clear => clears = true,
            }
        }
        let outcome = match disk.take() {
            None => Err(shared.locked.lock().failed.clone().unwrap_or_default()),
            Some(mut taken) => {
                let rewrite_records = match shared.rewrite_records(clears, taken.wants_rewrite(), last) {
                    // Sync the Raft log before the outbox file is rewritten without the merged writes. After a restart
                    // without a quorum, this member can serve those writes only if its log records them as committed.
                    Some(all) if replica.keep_applied().await.is_ok() => Some(all),
                    _ => None,
                };
                let store = move || {
                    let outcome = match rewrite_records {
                        Some(all) => taken.rewrite(&all),
                        None => taken.append(&records),
                    };
                    (taken, outcome)
                };
                match blocking(store).await {
                    Ok((taken, outcome)) if !matches!(outcome, Err(OutboxFileError::Fatal(_))) => {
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
        shared.settle(last, outcome.is_ok());
        for done in waiting {
            // Fails if the client has disconnected.
            done.send(outcome.clone()).ok();
        }
    }
}

impl OutboxShared {
    /// Releases the writes up to the number `last` for the merge, or drops them. Their clients may have disconnected.
    fn settle(&self, last: u64, is_stored: bool) {
        let mut locked = self.locked.lock();
        if is_stored {
            locked.synced = locked.synced.max(last);
        } else {
            let failed = locked.synced + 1..=last;
            let numbers = locked.writes.iter().map(|entry| entry.write.number);
            for number in Vec::from_iter(numbers.filter(|number| failed.contains(number))) {
                locked.writes.forget(number);
            }
            locked.numbers.retain(|(number, _)| !failed.contains(number));
        }
        drop(locked);
        self.changed.send_replace(());
    }

    /// The records for a rewritten outbox file: the stored writes, and those up to `last`; `None` if no rewrite is due.
    fn rewrite_records(&self, clears: bool, wants_rewrite: bool, last: u64) -> Option<Vec<OutboxRecord>> {
        let locked = self.locked.lock();
        let is_due = wants_rewrite || (clears && locked.writes.is_empty());
        is_due.then(|| {
            let writes = locked
                .writes
                .iter()
                .take_while(|entry| entry.write.number <= last.max(locked.synced))
                .cloned()
                .map(OutboxRecord::from);
            std::iter::once(OutboxRecord::Last(locked.writes.last()))
                .chain(writes)
                .collect()
        })
    }

    /// Refuses all further writes until this member is restarted. Returns the reason.
    fn fail(&self, reason: &str) -> String {
        let failed = format!("cannot queue offline writes until this member is restarted: {reason}");
        error!(failed, "cannot write the outbox file: offline writes are refused");
        self.locked.lock().failed = Some(failed.clone());
        failed
    }
}
