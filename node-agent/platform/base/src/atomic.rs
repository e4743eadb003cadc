//! Atomic file replacement: write a temporary file, fsync it, rename it over the target, and fsync the directory.
//!
//! Readers see the old content or the new content, never a part. [`write()`] takes all four steps for bytes in memory. To
//! stream or verify the content first, use a [`StagedFile`].
//!
//! The caller names the temporary file, because it also has to clean up after a crash. That file must be on the target's
//! file system.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The permissions of a new file, before the umask is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileMode {
    /// 0666: the umask alone decides.
    Default = 0o666,
    /// 0600, for files that contain secrets.
    OwnerOnly = 0o600,
}

/// Whether a change must survive a power failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fsync {
    /// Never fsync.
    No,
    /// Fsync, and report every failure.
    Yes,
    /// Fsync, but ignore the error if the directory cannot be fsynced. This is for paths that users choose: some
    /// network and FUSE file systems cannot fsync a directory, and a write-only directory cannot be opened.
    IfSupported,
}

/// Replaces `target` with `bytes`, by way of the file `temporary`.
///
/// # Errors
/// When a step fails. The temporary file is removed, and `target` is unchanged unless only the fsync of the directory failed.
pub fn write(
    target: &Path,
    temporary: PathBuf,
    bytes: &[u8],
    mode: FileMode,
    fsync: Fsync,
) -> io::Result<()> {
    let (staged, file) = StagedFile::create(temporary, mode)?;
    staged.write_and_commit(file, bytes, target, fsync)
}

/// A temporary file that is removed on drop, unless it was committed. An error or a cancelled future thus leaves
/// nothing behind.
#[derive(Debug)]
pub struct StagedFile {
    path: PathBuf,
    is_committed: bool,
}

impl StagedFile {
    /// Takes ownership of `path`, where the caller will create the file.
    #[must_use]
    pub fn at(path: PathBuf) -> Self {
        Self {
            path,
            is_committed: false,
        }
    }

    /// Creates or truncates the file at `path`, and opens it for reading and writing.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn create(path: PathBuf, mode: FileMode) -> io::Result<(Self, File)> {
        let file = options(mode).create(true).truncate(true).open(&path)?;
        Ok((Self::at(path), file))
    }

    /// Like [`StagedFile::create`], but never opens an existing file or follows a link. Use it in shared directories.
    ///
    /// # Errors
    /// When `path` exists, or the file cannot be created.
    pub fn create_new(path: PathBuf, mode: FileMode) -> io::Result<(Self, File)> {
        let file = options(mode).create_new(true).open(&path)?;
        Ok((Self::at(path), file))
    }

    /// The temporary path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Renames the file to `target`; see [`rename`]. For durability, the caller must fsync the content first.
    ///
    /// # Errors
    /// When the rename or the fsync of the directory fails.
    pub fn commit(mut self, target: &Path, fsync: Fsync) -> io::Result<()> {
        fs::rename(&self.path, target)?;
        // Do not remove the temporary path on drop: after the rename, another writer may reuse that name.
        self.is_committed = true;
        sync_parent(target, fsync)
    }

    pub(crate) fn write_and_commit(
        self,
        mut file: File,
        bytes: &[u8],
        target: &Path,
        fsync: Fsync,
    ) -> io::Result<()> {
        file.write_all(bytes)?;
        if fsync != Fsync::No {
            file.sync_all()?;
        }
        self.commit(target, fsync)
    }
}

impl Drop for StagedFile {
    #[expect(clippy::disallowed_methods, reason = "the temporary file was never committed")]
    fn drop(&mut self) {
        if !self.is_committed {
            fs::remove_file(&self.path).ok();
        }
    }
}

/// Renames a file or a directory, and then fsyncs the directory that contains `to`.
///
/// # Errors
/// When the rename or the fsync fails.
pub fn rename(from: &Path, to: &Path, fsync: Fsync) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_parent(to, fsync)
}

/// Fsyncs the directory that contains `path`. This makes the creation, rename or removal of `path` durable.
///
/// # Errors
/// When the directory cannot be opened or synced.
pub fn sync_parent(path: &Path, fsync: Fsync) -> io::Result<()> {
    if fsync == Fsync::No {
        return Ok(());
    }
    let unsupported = [
        ErrorKind::InvalidInput,
        ErrorKind::Unsupported,
        ErrorKind::PermissionDenied,
    ];
    match File::open(parent(path)).and_then(|directory| directory.sync_all()) {
        Err(error) if fsync == Fsync::IfSupported && unsupported.contains(&error.kind()) => Ok(()),
        synced => synced,
    }
}

/// The directory that contains `path`. For a bare file name this is `.`, where [`Path::parent`] returns an empty path.
#[must_use]
pub fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

fn options(mode: FileMode) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(mode as u32);
    options
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use tempfile::TempDir;

    use super::*;
    use crate::is_disk_full;

    /// A directory, a file in it that contains `old`, and an unused temporary path.
    fn setup() -> (TempDir, PathBuf, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let (target, temporary) = (directory.path().join("file"), directory.path().join("file.tmp"));
        fs::write(&target, "old").unwrap();
        (directory, target, temporary)
    }

    #[track_caller]
    fn assert_only_file(target: &Path, content: &str) {
        assert_eq!(fs::read_to_string(target).unwrap(), content);
        assert_eq!(fs::read_dir(parent(target)).unwrap().count(), 1);
    }

    #[test]
    fn write_replaces_the_content_and_sets_the_mode() {
        for fsync in [Fsync::No, Fsync::Yes, Fsync::IfSupported] {
            let (_directory, target, temporary) = setup();
            write(&target, temporary, b"new", FileMode::OwnerOnly, fsync).unwrap();
            assert_only_file(&target, "new");
            assert_eq!(fs::metadata(&target).unwrap().permissions().mode() & 0o777, 0o600);
        }
    }

    #[test]
    fn write_truncates_a_temporary_file_left_by_a_crash() {
        let (_directory, target, temporary) = setup();
        fs::write(&temporary, "much longer").unwrap();
        write(&target, temporary, b"new", FileMode::Default, Fsync::Yes).unwrap();
        assert_only_file(&target, "new");
    }

    #[test]
    fn failed_write_leaves_the_old_file_and_no_temporary_file() {
        let (_directory, target, temporary) = setup();
        symlink("/dev/full", &temporary).unwrap();
        let error = write(&target, temporary, b"new", FileMode::Default, Fsync::Yes).unwrap_err();
        assert!(is_disk_full(&error), "{error}");
        assert_only_file(&target, "old");
    }

    #[test]
    fn failed_rename_leaves_no_temporary_file() {
        let (_directory, target, temporary) = setup();
        write(
            &target.join("below"),
            temporary,
            b"new",
            FileMode::Default,
            Fsync::Yes,
        )
        .unwrap_err();
        assert_only_file(&target, "old");
    }

    #[test]
    fn dropping_an_uncommitted_file_removes_it() {
        let (_directory, target, temporary) = setup();
        let (staged, mut file) = StagedFile::create(temporary, FileMode::Default).unwrap();
        file.write_all(b"half").unwrap();
        drop(staged);
        assert_only_file(&target, "old");
    }

    #[test]
    fn create_new_leaves_the_file_of_another_writer_alone() {
        let (_directory, target, _) = setup();
        StagedFile::create_new(target.clone(), FileMode::Default).unwrap_err();
        assert_only_file(&target, "old");
    }

    #[test]
    fn bare_file_name_is_in_the_current_directory() {
        sync_parent(Path::new("file"), Fsync::Yes).unwrap();
    }
}
