//! Bytes of a state that need not stay in memory, because the log or the snapshot already has them.
//!
//! A state holds each large value as a [`Blob`], which it compares, clones and serialises like the bytes themselves. So no
//! format depends on where a blob is, and members need not agree on it.
//!
//! - A blob that a command creates is in memory. `recent` later replaces its bytes by their place in the log.
//! - A new snapshot becomes the place of all its blobs, before the log is purged. A blob that is read from a snapshot or a
//!   backup has its place in that file. `scope` finds these places.
//! - Where entries are applied without a log, `spill` provides a temporary file.
//!
//! A place keeps its file open, and no such file is overwritten. So a blob stays readable while a response or a view still
//! holds it. The kernel's page cache is the cache for reads. Each read is verified by the checksum of the original bytes.

mod cell;
mod pieces;
pub(crate) mod recent;
pub(crate) mod scope;
pub(crate) mod spill;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::fmt;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::sync::Arc;

use serde::de::{Deserialize, Deserializer, Error, Visitor};
use serde::ser::{Serialize, Serializer};
use tokio::sync::Semaphore;

use cell::{CELL_BYTES, Cell, Copies, Place, SMALL_BYTES_MAX};

/// How much [`Blob::load_all`] copies from the page cache on its caller's thread.
const INLINE_BYTES_MAX: usize = 256 << 10;
/// Limits the threads that wait for the disk, and with them the memory of what they have read.
static LOADS: Semaphore = Semaphore::const_new(32);

/// Immutable bytes, in memory or on disk. Clones share them.
#[derive(Clone)]
pub struct Blob(Form);

#[derive(Clone)]
enum Form {
    Memory(Arc<[u8]>),
    Movable(Arc<Cell>),
}

impl Blob {
    /// Takes bytes into a state.
    pub fn new(bytes: impl Into<Arc<[u8]>>) -> Self {
        let bytes = bytes.into();
        Self(scope::created(&bytes).map_or(Form::Memory(bytes), Form::Movable))
    }

    /// The number of bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        match &self.0 {
            Form::Memory(bytes) => bytes.len(),
            Form::Movable(cell) => cell.len as usize,
        }
    }

    /// Whether there are no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The memory that a blob of this length takes in a state, apart from the cache.
    #[must_use]
    pub const fn memory_of(len: usize) -> usize {
        if len > SMALL_BYTES_MAX { CELL_BYTES } else { len }
    }

    /// Whether [`Blob::read`] would have to read a file now.
    #[must_use]
    pub fn is_on_disk(&self) -> bool {
        matches!(&self.0, Form::Movable(cell) if cell.copies.lock().bytes.is_none())
    }

    /// The bytes. This may block on the disk, so a task uses [`Blob::load_all`] first.
    ///
    /// If they are damaged, the process ends: its state is no longer whole. The next start repairs the file from the peers.
    #[must_use]
    pub fn read(&self) -> Arc<[u8]> {
        self.read_checked().unwrap_or_else(|error| self.lost(&error))
    }

    fn lost(&self, error: &io::Error) -> ! {
        let file = self.path().unwrap_or_else(|| "the disk".into());
        end_process(&format!(
            "a stored value cannot be read from {}: {error}",
            file.display()
        ))
    }

    /// The present name of the file that has the bytes. Files are renamed while they are open, so only the kernel knows it.
    fn path(&self) -> Option<PathBuf> {
        let Form::Movable(cell) = &self.0 else {
            return None;
        };
        let file = cell.copies.lock().place.clone()?.file;
        std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).ok()
    }

    fn read_checked(&self) -> io::Result<Arc<[u8]>> {
        self.read_with(Place::read)
    }

    /// The bytes, unless the caller would have to wait for the disk.
    #[must_use]
    pub fn try_read(&self) -> Option<Arc<[u8]>> {
        self.read_with(Place::read_cached).ok()
    }

    fn read_with(&self, read: impl FnOnce(&Place, &mut [u8]) -> io::Result<()>) -> io::Result<Arc<[u8]>> {
        let cell = match &self.0 {
            Form::Memory(bytes) => return Ok(bytes.clone()),
            Form::Movable(cell) => cell,
        };
        let place = match &*cell.copies.lock() {
            Copies {
                bytes: Some(bytes), ..
            } => return Ok(bytes.clone()),
            Copies { place, .. } => place
                .clone()
                .expect("a blob that has left the memory has a place"),
        };
        let mut bytes = Arc::from_iter(std::iter::repeat_n(0, cell.len as usize));
        read(&place, Arc::make_mut(&mut bytes))?;
        cell.verify(crc32c::crc32c(&bytes), &place)?;
        Ok(bytes)
    }

    /// Replaces each of these clones by one that stays in memory. It waits for the disk on another thread.
    pub async fn load_all<'a>(blobs: impl IntoIterator<Item = &'a mut Self>) {
        let (mut cold, mut inline_bytes) = (Vec::new(), 0);
        for blob in blobs {
            if matches!(blob.0, Form::Movable(_)) {
                inline_bytes += if blob.is_on_disk() { blob.len() } else { 0 };
                match (inline_bytes <= INLINE_BYTES_MAX)
                    .then(|| blob.try_read())
                    .flatten()
                {
                    Some(bytes) => blob.0 = Form::Memory(bytes),
                    None => cold.push(blob),
                }
            }
        }
        if cold.is_empty() {
            return;
        }
        let wanted = Vec::from_iter(cold.iter().map(|blob| Self::clone(blob)));
        let permit = LOADS.acquire().await;
        // The thread owns the permit, because it continues if the caller is cancelled.
        let read = base::blocking(move || (Vec::from_iter(wanted.iter().map(Self::read)), drop(permit)));
        // It fails only while the runtime shuts down. The blobs are still readable then.
        for (blob, bytes) in cold.into_iter().zip(read.await.unwrap_or_default().0) {
            blob.0 = Form::Memory(bytes);
        }
    }

    /// The bytes. It waits for the disk on another thread.
    pub async fn load(mut self) -> Arc<[u8]> {
        Self::load_all([&mut self]).await;
        self.read()
    }

    /// Whether these are the bytes. It reads the disk only if they very probably are.
    #[must_use]
    pub fn is(&self, bytes: &[u8]) -> bool {
        match &self.0 {
            Form::Memory(own) => **own == *bytes,
            Form::Movable(cell) => {
                self.len() == bytes.len() && cell.crc == crc32c::crc32c(bytes) && *self.read() == *bytes
            }
        }
    }

    fn crc(&self) -> u32 {
        match &self.0 {
            Form::Memory(bytes) => crc32c::crc32c(bytes),
            Form::Movable(cell) => cell.crc,
        }
    }
}

