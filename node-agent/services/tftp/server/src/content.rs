//! The content store: file data on this member's disk, addressed by SHA-256. Disk I/O only, no network.
//!
//! ```text
//! <dir>/ab/<64 hex digits>          content whose hash starts with "ab"; complete and fsynced
//! <dir>/checksums/<64 hex digits>   the CRC-32C of each chunk, for content of several chunks; recreated if lost
//! <dir>/netascii/<64 hex digits>    netascii conversion, created on first use; cleared at startup
//! <dir>/tmp/<number>                writes in progress; cleared at startup
//! <dir>/unfinished/<64 hex digits>  partial downloads of an edge cache; kept across restarts
//! ```
//!
//! Paths on disk are built from hashes only, never from client input. A file is renamed into place after it has been
//! hashed and fsynced, so every file in `ab/` is complete. Each read from the disk is verified (`integrity.rs`).
//!
//! No client names a path on a disk. Content is addressed by its hash, and kept while a file or a running download
//! needs it.

mod batch;
mod cache;
mod checksums;
mod derive;
mod integrity;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use lru::LruCache;
use parking_lot::Mutex;
use tftp_core::state::ContentHash;

use cache::{ChunkCache, ChunkKey};
use writer::TempContent;
pub(crate) use writer::WrittenReader;
pub use writer::{BlobWriter, Sealed};

/// Size of the chunks in which content is cached and sent between members. It is large enough to amortize the cost of a
/// read on a blocking thread. It is a quarter of the maximum size of a peer message.
pub const CHUNK_BYTES: u64 = 256 << 10;

/// Maximum number of file handles kept open between reads. Beyond it, files are reopened on demand.
const OPEN_FILES_MAX: NonZeroUsize = NonZeroUsize::new(64).expect("it is not 0");

/// Subdirectory for partial downloads that can be resumed.
const UNFINISHED: &str = "unfinished";

/// Identifies a blob in the store: content, or its netascii conversion.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BlobKey {
    /// The content as it was stored.
    Raw(ContentHash),
    /// The netascii conversion of the content with this hash.
    Netascii(ContentHash),
}

/// Why content could not be read or written.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ContentError {
    /// The content is not on this member's disk.
    #[error("file content {0} is not on this member's disk")]
    Missing(ContentHash),
    /// The data does not match the expected hash.
    #[error("file content has the SHA-256 {found}, expected {expected}")]
    Mismatch {
        /// The expected SHA-256.
        expected: ContentHash,
        /// The SHA-256 of the data that was written.
        found: ContentHash,
    },
    /// The data exceeds the writer's size limit.
    #[error("file content exceeds the limit of {bytes_max} bytes")]
    TooLarge {
        /// The writer's size limit in bytes.
        bytes_max: u64,
    },
    /// The disk is full, or the user's disk quota is exhausted.
    #[error("disk is full, could not {action} {path}: free space on this member")]
    DiskFull {
        /// The operation that failed: a verb such as "write".
        action: &'static str,
        /// The file or directory that the operation was applied to.
        path: PathBuf,
        /// The underlying I/O error.
        source: Arc<io::Error>,
    },
    /// Any other I/O error.
    #[error("could not {action} {path}")]
    Io {
        /// The operation that failed: a verb such as "write".
        action: &'static str,
        /// The file or directory that the operation was applied to.
        path: PathBuf,
        /// The underlying I/O error.
        source: Arc<io::Error>,
    },
    /// An earlier call on this writer failed or was cancelled.
    #[error("the write was aborted before the content was complete, so the file was not stored")]
    Abandoned,
    /// The process is shutting down.
    #[error("the process is shutting down")]
    Stopping,
}

/// A member's content store. Clones share the same store.
#[derive(Debug, Clone)]
pub struct ContentStore {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    temp_next: AtomicU64,
    blobs: Mutex<BTreeMap<BlobKey, u64>>,
    cache: Mutex<ChunkCache>,
    integrity: integrity::Integrity,
    loading: Mutex<BTreeMap<ChunkKey, Loading>>,
    open_files: Mutex<LruCache<BlobKey, Arc<File>>>,
    /// Serializes netascii conversions, so that a thousand clients that request one file cause a single conversion.
    deriving: Arc<tokio::sync::Mutex<()>>,
    /// Whether it holds restored content that a majority may still lack.
    is_only_copy: tokio::sync::Mutex<bool>,
}

type Loading = Shared<BoxFuture<'static, Result<Bytes, ContentError>>>;

impl BlobKey {
    /// The hash of the underlying content.
    #[must_use]
    pub fn content(&self) -> ContentHash {
        match self {
            Self::Raw(hash) | Self::Netascii(hash) => *hash,
        }
    }
}

