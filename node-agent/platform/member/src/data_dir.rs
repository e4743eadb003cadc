//! Locks the data directory, so that only one process uses it.

use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use rustix::fs::FlockOperation;

/// The data directory, owned by this process until it is dropped.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    _lock: fs::File,
}

impl DataDir {
    /// Creates the directory when it is missing, closes it to other users, and locks it.
    pub(crate) fn take(path: &Path) -> anyhow::Result<Self> {
        Self::take_if_free(path)?.with_context(|| {
            format!(
                "the data directory {} is in use by another process: stop it, or use another dataDir",
                path.display()
            )
        })
    }

    /// Does the same as [`Self::take`], but returns `None` when another process uses the directory.
    pub(crate) fn take_if_free(path: &Path) -> anyhow::Result<Option<Self>> {
        path.parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| fs::DirBuilder::new().recursive(true).mode(0o700).create(path))
            .with_context(|| format!("creating the data directory {}", path.display()))?;
        // The Unix group keeps its rights, because Kubernetes grants a volume through `fsGroup`. A failure is ignored,
        // because only the directory's owner can change its mode.
        if let Ok(found) = fs::metadata(path)
            && found.mode() & 0o007 != 0
        {
            fs::set_permissions(path, fs::Permissions::from_mode(found.mode() & !0o007)).ok();
        }
        let file = path.join(LOCK_FILE);
        let lock = fs::OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&file)
            .with_context(|| format!("the data directory {} cannot be written", path.display()))?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Self {
                path: path.to_owned(),
                _lock: lock,
            })),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(anyhow!(error).context(format!("locking {}", file.display()))),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

/// The lock file in the data directory, held while the member runs. The kernel releases the lock however the process
/// ends.
const LOCK_FILE: &str = "agent.lock";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_or_existing_data_dir_is_closed_to_other_users() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
        for (path, mode) in [(dir.path(), 0o750), (&dir.path().join("new"), 0o700)] {
            DataDir::take(path).unwrap();
            assert_eq!(fs::metadata(path).unwrap().mode() & 0o777, mode);
        }
    }

    #[test]
    fn data_dir_has_one_owner() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/data");
        let first = DataDir::take(&path).unwrap();
        let error = DataDir::take(&path).unwrap_err();
        assert!(error.to_string().contains("in use by another process"), "{error}");
        drop(first);
        assert_eq!(DataDir::take(&path).unwrap().path(), path);
    }

    #[test]
    fn data_dir_that_is_a_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        let error = DataDir::take(&path).unwrap_err();
        assert!(
            error.to_string().contains("creating the data directory"),
            "{error}"
        );
    }
}
