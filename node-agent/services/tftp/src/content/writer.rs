//! Writing content: into a temporary file, hashed on the way, synced, and only then renamed into place.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::{CHUNK_BYTES, ContentError, ContentStore, blocking};
use crate::state::ContentHash;

/// Content on its way to the disk. Dropped before [`Sealed::commit`], it leaves nothing behind.
#[derive(Debug)]
pub struct BlobWriter {
    store: ContentStore,
    expected: Option<ContentHash>,
    bytes_max: u64,
    size: u64,
    /// Bytes not yet written: senders' pieces may be small, and each write is a trip to another thread.
    pending: Vec<u8>,
    pending_max: u64,
    /// `None` once a write failed or was cancelled half way.
    partial: Option<TempContent>,
}

/// Content that is complete and synced, under a temporary name still.
#[derive(Debug)]
pub struct Sealed {
    store: ContentStore,
    temp: TempFile,
    hash: ContentHash,
    size: u64,
}

#[derive(Debug)]
pub(super) struct TempContent {
    pub(super) temp: TempFile,
    pub(super) hasher: Sha256,
    /// While `temp` is another name of content that is here already: how many bytes have come, all of them the same.
    pub(super) matched: Option<u64>,
}

/// A file that is removed when dropped, unless it was kept.
#[derive(Debug)]
pub(super) struct TempFile {
    pub(super) file: File,
    pub(super) path: PathBuf,
    pub(super) kept: bool,
}

impl BlobWriter {
    /// With `known`, what comes is written only from its first difference to that content on.
    pub(super) async fn create(
        store: ContentStore,
        expected: Option<ContentHash>,
        bytes_max: u64,
        known: Option<ContentHash>,
    ) -> Result<Self, ContentError> {
        let path = store.temp_path();
        let known = known.map(|hash| store.raw_path(&hash));
        let (temp, matched) = blocking(move || {
            // The content may be gone by now, and some file systems give a file one name only.
            let linked = known.and_then(|known| TempFile::link(&known, &path));
            match linked {
                Some(temp) => Ok((temp, Some(0))),
                None => Ok((TempFile::create(path)?, None)),
            }
        })
        .await?;
        let partial = Some(TempContent {
            temp,
            hasher: Sha256::new(),
            matched,
        });
        Ok(Self {
            store,
            expected,
            bytes_max,
            size: 0,
            pending: Vec::new(),
            pending_max: CHUNK_BYTES,
            partial,
        })
    }

    /// See [`ContentStore::writer_on`].
    pub(super) async fn resume(
        store: ContentStore,
        expected: ContentHash,
        bytes_max: u64,
    ) -> Result<Self, ContentError> {
        let path = store.unfinished_path(&expected);
        let (partial, size) = blocking(move || TempContent::resume(path, bytes_max)).await?;
        Ok(Self {
            store,
            expected: Some(expected),
            bytes_max,
            size,
            pending: Vec::new(),
            pending_max: RESUMED_PENDING_MAX,
            partial: Some(partial),
        })
    }

    /// Bytes taken so far.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Takes the next bytes.
    ///
    /// # Errors
    /// When the content outgrows its limit or the disk refuses; the writer is of no more use then.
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

