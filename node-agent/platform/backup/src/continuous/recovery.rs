//! Resolves a selection to a full backup and a replay, and refuses a state that the archive cannot restore exactly.

use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use uuid::Uuid;

use super::dates::Dates;
use super::replay::{End, Replayed};
use super::timeline::{Period, RecoveryTarget, Start, periods, unix_ms};
use crate::archive::Archive;
use crate::history::History;
use crate::legacy;
use crate::names::BackupName;
use crate::note;
use crate::selection::Selection;

/// An archive that is read for a restore.
#[derive(Clone, Copy)]
pub(crate) struct Recovery<'a> {
    pub(crate) archive: &'a Archive,
    pub(crate) history: &'a History,
    /// Temporary files are named after this one.
    pub(crate) scratch: &'a Path,
}

/// A timeline that has grown since another took over the archive. One of the two groups may be a drill.
#[derive(Debug, thiserror::Error)]
#[error(
    "several groups wrote to the archive: choose one by naming both a moment and its backup, {newest} (the newest) or {other} \
     (whose group wrote until {until}); or stop one group, and back up the other to this archive"
)]
pub(crate) struct Rival {
    pub(super) timelines: [Uuid; 2],
    newest: BackupName,
    other: BackupName,
    until: RecoveryTarget,
}

