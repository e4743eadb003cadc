//! Downloads a backup from an archive, for a restore. Readers take no lock.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use base::atomic::{Fsync, StagedFile};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use operator_api::config::ArchivedBackup;
use replication::{Backup, same_lineage};

use super::archive::{Archive, CONTENT, KeyId};
use super::catalog::Catalog;
use super::chunks::{checked, drain, stream_of};
use super::contents::{Content, ContentDigest, contents, verify_digest, verify_file};
use super::continuous::access::carry_over;
use super::continuous::recovery::Recovery;
use super::continuous::timeline::RecoveryTarget;
use super::names::BackupName;
use super::services::replayed_contents;
use super::{disk, note};

/// What a backup is fetched for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A group is restored from the backup.
    Restore,
    /// A temporary group is restored from the backup, as a test.
    Trial,
    /// The backup is only verified, so file content is not stored.
    Check,
}

/// Downloads a backup to `file`, and the content of TFTP files to the folder [`CONTENT`] next to it. Everything is
/// verified, and `file` appears last. Returns the backup's name; `None` if it is optional and the archive is empty.
pub async fn fetch(from: &ArchivedBackup, file: &Path, purpose: Purpose) -> anyhow::Result<Option<String>> {
    fetch_moment(from, None, file, purpose).await
}

/// Like [`fetch`], and replays the archived log up to `to`. Without `to` it replays all of the log, unless `from` selects
/// a backup. Fails, naming the nearest possible moment, if the archive cannot restore exactly that one.
pub async fn fetch_moment(
    from: &ArchivedBackup,
    to: Option<RecoveryTarget>,
    file: &Path,
    purpose: Purpose,
) -> anyhow::Result<Option<String>> {
    let (from, file, runtime) = (from.clone(), file.to_owned(), tokio::runtime::Handle::current());
    // A replay computes for seconds without a pause.
    base::blocking(move || runtime.block_on(select_and_fetch(&from, to, &file, purpose))).await?
}

async fn select_and_fetch(
    from: &ArchivedBackup,
    to: Option<RecoveryTarget>,
    file: &Path,
    purpose: Purpose,
) -> anyhow::Result<Option<String>> {
    let (archive, named) = (&Archive::open(&from.archive)?, from.name.as_deref());
    let before = from.before.as_deref().map(time).transpose()?;
    ensure!(
        to.is_none() || before.is_none(),
        "`before` selects a full backup, and cannot be combined with a moment to restore"
    );
    let history = &Catalog::read(archive).await?.history();
    let is_newest = to.is_none_or(|to| to == RecoveryTarget::Latest);
    let recovery = Recovery {
        archive,
        history,
        scratch: file,
    };
    if from.optional && is_newest && history.entries().is_empty() {
        return recovery.has_later_log().await.map(|_| None);
    }
    let matching = history.clone().matching(named, before, archive.place())?;
    match matching.expect_one_choice() {
        _ if !is_newest => {}
        Err(doubt) if purpose != Purpose::Restore => note(format_args!(
            "a real restore would refuse to choose this backup: {doubt}"
        )),
        chosen => chosen?,
    }
    if before.is_some() && !history.timelines().is_empty() {
        note(format_args!(
            "`before` selects a full backup alone; `to` also replays the archived log"
        ));
    }
    let is_default = named.is_none() && before.is_none();
    if purpose == Purpose::Trial
        && is_default
        && is_newest
        && let Some(group) = recovery
            .group_of(None)
            .ok()
            .filter(|group| history.timelines().contains(group))
    {
        note(format_args!("{}", recovery.verify(group).await?));
    }
    let staged = StagedFile::at(file.with_added_extension("fetched"));
    disk::remove_partials_of(staged.path());
    let name = if to.is_some() || is_default && recovery.has_later_log().await? {
        replay(
            recovery,
            to.unwrap_or(RecoveryTarget::Latest),
            named,
            staged.path(),
            purpose,
        )
        .await?
    } else {
        let name = matching.newest()?;
        download(archive, name, staged.path(), purpose)
            .await
            .with_context(|| format!("fetching the backup {name}"))?;
        name.to_string()
    };
    staged
        .commit(file, Fsync::IfSupported)
        .with_context(|| format!("writing {}", file.display()))?;
    Ok(Some(name))
}

