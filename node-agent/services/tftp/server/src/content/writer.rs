//! Writes content atomically: hashes it while writing a temporary file, fsyncs the file, then renames it into place.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tftp_core::state::ContentHash;

use super::checksums::ContentHasher;
use super::{BlobKey, CHUNK_BYTES, ContentError, ContentStore, blocking};

/// Writes one blob to disk. Dropping it before [`Sealed::commit`] deletes the temporary file, unless the writer is
/// resumable.
#[derive(Debug)]
pub struct BlobWriter {
    store: ContentStore,
    expected: Option<ContentHash>,
    bytes_max: u64,
    size: u64,
    /// Write buffer. Senders may deliver small chunks, and each disk write is handed to a blocking thread.
    pending: Vec<u8>,
    pending_max: u64,
    /// `None` after a write has failed or been cancelled.
    partial: Option<TempContent>,
}

/// Content that is complete and fsynced but still has its temporary name.
#[derive(Debug)]
pub struct Sealed {
    store: ContentStore,
    temp: TempFile,
    hash: ContentHash,
    crcs: Vec<u32>,
    size: u64,
}

#[derive(Debug)]
pub(super) struct TempContent {
    pub(super) temp: TempFile,
    pub(super) hasher: ContentHasher,
    /// Number of bytes received so far, all identical to the existing content that `temp` is a hard link to. `None` if
    /// `temp` is not such a link.
    pub(super) matched: Option<u64>,
}

/// A file that is deleted on drop unless `kept` is set.
#[derive(Debug)]
pub(super) struct TempFile {
    pub(super) file: File,
    pub(super) path: PathBuf,
    pub(super) kept: bool,
}

impl BlobWriter {
    /// Creates a writer with a new temporary file. If `known` names existing content, incoming data is compared with it
    /// and is written only once the two differ.
    pub(super) async fn create(
        store: ContentStore,
        expected: Option<ContentHash>,
        bytes_max: u64,
        known: Option<ContentHash>,
    ) -> Result<Self, ContentError> {
        let path = store.temp_path();
        let known = known.map(|hash| store.raw_path(&hash));
        let partial = blocking(move || {
            // Linking can fail: the content may have been deleted, and some file systems have no hard links.
            let (temp, matched) = match known.and_then(|known| TempFile::link(&known, &path)) {
                Some(temp) => (temp, Some(0)),
                None => (TempFile::create(path)?, None),
            };
            let hasher = ContentHasher::default();
            Ok(TempContent {
                temp,
                hasher,
                matched,
            })
        });
        Ok(Self::new(store, expected, bytes_max, partial.await?))
    }

    /// Creates a writer that appends to `partial`.
    pub(super) fn new(
        store: ContentStore,
        expected: Option<ContentHash>,
        bytes_max: u64,
        partial: TempContent,
    ) -> Self {
        let is_resumable = partial.temp.kept;
        Self {
            store,
            expected,
            bytes_max,
            size: partial.hasher.length,
            pending: Vec::new(),
            pending_max: if is_resumable {
                RESUMED_PENDING_MAX
            } else {
                CHUNK_BYTES
            },
            partial: Some(partial),
        }
    }

