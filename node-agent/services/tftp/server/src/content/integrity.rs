//! Verifies each chunk that is read from the disk. Damaged content counts as missing, so that it is fetched again. Its
//! file stays until an intact copy replaces it, because it may be the last one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use replication::{Repaired, Repairs, is_damage};
use rustix::fs::{Advice, fadvise};
use tftp_core::state::ContentHash;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::checksums::{self, ContentHasher};
use super::{BlobKey, CHUNK_BYTES, ContentError, ContentStore, blocking};

/// For how long a chunk of an unmodified file needs no second verification before `sendfile`. It stays in the page
/// cache that long, so the clients of a boot storm share one verification.
const VERIFIED_FOR: Duration = Duration::from_secs(5);
/// Maximum number of chunks that are remembered as verified: 16 GiB.
const VERIFIED_MAX: usize = 1 << 16;

/// The maps have at most one element for each blob on the disk.
#[derive(Debug, Default)]
pub(super) struct Integrity {
    crcs: Mutex<BTreeMap<BlobKey, Vec<u32>>>,
    /// What is wrong with each damaged content.
    damaged: Mutex<BTreeMap<ContentHash, String>>,
    found: Notify,
    repairs: OnceLock<Repairs>,
    /// Locked while a read hashes a large file, so that concurrent reads do that only once.
    hashing: Mutex<()>,
    verified: Mutex<Verified>,
}

/// The chunks that were verified since a time, each with the modification time of its file.
#[derive(Debug, Default)]
struct Verified {
    since: Option<Instant>,
    chunks: BTreeSet<(ContentHash, u64, SystemTime)>,
}

impl Verified {
    fn recent(&mut self) -> &mut BTreeSet<(ContentHash, u64, SystemTime)> {
        if self.chunks.len() >= VERIFIED_MAX || self.since.is_none_or(|since| since.elapsed() >= VERIFIED_FOR)
        {
            (self.since, self.chunks) = (Some(Instant::now()), BTreeSet::new());
        }
        &mut self.chunks
    }
}

impl ContentStore {
    /// Sets where to record that an intact copy has replaced damaged content. Only the first call has an effect.
    pub fn record_repairs_in(&self, repairs: Repairs) {
        self.inner.integrity.repairs.set(repairs).ok();
    }

    /// The content that was found damaged, and has not been replaced yet.
    #[must_use]
    pub fn damaged(&self) -> BTreeSet<ContentHash> {
        self.inner.integrity.damaged.lock().keys().copied().collect()
    }

    /// Waits until further damage is found.
    pub(crate) async fn damage_found(&self) {
        self.inner.integrity.found.notified().await;
    }

    /// Rehashes the content on disk and returns whether it still matches `hash`. If not, it now counts as missing.
    ///
    /// # Errors
    /// When the file cannot be read for another reason than damage.
    pub async fn verify(&self, hash: ContentHash) -> Result<bool, ContentError> {
        let store = self.clone();
        blocking(move || {
            let key = BlobKey::Raw(hash);
            if let Ok(file) = File::open(store.raw_path(&hash)) {
                // The page cache would hide damage on the disk.
                fadvise(file, 0, None, Advice::DontNeed).ok();
            }
            match store.rehash(hash).map_err(|error| store.read_error(&key, error)) {
                Ok(length) => {
                    // A read error can be temporary.
                    if store.damaged().contains(&hash) {
                        store.mark_stored(hash, length);
                    }
                    Ok(true)
                }
                Err(ContentError::Missing(_)) => Ok(false),
                Err(error) => Err(error),
            }
        })
        .await
    }

    /// Returns the content's file for `sendfile`, after verifying the bytes in `range`.
    ///
    /// # Errors
    /// When the content is missing or damaged, or on an I/O error.
    pub async fn verified_file(
        &self,
        hash: ContentHash,
        range: Range<u64>,
    ) -> Result<Arc<File>, ContentError> {
        let key = BlobKey::Raw(hash);
        let file = self.open_file(&key)?;
        let modified = file.metadata().and_then(|metadata| metadata.modified());
        let modified = modified.map_err(|error| self.read_error(&key, error))?;
        let chunks = range.start / CHUNK_BYTES..range.end.div_ceil(CHUNK_BYTES);
        let verified = &self.inner.integrity.verified;
        let is_verified = |index| verified.lock().recent().contains(&(hash, index, modified));
        if chunks.clone().all(is_verified) {
            return Ok(file);
        }
        let store = self.clone();
        blocking(move || {
            let (mut chunk, verified) = (Vec::new(), &store.inner.integrity.verified);
            for index in chunks {
                store.read_verified(&key, &file, index, &mut chunk)?;
                verified.lock().recent().insert((hash, index, modified));
            }
            Ok(file)
        })
        .await
    }

