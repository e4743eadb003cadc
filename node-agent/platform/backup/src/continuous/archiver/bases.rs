//! Takes base backups when they are due, and checks that the archive still has what was written to it.

use std::convert::Infallible;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;
use tokio::time::{Instant, sleep};

use super::{Loop, Session, TICK};
use crate::archive::Archive;
use crate::continuous::recovery::Recovery;
use crate::continuous::timeline::{RecoveryTarget, periods};
use crate::create::CreateArgs;
use crate::history::{History, Unreadable};
use crate::lock::Lock;
use crate::members::SourceMembers;

impl Session {
    pub(super) async fn keep_bases(&self) -> Infallible {
        let (mut surveyed, mut failures) = (Instant::now(), 0);
        loop {
            if surveyed.elapsed() >= SURVEY_INTERVAL {
                surveyed = Instant::now();
                self.is_survey_due.set(true);
            }
            let checked = self.check().await;
            self.report_outcome(Loop::Bases, &checked);
            let has_problem = self.status().problem.is_some();
            // Looking for a missing directory costs no request, so it needs no backoff.
            let backs_off = has_problem && self.expect_directory().is_ok();
            failures = if backs_off { failures + 1 } else { 0 };
            let due = Instant::now() + CHECK_INTERVAL;
            sleep(base::backoff(PAUSE_MIN, CHECK_INTERVAL, failures)).await;
            while Instant::now() < due && !self.is_survey_due.get() && !self.is_base_due() {
                base::next_tick(TICK).await;
            }
        }
    }

    async fn check(&self) -> anyhow::Result<()> {
        // The key file is read each time. The client is replaced only after a problem, which new CA files may solve.
        let former = self
            .archive
            .borrow()
            .clone()
            .filter(|_| self.status().problem.is_none());
        let archive = Rc::new(match former {
            Some(former) => Archive::open_in(former.storage.clone(), &self.of.options.archive).await?,
            None => Archive::open(&self.of.options.archive).await?,
        });
        self.archive.replace(Some(archive.clone()));
        self.expect_directory()?;
        let mut history = self.read_bases(&archive).await?;
        // A replay should need only the key that is in force.
        let has_other_key = self.newest_base().is_some_and(|base| base.key != archive.key());
        if self.is_base_due() || has_other_key {
            self.take_base(&archive).await?;
            history = self.read_bases(&archive).await?;
        }
        self.compare_new_segments(&archive).await?;
        if let Some(at) = self.position.get().filter(|_| self.is_survey_due.take()) {
            self.survey(&archive, at.archived).await?;
        }
        if self.newest_base().is_none() {
            return Ok(());
        }
        // The group is healthy only if a restore would choose its timeline.
        let recovery = Recovery {
            archive: &archive,
            history: &history,
            scratch: Path::new(""),
        };
        let chosen = recovery.timeline_of(None)?;
        ensure!(
            chosen == self.timeline(),
            "the archive's newest backup is of another group or timeline ({chosen}), which a restore may choose: stop one of \
             the two groups, and back up the other to this archive"
        );
        recovery.expect_one_current().await?;
        self.record_retention(&archive, &history).await
    }

    /// Records a changed `keepDays` now, because the group may be lost before its next base backup.
    async fn record_retention(&self, archive: &Archive, history: &History) -> anyhow::Result<()> {
        let (base, group) = (CreateArgs::of_base(&self.of.options), self.of.member.group);
        if base.succession(history, (group, None)) == history.succession {
            return Ok(());
        }
        let write = async |lock: &Lock| {
            let history = archive.history().await?;
            base.record_retention(archive, lock, &history, (group, None))
                .await
        };
        archive.locked(write).await
    }

    async fn take_base(&self, archive: &Archive) -> anyhow::Result<()> {
        let timeline = self.timeline();
        let source = SourceMembers::local(self.of.member.clone(), timeline);
        let done = CreateArgs::of_base(&self.of.options)
            .run(archive, &source)
            .await?;
        archive
            .put_head(timeline, done.index.max(self.status().archived_index))
            .await?;
        self.is_damaged.set(false);
        tracing::info!(
            name = done.name,
            bytes = done.bytes,
            removed = done.removed_count,
            "took a base backup"
        );
        Ok(())
    }

