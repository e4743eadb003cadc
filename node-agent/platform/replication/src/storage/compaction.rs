//! Log compaction: decides when to take a snapshot, and how much of the log to keep afterwards.
//!
//! The thresholds are mainly in bytes, because an entry of a busy service holds a thousand requests and that of an idle
//! service a single one. Counting entries would either let the log fill the disk, or write a snapshot every few
//! kilobytes.

use crate::platform::limits::CompactionLimits;

/// The log may grow to this many bytes before a snapshot is taken, however small the state is. Tests use less, so that
/// they compact sooner.
const LOG_BYTES_MIN: u64 = if cfg!(test) { 1 << 20 } else { 16 << 20 };
/// The log may also grow to this many times the size of the last snapshot, so that writing snapshots costs a
/// fraction of writing the log.
const LOG_BYTES_PER_SNAPSHOT_BYTE: u64 = 2;
/// Raises the entry count that triggers a snapshot when the state is large: the log may hold one entry per this many
/// snapshot bytes. Otherwise a store of several gigabytes would be rewritten every minute. A follower that had just
/// received one snapshot would then always need the next.
const SNAPSHOT_BYTES_PER_LOG_ENTRY: u64 = 16 << 10;
/// When the disk has no room for another segment, a snapshot is taken as soon as the log has this many bytes. That
/// frees a segment for reuse.
const TIGHT_LOG_BYTES: u64 = 1 << 20;
/// Replaces [`CompactionLimits::keep_bytes`] when the disk has no room for another segment.
const TIGHT_KEEP_BYTES: u64 = 256 << 10;
/// Maximum bytes that stay in the log for an archive that lags. Each entry also costs memory.
const UNARCHIVED_BYTES_MAX: u64 = 256 << 20;

/// The next compaction action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CompactionStep {
    /// Take a snapshot.
    Snapshot,
    /// Purge entries that the snapshot covers.
    Purge {
        /// The last entry of the snapshot.
        upto: u64,
        /// Bytes of the newest entries up to `upto` that stay in the log.
        keep: u64,
    },
}

impl CompactionStep {
    /// Makes a purge keep `unarchived` bytes, as far as the limit and a quarter of the disk's `free` bytes allow.
    pub(crate) fn sparing(mut self, unarchived: u64, free: u64) -> Self {
        if let Self::Purge { keep, .. } = &mut self {
            *keep = unarchived.min(UNARCHIVED_BYTES_MAX).min(free / 4).max(*keep);
        }
        self
    }
}

/// The current positions of a member's log and snapshot: the input of [`Compaction`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogProgress {
    /// The last entry that the snapshot covers; 0 without one.
    pub(crate) snapshot: u64,
    /// The last entry that is applied.
    pub(crate) applied: u64,
    /// Bytes that were written to the log since it was opened.
    pub(crate) written: u64,
    /// Whether the disk has no room for another segment.
    pub(crate) is_tight: bool,
    /// See [`State::weight`](crate::State::weight).
    pub(crate) weight: u64,
}

/// Decides when to take a snapshot and when to purge the log. Pure.
#[derive(Debug)]
pub(crate) struct Compaction {
    snapshot: u64,
    snapshot_bytes: u64,
    /// The applied index when the last snapshot was requested, or the last index of an installed snapshot.
    snapshotted: u64,
    /// The value of [`LogProgress::written`] at `snapshotted`. It starts negative, so that the bytes already in the log
    /// at startup count.
    written: i128,
    /// The greatest [`LogProgress::weight`] since `snapshotted`. The files still hold that much.
    weight_max: u64,
    limits: CompactionLimits,
}

impl Compaction {
    /// `snapshot` is the last index in the member's snapshot, `snapshot_bytes` the snapshot's size, and `found` the
    /// bytes of log entries after it.
    pub(crate) fn new(snapshot: u64, snapshot_bytes: u64, found: u64) -> Self {
        Self {
            snapshot,
            snapshot_bytes,
            snapshotted: snapshot,
            written: -i128::from(found),
            weight_max: 0,
            limits: CompactionLimits::default(),
        }
    }

    /// Overrides the default limits.
    pub(crate) fn with_limits(self, limits: CompactionLimits) -> Self {
        Self { limits, ..self }
    }

