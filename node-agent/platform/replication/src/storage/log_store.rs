//! openraft's log storage on the write-ahead log.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::blocking;
use openraft::entry::RaftEntry as _;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use tokio::sync::{Notify, oneshot};
use wal::Wal;

use crate::storage::codec;
use crate::storage::progress::Progress;
use crate::storage::types::{Entry, LogId, TypeConfig, Vote};

/// Maximum bytes of entries in one read for replication. A read always returns at least one entry.
pub(crate) const READ_BYTES_MAX: usize = 2 << 20;
/// The pause after replication has read a damaged entry.
const DAMAGE_PAUSE: Duration = Duration::from_millis(200);

/// One member's log, shared by the Raft core and the tasks that replicate it.
#[derive(Clone)]
pub(crate) struct LogStore {
    wal: Wal,
    /// Notified when a read finds damage.
    pub(crate) damage: Arc<Notify>,
    pub(crate) progress: Arc<Progress>,
}

impl LogStore {
    pub(crate) fn new(wal: Wal) -> Self {
        Self {
            wal,
            damage: Arc::default(),
            progress: Arc::default(),
        }
    }

    /// Counts and times the write that ends with `done`.
    fn tracked(&self, done: impl FnOnce(io::Result<()>) + Send + 'static) -> wal::Done {
        let (progress, submitted) = (self.progress.clone(), tokio::time::Instant::now());
        progress.appended.fetch_add(1, Ordering::Relaxed);
        Box::new(move |result| {
            progress.note_stored(submitted);
            done(result);
        })
    }

    async fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        if self.wal.is_in_memory(range.start) {
            return decoded(&self.wal, range, bytes_max);
        }
        // Read on another thread, so that heartbeats do not wait for the disk.
        let wal = self.wal.clone();
        blocking(move || decoded(&wal, range, bytes_max)).await?
    }
}

fn decoded(wal: &Wal, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
    wal.entries(range, bytes_max)?.iter().map(decode).collect()
}

/// Waits until the log has stored what `submit` queued.
pub(crate) async fn stored(
    wal: &Wal,
    submit: impl FnOnce(&Wal, wal::Done) -> io::Result<()>,
) -> io::Result<()> {
    let (sender, receiver) = oneshot::channel();
    submit(wal, Box::new(move |result| drop(sender.send(result))))?;
    receiver.await.unwrap_or_else(|_| {
        Err(io::Error::other(
            "the writer thread of the write-ahead log has stopped",
        ))
    })
}

pub(crate) fn decode(entry: &wal::Entry) -> io::Result<Entry> {
    let payload = codec::decode(&entry.payload).map_err(|error| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("log entry {}: {error}", entry.position.index),
        )
    })?;
    Ok(Entry::new(codec::log_id(entry.position), payload))
}

fn bounds(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index + 1,
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.read(bounds(&range), usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        match self.read(start..end, READ_BYTES_MAX).await {
            // Only replication reads this way. An error would stop Raft, whereas it retries after an empty result. The
            // scrub meanwhile replaces the entries by a snapshot.
            Err(error) if wal::is_damage(&error) => {
                self.damage.notify_one();
                tokio::time::sleep(DAMAGE_PAUSE).await;
                Ok(Vec::new())
            }
            read => read,
        }
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let vote = self.wal.vote();
        #[cfg(simulation)]
        let vote = vote.map(crate::platform::simulated::remembered_vote);
        Ok(vote.map(codec::vote))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        Ok(LogState {
            last_purged_log_id: self.wal.purged().map(codec::log_id),
            last_log_id: self.wal.last().map(codec::log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = codec::stored_vote(vote);
        if self.wal.vote()
            == Some(wal::Vote {
                committed: false,
                ..vote
            })
        {
            // The stored vote already binds this member. That its candidate has won need not survive a crash, and
            // waiting for the flush would hold up the new leader's first heartbeats.
            return self.wal.save_vote(vote, Box::new(drop));
        }
        stored(&self.wal, |wal, done| wal.save_vote(vote, self.tracked(done))).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.wal.save_committed(committed.as_ref().map(codec::position));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.wal.committed().map(codec::log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries = entries
            .into_iter()
            .map(|entry| wal::Entry {
                position: codec::position(&entry.log_id()),
                payload: codec::encode(&entry.payload),
            })
            .collect();
        self.progress.is_commit_expected.store(false, Ordering::Relaxed);
        self.wal
            .append(entries, self.tracked(|result| callback.io_completed(result)))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let last = last.as_ref().map(codec::position);
        stored(&self.wal, |wal, done| wal.truncate_after(last, done)).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        // Raft handles no heartbeat during this call, so it does not wait for the flush. After a crash the log merely has
        // the entries again, and an error fails the next write too.
        self.wal.purge(codec::position(&upto), Box::new(drop))
    }
}
