//! A leader extends a timeline only if its own log continues that timeline's hash. Otherwise it starts a new one.

use anyhow::Context;
use replication::{Continuity, LogPoint, successor_id};

use super::Session;
use crate::archive::Archive;
use crate::catalog::{is_damage, unreadable};
use crate::continuous::segment::SegmentName;
use crate::history::Unreadable;

impl Session {
    /// The point after which this leader extends the timeline. `None` if it cannot tell yet, or has started a new one.
    pub(super) async fn find_end(&self) -> anyhow::Result<Option<LogPoint>> {
        let (mut end, mut has_gap) = (None, false);
        let points = match self.last_points(&*self.archive()?).await {
            Err(error) if is_damage(&error) || unreadable(&error) == Unreadable::OtherKey => Vec::new(),
            points => points?,
        };
        for (point, is_resumable) in points {
            match self.of.member.node.continues(point)? {
                Continuity::Pending => return Ok(None),
                Continuity::Diverges => {
                    self.start_timeline(DIVERGED);
                    return Ok(None);
                }
                Continuity::Compacted => has_gap = true,
                Continuity::Continues => end = end.or(is_resumable.then_some(point)),
            }
        }
        if end.is_none() {
            self.start_timeline(UNPROVEN);
        }
        if has_gap || end.is_none() {
            self.report_gap(0, UNPROVEN);
        }
        Ok(end)
    }

    /// The end of the timeline's log, and of each full backup beyond it, with whether a segment may follow there.
    async fn last_points(&self, archive: &Archive) -> anyhow::Result<Vec<(LogPoint, bool)>> {
        let (timeline, backups) = (self.timeline(), self.backups.borrow().clone());
        let bases = Vec::from_iter(backups.iter().filter(|start| start.is_base));
        // The log may end shortly before the newest base backup.
        let mut from = *bases
            .get(bases.len().saturating_sub(2))
            .context("there is no base backup")?;
        // The former leader's report only shortens the listing.
        let (reported, mut segments) = (self.status().archived_index, Vec::new());
        if reported > 0 {
            segments = archive.segments(timeline, reported - 1).await?;
        }
        if segments.is_empty() {
            match bases.iter().rfind(|base| base.index == reported) {
                Some(base) => from = base,
                None if reported > 0 => {
                    self.report_gap(reported, "the archive lacks what the former leader wrote")
                }
                None => {}
            }
            segments = archive.segments(timeline, from.index).await?;
        }
        let end = match segments.into_iter().max_by_key(|name| name.last) {
            Some(last) => archive.end_of_segment(timeline, last).await?,
            None => archive.point_of(&from.name).await?,
        };
        let mut points = vec![(end, true)];
        let mut newest = Vec::from_iter(bases.last().copied().into_iter().chain(backups.last()));
        newest.dedup();
        for start in newest.into_iter().filter(|start| start.index > end.index) {
            points.push((archive.point_of(&start.name).await?, start.is_base));
        }
        Ok(points)
    }

    /// Looks for segments of another history among the new ones. A machine that is reverted with its memory, or cloned,
    /// keeps leading, and so never calls [`Session::find_end`] again.
    pub(super) async fn compare_new_segments(&self, archive: &Archive) -> anyhow::Result<()> {
        let (Some(at), timeline) = (self.position.get(), self.timeline()) else {
            return Ok(());
        };
        let segments = archive.segments(timeline, self.compared.get()).await?;
        for name in of_other_writers(&segments, at.archived).take(COMPARED_MAX) {
            let point = archive.end_of_segment(timeline, name).await?;
            if self.of.member.node.continues(point)? == Continuity::Diverges {
                self.start_timeline(DIVERGED);
                return Ok(());
            }
        }
        self.compared.set(at.archived);
        Ok(())
    }

    /// The next base backup begins the new timeline. The old one stays restorable.
    fn start_timeline(&self, why: &str) {
        let timeline = successor_id(self.of.member.group);
        tracing::warn!(why, %timeline, "continuous backup starts a new timeline");
        self.timeline.set(Some(timeline));
        self.backups.take();
        self.position.take();
        self.base_needed.take();
        self.report(|status| {
            (status.from_unix_ms, status.archived_index, status.covered_index) = (None, 0, 0);
        });
    }
}

/// The sorted `segments` that one writer, which has reached the index `archived`, may not have written.
fn of_other_writers(segments: &[SegmentName], archived: u64) -> impl Iterator<Item = SegmentName> {
    let overlapping = segments.windows(2).filter(|pair| pair[1].first <= pair[0].last);
    let beyond = segments.iter().filter(move |name| name.last > archived);
    beyond.chain(overlapping.flatten()).copied()
}

const DIVERGED: &str = "the archive has another history of this group, as after a revert of its disks";
const UNPROVEN: &str = "the end of the archived log cannot be compared with this member's log";

/// How many segments of other writers are read in one check. A failover leaves one or two.
const COMPARED_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_that_overlap_or_lie_ahead_count_as_another_writers() {
        let found = |ranges: &[(u64, u64)], archived| {
            let names = Vec::from_iter(ranges.iter().map(|&(first, last)| SegmentName {
                first,
                last,
                unix_ms: 0,
                bytes: 0,
            }));
            Vec::from_iter(of_other_writers(&names, archived).map(|name| name.last))
        };
        assert!(found(&[(1, 2), (3, 4)], 4).is_empty());
        assert_eq!(found(&[(1, 2), (3, 4)], 2), [4]);
        assert_eq!(found(&[(1, 2), (3, 4), (3, 5), (5, 9)], 9), [4, 5, 5, 9]);
    }
}
