//! The catalog of an archive: which group wrote each backup.
//!
//! Each backup's header has this information. `meta/catalog.json` caches it, which saves a request per backup and still
//! describes backups whose key is lost. The file listing is authoritative: a backup that is missing from the catalog is
//! read, and a missing or damaged catalog is rebuilt.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};

use anyhow::Context;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use replication::{BackupCheck, BackupError, LogPoint};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::archive::{Archive, KeyId};
use super::chunks::{from_bytes, peek, read_to_end};
use super::encryption::{Fingerprint, OpenError};
use super::history::{ArchiveEntry, BackupOrigin, History, Unreadable};
use super::names::BackupName;
use super::storage::META;
use super::succession::Succession;
use super::{checked_json, note};

/// The origin of each backup in an archive, or the reason why it is unreadable.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    stored: CatalogFile,
    unreadable: BTreeMap<BackupName, Unreadable>,
    /// The timelines that have a head, and the order of all.
    timelines: (BTreeSet<Uuid>, Succession),
}

/// The content of `meta/catalog.json`. Unknown fields are ignored, so that later versions can add some.
#[derive(Debug, Default, Serialize, Deserialize)]
struct CatalogFile {
    backups: BTreeMap<BackupName, BackupOrigin>,
    /// Fingerprints of all keys that the archive has used. They name the content folders. So a folder can be pruned
    /// after its last backup is gone, even if its key is no longer available.
    keys: BTreeSet<Fingerprint>,
}

impl Catalog {
    pub(super) async fn read(archive: &Archive) -> anyhow::Result<Self> {
        let mut catalog = Self::default();
        catalog.refresh(archive).await?;
        Ok(catalog)
    }

    /// Reloads the catalog and the file listing, which other writers may have changed.
    pub(super) async fn refresh(&mut self, archive: &Archive) -> anyhow::Result<()> {
        let names: BTreeSet<_> = archive.backups().await?.into_iter().collect();
        // A turn is written before its backups, so this has the turn of each listed one.
        self.timelines = archive.timelines().await?;
        let cached = load(archive).await.unwrap_or_default();
        self.stored.keys.extend(cached.keys);
        self.stored.backups.extend(cached.backups);
        self.stored.backups.retain(|name, _| names.contains(name));
        self.unreadable.clear();
        let unknown = names
            .into_iter()
            .filter(|name| !self.stored.backups.contains_key(name));
        let read = stream::iter(unknown.collect::<Vec<_>>()).map(|name| async move {
            let origin = read_origin(archive, &name).await;
            (name, origin)
        });
        for (name, origin) in read
            .buffer_unordered(HEADERS_AT_ONCE_MAX)
            .collect::<Vec<_>>()
            .await
        {
            match origin {
                Ok(origin) => self.add(name, origin),
                Err(error) => drop(self.unreadable.insert(name, unreadable(&error))),
            }
        }
        Ok(())
    }

    pub(super) fn add(&mut self, name: BackupName, origin: BackupOrigin) {
        self.stored.keys.extend(origin.key);
        self.stored.backups.insert(name, origin);
    }

    pub(super) fn forget(&mut self, name: &BackupName) {
        self.stored.backups.remove(name);
        self.unreadable.remove(name);
    }

    /// Writes the catalog; the caller holds the lock. A failure is only a warning, because the file is a cache.
    pub(super) async fn save(&self, archive: &Archive) {
        archive.storage.remove_partials(META, |file| file == FILE);
        let saved = async {
            let text = checked_json::encode(&self.stored)?;
            archive
                .storage
                .write(&format!("{META}/{FILE}"), from_bytes(text.into()))
                .await
        };
        if let Err(error) = saved.await {
            note(format_args!(
                "the archive's catalog could not be updated: {error:#}"
            ));
        }
    }

    /// The fingerprints of all keys that the archive is known to have used.
    pub(super) fn keys(&self) -> impl Iterator<Item = Fingerprint> {
        self.stored.keys.iter().copied()
    }

    pub(super) fn history(&self) -> History {
        let known = self
            .stored
            .backups
            .iter()
            .map(|(name, origin)| (name, Ok(origin.clone())));
        let unknown = self.unreadable.iter().map(|(name, why)| (name, Err(why.clone())));
        let entries = known.chain(unknown).map(|(name, origin)| ArchiveEntry {
            name: name.clone(),
            origin,
        });
        History::new(entries.collect(), self.timelines.clone(), Timestamp::now())
    }
}

/// Classifies an error from reading a backup.
pub(super) fn unreadable(error: &anyhow::Error) -> Unreadable {
    let why = format!("{error:#}");
    match error.downcast_ref() {
        Some(OpenError::NoKey | OpenError::OtherKey) => Unreadable::OtherKey,
        Some(OpenError::NotEncrypted | OpenError::CutOff | OpenError::Renamed) => Unreadable::Damaged(why),
        None if error.is::<BackupError>() => Unreadable::Damaged(why),
        Some(OpenError::Read(_)) | None => Unreadable::Failed(why),
    }
}

/// Whether a file was read, and its bytes are wrong.
pub(super) fn is_damage(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(BackupError::Damaged(_)))
        || matches!(error.downcast_ref(), Some(OpenError::CutOff | OpenError::Renamed))
        || error
            .chain()
            .filter_map(|cause| cause.downcast_ref::<io::Error>())
            .any(|error| matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof))
}

async fn load(archive: &Archive) -> anyhow::Result<CatalogFile> {
    let chunks = archive.storage.read(&format!("{META}/{FILE}")).await?;
    checked_json::decode(&read_to_end(chunks, FILE_BYTES_MAX).await?).context("it is damaged")
}

async fn read_origin(archive: &Archive, name: &BackupName) -> anyhow::Result<BackupOrigin> {
    let (key, check) = archive.start_of(name).await?;
    Ok(BackupOrigin::new(&check.unverified_header()?, key))
}

impl Archive {
    /// The backups that the archive has now.
    pub(super) async fn history(&self) -> anyhow::Result<History> {
        Ok(Catalog::read(self).await?.history())
    }

    /// The end of the log in a backup. The catalog is not encrypted, so it must not have that hash.
    pub(super) async fn point_of(&self, name: &BackupName) -> anyhow::Result<LogPoint> {
        Ok(self.start_of(name).await?.1.unverified_point()?)
    }

    /// Reads as much of a backup as its header needs.
    async fn start_of(&self, name: &BackupName) -> anyhow::Result<(KeyId, BackupCheck)> {
        let (key, chunks) = self.inspect(name).await?;
        let (head, _) = peek(chunks, HEAD_BYTES).await.context("reading its header")?;
        let mut check = BackupCheck::default();
        check.take(&head);
        Ok((key, check))
    }
}

const FILE: &str = "catalog.json";

/// Size limit of the catalog: enough for 400,000 backups.
const FILE_BYTES_MAX: usize = 64 << 20;

/// How much of a backup is read for its header, which has a few hundred bytes.
const HEAD_BYTES: usize = 16 << 10;

/// Maximum number of headers that are read concurrently.
const HEADERS_AT_ONCE_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_text() {
        let text = r#"{"backups":{"20261221T093615.000Z":{"service":"kv","groupId":"00000000-0000-0000-0000-000000000007","index":9,"key":"024c4c3a"}},"keys":["024c4c3a"]}"#;
        let stored: CatalogFile = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), text);
        // A fingerprint becomes part of a path.
        assert!(serde_json::from_str::<CatalogFile>(&text.replace("024c4c3a", "/../../.")).is_err());
    }
}
