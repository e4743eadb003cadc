//! Puts a backup into an archive, and takes old ones out.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use anyhow::{Context, bail};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use operator_api::admin::BackupDone;
use operator_api::config::ServiceKind;
use replication::{Backup, State as _};
use sha2::{Digest, Sha256};
use tftp::state::{ContentHash, TftpState};

use super::archive::Archive;
use super::givers::Givers;
use super::names::{Keep, Name};
use super::pieces::{Pieces, of, whole};

/// Takes a backup into the archive, then removes those that are not to be kept any longer.
pub(super) async fn deposit(
    archive: &Archive,
    givers: &Givers,
    service: ServiceKind,
    given: Option<String>,
    keep: Keep,
) -> anyhow::Result<BackupDone> {
    let now = Timestamp::now();
    let name = Name::new(now, given);
    let (index, bytes) = match service.state_is_everything() {
        true => {
            let put = givers.state(async |pieces, seen| {
                archive.put_backup(&name, pieces).await?;
                seen.whole()
            });
            let (header, size) = put.await?;
            (header.index, size)
        }
        false => {
            let (bytes, backup) = state_with_contents(archive, givers).await?;
            let size = bytes.len() as u64 + contents(&backup)?.values().sum::<u64>();
            archive.put_backup(&name, of(bytes)).await?;
            (backup.header.index, size)
        }
    };
    let removed = remove_old(archive, keep, now).await?;
    Ok(BackupDone {
        name: name.to_string(),
        index,
        bytes,
        removed: removed.iter().map(Name::to_string).collect(),
        removed_count: removed.len(),
        oldest_kept: None,
    })
}

/// Files are replaced and removed while their content is read. Then the state is taken once more.
async fn state_with_contents(archive: &Archive, givers: &Givers) -> anyhow::Result<(bytes::Bytes, Backup)> {
    for _ in 0..ATTEMPTS_MAX {
        let state = givers.state(async |pieces, _| Ok(whole(pieces, BYTES_MAX).await?));
        let bytes = state.await?;
        let backup = Backup::decode(&bytes)?;
        let wanted = contents(&backup)?;
        let there = match wanted.is_empty() {
            true => BTreeSet::new(),
            false => archive.contents().await?,
        };
        let missing = wanted.into_keys().filter(|hash| !there.contains(hash));
        let put = stream::iter(missing)
            .map(|hash| async move {
                let Some(pieces) = givers.content(hash).await? else {
                    return Ok(false);
                };
                archive.put_content(hash, exactly(hash, pieces)).await?;
                anyhow::Ok(true)
            })
            .buffer_unordered(CONTENTS_AT_ONCE_MAX);
        if put.try_all(std::future::ready).await? {
            return Ok((bytes, backup));
        }
    }
    bail!("the group's files changed {ATTEMPTS_MAX} times while they were read: try it again")
}

async fn remove_old(archive: &Archive, keep: Keep, now: Timestamp) -> anyhow::Result<Vec<Name>> {
    let mut all = archive.backups().await?;
    let old = keep.too_many(&all, now);
    for name in &old {
        archive.remove_backup(name).await?;
    }
    all.retain(|name| !old.contains(name));
    if !old.is_empty() {
        remove_unused(archive, &all).await?;
    }
    Ok(old)
}

/// Removes the content that belongs to none of these backups.
pub(super) async fn remove_unused(archive: &Archive, backups: &[Name]) -> anyhow::Result<()> {
    let mut unused = archive.contents().await?;
    for name in backups {
        if unused.is_empty() {
            break;
        }
        let bytes = whole(archive.backup(name).await?, BYTES_MAX).await;
        let bytes = bytes.with_context(|| format!("reading the backup {name}"))?;
        let backup = Backup::decode(&bytes).with_context(|| format!("the backup {name}"))?;
        for hash in contents(&backup)?.keys() {
            unused.remove(hash);
        }
    }
    for hash in unused {
        archive.remove_content(hash).await?;
    }
    Ok(())
}

/// The content of all files of a TFTP group, with its size. Other services have none.
pub(super) fn contents(backup: &Backup) -> anyhow::Result<BTreeMap<ContentHash, u64>> {
    if backup.header.service != TftpState::SERVICE {
        return Ok(BTreeMap::new());
    }
    let state = TftpState::read(&mut *backup.state.open())?;
    let files = state.files();
    Ok(files
        .map(|(_, version)| (version.content, version.size))
        .collect())
}

/// The same bytes; if they are not those of this hash, they end with an error.
fn exactly(hash: ContentHash, pieces: Pieces) -> Pieces {
    let checked = stream::try_unfold(Some((pieces, Sha256::new())), move |state| async move {
        let Some((mut pieces, mut hasher)) = state else {
            return Ok(None);
        };
        match pieces.try_next().await? {
            Some(piece) => {
                hasher.update(&piece);
                Ok(Some((piece, Some((pieces, hasher)))))
            }
            None if ContentHash(hasher.finalize().into()) == hash => Ok(None),
            None => Err(io::Error::other(format!("other bytes came than those of {hash}"))),
        }
    });
    checked.boxed()
}

/// More than the state of a TFTP group has, without the content of its files.
const BYTES_MAX: usize = 2 << 30;

/// How often a backup is begun anew because files changed.
const ATTEMPTS_MAX: usize = 5;

/// Contents that are sent at the same time.
const CONTENTS_AT_ONCE_MAX: usize = 4;