impl Recovery<'_> {
    /// The selected state. Every selector takes this way.
    pub(crate) async fn state(self, selection: &Selection) -> anyhow::Result<Replayed> {
        let (name, before) = (selection.name(), selection.before()?);
        ensure!(
            selection.to.is_none() || before.is_none(),
            "`before` selects a full backup, and cannot be combined with a moment to restore"
        );
        let matching = self
            .history
            .clone()
            .matching(name, before, self.archive.place())?;
        match selection.target() {
            None => {
                matching.expect_one_choice()?;
                Replayed::open(self.archive, &newest_of(&matching)?, self.scratch).await
            }
            Some(RecoveryTarget::Latest) => {
                matching.expect_one_choice()?;
                if name.is_none() {
                    self.expect_one_current().await?;
                }
                self.latest(newest_of(&matching)?.timeline).await
            }
            Some(to) => self.moment(to, self.timelines(name)?).await,
        }
    }

    /// The timeline of the named backup, or all timelines. Fails if there is none with a log.
    pub(crate) fn timelines(self, backup: Option<&str>) -> anyhow::Result<Vec<Uuid>> {
        let (named, mut timelines) = (self.timeline_of(backup), self.history.timelines());
        if backup.is_some() || timelines.is_empty() {
            let named = named?;
            timelines.retain(|timeline| *timeline == named);
        }
        ensure!(
            !timelines.is_empty(),
            "the archive {} has no continuous backup of this group, so only its full backups can be restored",
            self.archive.place()
        );
        Ok(timelines)
    }

    /// The timeline of the named backup, or of the newest.
    pub(crate) fn timeline_of(self, backup: Option<&str>) -> anyhow::Result<Uuid> {
        let matching = self
            .history
            .clone()
            .matching(backup, None, self.archive.place())?;
        Ok(newest_of(&matching)?.timeline)
    }

    /// Fails if another timeline than that of the newest backup may have the latest state.
    pub(crate) async fn expect_one_current(self) -> anyhow::Result<()> {
        match self.archive.rival(self.history).await? {
            Some(rival) => Err(rival.into()),
            None => self.expect_no_lost_timeline().await,
        }
    }

    /// Fails if a timeline has a head and no backup, unless it is older than the newest backup.
    pub(crate) async fn expect_no_lost_timeline(self) -> anyhow::Result<()> {
        let newest = self.history.entries().last().map(|_| newest_of(self.history));
        let newest = newest.transpose()?;
        for timeline in &self.history.logged {
            if self.history.backups(*timeline).is_empty() {
                let head = self.archive.head(*timeline).await?;
                let is_superseded = |newest: &Start| {
                    // Without a recorded turn, a restored group has greater indexes than the groups before it.
                    self.history.end_before(&newest.name, *timeline).is_some()
                        || newest.index >= head && !self.history.succession.has_begun(*timeline)
                };
                ensure!(
                    newest.as_ref().is_some_and(is_superseded),
                    "the archive has lost the backups of the timeline {timeline}: name an earlier backup or moment, or \
                     give that timeline up by removing {} from the archive",
                    super::heads::path(*timeline)
                );
            }
        }
        Ok(())
    }

    async fn latest(self, timeline: Uuid) -> anyhow::Result<Replayed> {
        let end = self.archive.end_of(self.history, timeline).await?;
        let mut starts = self.history.backups(timeline);
        starts.retain(|start| start.replays || start.index == end);
        self.replay(&starts, RecoveryTarget::Latest, end).await
    }

    async fn moment(self, to: RecoveryTarget, mut timelines: Vec<Uuid>) -> anyhow::Result<Replayed> {
        if let (RecoveryTarget::Time(wanted), [only]) = (to, &timelines[..])
            && let Some(mut state) = self.start_dated_too_late(*only, wanted).await
        {
            let end = self.play(&mut state, to).await?;
            return expect_reached(&state, end, to, &[]).map(|()| state);
        }
        if !matches!(to, RecoveryTarget::Revision(_)) {
            timelines = vec![self.timeline_with(to, &timelines).await?];
        }
        let starts = timelines.into_iter().flat_map(|one| self.history.starts(one));
        self.replay(&Vec::from_iter(starts), to, 0).await
    }

    async fn timeline_with(self, to: RecoveryTarget, timelines: &[Uuid]) -> anyhow::Result<Uuid> {
        let (mut found, mut near) = (Vec::new(), Vec::new());
        for timeline in timelines {
            let starts = self.history.starts(*timeline);
            let first = starts
                .iter()
                .rposition(|start| start.is_base && start.precedes(to));
            let starts = &starts[first.unwrap_or(0)..];
            let periods = self.archive.periods(starts).await?;
            if periods.iter().any(|period| period.contains(to)) {
                found.extend(starts.first().cloned());
            }
            near.extend(periods.iter().filter_map(|period| period.nearest(to)));
        }
        match (&found[..], near.into_iter().min_by_key(|(_, distance)| *distance)) {
            ([only], _) => Ok(only.timeline),
            ([], Some((nearest, _))) => {
                bail!("{to} is outside the recoverable period: the nearest possible moment is {nearest}")
            }
            ([], None) => bail!(NO_START),
            _ => bail!(
                "several groups or timelines have {to}: choose one by also naming its backup, {}",
                Vec::from_iter(found.iter().map(|start| start.name.to_string())).join(" or ")
            ),
        }
    }

    /// The first base backup, if all are dated after `wanted`, but it is earlier by the clocks that were set back since.
    async fn start_dated_too_late(self, timeline: Uuid, wanted: u64) -> Option<Replayed> {
        let bases = self.history.bases(timeline);
        let first = bases
            .first()
            .filter(|_| bases.iter().all(|base| base.unix_ms > wanted))?;
        let mut state = Replayed::open(self.archive, first, self.scratch).await.ok()?;
        let dates = Dates::after(&state.replay, timeline, self.archive).await.ok()?;
        state.unix_ms = state.unix_ms.saturating_add_signed(dates.step_ms());
        state.dates = Some(dates.by_newest());
        (state.unix_ms <= wanted).then_some(state)
    }

    async fn play(self, state: &mut Replayed, to: RecoveryTarget) -> anyhow::Result<End> {
        let lost_before = super::access::unreadable_passwords(&state.replay)?;
        let end = state.play_to(self.archive, to).await?;
        state.expect_readable(lost_before).map(|()| end)
    }

    /// Replays from the newest of `starts` that can be read and is not past `to`. The state must reach the index `least`.
    async fn replay(self, starts: &[Start], to: RecoveryTarget, least: u64) -> anyhow::Result<Replayed> {
        let (mut unreadable, mut nearest) = (None, None);
        for start in starts.iter().rev().filter(|start| start.precedes(to)) {
            let mut state = match Replayed::open(self.archive, start, self.scratch).await {
                Ok(state) => state,
                Err(error) => {
                    unreadable.get_or_insert(error);
                    continue;
                }
            };
            if let RecoveryTarget::Time(wanted) = to {
                let dates = Dates::after(&state.replay, start.timeline, self.archive).await?;
                // If the clocks were behind, the backup is later than its date.
                // Any machine's clock may name a full backup, whose header dates only its last command.
                let config = state.replay.config().newest().filter(|_| !start.is_base);
                let date = state.unix_ms.max(config.map_or(0, |newest| newest.unix_ms));
                let may_be_later = date.saturating_add_signed(dates.step_ms()) > wanted;
                if may_be_later
                    && starts
                        .iter()
                        .any(|other| other.index < start.index && other.precedes(to))
                {
                    continue;
                }
                state.dates = Some(dates);
            }
            match (to, state.replay.revision()) {
                (RecoveryTarget::Revision(_), None) => {
                    bail!("only a key-value store has revisions: name a time or index:N")
                }
                (RecoveryTarget::Revision(wanted), Some(first)) if first > wanted => {
                    nearest = Some(RecoveryTarget::Revision(first));
                    continue;
                }
                (RecoveryTarget::Time(wanted), _) if state.unix_ms > wanted => {
                    nearest = Some(RecoveryTarget::Time(state.unix_ms));
                    continue;
                }
                _ => {}
            }
            let end = match self.play(&mut state, to).await? {
                End::Complete if !self.has_all(&state, starts, least).await => End::Gap,
                end => end,
            };
            return match (expect_reached(&state, end, to, starts), unreadable) {
                (reached, None) => reached.map(|()| state),
                (Err(why), Some(error)) => Err(error.context(why)),
                (Ok(()), Some(error)) => {
                    note(format_args!(
                        "replayed from an earlier backup, after an error in {error:#}"
                    ));
                    Ok(state)
                }
            };
        }
        Err(unreadable.unwrap_or_else(|| match nearest {
            Some(nearest) => {
                anyhow!("{to} is outside the recoverable period: the nearest possible moment is {nearest}")
            }
            None => anyhow!(NO_START),
        }))
    }

    /// Whether `state` has every change up to `index`. An idle group's backup is ahead of its log by entries that change
    /// nothing, and then has the same hash.
    async fn has_all(self, state: &Replayed, starts: &[Start], index: u64) -> bool {
        let hash = state.replay.log_hash();
        match starts.iter().rfind(|start| start.index == index) {
            _ if state.index >= index => true,
            Some(newest) if hash.has_begun() => {
                let point = self.archive.point_of(&newest.name).await;
                point.is_ok_and(|point| point.hash == hash)
            }
            _ => false,
        }
    }
}