    /// Returns the next action, if any. `snapshot_bytes` returns the size of the current snapshot.
    pub(crate) fn step(
        &mut self,
        seen: LogProgress,
        snapshot_bytes: impl FnOnce() -> u64,
    ) -> Option<CompactionStep> {
        let written = i128::from(seen.written);
        self.weight_max = self.weight_max.max(seen.weight);
        if seen.snapshot != self.snapshot {
            self.snapshot = seen.snapshot;
            self.snapshot_bytes = snapshot_bytes();
            if seen.snapshot > self.snapshotted {
                (self.snapshotted, self.written, self.weight_max) = (seen.snapshot, written, seen.weight);
            }
            return Some(CompactionStep::Purge {
                upto: seen.snapshot,
                keep: if seen.is_tight {
                    TIGHT_KEEP_BYTES
                } else {
                    self.limits.keep_bytes
                },
            });
        }
        let entries = seen.applied.saturating_sub(self.snapshotted);
        let bytes_max = if seen.is_tight {
            TIGHT_LOG_BYTES
        } else {
            LOG_BYTES_MIN.max(LOG_BYTES_PER_SNAPSHOT_BYTE * self.snapshot_bytes)
        };
        let entries_max = self.snapshot_bytes / SNAPSHOT_BYTES_PER_LOG_ENTRY;
        let is_large =
            written - self.written > bytes_max.into() || entries > entries_max.max(self.limits.entries_max);
        // Such a snapshot frees more than it writes.
        let has_shrunk = self.weight_max - seen.weight > seen.weight.max(LOG_BYTES_MIN);
        if entries == 0 || !is_large && !has_shrunk {
            return None;
        }
        (self.snapshotted, self.written, self.weight_max) = (seen.applied, written, seen.weight);
        Some(CompactionStep::Snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::limits::{KEEP_BYTES, LOG_ENTRIES_MAX};

    /// A sixteenth of the bytes that the log may have before a snapshot is taken.
    const PART: u64 = LOG_BYTES_MIN / 16;

    fn seen(snapshot: u64, applied: u64, written: u64) -> LogProgress {
        LogProgress {
            snapshot,
            applied,
            written,
            is_tight: false,
            weight: 0,
        }
    }

    const fn purge(upto: u64) -> CompactionStep {
        CompactionStep::Purge {
            upto,
            keep: KEEP_BYTES,
        }
    }

    fn step(compaction: &mut Compaction, seen: LogProgress) -> Option<CompactionStep> {
        compaction.step(seen, || 20 * PART)
    }

    #[test]
    fn a_large_log_is_snapshotted_once_and_then_purged() {
        let mut log = Compaction::new(0, 0, 0);
        assert_eq!(step(&mut log, seen(0, 10, 16 * PART)), None);
        assert_eq!(
            step(&mut log, seen(0, 11, 17 * PART)),
            Some(CompactionStep::Snapshot)
        );
        assert_eq!(step(&mut log, seen(0, 12, 18 * PART)), None);
        assert_eq!(step(&mut log, seen(11, 12, 18 * PART)), Some(purge(11)));
        // The snapshot's size is 20 parts, so the log may grow to 40 parts after entry 11.
        assert_eq!(step(&mut log, seen(11, 13, 57 * PART)), None);
        assert_eq!(
            step(&mut log, seen(11, 14, 58 * PART)),
            Some(CompactionStep::Snapshot)
        );
    }

    #[test]
    fn many_small_entries_trigger_a_snapshot_too() {
        let mut log = Compaction::new(5, 0, 0);
        assert_eq!(step(&mut log, seen(5, 5 + LOG_ENTRIES_MAX, 1)), None);
        assert_eq!(
            step(&mut log, seen(5, 6 + LOG_ENTRIES_MAX, 1)),
            Some(CompactionStep::Snapshot)
        );
        let mut log = Compaction::new(5, 2 * LOG_ENTRIES_MAX * SNAPSHOT_BYTES_PER_LOG_ENTRY, 0);
        assert_eq!(step(&mut log, seen(5, 5 + 2 * LOG_ENTRIES_MAX, 1)), None);
        assert_eq!(
            step(&mut log, seen(5, 6 + 2 * LOG_ENTRIES_MAX, 1)),
            Some(CompactionStep::Snapshot)
        );
    }

    #[test]
    fn what_the_log_held_at_the_start_counts_and_what_an_installed_snapshot_covers_does_not() {
        let mut log = Compaction::new(5, 0, 15 * PART);
        assert_eq!(step(&mut log, seen(900, 900, PART)), Some(purge(900)));
        assert_eq!(step(&mut log, seen(900, 901, 2 * PART)), None);
        let mut log = Compaction::new(5, 0, 16 * PART);
        assert_eq!(step(&mut log, seen(5, 6, 1)), Some(CompactionStep::Snapshot));
    }

    #[test]
    fn a_nearly_full_disk_snapshots_early_and_keeps_little() {
        let mut log = Compaction::new(5, 0, 0);
        let tight = |snapshot| LogProgress {
            is_tight: true,
            ..seen(snapshot, 6, TIGHT_LOG_BYTES + 1)
        };
        assert_eq!(step(&mut log, tight(5)), Some(CompactionStep::Snapshot));
        let keep = TIGHT_KEEP_BYTES;
        assert_eq!(
            step(&mut log, tight(6)),
            Some(CompactionStep::Purge { upto: 6, keep })
        );
    }

    #[test]
    fn state_that_loses_half_its_weight_is_snapshotted_also_if_that_happens_during_a_snapshot() {
        let mut log = Compaction::new(5, 100 * PART, 0);
        let mut weigh = |snapshot, applied, parts| {
            let weight = parts * PART;
            step(
                &mut log,
                LogProgress {
                    weight,
                    ..seen(snapshot, applied, 1)
                },
            )
        };
        assert_eq!((weigh(5, 6, 100), weigh(5, 7, 50)), (None, None));
        assert_eq!(weigh(5, 8, 49), Some(CompactionStep::Snapshot));
        assert_eq!(weigh(8, 9, 16), Some(purge(8)));
        assert_eq!(weigh(8, 9, 16), Some(CompactionStep::Snapshot));
        assert_eq!((weigh(9, 10, 0), weigh(9, 10, 0)), (Some(purge(9)), None));
    }

    #[test]
    fn no_snapshot_is_taken_without_new_entries() {
        let mut log = Compaction::new(5, 0, 99 * PART);
        assert_eq!(step(&mut log, seen(5, 5, 1)), None);
    }

    #[test]
    fn purge_spares_unarchived_entries_up_to_the_limit_and_a_share_of_the_disk() {
        let purge = |keep| CompactionStep::Purge { upto: 9, keep };
        for (unarchived, free, kept) in [
            (0, 1000, 10),
            (50, 1000, 50),
            (900, 1000, 250),
            (u64::MAX, u64::MAX, UNARCHIVED_BYTES_MAX),
        ] {
            assert_eq!(purge(10).sparing(unarchived, free), purge(kept));
        }
    }
}
