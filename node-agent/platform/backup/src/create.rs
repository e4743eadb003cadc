//! Writes a new backup to an archive, and then applies retention.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use operator_api::admin::BackupDone;
use operator_api::config::{ArchiveConfig, ContinuousBackup, DEFAULT_KEEP_VARIABLE, SCHEDULE_VARIABLE};
use replication::{Backup, BackupHeader, successor_id};
use uuid::Uuid;

use super::archive::Archive;
use super::catalog::Catalog;
use super::chunks::{checked, drain, from_bytes, read_to_end};
use super::contents::{ContentDigest, STATE_BYTES_MAX, contents, verify_digest};
use super::history::{BackupOrigin, History, Retention};
use super::lock::Lock;
use super::members::{LogEnd, SourceMembers};
use super::names::{self, BackupName};
use super::succession::Succession;
use super::{note, prune};

/// The lowest default of `--keep-last`, which is that of the Debian package's timer.
const DEFAULT_KEEP_LAST_MIN: u32 = 14;

/// The schedule of a backup that has a retention, but no `--schedule`.
const DEFAULT_SCHEDULE: &str = "default";

/// The command-line options for a new backup in an archive.
#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// Name the backup. Retention never removes a named backup; only --remove does.
    #[arg(long = "backup", visible_alias = "name", value_name = "NAME", requires = "archive", value_parser = names::checked)]
    name: Option<String>,
    #[command(flatten)]
    keep: Retention,
    /// The schedule that the backup belongs to; by default `default` with a retention, and none without one. A retention
    /// removes only backups of its own schedule.
    #[arg(long, value_name = "NAME", env = SCHEDULE_VARIABLE, value_parser = names::checked)]
    schedule: Option<String>,
    /// Write into an archive that holds backups of another group. Retention never removes those; only --remove does.
    #[arg(long, requires = "archive")]
    adopt_archive: bool,
    /// Do not verify the TFTP files that the archive already has. This saves traffic, but does not detect corruption.
    #[arg(long, env = "QUORATE_TRUST_CONTENT", value_parser = clap::builder::BoolishValueParser::new())]
    trust_content: bool,
    /// The --keep-last that the operator or the timer passes if the user has stated none.
    #[arg(long, hide = true, env = DEFAULT_KEEP_VARIABLE)]
    default_keep_last: Option<u32>,
    /// Only for a base backup: for how many days its predecessors must reach back.
    #[arg(skip)]
    recoverable_days: Option<u32>,
}

impl CreateArgs {
    /// The options of a base backup.
    pub(super) fn of_base(options: &ContinuousBackup) -> Self {
        Self {
            name: Some(names::BASE.to_owned()),
            keep: Retention::default(),
            schedule: None,
            recoverable_days: Some(options.keep_days),
            adopt_archive: options.adopt_archive,
            trust_content: false,
            default_keep_last: None,
        }
    }

