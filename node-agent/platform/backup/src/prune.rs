//! Removes backups from an archive, and then the content that no other backup needs.

use std::collections::{BTreeMap, BTreeSet};

use replication::Backup;

use super::archive::{Archive, KeyId};
use super::catalog::{Catalog, unreadable};
use super::chunks::read_to_end;
use super::contents::{ContentDigest, STATE_BYTES_MAX, contents};
use super::history::{ArchiveEntry, Unreadable};
use super::lock::Lock;
use super::names::BackupName;
use super::note;

/// Removes these backups, and the segments and content that no other needs. The caller has refreshed `catalog` under `lock`.
pub(super) async fn remove(
    archive: &Archive,
    lock: &Lock,
    catalog: &mut Catalog,
    names: &[BackupName],
) -> anyhow::Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let history = catalog.history();
    // Segments go first, because only a base backup leads a later run to its timeline.
    for timeline in history.timelines() {
        let bases = history.bases(timeline);
        // An unreadable backup may be a base backup that needs them.
        let is_certain = history
            .entries()
            .iter()
            .all(|entry| entry.origin.is_ok() || !entry.name.is_base());
        if is_certain && bases.first().is_some_and(|first| names.contains(&first.name)) {
            let kept = bases.iter().find(|base| !names.contains(&base.name));
            archive
                .remove_segments(lock, timeline, kept.map_or(u64::MAX, |base| base.index))
                .await?;
        }
    }
    for name in names {
        archive.remove_backup(lock, name).await?;
        catalog.forget(name);
    }
    for (key, hashes) in unused(archive, catalog).await? {
        for hash in hashes {
            archive.remove_content(lock, key, hash).await?;
        }
    }
    catalog.save(archive).await;
    Ok(())
}

/// Finds the TFTP file content that no backup of any group refers to, grouped by encryption key. Content is kept if
/// there is any doubt.
async fn unused(
    archive: &Archive,
    catalog: &Catalog,
) -> anyhow::Result<BTreeMap<KeyId, BTreeSet<ContentDigest>>> {
    let readable: BTreeSet<KeyId> = archive.keys().map(Some).chain([None]).collect();
    let all: BTreeSet<KeyId> = catalog.keys().map(Some).chain(readable.iter().copied()).collect();
    let mut unused = BTreeMap::new();
    for key in all {
        unused.insert(key, archive.contents(key).await?);
    }
    for ArchiveEntry { name, origin } in catalog.history().entries().iter().rev() {
        if unused.values().all(BTreeSet::is_empty) {
            break;
        }
        if origin
            .as_ref()
            .is_ok_and(|origin| !crate::decoder::has_files(&origin.service))
        {
            continue;
        }
        match (
            needed(archive, name).await.map_err(|error| unreadable(&error)),
            origin,
        ) {
            (Ok((key, hashes)), _) => {
                let stored = unused.entry(key).or_default();
                stored.retain(|hash| !hashes.contains(hash));
            }
            (Err(Unreadable::OtherKey), Ok(origin)) => drop(unused.remove(&origin.key)),
            (Err(Unreadable::OtherKey), Err(_)) => unused.retain(|key, _| readable.contains(key)),
            (Err(why), _) => {
                note(format_args!(
                    "unused file content is not pruned, because the backup {name} cannot be read: {why}"
                ));
                return Ok(BTreeMap::new());
            }
        }
    }
    Ok(unused)
}

/// Reads a backup, and returns its encryption key and the file content that it refers to.
async fn needed(archive: &Archive, name: &BackupName) -> anyhow::Result<(KeyId, BTreeSet<ContentDigest>)> {
    let (key, chunks) = archive.inspect(name).await?;
    let backup = Backup::decode(&read_to_end(chunks, STATE_BYTES_MAX).await?)?;
    Ok((key, contents(&backup)?.into_keys().collect()))
}

#[cfg(test)]
mod tests {
    use operator_api::config::ArchiveConfig;

    use super::super::chunks::from_bytes;
    use super::super::lock::LockTimers;
    use super::*;

    #[tokio::test]
    async fn content_stays_while_a_backup_is_unreadable_or_the_lock_is_lost() {
        let dir = tempfile::tempdir().unwrap();
        let config = ArchiveConfig {
            place: dir.path().display().to_string(),
            ..ArchiveConfig::default()
        };
        let archive = Archive::open(&config).await.unwrap();
        let names =
            ["20261220T000000.000Z", "20261221T000000.000Z"].map(|name| name.parse::<BackupName>().unwrap());
        for name in &names {
            archive
                .put_backup(name, from_bytes("damaged".into()))
                .await
                .unwrap();
        }
        let hash = ContentDigest([7; 32]);
        archive.put_content(hash, from_bytes("abc".into())).await.unwrap();
        let mut catalog = Catalog::read(&archive).await.unwrap();
        let left = async || {
            (
                archive.backups().await.unwrap().len(),
                archive.contents(None).await.unwrap().len(),
            )
        };

        let lost = Lock::take(archive.storage.clone(), LockTimers::DEFAULT)
            .await
            .unwrap();
        let lock = Lock::take(archive.storage.clone(), LockTimers::STEALING)
            .await
            .unwrap();
        remove(&archive, &lost, &mut catalog, &names).await.unwrap_err();
        archive.remove_content(&lost, None, hash).await.unwrap_err();
        assert_eq!(left().await, (2, 1));
        remove(&archive, &lock, &mut catalog, &names[..1]).await.unwrap();
        assert_eq!(left().await, (1, 1));
        remove(&archive, &lock, &mut catalog, &names[1..]).await.unwrap();
        assert_eq!(left().await, (0, 0));
    }
}