    /// Bytes accepted so far.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Appends `bytes` to the content.
    ///
    /// # Errors
    /// When the content exceeds the size limit, or on an I/O error. The writer is unusable afterwards.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), ContentError> {
        self.size += bytes.len() as u64;
        if self.size > self.bytes_max {
            self.partial = None;
            return Err(ContentError::TooLarge {
                bytes_max: self.bytes_max,
            });
        }
        self.pending.extend_from_slice(&bytes);
        if self.pending.len() as u64 >= self.pending_max {
            self.flush().await
        } else {
            Ok(())
        }
    }

    /// Flushes the buffer and fsyncs the file.
    ///
    /// # Errors
    /// On an I/O error, or when the content does not match the expected hash.
    pub async fn seal(mut self) -> Result<Sealed, ContentError> {
        self.flush().await?;
        let TempContent {
            mut temp,
            hasher,
            matched,
        } = self.partial.take().ok_or(ContentError::Abandoned)?;
        let (found, crcs) = hasher.finish();
        if let Some(expected) = self.expected
            && expected != found
        {
            temp.kept = false;
            return Err(ContentError::Mismatch { expected, found });
        }
        let temp = blocking(move || {
            if let Some(matched) = matched {
                temp.truncate_link(matched)?;
            }
            temp.file
                .sync_all()
                .map_err(|error| ContentError::io("sync", &temp.path, error))?;
            Ok(temp)
        })
        .await?;
        Ok(Sealed {
            store: self.store,
            temp,
            hash: found,
            crcs,
            size: self.size,
        })
    }

    /// Returns a reader for the data that this writer flushes. The reader stays valid after the writer is gone.
    pub(crate) fn written(&self) -> Result<WrittenReader, ContentError> {
        let temp = &self.partial.as_ref().ok_or(ContentError::Abandoned)?.temp;
        let file = temp.file.try_clone();
        Ok(WrittenReader {
            file: Arc::new(file.map_err(|error| ContentError::io("open", &temp.path, error))?),
            path: temp.path.clone(),
        })
    }

    /// Calls [`BlobWriter::seal`], then [`Sealed::commit`].
    ///
    /// # Errors
    /// See [`BlobWriter::seal`] and [`Sealed::commit`].
    pub async fn commit(self) -> Result<(ContentHash, u64), ContentError> {
        self.seal().await?.commit().await
    }

    /// Writes the buffered data to the file, without fsync.
    ///
    /// # Errors
    /// On an I/O error. The writer is unusable afterwards.
    pub async fn flush(&mut self) -> Result<(), ContentError> {
        let mut partial = self.partial.take().ok_or(ContentError::Abandoned)?;
        let mut pending = std::mem::take(&mut self.pending);
        (partial, pending) = blocking(move || {
            partial.write(&pending)?;
            pending.clear();
            Ok((partial, pending))
        })
        .await?;
        self.partial = Some(partial);
        self.pending = pending;
        Ok(())
    }
}

/// Reads back what a [`BlobWriter`] has written.
#[derive(Debug, Clone)]
pub(crate) struct WrittenReader {
    file: Arc<File>,
    path: PathBuf,
}

impl WrittenReader {
    /// Reads a range that the writer has already flushed.
    pub(crate) async fn read(&self, offset: u64, length: u64) -> Result<Bytes, ContentError> {
        let Self { file, path } = self.clone();
        blocking(move || {
            let mut bytes = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
            file.read_exact_at(&mut bytes, offset)
                .map_err(|error| ContentError::io("read", &path, error))?;
            Ok(bytes.into())
        })
        .await
    }
}

impl Sealed {
    /// The SHA-256 of the content.
    #[must_use]
    pub fn hash(&self) -> ContentHash {
        self.hash
    }

    /// Renames the file into place and fsyncs the directories. An existing file with the same hash is replaced, which
    /// repairs a corrupt copy.
    ///
    /// # Errors
    /// On an I/O error. The temporary file is then deleted.
    pub async fn commit(self) -> Result<(ContentHash, u64), ContentError> {
        let (store, hash, size) = (self.store, self.hash, self.size);
        blocking(move || {
            let target = store.raw_path(&hash);
            let shard = target.parent().unwrap_or(&target);
            let is_new = match fs::create_dir(shard) {
                Ok(()) => true,
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => false,
                Err(error) => return Err(ContentError::io("create", shard, error)),
            };
            self.temp.rename_into(&target)?;
            sync_dir(shard)?;
            if is_new && let Some(parent) = shard.parent() {
                sync_dir(parent)?;
            }
            store.set_checksums(BlobKey::Raw(hash), self.crcs);
            store.mark_stored(hash, size);
            Ok((hash, size))
        })
        .await
    }
}

/// Buffer size of a resumable writer. It is small because the data arrives slowly and a crash loses the buffer.
const RESUMED_PENDING_MAX: u64 = 64 << 10;