/// Ends a process whose state in memory is incomplete, before any reader sees it.
pub(crate) fn end_process(reason: &str) -> ! {
    tracing::error!(
        reason,
        "the state is incomplete, so the process exits; a member repairs itself at its next start"
    );
    std::process::exit(crate::contract::shutdown::EXIT_FAILED.into())
}

impl Default for Blob {
    fn default() -> Self {
        Self(Form::Memory(Arc::default()))
    }
}

impl From<&[u8]> for Blob {
    fn from(bytes: &[u8]) -> Self {
        Self::new(bytes)
    }
}

impl From<&str> for Blob {
    fn from(text: &str) -> Self {
        Self::new(text.as_bytes())
    }
}

/// Reads the disk only for two blobs that are very probably equal, and are no clones.
impl PartialEq for Blob {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Form::Memory(one), Form::Memory(other)) => Arc::ptr_eq(one, other) || one == other,
            (Form::Movable(one), Form::Movable(other)) if Arc::ptr_eq(one, other) => true,
            _ => self.len() == other.len() && self.crc() == other.crc() && self.read() == other.read(),
        }
    }
}

impl Eq for Blob {}

impl Ord for Blob {
    fn cmp(&self, other: &Self) -> Ordering {
        self.read().cmp(&other.read())
    }
}

impl PartialOrd for Blob {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Blob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_on_disk() {
            true => write!(f, "<{} bytes on disk>", self.len()),
            false => write!(f, "\"{}\"", self.read().escape_ascii()),
        }
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Form::Memory(bytes) => serializer.serialize_bytes(bytes),
            Form::Movable(cell) => scope::written(cell, || serializer.serialize_bytes(&self.read())),
        }
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl Visitor<'_> for Bytes {
            type Value = Blob;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Blob, E> {
                Ok(scope::decoded(bytes).map_or_else(|| Blob::new(bytes), |cell| Blob(Form::Movable(cell))))
            }
        }
        // The bytes are copied, so they need not outlive the deserializer.
        deserializer.deserialize_byte_buf(Bytes)
    }
}
