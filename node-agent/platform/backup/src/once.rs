//! Keeps a `QuorateRestore` from running twice, also after the loss of the cluster that remembered it.
//!
//! A namespace that is rebuilt from its manifests gets each old restore again, as a new object. Only the archive has outlived
//! it, so a restore leaves a mark there once it has verified its backup.

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use operator_api::config::{ArchiveConfig, RESTORE_VARIABLE};
use uuid::Uuid;

use super::chunks::from_bytes;
use super::storage::Storage;

/// The right of one object to run a restore of its name.
#[derive(Debug)]
pub struct RestoreOnce {
    storage: Storage,
    /// `restores/NAME/UID`
    mark: String,
}

impl RestoreOnce {
    /// `object` is the value of [`RESTORE_VARIABLE`]. Fails if another object of that name has left its mark.
    pub async fn begin(archive: &ArchiveConfig, object: &str) -> anyhow::Result<Self> {
        let (name, uid) = object
            .split_once('/')
            .and_then(|(name, uid)| Some((name, Uuid::try_parse(uid).ok()?)))
            .with_context(|| format!("{RESTORE_VARIABLE} must be NAME/UID"))?;
        let (storage, folder) = (Storage::open(archive)?, format!("restores/{name}"));
        let marks = storage.list(&folder).await?;
        // A directory may also have a killed writer's partial file.
        let mut earlier = marks.iter().filter_map(|mark| Uuid::try_parse(mark).ok());
        ensure!(
            earlier.all(|earlier| earlier == uid),
            "the archive shows that a restore named {name} has run before: a further one needs another name"
        );
        let mark = format!("{folder}/{uid}");
        Ok(Self { storage, mark })
    }

    /// Leaves the mark. Call this before the backup is handed to a member.
    pub async fn finish(self) -> anyhow::Result<()> {
        self.storage.write(&self.mark, from_bytes(Bytes::new())).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn name_whose_restore_has_finished_is_refused_to_other_objects_only() {
        let directory = tempfile::tempdir().unwrap();
        let archive = ArchiveConfig {
            place: directory.path().display().to_string(),
            ..ArchiveConfig::default()
        };
        let begin = async |name: &str, uid| {
            RestoreOnce::begin(&archive, &format!("{name}/{}", Uuid::from_u128(uid))).await
        };
        // This one fails before it has verified its backup.
        drop(begin("undo", 1).await.unwrap());
        begin("undo", 2).await.unwrap().finish().await.unwrap();
        let refusal = begin("undo", 3).await.unwrap_err().to_string();
        assert!(refusal.contains("needs another name"), "{refusal}");
        begin("undo", 2).await.expect("a Job may be retried");
        begin("undo-2", 3).await.unwrap();
    }
}
