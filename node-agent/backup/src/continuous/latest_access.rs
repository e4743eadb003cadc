//! Reads who had access at the end of a timeline. Unlike a restore it continues past damage, because a later segment may
//! revoke a token.

use std::io::{self, ErrorKind};

use anyhow::{Context, bail};
use futures::StreamExt;
use replication::{BackupError, same_lineage};
use uuid::Uuid;

use super::access::LatestAccess;
use super::recovery::Recovery;
use super::replay::Replayed;
use crate::encryption::OpenError;
use crate::history::{ArchiveEntry, Unreadable};
use crate::note;

impl Recovery<'_> {
    /// The access at the end of the newest timeline whose group `is_wanted`. Warns of lost and damaged files. Fails on any
    /// error that a retry, another key or a newer version may cure.
    pub(crate) async fn latest_access(
        self,
        is_wanted: &dyn Fn(Uuid) -> bool,
    ) -> anyhow::Result<LatestAccess> {
        let read = async {
            let heads = self.archive.heads().await?;
            let mut state = self.newest_intact_backup(is_wanted).await?;
            let own = state.replay.header().group_id;
            // A later timeline may have lost its backups, and still have its log. A drill has greater indexes too,
            // but a newer backup of the original group has superseded it.
            let is_later = |group: Uuid, head: u64| {
                let newest = self.history.indexes(group).next_back();
                let is_superseded = newest.is_some_and(|(name, _)| *name < state.base);
                group != own
                    && is_wanted(group)
                    && same_lineage(group, own)
                    && head > state.index
                    && !is_superseded
            };
            let mut timelines = Vec::from_iter(
                heads
                    .iter()
                    .map(|(group, head)| (*head, *group))
                    .filter(|(head, group)| is_later(*group, *head)),
            );
            timelines.sort_unstable();
            timelines.insert(0, (heads.get(&own).copied().unwrap_or_default(), own));
            let mut first_lost = None;
            for (head, group) in timelines {
                first_lost = first_lost.or(self.apply_intact_segments(&mut state, group, head).await?);
            }
            if let Some(index) = first_lost {
                warn_of_loss(&format!("log entries from index:{index} on are lost or damaged"));
            }
            LatestAccess::of(&state.replay)
        };
        read.await.context(
            "the latest access rules cannot be read, so a revoked token could return: retry, or move a file that stays \
             unreadable out of the archive",
        )
    }

    async fn newest_intact_backup(self, is_wanted: &dyn Fn(Uuid) -> bool) -> anyhow::Result<Replayed> {
        for ArchiveEntry { name, origin } in self.history.entries().iter().rev() {
            match origin {
                Ok(origin) if !is_wanted(origin.group_id) => continue,
                Ok(_) => match Replayed::open(self.archive, name, self.scratch).await {
                    Err(error) if is_damage(&error) => {}
                    opened => return opened,
                },
                Err(Unreadable::Damaged(_)) => {}
                Err(why) => bail!("{name}: {why}"),
            }
            warn_of_loss(&format!("the backup {name} is damaged"));
        }
        bail!("all backups are damaged")
    }

    /// Returns the first index that it had to skip.
    async fn apply_intact_segments(
        self,
        state: &mut Replayed,
        group: Uuid,
        head: u64,
    ) -> anyhow::Result<Option<u64>> {
        let names = self.archive.segments(group, state.index).await?;
        let end = names.iter().map(|name| name.last).fold(head, u64::max);
        let (mut reads, mut first_lost) = (self.archive.read_segments(group, names), None);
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

/// Whether the file was read, and its bytes are wrong.
fn is_damage(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(BackupError::Damaged(_)))
        || matches!(error.downcast_ref(), Some(OpenError::CutOff | OpenError::Renamed))
        || matches!(
            error.downcast_ref().map(io::Error::kind),
            Some(ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
        )
}