/// Writes the state at `to` as a backup file, and says how its credentials differ from the latest ones.
async fn replay(
    recovery: Recovery<'_>,
    to: RecoveryTarget,
    named: Option<&str>,
    file: &Path,
    purpose: Purpose,
) -> anyhow::Result<String> {
    let chosen = named.map(|name| recovery.group_of(Some(name))).transpose()?;
    if chosen.is_none() && to != RecoveryTarget::Latest {
        // A drill's access rules may be outdated.
        recovery.expect_no_fork().await?;
    }
    // The latest state comes first, so that only one state is in memory at a time.
    let latest = match to {
        RecoveryTarget::Latest => None,
        _ => Some(
            recovery
                .latest_access(&|group| chosen.is_none_or(|chosen| chosen == group))
                .await,
        ),
    };
    let mut state = recovery.state_at(to, named).await?;
    if let Some(mut latest) = latest.transpose()? {
        let restored = state.replay.header().group_id;
        // Another group may have adopted the archive.
        if !same_lineage(latest.group, restored) {
            latest = recovery
                .latest_access(&|group| same_lineage(group, restored))
                .await?;
        }
        for line in carry_over(&latest, &mut state.replay)? {
            note(format_args!("{line}"));
        }
    }
    let wanted = replayed_contents(&state.replay);
    let beside = content_dir(file, purpose, &wanted)?;
    state
        .fetch_contents(recovery.archive, wanted, beside.as_deref())
        .await?;
    let (chunks, _) = checked(
        stream_of(state.replay.to_backup()?),
        state.replay.header().group_id,
    );
    disk::write_file(file, chunks)
        .await
        .with_context(|| format!("writing {}", file.display()))?;
    let reached = if to == RecoveryTarget::Latest {
        RecoveryTarget::Time(state.unix_ms)
    } else {
        to
    };
    Ok(format!("{}, and the log up to {reached}", state.base))
}

/// Removes what [`fetch`] wrote. A [`CONTENT`] folder that existed before the fetch is kept, because it may belong to a
/// member or an archive.
#[expect(clippy::disallowed_methods, reason = "the archive has the originals")]
pub fn discard(file: &Path) {
    std::fs::remove_file(file).ok();
    let beside = file.with_file_name(CONTENT);
    if beside.join(OWN_FOLDER).exists() {
        std::fs::remove_dir_all(beside).ok();
    }
}

async fn download(archive: &Archive, name: &BackupName, file: &Path, purpose: Purpose) -> anyhow::Result<()> {
    let (key, chunks) = archive.backup(name).await?;
    let written = disk::write_file(file, chunks).await;
    written.with_context(|| format!("copying it to {}", file.display()))?;
    let wanted = contents(&Backup::read(file)?)?;
    let beside = content_dir(file, purpose, &wanted)?;
    archive.fetch_contents(key, wanted, beside.as_deref()).await
}

/// Creates the folder for file content beside `file`, if any is to be stored.
fn content_dir(
    file: &Path,
    purpose: Purpose,
    wanted: &BTreeMap<ContentDigest, Content>,
) -> anyhow::Result<Option<PathBuf>> {
    let beside = (purpose != Purpose::Check && !wanted.is_empty()).then(|| file.with_file_name(CONTENT));
    if let Some(dir) = &beside {
        prepare(dir).with_context(|| format!("creating {}", dir.display()))?;
    }
    Ok(beside)
}

impl Archive {
    /// Verifies the file content of a full backup, and stores it in `dir` if given.
    pub(super) async fn fetch_contents(
        &self,
        key: KeyId,
        wanted: BTreeMap<ContentDigest, Content>,
        dir: Option<&Path>,
    ) -> anyhow::Result<()> {
        stream::iter(wanted)
            .map(|(hash, content)| async move {
                let fetched = fetch_content(self, key, hash, dir).await;
                fetched.with_context(|| format!("its file {}", content.path))
            })
            .buffer_unordered(CONTENTS_AT_ONCE_MAX)
            .try_collect()
            .await
    }
}

fn prepare(dir: &Path) -> std::io::Result<()> {
    if !dir.exists() {
        std::fs::create_dir(dir)?;
        std::fs::write(dir.join(OWN_FOLDER), "")?;
    } else if dir.join(OWN_FOLDER).exists() {
        disk::remove_partials(dir, |_| true);
    }
    Ok(())
}

/// Verifies file content, and stores it in `dir` if given. Content that an earlier attempt stored is not downloaded
/// again.
async fn fetch_content(
    archive: &Archive,
    key: KeyId,
    hash: ContentDigest,
    dir: Option<&Path>,
) -> anyhow::Result<()> {
    let Some(file) = dir.map(|dir| dir.join(hash.to_string())) else {
        return Ok(drain(verify_digest(hash, archive.content(key, hash).await?)).await?);
    };
    if verify_file(hash, &file).await.is_ok() {
        return Ok(());
    }
    let written = disk::write_file(&file, verify_digest(hash, archive.content(key, hash).await?)).await;
    written.with_context(|| format!("copying it to {}", file.display()))
}

pub(super) fn time(text: &str) -> anyhow::Result<Timestamp> {
    parse::time(text, None).map_err(|why| anyhow!(why))
}

/// Marker file in a [`CONTENT`] folder that [`fetch`] created, and that [`discard`] may therefore remove.
const OWN_FOLDER: &str = ".fetched";

/// Maximum number of files that are downloaded concurrently.
const CONTENTS_AT_ONCE_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_content_folder_that_was_created_here_is_discarded() {
        for existed in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let content = dir.path().join(CONTENT);
            if existed {
                std::fs::create_dir(&content).unwrap();
            }
            prepare(&content).unwrap();
            discard(&dir.path().join("backup"));
            assert_eq!(content.exists(), existed);
        }
    }
}