impl ContentStore {
    /// Whether this store holds restored content that a majority may still lack. Hold the lock while that is replicated.
    pub(crate) async fn is_only_copy(&self) -> tokio::sync::MutexGuard<'_, bool> {
        self.inner.is_only_copy.lock().await
    }

    /// Opens the store in `dir`, creating the directory if needed. Deletes the temporary files of earlier runs and
    /// indexes the existing content. Only one process may have a store open.
    ///
    /// # Errors
    /// When the directory cannot be read or written.
    pub async fn open(dir: PathBuf, cache_bytes_max: u64) -> Result<Self, ContentError> {
        blocking(move || {
            for dir in [dir.join("tmp"), dir.join("netascii")] {
                fs::create_dir_all(&dir).map_err(|error| ContentError::io("create", &dir, error))?;
                empty(&dir, |_| false)?;
            }
            let blobs = index(&dir)?;
            let inner = Inner {
                dir,
                temp_next: AtomicU64::new(0),
                blobs: Mutex::new(blobs),
                cache: Mutex::new(ChunkCache::new(cache_bytes_max)),
                integrity: integrity::Integrity::default(),
                loading: Mutex::default(),
                open_files: Mutex::new(LruCache::new(OPEN_FILES_MAX)),
                deriving: Arc::default(),
                is_only_copy: tokio::sync::Mutex::default(),
            };
            Ok(Self {
                inner: Arc::new(inner),
            })
        })
        .await
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.inner.dir
    }

    /// Creates a writer for content whose hash is not known yet.
    ///
    /// # Errors
    /// When the temporary file cannot be created.
    pub async fn writer(&self, bytes_max: u64) -> Result<BlobWriter, ContentError> {
        BlobWriter::create(self.clone(), None, bytes_max, None).await
    }

    /// Creates a writer that avoids storing a second copy of existing content, so that a retried put needs no extra
    /// disk space. Incoming data is compared with the content `likely` if that has this `size`, otherwise with any
    /// stored content of this size.
    ///
    /// # Errors
    /// When the temporary file cannot be created.
    pub async fn writer_again(
        &self,
        bytes_max: u64,
        size: u64,
        likely: Option<ContentHash>,
    ) -> Result<BlobWriter, ContentError> {
        let known = likely
            .filter(|hash| self.size(hash) == Some(size))
            // The search visits all content, which a second copy of one chunk is not worth.
            .or_else(|| (size > CHUNK_BYTES).then(|| self.of_size(size)).flatten());
        BlobWriter::create(self.clone(), None, bytes_max, known).await
    }

    fn of_size(&self, size: u64) -> Option<ContentHash> {
        let blobs = self.inner.blobs.lock();
        blobs.iter().find_map(|(key, length)| match key {
            BlobKey::Raw(hash) if *length == size => Some(*hash),
            _ => None,
        })
    }

    /// Creates a writer that accepts only content with the `expected` hash.
    ///
    /// # Errors
    /// When the temporary file cannot be created.
    pub async fn writer_of(&self, expected: ContentHash, size: u64) -> Result<BlobWriter, ContentError> {
        BlobWriter::create(self.clone(), Some(expected), size, None).await
    }

    /// Creates a resumable writer for the `expected` content. It continues where an earlier writer stopped, even across
    /// a restart, and dropping it keeps what it has written.
    ///
    /// # Errors
    /// When the partial file cannot be opened or read.
    pub async fn writer_on(&self, expected: ContentHash, size: u64) -> Result<BlobWriter, ContentError> {
        let path = self.unfinished_path(&expected);
        let partial = blocking(move || TempContent::resume(path, size)).await?;
        Ok(BlobWriter::new(self.clone(), Some(expected), size, partial))
    }

    /// Bytes that [`ContentStore::writer_on`] has written so far. `None` if the content is complete or was never
    /// started.
    #[must_use]
    pub fn unfinished_bytes(&self, hash: &ContentHash) -> Option<u64> {
        let metadata = fs::metadata(self.unfinished_path(hash)).ok();
        metadata
            .filter(|_| !self.contains(hash))
            .map(|metadata| metadata.len())
    }

    /// Deletes the partial downloads of [`ContentStore::writer_on`], except those for which `is_wanted` is true. Blocks
    /// on the file system.
    ///
    /// # Errors
    /// When the directory cannot be listed or a file cannot be deleted.
    pub fn forget_unfinished(&self, is_wanted: impl Fn(&ContentHash) -> bool) -> Result<(), ContentError> {
        let dir = self.inner.dir.join(UNFINISHED);
        if dir.exists() {
            empty(&dir, is_wanted)
        } else {
            Ok(())
        }
    }

    /// Whether the store has this content.
    #[must_use]
    pub fn contains(&self, hash: &ContentHash) -> bool {
        self.length(&BlobKey::Raw(*hash)).is_some()
    }

    /// The size of the content, if the store has it.
    #[must_use]
    pub fn size(&self, hash: &ContentHash) -> Option<u64> {
        self.length(&BlobKey::Raw(*hash))
    }

    /// The length of the blob, if the store has it.
    #[must_use]
    pub fn length(&self, key: &BlobKey) -> Option<u64> {
        self.inner.blobs.lock().get(key).copied()
    }

    /// Lists all stored blobs with their lengths.
    #[must_use]
    pub fn list(&self) -> Vec<(BlobKey, u64)> {
        self.inner.blobs.lock().clone().into_iter().collect()
    }

    /// Removes a blob; removing content also removes its netascii conversion. A missing blob is not an error. Blocks on
    /// the file system.
    ///
    /// # Errors
    /// When the file cannot be deleted.
    #[expect(
        clippy::disallowed_methods,
        reason = "garbage collection removes only content that the current state does not reference"
    )]
    pub fn remove(&self, key: &BlobKey) -> Result<(), ContentError> {
        if let BlobKey::Raw(hash) = key {
            self.remove(&BlobKey::Netascii(*hash))?;
            fs::remove_file(self.checksums_path(hash)).ok();
        }
        self.forget(key);
        self.forget_checksums(key);
        let path = self.path(key);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(ContentError::io("remove", &path, error))
            }
            _ => Ok(()),
        }
    }

    /// Returns chunk `index` if it is cached in memory. It starts at `index * CHUNK_BYTES`; the last chunk may be
    /// short. Does not allocate.
    #[must_use]
    pub fn chunk(&self, key: &BlobKey, index: u64) -> Option<Bytes> {
        self.inner.cache.lock().get(&(*key, index)).cloned()
    }

    /// Appends `length` bytes from `offset` to `out`, or fewer at the end of the blob. Reads only from the memory
    /// cache, and allocates only to grow `out`.
    ///
    /// # Errors
    /// The index of the first chunk that is not cached; pass it to [`ContentStore::load`]. `out` is then unchanged.
    pub fn append_to(&self, key: &BlobKey, offset: u64, length: usize, out: &mut Vec<u8>) -> Result<(), u64> {
        let start = out.len();
        let mut offset = offset;
        let mut cache = self.inner.cache.lock();
        while out.len() - start < length {
            let index = offset / CHUNK_BYTES;
            let Some(chunk) = cache.get(&(*key, index)) else {
                out.truncate(start);
                return Err(index);
            };
            let within = usize::try_from(offset % CHUNK_BYTES).unwrap_or(usize::MAX);
            let rest = chunk.get(within..).unwrap_or_default();
            let taken = rest.len().min(length - (out.len() - start));
            if taken == 0 {
                break;
            }
            out.extend_from_slice(&rest[..taken]);
            offset += taken as u64;
        }
        Ok(())
    }

    /// Returns a chunk, reading it from disk into the cache if needed. Concurrent callers share one read. A missing
    /// netascii conversion is created first.
    ///
    /// # Errors
    /// When the content is missing, or on an I/O error.
    pub async fn load(&self, key: &BlobKey, index: u64) -> Result<Bytes, ContentError> {
        if let Some(chunk) = self.chunk(key, index) {
            return Ok(chunk);
        }
        if let BlobKey::Netascii(hash) = key {
            self.netascii(*hash).await?;
        }
        self.loading((*key, index)).await
    }

    /// Creates the netascii conversion of the content unless it exists, and returns its length.
    ///
    /// # Errors
    /// When the content is missing, or on an I/O error.
    pub async fn netascii(&self, hash: ContentHash) -> Result<u64, ContentError> {
        let key = BlobKey::Netascii(hash);
        if let Some(length) = self.length(&key) {
            return Ok(length);
        }
        let one = Arc::clone(&self.inner.deriving).lock_owned().await;
        if let Some(length) = self.length(&key) {
            return Ok(length);
        }
        let store = self.clone();
        blocking(move || {
            // Move the lock into the blocking task, because that task keeps running even if the caller is cancelled.
            let _one = one;
            let length = derive::derive(&store, hash)?;
            store.inner.blobs.lock().insert(key, length);
            Ok(length)
        })
        .await
    }

    /// The free and the total bytes of the store's file system; `None` if it does not tell.
    pub(crate) fn disk_space(&self) -> Option<(u64, u64)> {
        let disk = rustix::fs::statvfs(&self.inner.dir).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        (disk.f_blocks > 0).then(|| (bytes(disk.f_bavail), bytes(disk.f_blocks)))
    }

    fn loading(&self, key: ChunkKey) -> Loading {
        let mut loading = self.inner.loading.lock();
        if let Some(running) = loading.get(&key) {
            return running.clone();
        }
        let store = self.clone();
        // The read runs to completion even if all callers are cancelled, so the read itself removes its map entry.
        let read = blocking(move || {
            let chunk = store.read_chunk(&key);
            if let Ok(chunk) = &chunk {
                store.inner.cache.lock().insert(key, chunk.clone());
            }
            store.inner.loading.lock().remove(&key);
            chunk
        });
        loading.entry(key).or_insert(read.boxed().shared()).clone()
    }

    fn read_chunk(&self, (key, index): &ChunkKey) -> Result<Bytes, ContentError> {
        let (file, mut chunk) = (self.open_file(key)?, Vec::new());
        self.read_verified(key, &file, *index, &mut chunk)?;
        Ok(chunk.into())
    }

    fn open_file(&self, key: &BlobKey) -> Result<Arc<File>, ContentError> {
        let open = || File::open(self.path(key)).map(Arc::new);
        let opened = self
            .inner
            .open_files
            .lock()
            .try_get_or_insert(*key, open)
            .cloned();
        opened.map_err(|error| self.read_error(key, error))
    }

    /// Adds content to the index after it has been renamed into place.
    fn mark_stored(&self, hash: ContentHash, size: u64) {
        self.note_replaced(hash, size);
        self.forget(&BlobKey::Raw(hash));
        self.inner.blobs.lock().insert(BlobKey::Raw(hash), size);
    }

    fn forget(&self, key: &BlobKey) {
        let length = self.inner.blobs.lock().remove(key);
        self.inner.open_files.lock().pop(key);
        self.inner.cache.lock().forget(key, length.unwrap_or_default());
    }

    fn path(&self, key: &BlobKey) -> PathBuf {
        match key {
            BlobKey::Raw(hash) => self.raw_path(hash),
            BlobKey::Netascii(hash) => self.netascii_path(hash),
        }
    }

    fn raw_path(&self, hash: &ContentHash) -> PathBuf {
        let name = hash.to_string();
        self.inner.dir.join(&name[..2]).join(name)
    }

    fn netascii_path(&self, hash: &ContentHash) -> PathBuf {
        self.inner.dir.join("netascii").join(hash.to_string())
    }

    fn unfinished_path(&self, hash: &ContentHash) -> PathBuf {
        self.inner.dir.join(UNFINISHED).join(hash.to_string())
    }

    fn temp_path(&self) -> PathBuf {
        let number = self.inner.temp_next.fetch_add(1, Ordering::Relaxed);
        self.inner.dir.join("tmp").join(number.to_string())
    }
}

