//! Takes base backups when they are due, and checks that the archive still has what was written to it.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{bail, ensure};
use tokio::time::{Instant, sleep};

use super::{Loop, Session, TICK};
use crate::archive::Archive;
use crate::catalog::Catalog;
use crate::continuous::timeline::{RecoveryTarget, periods};
use crate::create::CreateArgs;
use crate::history::{History, Unreadable};
use crate::members::SourceMembers;

impl Session {
    pub(super) async fn keep_bases(&self) -> Infallible {
        let (mut surveyed, mut pause) = (Instant::now(), PAUSE_MIN);
        loop {
            if surveyed.elapsed() >= SURVEY_INTERVAL {
                surveyed = Instant::now();
                self.is_survey_due.set(true);
            }
            let checked = self.check().await;
            self.report_outcome(Loop::Bases, &checked);
            let has_problem = self.status().problem.is_some();
            // Looking for a missing directory costs no request, so it needs no backoff.
            pause = if has_problem && self.expect_directory().is_ok() {
                CHECK_INTERVAL.min(pause * 2)
            } else {
                PAUSE_MIN
            };
            let due = Instant::now() + CHECK_INTERVAL;
            sleep(pause).await;
            while Instant::now() < due && !self.is_survey_due.get() && !self.is_base_due() {
                base::next_tick(TICK).await;
            }
        }
    }

    async fn check(&self) -> anyhow::Result<()> {
        let options = &self.of.options;
        self.archive
            .replace(Some(Rc::new(Archive::open(&options.archive)?)));
        let archive = self.archive()?;
        let mut history = self.read_bases(&archive).await?;
        // A replay should need only the key that is in force.
        let has_other_key = self
            .bases
            .borrow()
            .last()
            .is_some_and(|base| base.key != archive.key());
        if self.is_base_due() || has_other_key {
            let source = SourceMembers::local(self.of.member.clone());
            let done = CreateArgs::of_base(options).run(&archive, &source).await?;
            let head = done.index.max(self.status().archived_index);
            archive.put_head(self.of.member.group, head).await?;
            tracing::info!(
                name = done.name,
                bytes = done.bytes,
                removed = done.removed_count,
                "took a base backup"
            );
            history = self.read_bases(&archive).await?;
        }
        if let Some(at) = self.position.get().filter(|_| self.is_survey_due.take()) {
            self.survey(&archive, at.archived).await?;
        }
        // While this group is idle, the archive alone does not show that it has outlived a drill.
        match history.entries().last().map(|newest| &newest.origin) {
            Some(Ok(origin)) if origin.group_id != self.of.member.group => bail!(
                "the archive's newest backup is of another group ({}), which a restore may choose: stop one of the two groups, \
                 and back up the other to this archive",
                origin.group_id
            ),
            _ => Ok(()),
        }
    }

    async fn read_bases(&self, archive: &Archive) -> anyhow::Result<History> {
        let history = Catalog::read(archive).await?.history();
        let bases = history.bases(self.of.member.group);
        if let Some(newest) = history.entries().last() {
            let is_encrypted = newest
                .origin
                .as_ref()
                .map_or_else(|why| *why == Unreadable::OtherKey, |origin| origin.key.is_some());
            ensure!(
                archive.key().is_some() || !is_encrypted,
                "the archive is encrypted: set continuousBackup.archive.keyFile"
            );
            ensure!(
                !self.of.is_restored_elsewhere || !bases.is_empty() || self.of.options.adopt_archive,
                "this group was not restored from this archive, so it may be a copy: give it its own archive, or set adoptArchive"
            );
        }
        if bases.is_empty() && self.status().from_unix_ms.is_some() {
            self.report_gap(0, "the archive has lost its base backups");
            self.report(|status| status.from_unix_ms = None);
        }
        if self.bases.replace(bases.clone()) != bases {
            self.since_base.take();
            self.is_survey_due.set(true);
        }
        Ok(history)
    }

    fn is_base_due(&self) -> bool {
        let (count, bytes) = self.since_base.get();
        self.bases.borrow().last().is_none_or(|base| {
            base.index < self.base_needed.get()
                || count >= SEGMENTS_MAX
                || bytes >= LOG_BYTES_MIN.max(2 * self.of.member.node.snapshot_bytes())
                || count > 1 && self.of.member.node.wall_ms().saturating_sub(base.unix_ms) >= BASE_AGE_MS_MAX
        })
    }

    /// Lists the timeline, and reports the period that reaches the index `archived`.
    async fn survey(&self, archive: &Archive, archived: u64) -> anyhow::Result<()> {
        let segments = archive.segments(self.of.member.group, 0).await?;
        let newest = self.newest_base().unwrap_or_default();
        let later = segments.iter().filter(|segment| segment.last > newest);
        self.since_base.set(later.fold((0, 0), |(count, bytes), segment| {
            (count + 1, bytes + segment.bytes)
        }));
        let periods = periods(&self.bases.borrow(), &segments);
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

/// How often the key file and the list of base backups are read again. That takes two requests.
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