    /// Writes a backup to the archive, then removes the backups that retention has expired.
    pub(super) async fn run(&self, archive: &Archive, members: &SourceMembers) -> anyhow::Result<BackupDone> {
        if self.recoverable_days.is_none() && self.name.as_deref() == Some(names::BASE) {
            ensure!(
                archive.timelines().await?.0.is_empty(),
                "this archive's continuous backup uses the name {}: choose another",
                names::BASE
            );
        }
        let restored = members.restored_elsewhere(&archive.id).await;
        let admit = |catalog: &Catalog| match self.adopt_archive {
            true => Ok(()),
            false => admit(&catalog.history(), archive, members, restored),
        };
        // Check before locking, so that a refused group writes nothing to the archive.
        let mut catalog = Catalog::read(archive).await?;
        admit(&catalog)?;
        let write = async |lock: &Lock| {
            catalog.refresh(archive).await?;
            admit(&catalog)?;
            archive.keyring.record(&archive.storage).await?;
            let is_base = self.recoverable_days.is_some();
            let timeline = members
                .timeline
                .or_else(|| new_timeline(&catalog.history(), members));
            archive
                .take_turn(lock, &mut catalog, (members.group, timeline), is_base)
                .await?;
            let name = BackupName::new(members.now(), self.name.clone());
            let (header, bytes) = self.take(archive, lock, members, &name).await?;
            catalog.add(name.clone(), BackupOrigin::new(&header, archive.key()));
            catalog.save(archive).await;
            let expired = self.expired(&catalog.history(), members.group, &name);
            let failed = || format!("the backup {name} was taken, but retention failed");
            self.record_retention(archive, lock, &catalog.history(), (members.group, Some(&name)))
                .await
                .with_context(failed)?;
            prune::remove(archive, lock, &mut catalog, &expired)
                .await
                .with_context(failed)?;
            let history = catalog.history();
            let others = history
                .entries()
                .iter()
                .filter(|entry| !entry.is_of(members.group));
            if let others @ 1.. = others.count() {
                note(format_args!(
                    "retention skipped {others} backups that are unreadable or belong to other groups: see --list and --remove"
                ));
            }
            Ok(fit_report(BackupDone {
                name: name.to_string(),
                index: header.index,
                bytes,
                removed: expired.iter().map(BackupName::to_string).collect(),
                removed_count: expired.len(),
                oldest_kept: history.unnamed(members.group).min().map(BackupName::to_string),
            }))
        };
        archive.locked(write).await
    }

    fn retention(&self) -> Retention {
        Retention {
            keep_days: self.recoverable_days.or(self.keep.keep_days),
            ..self.keep
        }
    }

    fn schedule(&self) -> Option<&str> {
        let has_retention = self.keep != Retention::default();
        self.schedule
            .as_deref()
            .or_else(|| has_retention.then_some(DEFAULT_SCHEDULE))
    }

    /// The archive's succession, with the `new` backup in its schedule, and with this retention for the backups of `group`
    /// if a user has certainly stated it.
    pub(super) fn succession(
        &self,
        history: &History,
        (group, new): (Uuid, Option<&BackupName>),
    ) -> Succession {
        let (mut succession, keep) = (history.succession.clone(), self.retention());
        succession.forget_all_except(&history.entries().iter().map(|entry| &entry.name).collect());
        if let Some((schedule, new)) = self.schedule().zip(new.filter(|new| !new.is_given())) {
            succession.add_to(schedule, new);
        }
        // The group's configuration stores a missing option as its default.
        let default_days = ContinuousBackup::new(ArchiveConfig::default()).keep_days;
        let is_default = keep == Retention::default()
            || keep
                .keep_last
                .is_some_and(|last| Some(last) == self.default_keep_last);
        match self.recoverable_days {
            Some(days) if days != default_days => {
                succession.state((days > default_days).then_some(keep), history.bases_of(group));
            }
            None if !is_default => {
                let may_keep_more = keep.keep_last.is_none_or(|last| last > DEFAULT_KEEP_LAST_MIN);
                let taken = succession.taken_by(self.schedule());
                let own = history.unnamed(group).filter(|name| taken.contains(name));
                succession.state(may_keep_more.then_some(keep), own);
            }
            _ => {}
        }
        succession
    }

    /// Writes [`Self::succession`], if the archive has another.
    pub(super) async fn record_retention(
        &self,
        archive: &Archive,
        lock: &Lock,
        history: &History,
        (group, new): (Uuid, Option<&BackupName>),
    ) -> anyhow::Result<()> {
        let succession = self.succession(history, (group, new));
        if succession != history.succession {
            archive.put_succession(lock, &succession).await?;
        }
        Ok(())
    }

    /// The backups that expire after `group` took the backup `new`.
    pub(super) fn expired(&self, history: &History, group: Uuid, new: &BackupName) -> Vec<BackupName> {
        let succession = self.succession(history, (group, Some(new)));
        let taken = succession.taken_by(self.schedule());
        let expired = |keep: Retention| match self.recoverable_days.and(keep.keep_days) {
            Some(days) => history.expired_bases(days, group, new),
            None => history.expired((keep, &taken), group, new),
        };
        succession.expire(self.retention(), expired)
    }

