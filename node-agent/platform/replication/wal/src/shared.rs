//! What the callers' threads, the writer and the preparer share: one mutex, three condition variables.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::disk::Disk;
use crate::index::Index;
use crate::recovery::RecoveredLog;
use crate::segment::{SEGMENT_HEAD, Segment};
use crate::{Done, Entry, Options, Position, Stats, Vote};

/// An operation queued for the writer. Operations are written in the order of the calls.
pub(crate) enum Op {
    Append {
        entries: Vec<Entry>,
        /// The number of this `append` call. It identifies the call's entries in the index until they are stored.
        ticket: u64,
    },
    Vote(Vote),
    Truncate(Option<Position>),
    Purge(Position),
    /// Ends the use of the segment with this sequence number for new records.
    Leave(u64),
    /// Writes no record. It completes when all earlier operations are written and fsynced.
    Flush,
}

pub(crate) struct Request {
    pub(crate) op: Op,
    pub(crate) done: Done,
    /// The request's share of `State::queued_bytes`.
    pub(crate) bytes: u64,
}

pub(crate) struct State {
    pub(crate) index: Index,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<Position>,
    /// The commit index that the writer thread last picked up for writing.
    pub(crate) committed_taken: Option<Position>,
    /// Whether the writer waits without a time limit, so that a new commit index has to wake it.
    pub(crate) is_asleep: bool,
    pub(crate) purged: Option<Position>,

    pub(crate) queue: VecDeque<Request>,
    /// Disk space needed by all requests that have not completed yet, in bytes.
    pub(crate) queued_bytes: u64,
    pub(crate) tickets: u64,
    /// The reason of the first failed write or fsync. It is never cleared.
    pub(crate) failed: Option<String>,
    /// Whether the last handle was dropped, so that the writer must finish the queue and stop.
    pub(crate) stopping: bool,
    /// The writer has stopped.
    pub(crate) stopped: bool,

    /// All segments that may hold entries, the one being written included.
    pub(crate) segments: BTreeMap<u64, Arc<Segment>>,
    /// The next segment, ready to be written.
    pub(crate) prepared: Option<Arc<Segment>>,
    /// The sequence number of the next segment to prepare.
    pub(crate) next_sequence: u64,
    /// Segments no longer needed, oldest first.
    pub(crate) freed: VecDeque<Arc<Segment>>,
    /// Why the next segment could not be prepared; `None` after a success.
    pub(crate) full: Option<String>,
    /// Whether writes fail for lack of space even in a preallocated segment.
    pub(crate) stalled: bool,
    /// Bytes left in the segment being written.
    pub(crate) room: u64,
    pub(crate) stats: Stats,
}

pub(crate) struct Shared {
    state: Mutex<State>,
    /// Wakes the writer: something is queued, or the log is to stop.
    pub(crate) work: Condvar,
    /// Wakes the preparer.
    pub(crate) prepare: Condvar,
    /// Wakes the writer when it waits for the preparer.
    pub(crate) prepared: Condvar,
    pub(crate) options: Options,
    pub(crate) disk: Arc<dyn Disk>,
    /// Receives the duration of each fsync of a batch.
    pub(crate) sync_observer: std::sync::OnceLock<Box<dyn Fn(std::time::Duration) + Send + Sync>>,
    /// A simulated log has no threads: this runs the writer and the preparer, step by step.
    #[cfg(simulation)]
    pub(crate) stepper: std::sync::OnceLock<crate::simulation::Stepper>,
}

impl Shared {
    pub(crate) fn new(found: &mut RecoveredLog, options: Options, disk: Arc<dyn Disk>) -> Self {
        let prepared = found.prepared.take();
        let next_sequence = found.current.sequence + 1 + u64::from(prepared.is_some());
        let window = Index::new(options.cache_bytes_max);
        let mut segments = found.segments.clone();
        // Segments that a purge freed before the last stop may still be there.
        let needed = segments.split_off(&found.replay.oldest.min(found.current.sequence));
        let state = State {
            index: std::mem::replace(&mut found.replay.index, window),
            vote: found.replay.vote,
            committed: found.replay.committed,
            committed_taken: found.replay.committed,
            is_asleep: false,
            purged: found.replay.purged,
            queue: VecDeque::new(),
            queued_bytes: 0,
            tickets: 0,
            failed: None,
            stopping: false,
            stopped: false,
            segments: needed,
            prepared,
            next_sequence,
            freed: segments.into_values().collect(),
            full: None,
            stalled: false,
            room: 0,
            stats: Stats::default(),
        };
        Self {
            state: Mutex::new(state),
            work: Condvar::new(),
            prepare: Condvar::new(),
            prepared: Condvar::new(),
            options,
            disk,
            sync_observer: std::sync::OnceLock::new(),
            #[cfg(simulation)]
            stepper: std::sync::OnceLock::new(),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Marks the log as permanently failed, and fails all queued operations.
    pub(crate) fn fail(&self, reason: &str) {
        let mut state = self.lock();
        if state.failed.is_none() {
            tracing::error!(reason, "the write-ahead log has failed; restart the process");
            state.failed = Some(reason.to_owned());
        }
        let queued: Vec<_> = state.queue.drain(..).collect();
        state.queued_bytes -= queued.iter().map(|request| request.bytes).sum::<u64>();
        drop(state);
        for request in queued {
            (request.done)(Err(failure(reason)));
        }
        self.prepared.notify_all();
        self.prepare.notify_all();
    }

    /// Waits until the preparer has a segment, or has failed.
    pub(crate) fn await_prepared(&self, state: &mut MutexGuard<'_, State>) {
        #[cfg(simulation)]
        if let Some(stepper) = self.stepper.get() {
            MutexGuard::unlocked(state, || stepper.prepare(self));
            return;
        }
        self.prepared.wait(state);
    }

    /// Bytes reserved for votes, truncations and purges when no further segment can be prepared.
    pub(crate) fn reserve(&self) -> u64 {
        (self.options.segment_bytes_checked() - SEGMENT_HEAD) / RESERVE_SHARE
    }
}

/// The reserve for votes, truncations and purges is a segment's size divided by this: 256 KiB of 8 MiB, or about 2,500
/// votes of 104 bytes each.
const RESERVE_SHARE: u64 = 32;

pub(crate) fn failure(reason: &str) -> io::Error {
    io::Error::other(format!(
        "the write-ahead log has failed and accepts no more writes: {reason}; restart the process"
    ))
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

pub(crate) fn storage_full(reason: Option<&str>) -> io::Error {
    let reason = reason.unwrap_or("no further segment could be prepared");
    io::Error::new(
        io::ErrorKind::StorageFull,
        format!("no room in the write-ahead log: {reason}; free disk space, or purge entries"),
    )
}

/// Records that the writer has stopped, whether normally or by a panic.
pub(crate) struct StopGuard(Arc<Shared>);

impl StopGuard {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self(shared)
    }
}

impl Drop for StopGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fail("the writer thread has panicked");
        }
        self.0.lock().stopped = true;
        self.0.prepare.notify_all();
    }
}
