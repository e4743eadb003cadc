//! Dates the entries of a replay so that a wall clock that was wrong for a while leaves no trace.
//!
//! A command has the log's clock, which counts elapsed time, and the offset of the group's wall time from it. An offset
//! counts only as far as it lies between that of the base backup and that of the newest archived command.

use futures::StreamExt;
use replication::{ArchivedEntry, Replay};
use uuid::Uuid;

use crate::archive::Archive;

/// The wall offsets at both ends of a replay, in milliseconds.
pub(super) struct Dates {
    first: i64,
    last: i64,
    /// The last index and the newest time of each segment, and the index and time of each of the newest commands.
    samples: Vec<(u64, u64)>,
}

impl Dates {
    /// Reads the end of the timeline that continues `base`.
    pub(super) async fn after(base: &Replay, timeline: Uuid, archive: &Archive) -> anyhow::Result<Self> {
        let first = base.wall_offset_ms();
        let mut names = archive.segments(timeline, base.header().index).await?;
        names.retain(|name| name.unix_ms > 0);
        let samples = Vec::from_iter(names.iter().map(|name| (name.last, name.unix_ms)));
        let mut dates = Self {
            first,
            last: first,
            samples,
        };
        let newest = names.into_iter().rev().take(SEARCHED_SEGMENTS_MAX);
        let mut reads = archive.read_segments(timeline, newest.collect());
        while let Some((_, read)) = reads.next().await {
            // A replay that needs an unreadable segment reports it.
            let mut commands = read.map(|segment| segment.entries).unwrap_or_default();
            commands.retain(|entry| entry.unix_ms > 0 && entry.wall_offset_ms().is_some());
            if let Some(last) = commands.last().and_then(ArchivedEntry::wall_offset_ms) {
                dates.last = last;
                dates
                    .samples
                    .extend(commands.iter().map(|entry| (entry.index, entry.unix_ms)));
                break;
            }
        }
        Ok(dates)
    }

    /// By how many milliseconds the clocks were set forward since the base backup.
    pub(super) const fn step_ms(&self) -> i64 {
        self.last.saturating_sub(self.first)
    }

    /// Dates all entries by the newest offset.
    pub(super) fn by_newest(self) -> Self {
        Self {
            first: self.last,
            ..self
        }
    }

    /// The corrected time of an entry, in milliseconds since the Unix epoch.
    pub(super) fn of(&self, entry: &ArchivedEntry) -> u64 {
        let (low, high) = (self.first.min(self.last), self.first.max(self.last));
        let correction = entry
            .wall_offset_ms()
            .map_or(0, |offset| offset.clamp(low, high).saturating_sub(offset));
        entry.unix_ms.saturating_add_signed(correction)
    }

    /// If the clocks were set back for good: the last known index after `index` whose time is again not after `unix_ms`.
    pub(super) fn recurrence(&self, index: u64, unix_ms: u64) -> Option<u64> {
        let again = self
            .samples
            .iter()
            .filter(|sample| sample.0 > index && sample.1 <= unix_ms);
        again
            .map(|(index, _)| *index)
            .max()
            .filter(|_| self.last < self.first)
    }
}

/// How many segments are searched for the newest command. Nearly every segment has one.
const SEARCHED_SEGMENTS_MAX: usize = 4;
