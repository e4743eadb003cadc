//! Notices work that waits without progress. It counts samples instead of time, so that a paused process blames no disk.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};

/// Samples after which a write is slow: 2 s.
pub(crate) const SLOW_SAMPLES: u32 = 4;

/// The progress of a member's disk, and of its group's commits.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The number of appends that the log has accepted, and of those that it has stored.
    pub(crate) appended: AtomicU64,
    pub(crate) stored: AtomicU64,
    pub(crate) disk: Stall,
    pub(crate) commits: Stall,
    /// Whether a client has begun a write since the last append.
    pub(crate) is_commit_expected: AtomicBool,
}

/// For how many samples a counter has not changed while work waited. Only one task may sample it.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    done: AtomicU64,
    samples: AtomicU32,
}

impl Stall {
    pub(crate) fn sample(&self, done: u64, is_waiting: bool) -> u32 {
        let stands = self.done.swap(done, Relaxed) == done && is_waiting;
        let samples = if stands {
            self.samples().saturating_add(1)
        } else {
            0
        };
        self.samples.store(samples, Relaxed);
        samples
    }

    pub(crate) fn samples(&self) -> u32 {
        self.samples.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::Stall;

    #[test]
    fn busy_or_idle_work_is_no_stall() {
        let stall = Stall::default();
        let samples = [(1, true), (2, true), (2, true), (2, true), (3, true), (3, false)];
        assert_eq!(
            samples.map(|(done, waits)| stall.sample(done, waits)),
            [0, 0, 1, 2, 0, 0]
        );
    }
}
