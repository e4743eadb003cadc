//! Reads, appends to and rewrites the outbox file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use base::atomic::{self, FileMode, Fsync, StagedFile};
use base::is_disk_full;
use tracing::error;

use super::log::{self, OutboxRecord, RecoveredOutbox};
use super::queue;

/// An outbox file that grows beyond this size is rewritten with only the writes that are still queued.
const FILE_BYTES_MAX: u64 = 3 * queue::BYTES_MAX as u64;

/// The outbox file, open for appending.
pub(super) struct OutboxFile {
    path: PathBuf,
    file: File,
    length: u64,
    /// Set if the file is empty, torn or damaged, and the disk was too full to rewrite it. Appends fail until it is
    /// rewritten.
    needs_rewrite: bool,
}

/// A failed write to the outbox file.
#[derive(Debug, thiserror::Error)]
pub(super) enum OutboxFileError {
    /// The file is unchanged, so the write can be retried.
    #[error("{0}")]
    Transient(io::Error),
    /// The file's contents on disk are unknown.
    #[error("{0}")]
    Fatal(io::Error),
}

impl OutboxFile {
    /// Opens the file and recovers its records. A copy of a damaged file is kept with the extension `damaged`.
    #[expect(
        clippy::disallowed_methods,
        reason = "a hard link replaces the incomplete copy"
    )]
    pub(super) fn open(path: &Path) -> io::Result<(Self, RecoveredOutbox)> {
        let mut options = OpenOptions::new();
        let mut file = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let recovered = log::recover(&bytes);
        let mut disk = Self {
            path: path.to_owned(),
            file,
            length: bytes.len() as u64,
            needs_rewrite: recovered.good_bytes < bytes.len() || bytes.is_empty(),
        };
        if recovered.is_damaged {
            let aside = path.with_extension("damaged");
            error!(aside = %aside.display(), "the outbox file is damaged: recovered the readable writes, and kept a copy of the file");
            match fs::write(&aside, &bytes) {
                // The disk is too full for a copy, so keep the damaged file as a hard link, which needs no space. The
                // linked contents stay intact, because a damaged file is only ever replaced by a rename.
                Err(error) if is_disk_full(&error) => {
                    fs::remove_file(&aside).ok();
                    fs::hard_link(path, &aside).ok();
                }
                written => written?,
            }
        }
        if disk.needs_rewrite {
            let writes = recovered.writes.iter().cloned().map(OutboxRecord::from);
            let all: Vec<_> = std::iter::once(OutboxRecord::Last(recovered.last))
                .chain(writes)
                .collect();
            match disk.rewrite(&all) {
                Ok(()) => {}
                Err(OutboxFileError::Transient(error)) if is_disk_full(&error) => {}
                Err(OutboxFileError::Transient(error) | OutboxFileError::Fatal(error)) => return Err(error),
            }
        }
        Ok((disk, recovered))
    }

    /// Whether the file should be rewritten.
    pub(super) fn wants_rewrite(&self) -> bool {
        self.needs_rewrite || self.length > FILE_BYTES_MAX
    }

    /// Atomically replaces the file with one that holds these records, and syncs the file and its directory.
    pub(super) fn rewrite(&mut self, records: &[OutboxRecord]) -> Result<(), OutboxFileError> {
        let bytes = log::encode(records, true);
        let replace = || {
            let (staged, mut file) = StagedFile::create(self.path.with_extension("new"), FileMode::Default)?;
            file.write_all(&bytes)?;
            file.sync_all()?;
            staged.commit(&self.path, Fsync::No)?;
            Ok(file)
        };
        let file = replace().map_err(OutboxFileError::Transient)?;
        atomic::sync_parent(&self.path, Fsync::Yes).map_err(OutboxFileError::Fatal)?;
        self.file = file;
        self.needs_rewrite = false;
        self.length = bytes.len() as u64;
        Ok(())
    }

    /// Appends records and syncs them to disk.
    pub(super) fn append(&mut self, records: &[OutboxRecord]) -> Result<(), OutboxFileError> {
        if records.is_empty() {
            return Ok(());
        }
        if self.needs_rewrite {
            return Err(OutboxFileError::Transient(io::ErrorKind::StorageFull.into()));
        }
        let bytes = log::encode(records, false);
        let at_end = self.file.seek(SeekFrom::Start(self.length));
        if let Err(error) = at_end.and_then(|_| self.file.write_all(&bytes)) {
            self.file.set_len(self.length).map_err(OutboxFileError::Fatal)?;
            return Err(OutboxFileError::Transient(error));
        }
        // A failed fsync cannot be retried: the kernel reports a writeback error only once.
        self.file.sync_data().map_err(OutboxFileError::Fatal)?;
        self.length += bytes.len() as u64;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_core::{OfflineWrite, Owner, Policy};

    #[test]
    fn torn_file_opens_on_a_full_disk_and_is_rewritten_later() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("outbox");
        let torn = [log::encode(&[OutboxRecord::Last(7)], true), vec![9, 0, 0]].concat();
        fs::write(&path, torn).unwrap();
        std::os::unix::fs::symlink("/dev/full", path.with_extension("new")).unwrap();
        let (mut disk, recovered) = OutboxFile::open(&path).unwrap();
        assert_eq!(recovered.last, 7);
        assert!(disk.wants_rewrite() && disk.append(&[OutboxRecord::Last(8)]).is_err());
        assert!(!path.with_extension("new").exists());
        disk.rewrite(&[OutboxRecord::Last(8)]).unwrap();
        disk.append(&[OutboxRecord::Last(9)]).unwrap();
        assert_eq!(OutboxFile::open(&path).unwrap().1.last, 9);
    }

    #[test]
    fn records_are_found_again_and_a_torn_tail_is_cut() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("outbox");
        let (mut disk, recovered) = OutboxFile::open(&path).unwrap();
        assert_eq!(recovered, RecoveredOutbox::default());
        disk.append(&[OutboxRecord::Last(7)]).unwrap();
        let whole = fs::read(&path).unwrap();
        let mut file = OpenOptions::new().append(true).open(&path).unwrap();
        file.write_all(&[9, 0, 0, 0, 1, 2]).unwrap();
        let (mut disk, recovered) = OutboxFile::open(&path).unwrap();
        assert_eq!((recovered.last, recovered.is_damaged), (7, false));
        disk.append(&[OutboxRecord::Last(8)]).unwrap();
        let (_, recovered) = OutboxFile::open(&path).unwrap();
        assert_eq!((recovered.last, recovered.is_damaged), (8, false));
        assert!(fs::read(&path).unwrap().len() < 2 * whole.len());
    }

    #[test]
    fn a_torn_tail_takes_no_write_from_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("outbox");
        let write = OfflineWrite {
            number: 1,
            session: 2,
            seq: 3,
            key: "k".into(),
            value: None,
            base: 0,
            after: 0,
            unix_ms: 4,
            policy: Policy::Arrival,
        };
        let stored = [OutboxRecord::WriteFor(5, write, Owner::of("app"))];
        OutboxFile::open(&path).unwrap().0.append(&stored).unwrap();
        let mut file = OpenOptions::new().append(true).open(&path).unwrap();
        file.write_all(&[9, 0, 0, 0, 1, 2]).unwrap();
        let (_, torn) = OutboxFile::open(&path).unwrap();
        let (_, rewritten) = OutboxFile::open(&path).unwrap();
        assert_eq!(torn.writes[0].owner, Owner::of("app"));
        assert_eq!(rewritten.writes, torn.writes);
    }

    #[test]
    fn damage_is_reported_and_the_file_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("outbox");
        let (mut disk, _) = OutboxFile::open(&path).unwrap();
        disk.append(&[OutboxRecord::Last(7)]).unwrap();
        disk.append(&[OutboxRecord::Last(8)]).unwrap();
        let mut bytes = fs::read(&path).unwrap();
        bytes[8 + 8 + 8] ^= 1;
        fs::write(&path, &bytes).unwrap();
        let (_, recovered) = OutboxFile::open(&path).unwrap();
        assert!(recovered.is_damaged);
        assert_eq!(recovered.last, 8);
        assert_eq!(fs::read(path.with_extension("damaged")).unwrap(), bytes);
    }
}
