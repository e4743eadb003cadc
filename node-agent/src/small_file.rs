//! Replaces the small files that are written at each start: keys, configurations and descriptions. A full disk must not
//! prevent that start.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use replication::is_disk_full;
use rustix::fs::OFlags;

/// Whether the new content must survive a power failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flush {
    Yes,
    No,
}

/// Gives a file this content, readable by this user only. A file that has it already is not written.
///
/// The file is replaced by a rename, so that readers see the old or the new content. If the disk has no room for that, an
/// existing file is overwritten in the block that it has.
pub(crate) fn replace(path: &Path, bytes: &[u8], flush: Flush) -> io::Result<()> {
    let has_length =
        fs::metadata(path).is_ok_and(|found| found.is_file() && found.len() == bytes.len() as u64);
    if has_length && fs::read(path).is_ok_and(|found| found == bytes) {
        return Ok(());
    }
    let mut aside = path.as_os_str().to_owned();
    aside.push(format!(".{}.new", std::process::id()));
    let aside = PathBuf::from(aside);
    let renamed = write_and_rename(&aside, path, bytes, flush);
    if renamed.is_err() {
        fs::remove_file(&aside).ok();
    }
    match renamed {
        Err(full) if is_disk_full(&full) => overwrite(path, bytes, flush).map_err(|_| full),
        renamed => renamed,
    }
}

fn write_and_rename(aside: &Path, path: &Path, bytes: &[u8], flush: Flush) -> io::Result<()> {
    // A file that a killed process with the same id left behind would make `create_new` fail.
    fs::remove_file(aside).ok();
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(0o600).open(aside)?;
    file.write_all(bytes)?;
    if flush == Flush::Yes {
        file.sync_all()?;
    }
    fs::rename(aside, path)?;
    match path.parent() {
        Some(dir) if flush == Flush::Yes => File::open(dir)?.sync_all(),
        _ => Ok(()),
    }
}

fn overwrite(path: &Path, bytes: &[u8], flush: Flush) -> io::Result<()> {
    // In a shared directory, another user may have put a link or a named pipe at this path.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let mut file = OpenOptions::new().write(true).custom_flags(flags).open(path)?;
    // Grows the file first: if that needs another block and fails, the old content is put back whole.
    let length = file.metadata()?.len();
    let (head, tail) =
        bytes.split_at(usize::try_from(length).map_or(bytes.len(), |length| length.min(bytes.len())));
    if let Err(error) = std::os::unix::fs::FileExt::write_all_at(&file, tail, length) {
        file.set_len(length)?;
        return Err(error);
    }
    file.write_all(head)?;
    file.set_len(bytes.len() as u64)?;
    match flush {
        Flush::Yes => file.sync_all(),
        Flush::No => Ok(()),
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
        replace(&path, b"first", Flush::No).unwrap();
        let first = inode();
        replace(&path, b"first", Flush::No).unwrap();
        for content in ["much longer", "short"] {
            overwrite(&path, content.as_bytes(), Flush::No).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
        }
        assert_eq!(inode(), first);
    }
}
