//! Which moments the full backups and segments of a timeline make recoverable. No I/O.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use operator_api::ServiceKind;
use serde::Serialize;
use uuid::Uuid;

use super::segment::SegmentName;
use crate::archive::KeyId;
use crate::history::{ArchiveEntry, History, Unreadable};
use crate::names::BackupName;

/// The moment that a point-in-time recovery restores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecoveryTarget {
    /// After the last archived change.
    Latest,
    /// After all changes up to this time, in milliseconds since the Unix epoch.
    Time(u64),
    /// After the log entry with this index.
    Index(u64),
    /// When a key-value store reached this revision.
    Revision(u64),
}

impl FromStr for RecoveryTarget {
    type Err = String;

    /// Reads `latest`, `index:N`, `revision:N`, a time in RFC 3339, or a duration before now.
    fn from_str(text: &str) -> Result<Self, String> {
        let target = match text.split_once(':') {
            None if text == "latest" => Some(Self::Latest),
            Some(("index", number)) => number.parse().ok().map(Self::Index),
            Some(("revision", number)) => number.parse().ok().map(Self::Revision),
            _ => base::parse::time(text, Some(Timestamp::now()))
                .ok()
                .map(unix_ms)
                .map(Self::Time),
        };
        target.ok_or_else(|| {
            format!("`{}` is not a time with a zone such as 2026-12-21T09:36:15Z, a duration such as 2h, index:N, revision:N or latest", text.escape_debug())
        })
    }
}

impl fmt::Display for RecoveryTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Latest => f.write_str("latest"),
            Self::Time(unix_ms) => {
                let time = i64::try_from(unix_ms)
                    .ok()
                    .and_then(|unix_ms| Timestamp::from_millisecond(unix_ms).ok());
                write!(f, "{:.3}", time.unwrap_or(Timestamp::MAX))
            }
            Self::Index(index) => write!(f, "index:{index}"),
            Self::Revision(revision) => write!(f, "revision:{revision}"),
        }
    }
}

/// Milliseconds since the Unix epoch; 0 before it.
pub(crate) fn unix_ms(time: Timestamp) -> u64 {
    time.as_millisecond().try_into().unwrap_or_default()
}

/// A full backup, as the start of a replay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Start {
    pub(crate) name: BackupName,
    pub(crate) timeline: Uuid,
    pub(crate) index: u64,
    /// The first moment that it can restore. Its state is captured after it is named, so this may be later than its name.
    pub(crate) unix_ms: u64,
    pub(crate) key: KeyId,
    /// Whether continuous backup took it. Its name then has the group's wall time, and retention keeps the log after it.
    pub(crate) is_base: bool,
    /// Whether the log replays exactly on it. A hub's commands compare encrypted passwords, and only a base backup has
    /// them as the members do.
    pub(crate) replays: bool,
}

impl Start {
    /// Whether `to` may lie at or after this backup. Only its state tells that for a revision.
    pub(crate) const fn precedes(&self, to: RecoveryTarget) -> bool {
        match to {
            RecoveryTarget::Time(unix_ms) => self.unix_ms <= unix_ms,
            RecoveryTarget::Index(index) => self.index <= index,
            RecoveryTarget::Latest | RecoveryTarget::Revision(_) => true,
        }
    }
}

impl History {
    /// Fails if the backup cannot be read.
    pub(crate) fn start_of(&self, entry: &ArchiveEntry) -> Result<Start, Unreadable> {
        let (origin, is_base) = (
            entry.origin.as_ref().map_err(Clone::clone)?,
            self.is_base(&entry.name),
        );
        Ok(Start {
            name: entry.name.clone(),
            timeline: self.timeline_of(entry).unwrap_or(origin.group_id),
            index: origin.index,
            unix_ms: unix_ms(entry.name.taken()).max(origin.unix_ms.unwrap_or_default()),
            key: origin.key,
            is_base,
            replays: is_base || !origin.service.parse().is_ok_and(ServiceKind::reencrypts_backups),
        })
    }

    /// All backups of a timeline, by their log indexes.
    pub(crate) fn backups(&self, timeline: Uuid) -> Vec<Start> {
        let all = self.entries().iter().flat_map(|entry| self.start_of(entry));
        let mut own = Vec::from_iter(all.filter(|start| start.timeline == timeline));
        own.sort_by_key(|start| start.index);
        own
    }

    /// Those on which the log replays.
    pub(crate) fn starts(&self, timeline: Uuid) -> Vec<Start> {
        Vec::from_iter(self.backups(timeline).into_iter().filter(|start| start.replays))
    }

    /// Those that continuous backup took.
    pub(crate) fn bases(&self, timeline: Uuid) -> Vec<Start> {
        Vec::from_iter(self.backups(timeline).into_iter().filter(|start| start.is_base))
    }

    /// The timelines that have both backups and a log, oldest first.
    pub(crate) fn timelines(&self) -> Vec<Uuid> {
        let mut timelines = Vec::new();
        for start in self.entries().iter().flat_map(|entry| self.start_of(entry)) {
            let has_log = start.is_base || self.logged.contains(&start.timeline);
            if has_log && !timelines.contains(&start.timeline) {
                timelines.push(start.timeline);
            }
        }
        timelines
    }
}

/// A part of a timeline without a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Period {
    pub(crate) from_unix_ms: u64,
    pub(crate) until_unix_ms: u64,
    pub(crate) first_index: u64,
    pub(crate) last_index: u64,
}

impl Period {
    /// The period's moment that is nearest to `to`, and its distance. `None` unless `to` is a time or an index.
    pub(crate) fn nearest(&self, to: RecoveryTarget) -> Option<(RecoveryTarget, u64)> {
        let (kind, wanted, first, last): (fn(_) -> _, _, _, _) = match to {
            RecoveryTarget::Time(time) => (RecoveryTarget::Time, time, self.from_unix_ms, self.until_unix_ms),
            RecoveryTarget::Index(index) => (RecoveryTarget::Index, index, self.first_index, self.last_index),
            RecoveryTarget::Latest | RecoveryTarget::Revision(_) => return None,
        };
        let nearest = wanted.clamp(first, last);
        Some((kind(nearest), nearest.abs_diff(wanted)))
    }

    pub(crate) fn contains(&self, to: RecoveryTarget) -> bool {
        matches!(self.nearest(to), Some((_, 0)))
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, until] = [self.from_unix_ms, self.until_unix_ms].map(RecoveryTarget::Time);
        write!(
            f,
            "from {from} to {until} (index:{} to index:{})",
            self.first_index, self.last_index
        )
    }
}

/// The periods of one timeline, oldest first. Both arguments are sorted.
pub(crate) fn periods(starts: &[Start], segments: &[SegmentName]) -> Vec<Period> {
    let (mut periods, mut segments) = (Vec::<Period>::new(), segments.iter().peekable());
    for start in starts {
        let continued = periods.pop_if(|period| start.index <= period.last_index);
        let mut period = continued.unwrap_or(Period {
            from_unix_ms: start.unix_ms,
            until_unix_ms: start.unix_ms,
            first_index: start.index,
            last_index: start.index,
        });
        if start.is_base {
            period.until_unix_ms = period.until_unix_ms.max(start.unix_ms);
        }
        while let Some(segment) = segments.next_if(|segment| segment.first <= period.last_index + 1) {
            period.last_index = period.last_index.max(segment.last);
            period.until_unix_ms = period.until_unix_ms.max(segment.unix_ms);
        }
        // Another backup that no segment continues is no part of the continuous backup.
        if start.is_base || continued.is_some() || period.last_index > start.index {
            periods.push(period);
        }
    }
    periods
}