    /// Writes the backup and reads it back. Returns its header, and its size with all content in bytes.
    async fn take(
        &self,
        archive: &Archive,
        lock: &Lock,
        members: &SourceMembers,
        name: &BackupName,
    ) -> anyhow::Result<(BackupHeader, u64)> {
        let taken = if !members.service.has_files() {
            let put = members.state(async |chunks, verified| {
                archive.put_backup(name, chunks).await?;
                verified.get()
            });
            put.await?
        } else {
            let (bytes, backup) = self.state_with_contents(archive, members).await?;
            let size = bytes.len() as u64 + contents(&backup)?.values().map(|one| one.bytes).sum::<u64>();
            // If the lock was lost, another writer may have pruned the new content as unused.
            lock.confirm().await?;
            archive.put_backup(name, from_bytes(bytes)).await?;
            (backup.header, size)
        };
        let read_back = async {
            let (_, chunks) = archive.backup(name).await?;
            anyhow::Ok(drain(checked(chunks, members.group).0).await?)
        };
        if let Err(error) = read_back.await {
            // Remove the unreadable backup. Otherwise a restore would choose it, because it is the newest.
            archive.remove_backup(lock, name).await.ok();
            return Err(error.context(format!("reading the new backup {name} back")));
        }
        lock.confirm().await?;
        Ok(taken)
    }

    /// Downloads a TFTP group's state, and stores all of its file content in the archive. Starts over if a file is
    /// replaced or removed before its content was read.
    async fn state_with_contents(
        &self,
        archive: &Archive,
        members: &SourceMembers,
    ) -> anyhow::Result<(Bytes, Backup)> {
        let there = &archive.contents(archive.key()).await?;
        let mut sound = match self.trust_content {
            true => there.clone(),
            false => BTreeSet::new(),
        };
        for _ in 0..ATTEMPTS_MAX {
            let state = members.state(async |chunks, _| Ok(read_to_end(chunks, STATE_BYTES_MAX).await?));
            let bytes = state.await?;
            let backup = Backup::decode(&bytes)?;
            let mut wanted = contents(&backup)?;
            wanted.retain(|hash, _| !sound.contains(hash));
            let stored = stream::iter(&wanted).map(|(hash, content)| async move {
                let stored = store(archive, members, *hash, there.contains(hash)).await;
                let stored = stored.with_context(|| format!("the file {}", content.path))?;
                anyhow::Ok(stored.then_some(*hash))
            });
            let stored: Vec<_> = stored
                .buffer_unordered(CONTENTS_AT_ONCE_MAX)
                .try_collect()
                .await?;
            if stored.iter().all(Option::is_some) {
                return Ok((bytes, backup));
            }
            sound.extend(stored.into_iter().flatten());
        }
        bail!("the group's files changed {ATTEMPTS_MAX} times during the backup: try again")
    }
}

/// Fails unless `members` may write to the archive without adopting it. `restored` is the last log index that they have
/// from a backup elsewhere.
fn admit(
    history: &History,
    archive: &Archive,
    members: &SourceMembers,
    restored: Option<u64>,
) -> anyhow::Result<()> {
    let place = archive.place();
    history.admit(members.group, place)?;
    history.expect_key(&Vec::from_iter(archive.keys().map(Some)), place)?;
    let original = restored.and_then(|index| history.ahead_of(members.group, index));
    ensure!(
        original.is_none_or(|newest| newest == members.group),
        "the archive {place} has later data than the backup that this group was restored from, so it may be a copy: use \
         another archive, or add --adopt-archive"
    );
    if let LogEnd::Applied(index) = members.end
        && let Some(later) = history.ahead_of(members.group, index)
    {
        ensure!(
            later == members.group,
            "a later group ({later}) has continued in the archive {place}, and this one has no leader: use another archive, or \
             add --adopt-archive"
        );
    }
    Ok(())
}

