//! Reads who had access at the end of the archive. Unlike a restore it continues past damage, because a later segment may
//! revoke a token.

use std::collections::BTreeSet;

use anyhow::bail;
use futures::StreamExt;
use replication::same_lineage;
use uuid::Uuid;

use super::access::LatestAccess;
use super::recovery::Recovery;
use super::replay::Replayed;
use super::timeline::Start;
use crate::catalog::is_damage;
use crate::history::Unreadable;
use crate::names::BackupName;
use crate::note;

impl Recovery<'_> {
    /// The access at the end of the newest timeline, or of the newest in this `lineage`. If two timelines are alive, the
    /// `named` backup must be of one of them, and selects it.
    ///
    /// Warns of lost and damaged files. Fails on any error that a retry, another key or a newer version may cure.
    pub(crate) async fn latest_access(
        self,
        named: Option<&str>,
        lineage: Option<Uuid>,
    ) -> anyhow::Result<LatestAccess> {
        // A drill's credentials may be outdated.
        let chosen = match (self.archive.rival(self.history).await?, named) {
            (None, _) => None,
            (Some(rival), Some(_)) if rival.timelines.contains(&self.timeline_of(named)?) => {
                Some(self.timeline_of(named)?)
            }
            (Some(rival), _) => bail!(rival),
        };
        let is_wanted = |timeline| {
            chosen.is_none_or(|chosen| chosen == timeline)
                && lineage.is_none_or(|group| same_lineage(group, timeline))
        };
        let mut state = self.newest_intact_backup(&is_wanted).await?;
        let mut timelines = vec![(
            self.archive.head_of(self.history, state.timeline).await?,
            state.timeline,
        )];
        // A later timeline may have lost its backups, and still have its log.
        for other in &self.history.logged {
            let position = |name: &BackupName| {
                self.history
                    .entries()
                    .iter()
                    .position(|entry| entry.name == *name)
            };
            let is_later = match self.history.backups(*other).last() {
                Some(newest) => position(&newest.name) > position(&state.base),
                None => self.history.end_before(&state.base, *other).is_none(),
            };
            if is_later
                && *other != state.timeline
                && is_wanted(*other)
                && same_lineage(*other, state.timeline)
            {
                timelines.push((self.archive.head(*other).await?, *other));
            }
        }
        timelines[1..].sort_unstable();
        let mut first_lost = None;
        for (head, timeline) in timelines {
            first_lost = first_lost.or(self.apply_intact_segments(&mut state, timeline, head).await?);
        }
        if let Some(index) = first_lost {
            warn_of_loss(&format!("log entries from index:{index} on are lost or damaged"));
        }
        LatestAccess::of(&state.replay, state.unix_ms.max(state.replay.header().unix_ms))
    }

    /// The newest intact backup of the newest wanted timeline that has one.
    async fn newest_intact_backup(self, is_wanted: &dyn Fn(Uuid) -> bool) -> anyhow::Result<Replayed> {
        let mut tried = BTreeSet::new();
        for entry in self.history.entries().iter().rev() {
            let timeline = match self.history.start_of(entry) {
                Ok(start) if is_wanted(start.timeline) && tried.insert(start.timeline) => start.timeline,
                Ok(_) => continue,
                Err(Unreadable::Damaged(_)) => {
                    warn_of_loss(&format!("the backup {} is damaged", entry.name));
                    continue;
                }
                Err(why) => bail!("{}: {why}", entry.name),
            };
            for start in self.history.backups(timeline).iter().rev() {
                if self.has_better_start(start).await? {
                    continue;
                }
                match Replayed::open(self.archive, start, self.scratch).await {
                    Err(error) if is_damage(&error) => {
                        warn_of_loss(&format!("the backup {} is damaged", start.name))
                    }
                    opened => return opened,
                }
            }
        }
        bail!("all backups are damaged")
    }

    /// Whether the log continues after a backup on which it does not replay exactly, and after one on which it does.
    async fn has_better_start(self, start: &Start) -> anyhow::Result<bool> {
        let Some(exact) = self
            .history
            .starts(start.timeline)
            .pop()
            .filter(|_| !start.replays)
        else {
            return Ok(false);
        };
        let segments = self.archive.segments(start.timeline, exact.index).await?;
        let periods = super::timeline::periods(&[exact], &segments);
        Ok(periods.iter().any(|period| period.last_index > start.index))
    }

    /// Returns the first index that it had to skip.
    async fn apply_intact_segments(
        self,
        state: &mut Replayed,
        timeline: Uuid,
        head: u64,
    ) -> anyhow::Result<Option<u64>> {
        let names = self.archive.segments(timeline, state.index).await?;
        let end = names.iter().map(|name| name.last).fold(head, u64::max);
        let (mut reads, mut first_lost) = (self.archive.read_segments(timeline, names), None);
        while let Some((name, read)) = reads.next().await {
            let segment = match read {
                _ if name.last <= state.index => continue,
                Err(error) if is_damage(&error) => continue,
                read => read?,
            };
            if name.first > state.index + 1 {
                first_lost.get_or_insert(state.index + 1);
            }
            if let Some(secret) = &segment.secret {
                state.replay.add_secret(secret);
            }
            for entry in segment.entries.iter().filter(|entry| entry.index > state.index) {
                state.replay.apply(entry)?;
            }
            state.index = name.last;
        }
        Ok(first_lost.or((state.index < end).then_some(state.index + 1)))
    }
}

fn warn_of_loss(why: &str) {
    note(format_args!(
        "warning: {why}, so a change of credentials or rules may be missing: check them after the restore"
    ));
}
