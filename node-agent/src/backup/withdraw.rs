//! Takes a backup out of an archive, for a group that begins with it.

use std::path::Path;

use anyhow::{Context, anyhow};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use operator_api::config::ArchivedBackup;
use replication::{Backup, BackupHeader};

use super::archive::{Archive, CONTENT, write_file};
use super::deposit::contents;

/// Writes a backup into `file`, and the content of a TFTP group's files into the folder [`CONTENT`] beside it. Content that
/// is there already is not fetched again. The file appears last. Returns `None` if the backup is optional and the archive has none.
pub(crate) async fn withdraw(from: &ArchivedBackup, file: &Path) -> anyhow::Result<Option<BackupHeader>> {
    let archive = Archive::open(&from.archive)?;
    let before = from.before.as_deref().map(time).transpose()?;
    if from.optional && archive.backups().await?.is_empty() {
        return Ok(None);
    }
    let name = archive.find(from.name.as_deref(), before).await?;
    let aside = file.with_added_extension("fetched");
    write_file(&aside, archive.backup(&name).await?)
        .await
        .with_context(|| format!("fetching the backup {name} into {}", aside.display()))?;
    let fetched = finish(&archive, &aside, file).await;
    if fetched.is_err() {
        std::fs::remove_file(&aside).ok();
    }
    fetched.map(Some).with_context(|| format!("the backup {name}"))
}

/// Checks the backup in `aside`, fetches what belongs to it, and gives it its name.
async fn finish(archive: &Archive, aside: &Path, file: &Path) -> anyhow::Result<BackupHeader> {
    let backup = Backup::read(aside)?;
    let beside = file.with_file_name(CONTENT);
    let beside = &beside;
    stream::iter(contents(&backup)?)
        .map(|(hash, size)| async move {
            let file = beside.join(hash.to_string());
            if std::fs::metadata(&file).is_ok_and(|there| there.len() == size) {
                return Ok(());
            }
            let pieces = archive.content(hash).await?;
            write_file(&file, pieces)
                .await
                .with_context(|| format!("writing {}", file.display()))
        })
        .buffer_unordered(CONTENTS_AT_ONCE_MAX)
        .try_collect::<()>()
        .await?;
    std::fs::rename(aside, file).with_context(|| format!("writing {}", file.display()))?;
    Ok(backup.header)
}

fn time(text: &str) -> anyhow::Result<Timestamp> {
    text.parse().map_err(|_| {
        anyhow!(
            "`{}` is no time such as 2026-12-21T09:36:15Z",
            text.escape_debug()
        )
    })
}

/// Contents that are fetched at the same time.
const CONTENTS_AT_ONCE_MAX: usize = 8;