    /// Replaces `chunk` with the chunk `index` of the blob. Blocks.
    pub(super) fn read_verified(
        &self,
        key: &BlobKey,
        file: &File,
        index: u64,
        chunk: &mut Vec<u8>,
    ) -> Result<(), ContentError> {
        let length = self
            .length(key)
            .ok_or_else(|| ContentError::Missing(key.content()))?;
        let start = index.saturating_mul(CHUNK_BYTES);
        let wanted = length.saturating_sub(start).min(CHUNK_BYTES);
        chunk.resize(usize::try_from(wanted).unwrap_or(usize::MAX), 0);
        let read = file
            .read_exact_at(chunk, start)
            .and_then(|()| self.check(key, length, index, chunk));
        read.map_err(|error| self.read_error(key, error))
    }

    fn check(&self, key: &BlobKey, length: u64, index: u64, chunk: &[u8]) -> io::Result<()> {
        let (integrity, crc) = (&self.inner.integrity, crc32c::crc32c(chunk));
        let matches = || {
            integrity.crcs.lock().get(key).is_some_and(|crcs| {
                let expected = usize::try_from(index).ok().and_then(|index| crcs.get(index));
                crcs.len() as u64 == length.div_ceil(CHUNK_BYTES)
                    && expected.is_none_or(|expected| *expected == crc)
            })
        };
        if let (BlobKey::Raw(hash), false) = (key, matches()) {
            let stored = fs::read(self.checksums_path(hash))
                .ok()
                .filter(|bytes| !bytes.is_empty());
            if let Some(bytes) = stored {
                integrity
                    .crcs
                    .lock()
                    .entry(*key)
                    .or_insert_with(|| checksums::decode(&bytes));
            }
            // The checksums may be missing or damaged themselves.
            let _one = (length > CHUNK_BYTES && !matches()).then(|| integrity.hashing.lock());
            if !matches() && self.contains(hash) {
                self.rehash(*hash)?;
            }
        }
        if matches() { Ok(()) } else { Err(wrong_checksum()) }
    }

    /// Verifies a whole file, renews the checksums of its chunks, and returns its length. Blocks.
    fn rehash(&self, hash: ContentHash) -> io::Result<u64> {
        let hasher = ContentHasher::of_file(&File::open(self.raw_path(&hash))?)?;
        let (length, (found, crcs)) = (hasher.length, hasher.finish());
        if found != hash {
            return Err(wrong_checksum());
        }
        self.set_checksums(BlobKey::Raw(hash), crcs);
        Ok(length)
    }

    /// Remembers the checksums of a blob's chunks. Blocks.
    pub(super) fn set_checksums(&self, key: BlobKey, crcs: Vec<u32>) {
        if let (BlobKey::Raw(hash), 2..) = (key, crcs.len()) {
            let (path, bytes) = (self.checksums_path(&hash), checksums::encode(&crcs));
            if !fs::read(&path).is_ok_and(|stored| stored == bytes) {
                // Without the file, the first read after a restart only takes longer.
                fs::create_dir_all(base::atomic::parent(&path))
                    .and_then(|()| fs::write(&path, bytes))
                    .ok();
            }
        }
        self.inner.integrity.crcs.lock().insert(key, crcs);
    }

    pub(super) fn forget_checksums(&self, key: &BlobKey) {
        self.inner.integrity.crcs.lock().remove(key);
        if let BlobKey::Raw(hash) = key {
            self.inner.integrity.damaged.lock().remove(hash);
        }
    }

    pub(super) fn checksums_path(&self, hash: &ContentHash) -> PathBuf {
        self.inner.dir.join("checksums").join(hash.to_string())
    }

    /// Converts a read error. After damage, the blob counts as missing.
    pub(super) fn read_error(&self, key: &BlobKey, error: io::Error) -> ContentError {
        let path = self.path(key);
        if !is_damage(&error) && error.kind() != io::ErrorKind::PermissionDenied {
            return ContentError::io("read", &path, error);
        }
        if let (BlobKey::Raw(hash), Some(_)) = (key, self.length(key)) {
            tracing::error!(path = %path.display(), %error, "a file's content is damaged; fetching it again");
            self.inner
                .integrity
                .damaged
                .lock()
                .insert(*hash, error.to_string());
        }
        if self.length(key).is_some() {
            self.forget(key);
            self.inner.integrity.found.notify_one();
        }
        ContentError::Missing(key.content())
    }

    /// Records a repair if content of this `size` replaces a damaged copy. Call it before the index is updated.
    pub(super) fn note_replaced(&self, hash: ContentHash, size: u64) {
        let integrity = &self.inner.integrity;
        let wrong_size = self
            .size(&hash)
            .filter(|found| *found != size)
            .map(|_| "wrong size".to_owned());
        let damage = integrity.damaged.lock().remove(&hash).or(wrong_size);
        if let Some((damage, repairs)) = damage.zip(integrity.repairs.get()) {
            repairs.record(Repaired::Content, &format!("file content {hash}: {damage}"));
        }
    }
}

fn wrong_checksum() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "wrong checksum")
}
