//! Chooses the timeline and the base backup for a moment, and refuses a moment that the archive cannot restore exactly.

use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use uuid::Uuid;

use super::dates::Dates;
use super::replay::{End, Replayed};
use super::timeline::{Base, Period, RecoveryTarget, periods, unix_ms};
use crate::archive::Archive;
use crate::history::{ArchiveEntry, History};
use crate::{note, services};

/// An archive that is read for a point-in-time recovery.
#[derive(Clone, Copy)]
pub(crate) struct Recovery<'a> {
    pub(crate) archive: &'a Archive,
    pub(crate) history: &'a History,
    /// Temporary files are named after this one.
    pub(crate) scratch: &'a Path,
}

impl Recovery<'_> {
    /// The state at `to`. `backup` names any backup of the wanted timeline.
    pub(crate) async fn state_at(self, to: RecoveryTarget, backup: Option<&str>) -> anyhow::Result<Replayed> {
        if to == RecoveryTarget::Latest {
            if backup.is_none() {
                self.has_later_log().await?;
            }
            return self.latest(self.group_of(backup)?).await;
        }
        let mut groups = self.timelines(backup)?;
        if let (RecoveryTarget::Time(wanted), [only]) = (to, &groups[..])
            && let Some(state) = self.base_dated_too_late(*only, wanted).await
        {
            return self.play(state, to, &[]).await;
        }
        if !matches!(to, RecoveryTarget::Revision(_)) {
            groups = vec![self.timeline_with(to, &groups).await?];
        }
        self.replay(
            &Vec::from_iter(groups.into_iter().flat_map(|group| self.history.bases(group))),
            to,
        )
        .await
    }

    /// The timeline of the named backup, or all timelines. Fails if there is none.
    pub(crate) fn timelines(self, backup: Option<&str>) -> anyhow::Result<Vec<Uuid>> {
        let (named, mut groups) = (self.group_of(backup), self.history.timelines());
        if backup.is_some() || groups.is_empty() {
            let named = named?;
            groups.retain(|group| *group == named);
        }
        ensure!(
            !groups.is_empty(),
            "the archive {} has no continuous backup of this group, so only its full backups can be restored",
            self.archive.place()
        );
        Ok(groups)
    }

    /// The group of the named backup, or of the newest.
    pub(crate) fn group_of(self, backup: Option<&str>) -> anyhow::Result<Uuid> {
        let matching = self
            .history
            .clone()
            .matching(backup, None, self.archive.place())?;
        let ArchiveEntry { name, origin } = matching.entries().last().context("there is no backup")?;
        Ok(origin
            .clone()
            .with_context(|| format!("the backup {name}"))?
            .group_id)
    }

    /// Whether the log continues after the newest backup. Fails if another timeline may have the latest state.
    pub(crate) async fn has_later_log(self) -> anyhow::Result<bool> {
        self.expect_no_fork().await?;
        let newest = match self.history.entries().last().map(|entry| &entry.origin) {
            // Fetching that backup names the cause.
            Some(Err(_)) => return Ok(false),
            newest => newest.and_then(|origin| origin.as_ref().ok()),
        };
        for (group, head) in self.archive.heads().await? {
            ensure!(
                self.history.indexes(group).next().is_some()
                    || newest.is_some_and(|origin| origin.index >= head),
                "the archive has lost the backups of the group {group}: name an earlier backup or moment, or give that \
                 timeline up by removing {} from the archive",
                super::heads::path(group)
            );
        }
        match newest {
            Some(origin) => Ok(self.end_of(origin.group_id, origin.index).await? > origin.index),
            None => Ok(false),
        }
    }

    /// Fails if another timeline has changed since the newest backup. One of the two groups may be a drill.
    pub(crate) async fn expect_no_fork(self) -> anyhow::Result<()> {
        let Some(ArchiveEntry {
            name: newest,
            origin: Ok(origin),
        }) = self.history.entries().last()
        else {
            return Ok(());
        };
        for group in self
            .history
            .timelines()
            .into_iter()
            .filter(|group| *group != origin.group_id)
        {
            let (name, index) = self
                .history
                .indexes(group)
                .next_back()
                .context("there is no backup")?;
            let segments = self.archive.segments(group, index).await?;
            let changed = segments
                .iter()
                .map(|segment| segment.unix_ms)
                .max()
                .unwrap_or_default();
            ensure!(
                changed <= unix_ms(newest.taken()),
                "several groups wrote to the archive: choose one by naming both a moment and its backup, {newest} (the newest) \
                 or {name} (whose group wrote until {})",
                RecoveryTarget::Time(changed)
            );
        }
        Ok(())
    }

    /// The last index that the timeline has had, if that is greater than `index`.
    async fn end_of(self, group: Uuid, index: u64) -> anyhow::Result<u64> {
        let head = self.archive.heads().await?.remove(&group);
        let segments = self.archive.segments(group, index).await?;
        Ok(segments
            .iter()
            .map(|name| name.last)
            .chain(head)
            .fold(index, u64::max))
    }

    async fn latest(self, group: Uuid) -> anyhow::Result<Replayed> {
        let (name, index) = self
            .history
            .indexes(group)
            .next_back()
            .context("there is no backup")?;
        let end = self.end_of(group, index).await?;
        if end == index {
            return Replayed::open(self.archive, name, self.scratch).await;
        }
        let state = self
            .replay(&self.history.bases(group), RecoveryTarget::Latest)
            .await?;
        let end = if state.index < end {
            End::Gap
        } else {
            End::Complete
        };
        expect_reached(&state, end, RecoveryTarget::Latest, &[]).map(|()| state)
    }

    async fn timeline_with(self, to: RecoveryTarget, groups: &[Uuid]) -> anyhow::Result<Uuid> {
        let (mut found, mut near) = (Vec::new(), Vec::new());
        for group in groups {
            let bases = self.history.bases(*group);
            let bases = &bases[bases.iter().rposition(|base| base.precedes(to)).unwrap_or(0)..];
            let periods = self.archive.periods(bases).await?;
            found.extend(
                periods
                    .iter()
                    .any(|period| period.contains(to))
                    .then(|| bases[0].clone()),
            );
            near.extend(periods.iter().filter_map(|period| period.nearest(to)));
        }
        match (&found[..], near.into_iter().min_by_key(|(_, distance)| *distance)) {
            ([only], _) => Ok(only.group),
            ([], Some((nearest, _))) => {
                bail!("{to} is outside the recoverable period: the nearest possible moment is {nearest}")
            }
            _ => bail!(
                "several groups wrote to the archive at {to}: choose one by also naming its backup, {}",
                Vec::from_iter(found.iter().map(|base| base.name.to_string())).join(" or ")
            ),
        }
    }

    /// The first base backup, if all are dated after `wanted`, but it is earlier by the clocks that were set back since.
    async fn base_dated_too_late(self, group: Uuid, wanted: u64) -> Option<Replayed> {
        let bases = self.history.bases(group);
        let first = bases
            .first()
            .filter(|_| bases.iter().all(|base| base.unix_ms > wanted))?;
        let mut state = Replayed::open(self.archive, &first.name, self.scratch)
            .await
            .ok()?;
        let dates = Dates::after(&state.replay, self.archive).await.ok()?;
        state.unix_ms = state.unix_ms.saturating_add_signed(dates.step_ms());
        state.dates = Some(dates.by_newest());
        (state.unix_ms <= wanted).then_some(state)
    }

    async fn play(self, mut state: Replayed, to: RecoveryTarget, bases: &[Base]) -> anyhow::Result<Replayed> {
        let lost_before = services::unreadable_passwords(&state.replay)?;
        let end = state.play_to(self.archive, to).await?;
        expect_reached(&state, end, to, bases)?;
        state.expect_readable(lost_before).map(|()| state)
    }

    /// Replays from the newest of `bases` that can be read and is not past `to`.
    async fn replay(self, bases: &[Base], to: RecoveryTarget) -> anyhow::Result<Replayed> {
        let (mut unreadable, mut nearest) = (None, None);
        for base in bases.iter().rev().filter(|base| base.precedes(to)) {
            let mut state = match Replayed::open(self.archive, &base.name, self.scratch).await {
                Ok(state) => state,
                Err(error) => {
                    unreadable.get_or_insert(error);
                    continue;
                }
            };
            if let RecoveryTarget::Time(wanted) = to {
                let dates = Dates::after(&state.replay, self.archive).await?;
                // If the clocks were behind, the backup is later than its date.
                let may_be_later = state.unix_ms.saturating_add_signed(dates.step_ms()) > wanted;
                if may_be_later
                    && bases
                        .iter()
                        .any(|other| other.index < base.index && other.precedes(to))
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
                    nearest = Some(RecoveryTarget::Revision(first))
                }
                (RecoveryTarget::Time(wanted), _) if state.unix_ms > wanted => {
                    nearest = Some(RecoveryTarget::Time(state.unix_ms))
                }
                _ => {
                    if let Some(error) = unreadable {
                        note(format_args!(
                            "replaying from an earlier base backup, after an error in {error:#}"
                        ));
                    }
                    return self.play(state, to, bases).await;
                }
            }
        }
        Err(unreadable.unwrap_or_else(|| match nearest {
            Some(nearest) => {
                anyhow!("{to} is outside the recoverable period: the nearest possible moment is {nearest}")
            }
            None => anyhow!(
                "the archive has a log, but lacks its base backup: name a full backup to restore that alone"
            ),
        }))
    }
}