    async fn read_bases(&self, archive: &Archive) -> anyhow::Result<History> {
        let (history, group) = (archive.history().await?, self.of.member.group);
        if let Some(newest) = history.entries().last() {
            let is_encrypted = newest
                .origin
                .as_ref()
                .map_or_else(|why| *why == Unreadable::OtherKey, |origin| origin.key.is_some());
            ensure!(
                archive.key().is_some() || !is_encrypted,
                "the archive is encrypted: set continuousBackup.archive.keyFile"
            );
            let mut origins = history.entries().iter().flat_map(|entry| &entry.origin);
            let has_written = origins.any(|origin| origin.group_id == group);
            ensure!(
                !self.of.is_restored_elsewhere || has_written || self.of.options.adopt_archive,
                "this group was not restored from this archive, so it may be a copy: give it its own archive, or set \
                 adoptArchive in the members' files"
            );
        }
        let newest = history.succession.timeline_of(group, None);
        self.timeline.update(|known| known.or(Some(newest)));
        let bases = self.backups.borrow().iter().filter(|start| start.is_base).count();
        let former = (bases, self.newest_base());
        // In an archive without a log, a backup with the name of base backups is a user's.
        self.backups.replace(match history.logged.is_empty() {
            true => Vec::new(),
            false => history.backups(self.timeline()),
        });
        if self.newest_base().is_none() && self.status().from_unix_ms.is_some() {
            self.report_gap(0, "the archive has lost its base backups");
            self.report(|status| status.from_unix_ms = None);
        }
        if former != (history.bases(self.timeline()).len(), self.newest_base()) {
            self.since_base.take();
            self.is_survey_due.set(true);
        }
        Ok(history)
    }

    fn is_base_due(&self) -> bool {
        let (count, bytes) = self.since_base.get();
        self.newest_base().is_none_or(|base| {
            self.is_damaged.get()
                || base.index < self.base_needed.get()
                || count >= SEGMENTS_MAX
                || bytes >= LOG_BYTES_MIN.max(2 * self.of.member.node.snapshot_bytes())
                || count > 1 && self.of.member.node.wall_ms().saturating_sub(base.unix_ms) >= BASE_AGE_MS_MAX
        })
    }

    /// Lists the timeline, and reports the period that reaches the index `archived`.
    async fn survey(&self, archive: &Archive, archived: u64) -> anyhow::Result<()> {
        let segments = archive.segments(self.timeline(), 0).await?;
        let newest = self.newest_base().map_or(0, |base| base.index);
        let later = segments.iter().filter(|segment| segment.last > newest);
        self.since_base.set(later.fold((0, 0), |(count, bytes), segment| {
            (count + 1, bytes + segment.bytes)
        }));
        let mut bases = self.backups.borrow().clone();
        bases.retain(|start| start.is_base && archive.accepts(start.key));
        let periods = periods(&bases, &segments);
        match periods
            .iter()
            .find(|period| period.contains(RecoveryTarget::Index(archived)))
        {
            Some(period) => self.report(|status| {
                status.from_unix_ms = Some(period.from_unix_ms);
                status.until_unix_ms = status.until_unix_ms.max(period.until_unix_ms);
            }),
            // The stream has yet to reach the base backup that ends a gap.
            None if newest > archived => self.is_survey_due.set(true),
            None => self.report_gap(archived, "the archive has lost a segment"),
        }
        Ok(())
    }
}

/// How often the key file and the list of base backups are read again. That takes four requests, and one more for each
/// earlier timeline.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The shortest pause between two checks. It doubles while something fails.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// How often all segments are listed. A busy week takes 300 requests.
const SURVEY_INTERVAL: Duration = Duration::from_secs(3600);

/// A base backup is due after this many segments, which a busy group writes in 11 hours. Each is a request of a replay.
const SEGMENTS_MAX: u64 = 20_000;
/// It is also due when the log exceeds this size, about a million small puts, and twice that of the state.
const LOG_BYTES_MIN: u64 = 256 << 20;
/// It is also due after a day with changes, so that retention can remove old segments.
const BASE_AGE_MS_MAX: u64 = 24 * 3600 * 1000;
