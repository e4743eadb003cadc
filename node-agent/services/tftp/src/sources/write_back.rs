//! Writes uploads into the directory of a writable source, which then owns them.
//!
//! An upload without a source is one that the directory still lacks. So the log is the queue, and survives a failover and
//! the absence of the machine.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use futures::TryStreamExt as _;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;
use tftp_core::path::FilePath;
use tftp_core::state::{FileVersion, TftpState};
use tftp_server::files::{Files, Writable};
use tokio::io::AsyncWriteExt as _;

/// The name of a file that is being written. Scans skip it, as they do an editor's copy.
const TEMPORARY: &str = ".#quorate-upload";
/// How much newer than an upload the directory's file must be to stay. The clocks of two machines may differ.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// The uploads that the directory lacks, each with its place there.
pub(super) fn pending(state: &TftpState, writable: &Writable) -> Vec<(FilePath, FileVersion, PathBuf)> {
    let uploads = state.uploads().filter(|(path, _)| state.origin(path).is_none());
    Vec::from_iter(uploads.filter_map(|(path, file)| Some((path.clone(), *file, writable.place_of(path)?))))
}

/// Writes one upload durably, unless the directory has a later version of it.
pub(super) async fn write(
    files: &Files,
    directory: &Path,
    (path, version, place): (&FilePath, FileVersion, PathBuf),
) -> anyhow::Result<()> {
    let name = place.file_name().context("it has no name")?.to_owned();
    let directory = directory.to_owned();
    let modified = UNIX_EPOCH + Duration::from_millis(version.modified_unix_ms);
    let Some((parent, file)) = base::blocking(move || begin(&directory, &place, modified)).await?? else {
        return Ok(());
    };
    let mut file = tokio::fs::File::from_std(file);
    let mut bytes = std::pin::pin!(files.content(version.content).await?.1);
    while let Some(chunk) = bytes.try_next().await? {
        file.write_all(&chunk).await?;
    }
    file.flush().await?;
    // No scan imports a file that not everyone may read, so a copy or an edit of it stays private too.
    let is_private = files.is_private(path, true);
    let (file, mode) = (file.into_std().await, if is_private { 0o640 } else { 0o644 });
    let finish = move || {
        file.set_permissions(Permissions::from_mode(mode))?;
        file.set_modified(modified)?;
        file.sync_all()?;
        rustix::fs::renameat(&parent, TEMPORARY, &parent, &name)?;
        parent.sync_all()
    };
    Ok(base::blocking(finish).await??)
}

/// Opens the file's directory and a temporary file in it. A client chose the name, so no link is followed.
fn begin(directory: &Path, place: &Path, modified: SystemTime) -> io::Result<Option<(File, File)>> {
    let (mut parent, mut parts) = (File::open(directory)?, place.iter());
    let name = parts.next_back().unwrap_or_default();
    for part in parts {
        let made = rustix::fs::mkdirat(&parent, part, Mode::from(0o755));
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        if made != Err(Errno::EXIST) {
            made?;
            parent.sync_all()?;
        }
        parent = rustix::fs::openat(&parent, part, flags, Mode::empty())?.into();
        if made.is_ok() {
            // The service's umask would hide it from scans. An inherited set-group-ID bit stays where the sandbox lets it.
            let mode = parent.metadata()?.permissions().mode() | 0o755;
            let set = |mode| parent.set_permissions(Permissions::from_mode(mode));
            set(mode).or_else(|_| set(0o755))?;
        }
    }
    if let Ok(own) = rustix::fs::statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW)
        && rustix::fs::FileType::from_raw_mode(own.st_mode).is_file()
        && UNIX_EPOCH + Duration::from_secs(own.st_mtime.try_into().unwrap_or(0)) > modified + CLOCK_SKEW_MAX
    {
        return Ok(None);
    }
    // An interrupted write may have left it. If it cannot be removed, creating it fails.
    rustix::fs::unlinkat(&parent, TEMPORARY, AtFlags::empty()).ok();
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let file = rustix::fs::openat(&parent, TEMPORARY, flags, Mode::from(0o600))?;
    Ok(Some((parent, file.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upload_follows_no_link_and_replaces_no_later_file() {
        let [root, outside] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(outside.path(), root.path().join("link")).unwrap();
        std::fs::write(root.path().join("edited"), "").unwrap();
        let now = root.path().join("edited").metadata().unwrap().modified().unwrap();
        let begins = |place: &str, modified| {
            begin(root.path(), place.as_ref(), modified).map(|opened| opened.is_some())
        };
        assert!(begins("link/a", now).is_err());
        assert!(begins("new/deep/a", UNIX_EPOCH).unwrap() && begins("edited", now).unwrap());
        assert!(!begins("edited", UNIX_EPOCH).unwrap());
    }
}
