//! The one pipeline of every restore from an archive. Readers take no lock.
//!
//! 1. Select a full backup, and replay the log on it (`continuous/recovery.rs`). A full backup alone is a replay of nothing.
//! 2. Give that state the archive's latest credentials (`continuous/access.rs`).
//! 3. Verify the content of its files.
//! 4. Write it as a backup file.
//!
//! A check, a trial, `local`, machines and pods differ only in what they do with that file. Copying a prefix (`part.rs`)
//! ends after the first step.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use base::atomic::Fsync;
use futures::{StreamExt, TryStreamExt, stream};
use operator_api::config::ArchiveConfig;
use replication::same_lineage;

use super::archive::{Archive, CONTENT, KeyId};
use super::chunks::{checked, drain, stream_of};
use super::contents::replayed_contents;
use super::contents::{Content, ContentDigest, verify_digest, verify_file};
use super::continuous::access::{carry_over, differences};
use super::continuous::recovery::Recovery;
use super::continuous::replay::Replayed;
use super::history::History;
use super::selection::Selection;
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

impl Selection {
    /// Writes the selected state to `file`, and the content of TFTP files to the folder [`CONTENT`] next to it. Everything
    /// is verified, and `file` appears last. Returns what was read, in words; `None` if the backup is optional and the
    /// archive is empty.
    ///
    /// # Errors
    /// When the archive cannot restore exactly that state. The message names the nearest possible moment.
    pub async fn fetch(&self, file: &Path, purpose: Purpose) -> anyhow::Result<Option<String>> {
        let (selection, file, runtime) = (self.clone(), file.to_owned(), tokio::runtime::Handle::current());
        // A replay computes for seconds without a pause.
        base::blocking(move || runtime.block_on(run(&selection, &file, purpose))).await?
    }
}

async fn run(selection: &Selection, file: &Path, purpose: Purpose) -> anyhow::Result<Option<String>> {
    let selection = &source_of(selection).await?;
    let archive = &Archive::open(&selection.from.archive).await?;
    let history = &archive.history().await?;
    if let Some(own) = &selection.own_archive {
        expect_no_successor(history, own).await?;
    }
    let recovery = Recovery {
        archive,
        history,
        scratch: file,
    };
    if selection.may_be_empty() && history.entries().is_empty() {
        return recovery.expect_no_lost_timeline().await.map(|()| None);
    }
    if purpose == Purpose::Trial && selection.is_latest() {
        recovery
            .verify()
            .await?
            .inspect(|compared| note(format_args!("{compared}")));
    }
    let mut state = match selection.is_latest() {
        true => recovery.state(selection).await?,
        false => earlier_state(recovery, selection).await?,
    };
    expect_no_later_group(selection, history, &state)?;
    for path in &selection.exceptions.skip_files {
        if state.replay.remove_file(path).map_err(anyhow::Error::msg)? {
            note(format_args!("warning: the file {path} is left out"));
        }
    }
    let wanted = replayed_contents(&state.replay);
    let beside = (purpose != Purpose::Check && !wanted.is_empty()).then(|| file.with_file_name(CONTENT));
    if let Some(dir) = &beside {
        prepare(dir).with_context(|| format!("creating {}", dir.display()))?;
    }
    let fetched = state.fetch_contents(archive, wanted, beside.as_deref()).await;
    fetched.with_context(|| {
        let name = &state.base;
        format!("fetching the files of {name} (--skip-file leaves out one that is lost)")
    })?;
    write(&state, file)
        .await
        .with_context(|| format!("writing {}", file.display()))?;
    Ok(Some(state.describe(selection.target())))
}

async fn history_of(archive: &ArchiveConfig) -> anyhow::Result<History> {
    Archive::open(archive).await?.history().await
}

/// A group's own archive wins over the source that the group once came from, which its manifest may still name.
async fn source_of(selection: &Selection) -> anyhow::Result<Selection> {
    let (mut own, Some(place)) = (selection.clone(), &selection.own_place) else {
        return Ok(selection.clone());
    };
    own.from.archive.place.clone_from(place);
    let (backups, sources) = (
        history_of(&own.from.archive).await?,
        history_of(&selection.from.archive).await?,
    );
    let is_foreign =
        |group| !sources.entries().is_empty() && sources.entries().iter().all(|entry| !entry.is_of(group));
    let mut origins = backups.entries().iter().map(|entry| entry.origin.as_ref());
    if origins.all(|origin| origin.is_ok_and(|origin| is_foreign(origin.group_id))) {
        return Ok(selection.clone());
    }
    let source = &selection.from.archive.place;
    anyhow::ensure!(
        selection.is_latest(),
        "this group has its own backups in {place}, which a moment of {source} would replace: stop naming that source, or \
         move the group's own archive away"
    );
    note(format_args!(
        "the group's own archive {place} is restored, not its former source {source}"
    ));
    Ok(own)
}

