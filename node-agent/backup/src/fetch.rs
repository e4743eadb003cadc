//! Downloads a backup from an archive, for a restore. Readers take no lock.

use std::path::Path;

use anyhow::{Context, anyhow};
use base::atomic::{Fsync, StagedFile};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use operator_api::config::ArchivedBackup;
use replication::Backup;

use super::archive::{Archive, CONTENT, KeyId};
use super::catalog::Catalog;
use super::chunks::drain;
use super::contents::{ContentDigest, contents, verify_digest, verify_file};
use super::names::BackupName;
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
    let archive = Archive::open(&from.archive)?;
    let before = from.before.as_deref().map(time).transpose()?;
    let history = Catalog::read(&archive).await?.history();
    if from.optional && history.entries().is_empty() {
        return Ok(None);
    }
    let matching = history.matching(from.name.as_deref(), before, archive.place())?;
    match matching.expect_one_choice() {
        Err(doubt) if purpose != Purpose::Restore => note(format_args!(
            "a real restore would refuse to choose this backup: {doubt}"
        )),
        chosen => chosen?,
    }
    let name = matching.newest()?;
    let staged = StagedFile::at(file.with_added_extension("fetched"));
    let fetched = download(&archive, name, staged.path(), purpose).await;
    let fetched = fetched.and_then(|()| Ok(staged.commit(file, Fsync::IfSupported)?));
    fetched.with_context(|| format!("fetching the backup {name}"))?;
    Ok(Some(name.to_string()))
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
    disk::remove_partials_of(file);
    let written = disk::write_file(file, chunks).await;
    written.with_context(|| format!("copying it to {}", file.display()))?;
    let wanted = contents(&Backup::read(file)?)?;
    let beside = file.with_file_name(CONTENT);
    let beside = (purpose != Purpose::Check && !wanted.is_empty()).then_some(beside.as_path());
    if let Some(dir) = beside {
        prepare(dir).with_context(|| format!("creating {}", dir.display()))?;
    }
    stream::iter(wanted)
        .map(|(hash, content)| async move {
            let fetched = fetch_content(archive, key, hash, beside).await;
            fetched.with_context(|| format!("its file {}", content.path))
        })
        .buffer_unordered(CONTENTS_AT_ONCE_MAX)
        .try_collect()
        .await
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