    /// Writes what is pending and syncs the file.
    ///
    /// # Errors
    /// When the disk refuses, or the bytes are not those that were expected.
    pub async fn seal(mut self) -> Result<Sealed, ContentError> {
        self.flush().await?;
        let TempContent {
            mut temp,
            hasher,
            matched,
        } = self.partial.take().ok_or(ContentError::Abandoned)?;
        let found = ContentHash(hasher.finalize().into());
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
            size: self.size,
        })
    }

    /// Reads back what this writer has flushed, also after its end.
    pub(crate) fn written(&self) -> Result<WrittenReader, ContentError> {
        let temp = &self.partial.as_ref().ok_or(ContentError::Abandoned)?.temp;
        let file = temp.file.try_clone();
        Ok(WrittenReader {
            file: Arc::new(file.map_err(|error| ContentError::io("open", &temp.path, error))?),
            path: temp.path.clone(),
        })
    }

    /// [`BlobWriter::seal`] and [`Sealed::commit`].
    ///
    /// # Errors
    /// Those of [`BlobWriter::seal`] and [`Sealed::commit`].
    pub async fn commit(self) -> Result<(ContentHash, u64), ContentError> {
        self.seal().await?.commit().await
    }

    /// Writes what is pending.
    ///
    /// # Errors
    /// When the disk refuses; the writer is of no more use then.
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
    /// Bytes that were written and flushed before.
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
    /// The SHA-256 of the bytes.
    #[must_use]
    pub fn hash(&self) -> ContentHash {
        self.hash
    }

    /// The number of bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Renames the file into its place, for good: the directories are synced too. The same content that was
    /// there before is replaced, which heals a damaged copy.
    ///
    /// # Errors
    /// When the disk refuses; nothing is left behind then.
    pub async fn commit(self) -> Result<(ContentHash, u64), ContentError> {
        let Self {
            store,
            temp,
            hash,
            size,
        } = self;
        blocking(move || {
            let target = store.raw_path(&hash);
            let shard = target.parent().unwrap_or(&target);
            let is_new = match fs::create_dir(shard) {
                Ok(()) => true,
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => false,
                Err(error) => return Err(ContentError::io("create", shard, error)),
            };
            temp.rename_into(&target)?;
            sync_dir(shard)?;
            if is_new && let Some(parent) = shard.parent() {
                sync_dir(parent)?;
            }
            store.mark_stored(hash, size);
            Ok((hash, size))
        })
        .await
    }
}

/// Bytes that wait for a write to content that comes slowly. A process that ends loses as many.
const RESUMED_PENDING_MAX: u64 = 64 << 10;

impl TempContent {
    /// Opens content that was begun, or begins it; blocks. Returns how many bytes there are.
    fn resume(path: PathBuf, bytes_max: u64) -> Result<(Self, u64), ContentError> {
        let failed = |action, error| ContentError::io(action, &path, error);
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir).map_err(|error| ContentError::io("create", dir, error))?;
        }
        let mut options = File::options();
        let opened = options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path);
        let mut file = opened.map_err(|error| failed("open", error))?;
        let length = file.metadata().map_err(|error| failed("examine", error))?.len();
        if length > bytes_max {
            file.set_len(0).map_err(|error| failed("empty", error))?;
        }
        let (mut hasher, mut size) = (Sha256::new(), 0);
        let mut buffer = vec![0; usize::try_from(CHUNK_BYTES).unwrap_or(usize::MAX)];
        loop {
            match file.read(&mut buffer).map_err(|error| failed("read", error))? {
                0 => break,
                read => {
                    hasher.update(&buffer[..read]);
                    size += read as u64;
                }
            }
        }
        let temp = TempFile {
            file,
            path,
            kept: true,
        };
        let partial = Self {
            temp,
            hasher,
            matched: None,
        };
        Ok((partial, size))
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

    /// One more name for a file, which is opened for reading. `None` if that cannot be done here.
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

    /// Does the file have these bytes at this place?
    fn has(&self, bytes: &[u8], offset: u64) -> bool {
        let mut there = vec![0; bytes.len()];
        self.file.read_exact_at(&mut there, offset).is_ok() && there == bytes
    }

    /// Makes a link a file of its own, unless it ends here.
    fn truncate_link(&mut self, length: u64) -> Result<(), ContentError> {
        let metadata = self.file.metadata();
        let metadata = metadata.map_err(|error| ContentError::io("examine", &self.path, error))?;
        if metadata.len() == length {
            return Ok(());
        }
        self.copy_link_prefix(length)
    }

    /// Makes a link a file of its own, with as many bytes of what it was.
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
        // Renamed to another name of the same file, both names stay (POSIX `rename`).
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
    fn drop(&mut self) {
        if !self.kept
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "temporary file stays until the next start");
        }
    }
}

/// Makes names in a directory survive a power cut.
fn sync_dir(dir: &Path) -> Result<(), ContentError> {
    File::open(dir)
        .and_then(|dir| dir.sync_all())
        .map_err(|error| ContentError::io("sync", dir, error))
}