impl Archive {
    /// The recoverable periods that start at these consecutive base backups of one group.
    pub(crate) async fn periods(&self, bases: &[Base]) -> anyhow::Result<Vec<Period>> {
        match bases.first() {
            Some(first) => Ok(periods(bases, &self.segments(first.group, first.index).await?)),
            None => Ok(Vec::new()),
        }
    }
}

/// Fails unless the replay has reached exactly `to`.
fn expect_reached(state: &Replayed, end: End, to: RecoveryTarget, bases: &[Base]) -> anyhow::Result<()> {
    let (passed, later): (Vec<_>, Vec<_>) = bases.iter().partition(|base| base.index <= state.index);
    let revision = state.replay.revision().unwrap_or_default();
    let is_reached = match (to, &end) {
        (RecoveryTarget::Revision(wanted), _) => revision == wanted,
        (_, End::Stopped) => true,
        (RecoveryTarget::Latest, end) => matches!(end, End::Complete),
        (RecoveryTarget::Index(wanted), _) => state.index >= wanted,
        (RecoveryTarget::Time(wanted), _) => {
            state.unix_ms >= wanted || passed.iter().any(|base| base.unix_ms >= wanted)
        }
    };
    let why = match (end, to) {
        _ if is_reached => return Ok(()),
        (_, RecoveryTarget::Revision(wanted)) if revision > wanted => {
            "it lies within one atomic change".to_owned()
        }
        (End::Unreadable(error), _) => format!("{error:#}"),
        (End::Gap, _) => format!("the archive lacks log entry {}", state.index + 1),
        (End::Complete | End::Stopped, _) => "the archived log ends before it".to_owned(),
    };
    if let RecoveryTarget::Revision(_) = to {
        bail!("{to} cannot be restored: {why}; the nearest possible moment is revision:{revision}");
    }
    let again = later
        .first()
        .map(|base| format!(", and the next one is {}", RecoveryTarget::Time(base.unix_ms)));
    bail!(
        "{to} cannot be restored: {why}; the nearest possible moment is {} (index:{}){}",
        RecoveryTarget::Time(state.unix_ms),
        state.index,
        again.unwrap_or_default()
    )
}
