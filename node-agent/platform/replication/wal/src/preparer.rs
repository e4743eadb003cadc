//! The background thread that prepares the next segment before it is needed, and turns freed segments into
//! spare files.

use std::io;
use std::sync::Arc;

use crate::segment::{self, Fill, Segment, spare_name, used_name};
use crate::shared::{Shared, State};
use crate::types::Stats;

/// Maximum number of spare files kept for reuse; further ones are removed. A snapshot every 40 MiB of log frees this
/// many.
const SPARES_MAX: usize = 4;
/// From this mean size of a batch on, writing a segment's zeros costs more than the metadata that they save each fsync.
const LARGE_BATCH_BYTES: u64 = 64 << 10;

pub(crate) struct Preparer {
    shared: Arc<Shared>,
    /// Names of spare files.
    spares: Vec<String>,
    /// The log's counters when the previous segment was prepared.
    before: Stats,
}

/// Chooses how to fill the next segment, by the batches between two readings of the counters.
fn fill(before: Stats, now: Stats) -> Fill {
    match (now.bytes_written - before.bytes_written).checked_div(now.batches - before.batches) {
        Some(LARGE_BATCH_BYTES..) => Fill::Allocated,
        _ => Fill::Written,
    }
}

/// One task of the preparer.
pub(crate) enum Job {
    /// Turns an obsolete segment into a spare file, or removes it.
    Free(Arc<Segment>),
    /// Prepares the segment with this sequence number.
    Prepare(u64),
}

impl Job {
    /// Takes the next job, if there is one.
    pub(crate) fn take(state: &mut State) -> Option<Self> {
        if let Some(segment) = state.freed.pop_front() {
            return Some(Self::Free(segment));
        }
        let is_wanted = state.prepared.is_none() && state.failed.is_none();
        is_wanted.then_some(Self::Prepare(state.next_sequence))
    }
}

impl Preparer {
    pub(crate) fn new(shared: Arc<Shared>, spares: Vec<String>) -> Self {
        Self {
            shared,
            spares,
            before: Stats::default(),
        }
    }

    /// Works until the writer has stopped.
    pub(crate) fn run(mut self) {
        let _guard = PanicGuard(self.shared.clone());
        let mut failed = false;
        while let Some(job) = self.next_job(failed) {
            failed = self.carry_out(job).is_err();
        }
    }

    /// Runs one job. After an error, the caller should wait for free space before it retries.
    pub(crate) fn carry_out(&mut self, job: Job) -> io::Result<()> {
        match job {
            Job::Free(segment) => self.free(segment),
            Job::Prepare(sequence) => self.prepare(sequence),
        }
    }

    /// Waits for the next job. After a failure it also waits for the retry delay, unless a purge frees a segment.
    fn next_job(&self, failed: bool) -> Option<Job> {
        let mut state = self.shared.lock();
        if failed {
            let freed = state.freed.len();
            let wait = self.shared.options.retry_after;
            let waiting = |state: &mut State| state.freed.len() == freed && !state.stopped;
            self.shared.prepare.wait_while_for(&mut state, waiting, wait);
        }
        loop {
            if state.stopped {
                return None;
            }
            if let Some(job) = Job::take(&mut state) {
                return Some(job);
            }
            self.shared.prepare.wait(&mut state);
        }
    }

    fn free(&mut self, segment: Arc<Segment>) -> io::Result<()> {
        let disk = &*self.shared.disk;
        let used = used_name(segment.sequence);
        let fits = segment
            .file
            .bytes()
            .is_ok_and(|b| b >= self.shared.options.segment_bytes_checked());
        // A caller of `Wal::locate` may still read the file, which must then not be overwritten.
        let is_lent = Arc::strong_count(&segment.file) > 1;
        let keep = fits && !is_lent && self.spares.len() < SPARES_MAX;
        let spare = spare_name(segment.sequence);
        let gone = if keep {
            disk.rename(&used, &spare)
        } else {
            disk.remove(&used)
        };
        // Sync the directory after each segment: if two removals reached the disk out of order, the gap would look like
        // a lost segment. Also, a spare's header may change only after its rename is durable.
        match gone.and_then(|()| disk.sync_names()) {
            Ok(()) => {
                // The name may be listed already: after an unclean stop a sequence number is reused, and the rename
                // overwrites the old spare file.
                if keep && !self.spares.contains(&spare) {
                    self.spares.push(spare);
                }
                Ok(())
            }
            Err(error) => {
                tracing::warn!(segment = used, %error, "cannot recycle or remove an obsolete log segment");
                // Retry later, unless the file is gone. It is gone if an earlier attempt renamed it and only the
                // directory sync failed.
                if error.kind() != io::ErrorKind::NotFound {
                    self.shared.lock().freed.push_front(segment);
                }
                Err(error)
            }
        }
    }

    fn prepare(&mut self, sequence: u64) -> io::Result<()> {
        let disk = &*self.shared.disk;
        let bytes = self.shared.options.segment_bytes_checked();
        let (spare, stats) = (self.spares.pop(), self.shared.lock().stats);
        let fill = fill(std::mem::replace(&mut self.before, stats), stats);
        let made = match &spare {
            Some(spare) => segment::reuse(disk, spare, sequence, bytes),
            None => segment::create(disk, sequence, bytes, fill),
        };
        let mut state = self.shared.lock();
        let result = match made {
            Ok(segment) => {
                if state.full.take().is_some() {
                    tracing::info!("the write-ahead log has room again");
                }
                state.prepared = Some(segment);
                state.next_sequence = sequence + 1;
                if spare.is_some() {
                    state.stats.segments_recycled += 1;
                } else {
                    state.stats.segments_created += 1;
                }
                Ok(())
            }
            Err(error) => {
                if state.full.is_none() {
                    tracing::warn!(%error, "cannot prepare the write-ahead log's next segment; free disk space");
                }
                state.full = Some(error.to_string());
                Err(error)
            }
        };
        drop(state);
        if result.is_err()
            && let Some(spare) = spare
        {
            // The spare is unusable; the next attempt creates a new file.
            let _ = disk.remove(&spare);
        }
        self.shared.prepared.notify_all();
        result
    }
}

/// Fails the log if the preparer panics, because the writer would wait for it for ever.
struct PanicGuard(Arc<Shared>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.fail("the thread that prepares segments has panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Directory;

    #[test]
    fn only_recent_large_batches_skip_the_zeros() {
        let stats = |batches, bytes_written| Stats {
            batches,
            bytes_written,
            ..Stats::default()
        };
        let before = stats(1_000_000, 1 << 30);
        assert_eq!(fill(before, before), Fill::Written);
        assert_eq!(fill(before, stats(1_002_000, 1032 << 20)), Fill::Written);
        assert_eq!(fill(before, stats(1_000_020, 1032 << 20)), Fill::Allocated);
    }

    #[test]
    fn allocated_segment_has_its_length_and_only_zeros() {
        let place = tempfile::tempdir().unwrap();
        let disk = Directory::open(place.path()).unwrap();
        segment::create(&disk, 1, 1 << 20, Fill::Allocated).unwrap();
        let bytes = std::fs::read(place.path().join(used_name(1))).unwrap();
        assert_eq!(bytes.len(), 1 << 20);
        assert!(bytes[4096..].iter().all(|byte| *byte == 0));
    }
}