const NO_START: &str =
    "the archive has a log, but lacks its base backup: name a full backup to restore that alone";

fn newest_of(history: &History) -> anyhow::Result<Start> {
    let newest = history.entries().last().context("there is no backup")?;
    history
        .start_of(newest)
        .with_context(|| format!("the backup {}", newest.name))
}

impl Archive {
    /// The recoverable periods that start at these consecutive backups of one timeline.
    pub(crate) async fn periods(&self, starts: &[Start]) -> anyhow::Result<Vec<Period>> {
        match starts.first() {
            Some(first) => Ok(periods(
                starts,
                &self.segments(first.timeline, first.index).await?,
            )),
            None => Ok(Vec::new()),
        }
    }

    /// The head of any timeline; 0 if it has none.
    pub(super) async fn head_of(&self, history: &History, timeline: Uuid) -> anyhow::Result<u64> {
        match history.logged.contains(&timeline) {
            true => self.head(timeline).await,
            false => Ok(0),
        }
    }

    /// The last log index that a timeline has had, in a backup or a segment.
    pub(crate) async fn end_of(&self, history: &History, timeline: Uuid) -> anyhow::Result<u64> {
        let newest = history.backups(timeline).last().map_or(0, |newest| newest.index);
        let known = newest.max(self.head_of(history, timeline).await?);
        let later = self.segments(timeline, known).await?;
        Ok(later.iter().map(|name| name.last).fold(known, u64::max))
    }

    /// Finds a timeline that is alive beside that of the newest backup.
    pub(crate) async fn rival(&self, history: &History) -> anyhow::Result<Option<Rival>> {
        let Ok(newest) = newest_of(history) else {
            return Ok(None);
        };
        for timeline in history
            .timelines()
            .into_iter()
            .filter(|one| *one != newest.timeline)
        {
            let other = history.backups(timeline).pop().context("there is no backup")?;
            let end = history.end_before(&newest.name, timeline);
            let later = self.segments(timeline, end.unwrap_or(other.index)).await?;
            let until = later.iter().map(|segment| segment.unix_ms).max();
            if let Some(until) =
                until.filter(|until| end.is_some() || legacy::outlives(*until, unix_ms(newest.name.taken())))
            {
                return Ok(Some(Rival {
                    timelines: [newest.timeline, timeline],
                    newest: newest.name,
                    other: other.name,
                    until: RecoveryTarget::Time(until),
                }));
            }
        }
        Ok(None)
    }
}

/// Fails unless the replay has reached exactly `to`.
fn expect_reached(state: &Replayed, end: End, to: RecoveryTarget, starts: &[Start]) -> anyhow::Result<()> {
    let own = starts.iter().filter(|start| start.timeline == state.timeline);
    let (passed, later): (Vec<_>, Vec<_>) = own.partition(|start| start.index <= state.index);
    let revision = state.replay.revision().unwrap_or_default();
    let is_reached = match (to, &end) {
        (RecoveryTarget::Revision(wanted), _) => revision == wanted,
        (_, End::Stopped) => true,
        (RecoveryTarget::Latest, end) => matches!(end, End::Complete),
        (RecoveryTarget::Index(wanted), _) => state.index >= wanted,
        (RecoveryTarget::Time(wanted), _) => {
            state.unix_ms >= wanted
                || passed
                    .iter()
                    .any(|start| start.is_base && start.unix_ms >= wanted)
        }
    };
    let why = match (end, to) {
        _ if is_reached => return Ok(()),
        (_, RecoveryTarget::Revision(wanted)) if revision > wanted => {
            "it lies within one atomic change".to_owned()
        }
        (End::Unreadable(error), _) => format!("{error:#}"),
        (End::Gap, _) => format!("the archive lacks log entry {}", state.index + 1),
        (End::Diverged, _) => format!(
            "the log after index:{} belongs to another history of the group than {}",
            state.index, state.base
        ),
        (End::Complete | End::Stopped, _) => "the archived log ends before it".to_owned(),
    };
    if let RecoveryTarget::Revision(_) = to {
        bail!("{to} cannot be restored: {why}; the nearest possible moment is revision:{revision}");
    }
    let again = later
        .first()
        .map(|start| format!(", and the next one is {}", RecoveryTarget::Time(start.unix_ms)));
    bail!(
        "{to} cannot be restored: {why}; the nearest possible moment is {} (index:{}){}",
        RecoveryTarget::Time(state.unix_ms),
        state.index,
        again.unwrap_or_default()
    )
}
