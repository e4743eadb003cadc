//! Restores file content from a backup, on the member that bootstraps the restored group.

use std::path::PathBuf;

use base::error_chain;
use bytes::Bytes;
use futures::StreamExt;
use replication::{BackupHook, State};
use tftp_core::state::{ContentHash, TftpState};
use tokio::fs::File;
use tokio::runtime::Handle;
use tokio_util::io::ReaderStream;

use crate::content::ContentStore;

/// Copies the content of a backup's files into this member's store before the restored group starts.
#[derive(Debug)]
pub struct ContentRestorer {
    store: ContentStore,
    dir: PathBuf,
}

impl ContentRestorer {
    /// `dir` holds the backup's content, one file per blob, named by its SHA-256 in lowercase hexadecimal.
    #[must_use]
    pub const fn new(store: ContentStore, dir: PathBuf) -> Self {
        Self { store, dir }
    }

    /// Copies one blob into the store unless it is already there. Fails if the data does not match `hash`.
    async fn copy_in(&self, hash: ContentHash, size: u64) -> Result<(), String> {
        if self.store.size(&hash) == Some(size) {
            return Ok(());
        }
        let path = self.dir.join(hash.to_string());
        let failed = |error: &dyn std::error::Error| format!("{}: {}", path.display(), error_chain(error));
        let file = File::open(&path).await.map_err(|error| {
            format!(
                "the backup's file content must be beside it ({}); `quorate-agent restore --archive` restores both",
                failed(&error)
            )
        })?;
        let mut chunks = ReaderStream::with_capacity(file, READ_BYTES);
        let mut writer = self
            .store
            .writer_of(hash, size)
            .await
            .map_err(|error| failed(&error))?;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| failed(&error))?;
            writer.write(chunk).await.map_err(|error| failed(&error))?;
        }
        writer.commit().await.map_err(|error| failed(&error))?;
        Ok(())
    }
}

impl BackupHook for ContentRestorer {
    fn secret(&self) -> Option<String> {
        None
    }

    /// Drops the downloads that were running when the backup was taken, because their clients have given up by now.
    /// Also drops the trash, whose content is in no backup.
    fn adopt(&self, state: Bytes, _: Option<&str>) -> Result<Bytes, String> {
        let state = TftpState::restore(&state).map_err(|error| error.to_string())?;
        let state = state.without_sessions().without_trash();
        Handle::current().block_on(async {
            for (hash, size) in state.referenced() {
                self.copy_in(hash, size).await?;
            }
            *self.store.is_only_copy().await = true;
            Ok::<_, String>(())
        })?;
        Ok(state.snapshot().into())
    }
}

/// Size of the read buffer.
const READ_BYTES: usize = 256 << 10;

#[cfg(test)]
mod tests {
    use replication::LogTime;

    use super::*;
    use tftp_core::path::FilePath;
    use tftp_core::state::{Command, NewFile};

    /// A snapshot of a state with one file that has this content.
    fn state(content: ContentHash) -> Bytes {
        let mut state = TftpState::default();
        let file = NewFile {
            path: FilePath::try_new("boot").unwrap(),
            content,
            size: 3,
        };
        let put = Command::Put {
            files: vec![file],
            limits: crate::files::FileLimits {
                files_max: 1,
                content_bytes_max: 10,
            },
        };
        state.apply(LogTime { index: 1, unix_ms: 1 }, put);
        state.snapshot().into()
    }

    #[tokio::test]
    async fn content_is_copied_or_reported_missing() {
        let dir = tempfile::tempdir().unwrap();
        let store = ContentStore::open(dir.path().join("store"), 1 << 20)
            .await
            .unwrap();
        let abc = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        let hash: ContentHash = abc.parse().unwrap();
        let restored = std::sync::Arc::new(ContentRestorer::new(store.clone(), dir.path().to_owned()));
        let adopt = || {
            let restored = std::sync::Arc::clone(&restored);
            tokio::task::spawn_blocking(move || restored.adopt(state(hash), None))
        };
        let missing = adopt().await.unwrap().unwrap_err();
        assert!(missing.contains("must be beside it"), "{missing}");
        std::fs::write(dir.path().join(abc), "abd").unwrap();
        assert!(adopt().await.unwrap().unwrap_err().contains("expected"));
        std::fs::write(dir.path().join(abc), "abc").unwrap();
        assert_eq!(adopt().await.unwrap(), Ok(state(hash)));
        assert!(store.contains(&hash));
    }
}
