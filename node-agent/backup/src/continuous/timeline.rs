//! Which moments the base backups and segments of a group make recoverable. No I/O.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use serde::Serialize;
use uuid::Uuid;

use super::segment::SegmentName;
use crate::archive::KeyId;
use crate::history::History;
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
            _ => parse::time(text, Some(Timestamp::now()))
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

/// A full backup on which the log can be replayed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Base {
    pub(crate) name: BackupName,
    pub(crate) group: Uuid,
    pub(crate) index: u64,
    /// The first moment that it can restore. Its state is captured after it is named, so this may be later than its name.
    pub(crate) unix_ms: u64,
    pub(crate) key: KeyId,
}

impl Base {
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
    /// The base backups of `group`, oldest first.
    pub(crate) fn bases(&self, group: Uuid) -> Vec<Base> {
        let bases = self
            .entries()
            .iter()
            .filter(|entry| entry.name.is_base())
            .filter_map(|entry| {
                let origin = entry
                    .origin
                    .as_ref()
                    .ok()
                    .filter(|origin| origin.group_id == group)?;
                Some(Base {
                    name: entry.name.clone(),
                    group,
                    index: origin.index,
                    unix_ms: unix_ms(entry.name.taken()).max(origin.unix_ms.unwrap_or_default()),
                    key: origin.key,
                })
            });
        bases.collect()
    }

    /// The groups that have base backups, oldest first.
    pub(crate) fn timelines(&self) -> Vec<Uuid> {
        let (bases, mut groups) = (
            self.entries().iter().filter(|entry| entry.name.is_base()),
            Vec::new(),
        );
        for origin in bases.flat_map(|entry| &entry.origin) {
            if !groups.contains(&origin.group_id) {
                groups.push(origin.group_id);
            }
        }
        groups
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
pub(crate) fn periods(bases: &[Base], segments: &[SegmentName]) -> Vec<Period> {
    let (mut periods, mut segments) = (Vec::<Period>::new(), segments.iter().peekable());
    for base in bases {
        let mut period = periods
            .pop_if(|period| base.index <= period.last_index)
            .unwrap_or(Period {
                from_unix_ms: base.unix_ms,
                until_unix_ms: base.unix_ms,
                first_index: base.index,
                last_index: base.index,
            });
        period.until_unix_ms = period.until_unix_ms.max(base.unix_ms);
        while let Some(segment) = segments.next_if(|segment| segment.first <= period.last_index + 1) {
            period.last_index = period.last_index.max(segment.last);
            period.until_unix_ms = period.until_unix_ms.max(segment.unix_ms);
        }
        periods.push(period);
    }
    periods
}