/// A new timeline if the group's log has gone back behind its newest backup, as after a revert of its disks. In an archive
/// with a log, continuous backup decides that by the log's hash.
fn new_timeline(history: &History, members: &SourceMembers) -> Option<Uuid> {
    let LogEnd::Committed(index) = members.end else {
        return None;
    };
    let has_gone_back = history.ahead_of(members.group, index) == Some(members.group);
    (has_gone_back && history.logged.is_empty()).then(|| successor_id(members.group))
}

impl Archive {
    /// Makes a timeline of `group` the archive's current one, before the group writes a backup. By default that is the
    /// group's newest timeline. The caller has refreshed `catalog` under `lock`.
    pub(super) async fn take_turn(
        &self,
        lock: &Lock,
        catalog: &mut Catalog,
        (group, timeline): (Uuid, Option<Uuid>),
        is_base: bool,
    ) -> anyhow::Result<()> {
        let history = catalog.history();
        let (mut next, known) = (
            history.succession.clone(),
            history.succession.timeline_of(group, None),
        );
        let timeline = timeline.unwrap_or(known);
        let names = Vec::from_iter(history.entries().iter().map(|entry| entry.name.clone()));
        let newest = history
            .entries()
            .last()
            .map_or(Some(known), |newest| history.timeline_of(newest));
        if timeline != known || newest != Some(timeline) || self.rival(&history).await?.is_some() {
            let mut ends = BTreeMap::new();
            for other in history.logged.iter().filter(|other| **other != timeline) {
                ends.insert(*other, self.end_of(&history, *other).await?);
            }
            next.begin((group, timeline), &names, ends);
        }
        if is_base && history.logged.is_empty() {
            next.named_by_users
                .extend(names.into_iter().filter(BackupName::is_base));
        }
        if next != history.succession {
            self.put_succession(lock, &next).await?;
            catalog.refresh(self).await?;
        }
        Ok(())
    }
}

/// Ensures that the archive has an intact copy of one file's content. Returns false if neither the archive nor any
/// member has that content.
async fn store(
    archive: &Archive,
    members: &SourceMembers,
    hash: ContentDigest,
    is_there: bool,
) -> anyhow::Result<bool> {
    if is_there {
        let verified = async {
            anyhow::Ok(drain(verify_digest(hash, archive.content(archive.key(), hash).await?)).await?)
        };
        match verified.await {
            Ok(()) => return Ok(true),
            Err(error) => note(format_args!(
                "a file's content in the archive failed verification, and is uploaded again: {error:#}"
            )),
        }
    }
    let put = async |chunks| archive.put_content(hash, verify_digest(hash, chunks)).await;
    members.content(hash, put).await
}

/// Truncates the list of removed backups so that the report fits a pod's termination message.
fn fit_report(mut done: BackupDone) -> BackupDone {
    done.removed.truncate(REMOVED_LISTED_MAX);
    done
}

/// Maximum number of removed backups that the report lists, so that it fits a pod's termination message (4,096 bytes).
/// 128 names of 23 bytes in JSON leave 1,152 bytes, and the other fields need at most 450. Longer, user-given names
/// never appear, because retention does not remove named backups.
const REMOVED_LISTED_MAX: usize = 128;

/// Maximum number of attempts while files keep changing.
const ATTEMPTS_MAX: usize = 5;

/// Maximum number of files that are verified or uploaded concurrently.
const CONTENTS_AT_ONCE_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_report_fits_a_termination_message() {
        let name = |given| BackupName::new(jiff::Timestamp::MAX, given).to_string();
        let done = fit_report(BackupDone {
            name: name(Some("n".repeat(253))),
            index: u64::MAX,
            bytes: u64::MAX,
            removed: vec![name(None); 1000],
            removed_count: usize::MAX,
            oldest_kept: Some(name(None)),
        });
        assert!(!done.removed.is_empty() && serde_json::to_vec(&done).unwrap().len() < 4096);
    }
}
