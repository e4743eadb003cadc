//! Notices work that waits without progress. It counts samples instead of time, so that a paused process blames no disk.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a write may wait before it counts as slow.
pub(crate) const SLOW_AFTER: Duration = Duration::from_secs(2);

/// The progress of a member's disk, and of its group's commits.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The number of appends and votes that the log has accepted, and of those that it has stored.
    pub(crate) appended: AtomicU64,
    pub(crate) stored: AtomicU64,
    pub(crate) disk: Stall,
    pub(crate) commits: Stall,
    /// Whether a client has begun a write since the last append.
    pub(crate) is_commit_expected: AtomicBool,
    /// How long writes take, and when the last one of those ended.
    flushes: Mutex<(LastingDelay, Option<Instant>)>,
}

impl Progress {
    /// Records that the log has stored a write. Writes that waited for the same flush are timed once.
    pub(crate) fn note_stored(&self, submitted: Instant) {
        self.stored.fetch_add(1, Relaxed);
        let (delay, ended) = &mut *self.flushes.lock();
        if *ended <= Some(submitted) {
            delay.record(*ended.insert(Instant::now()) - submitted);
        }
    }

    /// How long the log takes to store a write.
    pub(crate) fn flush_time(&self) -> Duration {
        self.flushes.lock().0.get()
    }
}

/// The shortest of the last four delays, or of all so far, so that a single stall does not count.
#[derive(Debug, Default)]
pub(crate) struct LastingDelay([Option<Duration>; 4]);

impl LastingDelay {
    pub(crate) fn record(&mut self, delay: Duration) {
        self.0.rotate_right(1);
        self.0[0] = Some(delay);
    }

    pub(crate) fn get(&self) -> Duration {
        self.0.into_iter().flatten().min().unwrap_or_default()
    }
}

/// For how long a counter has not changed while work waited. Only one task may sample it.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    done: AtomicU64,
    lasts: Mutex<Duration>,
}

impl Stall {
    /// Takes the sample that is due `interval` after the last one.
    pub(crate) fn sample(&self, interval: Duration, done: u64, is_waiting: bool) -> Duration {
        let stands = self.done.swap(done, Relaxed) == done && is_waiting;
        let mut lasts = self.lasts.lock();
        *lasts = if stands { *lasts + interval } else { Duration::ZERO };
        *lasts
    }

    pub(crate) fn lasts(&self) -> Duration {
        *self.lasts.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_or_idle_work_is_no_stall() {
        let stall = Stall::default();
        let samples = [(1, true), (2, true), (2, true), (2, true), (3, true), (3, false)];
        assert_eq!(
            samples.map(|(done, waits)| stall.sample(Duration::from_secs(1), done, waits).as_secs()),
            [0, 0, 1, 2, 0, 0]
        );
    }
}