impl TempContent {
    /// Opens or creates a partial download and hashes the data in it. Blocks.
    pub(super) fn resume(path: PathBuf, bytes_max: u64) -> Result<Self, ContentError> {
        let failed = |action, error| ContentError::io(action, &path, error);
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir).map_err(|error| ContentError::io("create", dir, error))?;
        }
        let opened = File::options().read(true).append(true).create(true).open(&path);
        let file = opened.map_err(|error| failed("open", error))?;
        let length = file.metadata().map_err(|error| failed("examine", error))?.len();
        if length > bytes_max {
            file.set_len(0).map_err(|error| failed("empty", error))?;
        }
        let hasher = ContentHasher::of_file(&file).map_err(|error| failed("read", error))?;
        let (kept, matched) = (true, None);
        let temp = TempFile { file, path, kept };
        Ok(Self {
            temp,
            hasher,
            matched,
        })
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), ContentError> {
        self.hasher.update(bytes);
        if let Some(matched) = self.matched {
            if self.temp.has(bytes, matched) {
                self.matched = Some(matched + bytes.len() as u64);
                return Ok(());
            }
            self.matched = None;
            self.temp.copy_link_prefix(matched)?;
        }
        self.temp.write(bytes)
    }
}

impl TempFile {
    pub(super) fn create(path: PathBuf) -> Result<Self, ContentError> {
        match File::create_new(&path) {
            Ok(file) => Ok(Self {
                file,
                path,
                kept: false,
            }),
            Err(error) => Err(ContentError::io("create", &path, error)),
        }
    }

    /// Creates a hard link to `target` and opens it for reading. Returns `None` if either step fails.
    #[expect(clippy::disallowed_methods, reason = "the file is a second hard link")]
    fn link(target: &Path, path: &Path) -> Option<Self> {
        fs::hard_link(target, path).ok()?;
        let opened = File::open(path);
        if opened.is_err() {
            fs::remove_file(path).ok();
        }
        Some(Self {
            file: opened.ok()?,
            path: path.to_owned(),
            kept: false,
        })
    }

    /// Whether the file contains `bytes` at `offset`.
    fn has(&self, bytes: &[u8], offset: u64) -> bool {
        let mut there = vec![0; bytes.len()];
        self.file.read_exact_at(&mut there, offset).is_ok() && there == bytes
    }

    /// Ends the file at `length`. If the linked content is longer, the link is replaced by a copy of its prefix.
    fn truncate_link(&mut self, length: u64) -> Result<(), ContentError> {
        let metadata = self.file.metadata();
        let metadata = metadata.map_err(|error| ContentError::io("examine", &self.path, error))?;
        if metadata.len() == length {
            return Ok(());
        }
        self.copy_link_prefix(length)
    }

    /// Replaces the hard link with a new file that holds the first `length` bytes of the linked content.
    #[expect(clippy::disallowed_methods, reason = "the file is a second hard link")]
    fn copy_link_prefix(&mut self, length: u64) -> Result<(), ContentError> {
        let failed = |error| ContentError::io("write", &self.path, error);
        fs::remove_file(&self.path).map_err(failed)?;
        let mut own = File::create_new(&self.path).map_err(failed)?;
        std::io::copy(&mut (&self.file).take(length), &mut own).map_err(failed)?;
        self.file = own;
        Ok(())
    }

    pub(super) fn rename_into(mut self, target: &Path) -> Result<(), ContentError> {
        fs::rename(&self.path, target).map_err(|error| ContentError::io("rename into", target, error))?;
        // POSIX `rename` does nothing if both paths are links to the same file, so the temporary name may still exist.
        self.kept = !self.path.exists();
        Ok(())
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), ContentError> {
        self.file
            .write_all(bytes)
            .map_err(|error| ContentError::io("write", &self.path, error))
    }
}

impl Drop for TempFile {
    #[expect(clippy::disallowed_methods, reason = "the content was never acknowledged")]
    fn drop(&mut self) {
        if !self.kept
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "could not delete a temporary file; it will be deleted at the next start");
        }
    }
}

/// Fsyncs a directory, so that its entries survive a power loss.
pub(super) fn sync_dir(dir: &Path) -> Result<(), ContentError> {
    File::open(dir)
        .and_then(|dir| dir.sync_all())
        .map_err(|error| ContentError::io("sync", dir, error))
}
