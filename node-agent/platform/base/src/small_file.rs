//! Replaces the small files that are written at each start, such as keys and configurations. A full disk must not
//! prevent that start.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::fs::OFlags;

use crate::atomic::{FileMode, Fsync, StagedFile};
use crate::is_disk_full;

/// Replaces a file with `bytes`, readable by its owner only. A file that already has this content is not written.
///
/// The replacement is atomic, except on a full disk: then an existing file is overwritten in place, in the block that it
/// already occupies.
///
/// # Errors
/// When the file cannot be written in either way.
#[expect(clippy::disallowed_methods, reason = "the temporary file was never committed")]
pub fn replace(path: &Path, bytes: &[u8], fsync: Fsync) -> io::Result<()> {
    let has_length =
        fs::metadata(path).is_ok_and(|found| found.is_file() && found.len() == bytes.len() as u64);
    if has_length && fs::read(path).is_ok_and(|found| found == bytes) {
        return Ok(());
    }
    let temporary = path.with_added_extension(format!("{}.new", std::process::id()));
    // A killed process with the same id may have left this file behind, which would make `create_new` fail.
    fs::remove_file(&temporary).ok();
    let replaced = StagedFile::create_new(temporary, FileMode::OwnerOnly)
        .and_then(|(staged, file)| staged.write_and_commit(file, bytes, path, fsync));
    match replaced {
        Err(full) if is_disk_full(&full) => overwrite(path, bytes, fsync).map_err(|_| full),
        replaced => replaced,
    }
}

fn overwrite(path: &Path, bytes: &[u8], fsync: Fsync) -> io::Result<()> {
    // In a shared directory, another user may have put a link or a named pipe at this path.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let mut file = OpenOptions::new().write(true).custom_flags(flags).open(path)?;
    // Grow the file first. If growing needs another disk block and fails, the old content can still be restored
    // completely.
    let length = file.metadata()?.len();
    let (head, tail) =
        bytes.split_at(usize::try_from(length).map_or(bytes.len(), |length| length.min(bytes.len())));
    if let Err(error) = std::os::unix::fs::FileExt::write_all_at(&file, tail, length) {
        file.set_len(length)?;
        return Err(error);
    }
    file.write_all(head)?;
    file.set_len(bytes.len() as u64)?;
    match fsync {
        Fsync::Yes | Fsync::IfSupported => file.sync_all(),
        Fsync::No => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn unchanged_file_is_not_written_and_overwriting_leaves_no_old_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let inode = || fs::metadata(&path).unwrap().ino();
        replace(&path, b"first", Fsync::No).unwrap();
        let first = inode();
        replace(&path, b"first", Fsync::No).unwrap();
        for content in ["much longer", "short"] {
            overwrite(&path, content.as_bytes(), Fsync::No).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
        }
        assert_eq!(inode(), first);
    }
}