impl ContentError {
    fn io(action: &'static str, path: &Path, error: io::Error) -> Self {
        let (path, source) = (path.to_owned(), Arc::new(error));
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
                Self::DiskFull { action, path, source }
            }
            _ => Self::Io { action, path, source },
        }
    }
}

/// Runs `work` on tokio's blocking thread pool.
async fn blocking<T, F>(work: F) -> Result<T, ContentError>
where
    T: Send + 'static,
    F: FnOnce() -> Result<T, ContentError> + Send + 'static,
{
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Err(ContentError::Stopping),
        },
    }
}

/// Deletes the files in `dir`, except those that are named by a hash that `is_wanted`.
#[expect(
    clippy::disallowed_methods,
    reason = "these directories hold only temporary and derived files, and parts of what an edge cache's group has"
)]
fn empty(dir: &Path, is_wanted: impl Fn(&ContentHash) -> bool) -> Result<(), ContentError> {
    for entry in entries(dir)? {
        if hash_of(&entry).is_none_or(|hash| !is_wanted(&hash)) {
            let path = entry.path();
            fs::remove_file(&path).map_err(|error| ContentError::io("remove", &path, error))?;
        }
    }
    Ok(())
}

fn hash_of(entry: &fs::DirEntry) -> Option<ContentHash> {
    entry.file_name().to_str()?.parse().ok()
}

/// Indexes the content files in `dir`. Files whose names are not hashes are ignored.
fn index(dir: &Path) -> Result<BTreeMap<BlobKey, u64>, ContentError> {
    let mut blobs = BTreeMap::new();
    for shard in entries(dir)? {
        let shard_name = shard.file_name();
        if shard_name.len() != 2 || !shard.path().is_dir() {
            continue;
        }
        for entry in entries(&shard.path())? {
            let name = entry.file_name();
            let Some(hash) = hash_of(&entry) else {
                continue;
            };
            let path = entry.path();
            let metadata = entry
                .metadata()
                .map_err(|error| ContentError::io("examine", &path, error))?;
            if metadata.is_file() && name.as_encoded_bytes().starts_with(shard_name.as_encoded_bytes()) {
                blobs.insert(BlobKey::Raw(hash), metadata.len());
            }
        }
    }
    Ok(blobs)
}

fn entries(dir: &Path) -> Result<Vec<fs::DirEntry>, ContentError> {
    fs::read_dir(dir)
        .and_then(Iterator::collect)
        .map_err(|error| ContentError::io("list", dir, error))
}