/// Fails if a group that descends from the `source` has continued in the archive `own`. That archive may be what the
/// disaster has destroyed, so one that cannot be read stops nothing.
async fn expect_no_successor(source: &History, own: &ArchiveConfig) -> anyhow::Result<()> {
    let read = history_of(own);
    let Ok(Ok(continued)) = tokio::time::timeout(OWN_ARCHIVE_TIMEOUT, read).await else {
        note(format_args!(
            "warning: {}, the archive of continuousBackup, cannot be read, and may have later data",
            own.place
        ));
        return Ok(());
    };
    let known = Vec::from_iter(source.entries().iter().flat_map(|entry| &entry.origin));
    for origin in continued.entries().iter().flat_map(|entry| &entry.origin) {
        anyhow::ensure!(
            !known
                .iter()
                .any(|old| same_lineage(old.group_id, origin.group_id))
                || known
                    .iter()
                    .any(|old| old.group_id == origin.group_id || old.index >= origin.index),
            "a later group of this lineage has continued in {}, the archive of continuousBackup: restore from there, or name \
             another archive in continuousBackup",
            own.place
        );
    }
    Ok(())
}

/// Fails if a restore would undo a whole later group of its own archive, without naming a backup.
fn expect_no_later_group(selection: &Selection, history: &History, state: &Replayed) -> anyhow::Result<()> {
    let group = state.replay.header().group_id;
    let mut writers = history.entries().iter().flat_map(|entry| &entry.origin);
    let newest = writers.rfind(|origin| same_lineage(origin.group_id, group));
    let may_be_left_over =
        selection.replaces_group && selection.own_place.is_none() && selection.name().is_none();
    anyhow::ensure!(
        !may_be_left_over || newest.is_none_or(|newest| newest.group_id == group),
        "the group has been restored since the selected moment, and has continued in this archive: remove the moment to \
         get the latest state, or also name the backup {} to go back",
        state.base
    );
    Ok(())
}

/// The selected state, with the latest credentials of its lineage.
async fn earlier_state(recovery: Recovery<'_>, selection: &Selection) -> anyhow::Result<Replayed> {
    // The latest state comes first, so that only one state is in memory at a time.
    let mut latest = recovery.latest_access(selection.name(), None).await;
    let mut state = recovery.state(selection).await?;
    let group = state.replay.header().group_id;
    // Another group may have adopted the archive.
    if !latest
        .as_ref()
        .is_ok_and(|latest| same_lineage(latest.group, group))
    {
        drop(state);
        latest = recovery.latest_access(selection.name(), Some(group)).await;
        state = recovery.state(selection).await?;
    }
    let lines = match latest {
        Ok(latest) if selection.exceptions.credentials_of_moment => differences(&latest, &state.replay)?,
        Err(error) if selection.exceptions.credentials_of_moment => {
            vec![format!(
                "warning: credentials that were revoked since may return: {error:#}"
            )]
        }
        latest => latest
            .and_then(|latest| carry_over(&latest, &mut state.replay))
            .context(
                "the latest credentials cannot be restored (--credentials-of-moment does without them)",
            )?,
    };
    for line in lines {
        note(format_args!("{line}"));
    }
    Ok(state)
}

async fn write(state: &Replayed, file: &Path) -> std::io::Result<()> {
    let (chunks, _) = checked(
        stream_of(state.replay.to_backup()?),
        state.replay.header().group_id,
    );
    disk::stage(file, chunks).await?.commit(file, Fsync::IfSupported)
}

/// Removes what [`Selection::fetch`] wrote. A [`CONTENT`] folder that existed before the fetch is kept, because it may belong to a
/// member or an archive.
#[expect(clippy::disallowed_methods, reason = "the archive has the originals")]
pub fn discard(file: &Path) {
    std::fs::remove_file(file).ok();
    let beside = file.with_file_name(CONTENT);
    if beside.join(OWN_FOLDER).exists() {
        std::fs::remove_dir_all(beside).ok();
    }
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

/// Marker file in a [`CONTENT`] folder that [`Selection::fetch`] created, and that [`discard`] may therefore remove.
const OWN_FOLDER: &str = ".fetched";

/// How long a restore waits for the group's own archive, if that is not its source.
const OWN_ARCHIVE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);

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
