//! What the clones of a large blob share: its checksum, and where its bytes are.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::io::{ReadWriteFlags, preadv2};

/// A blob of up to this size stays in memory, where its place would take a third as much.
pub(super) const SMALL_BYTES_MAX: usize = 256;
/// The memory of a [`Cell`], with the allocator's overhead.
pub(super) const CELL_BYTES: usize = 80;
/// This many bytes of the newest blobs stay in memory, and so do those of a snapshot that has no more. A small state thus
/// needs no read, and can replace damaged files without a peer.
pub(super) const CACHED_BYTES_MAX: usize = if cfg!(test) { 4 << 10 } else { 16 << 20 };

/// A large blob.
pub(super) struct Cell {
    pub(super) len: u32,
    pub(super) crc: u32,
    pub(super) copies: Mutex<Copies>,
}

/// At least one of the two exists.
pub(super) struct Copies {
    pub(super) bytes: Option<Arc<[u8]>>,
    pub(super) place: Option<Place>,
}

#[derive(Clone)]
pub(super) struct Place {
    pub(super) file: Arc<File>,
    pub(super) offset: u64,
}

impl Place {
    /// Fills `buffer`. This may block on the disk.
    pub(super) fn read(&self, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, self.offset)
    }

    /// Fills `buffer` from the page cache, or fails.
    pub(super) fn read_cached(&self, buffer: &mut [u8]) -> io::Result<()> {
        let wanted = buffer.len();
        let buffers = &mut [IoSliceMut::new(buffer)];
        match preadv2(&self.file, buffers, self.offset, ReadWriteFlags::NOWAIT)? == wanted {
            true => Ok(()),
            false => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

impl Cell {
    /// Checks the checksum of what was read at `place`.
    pub(super) fn verify(&self, crc: u32, place: &Place) -> io::Result<()> {
        if crc == self.crc {
            return Ok(());
        }
        let damage = format!(
            "the checksum of {} bytes at {} does not match",
            self.len, place.offset
        );
        Err(io::Error::new(io::ErrorKind::InvalidData, damage))
    }

    /// `None` for bytes that stay in memory.
    pub(super) fn of(bytes: &[u8], copies: impl FnOnce() -> Copies) -> Option<Arc<Self>> {
        let len = u32::try_from(bytes.len())
            .ok()
            .filter(|_| bytes.len() > SMALL_BYTES_MAX)?;
        Some(Arc::new(Self {
            len,
            crc: crc32c::crc32c(bytes),
            copies: Mutex::new(copies()),
        }))
    }

    /// Notes that the bytes are at `place`. They leave the memory unless they may `stay`.
    pub(super) fn move_to(&self, place: Place, stay: bool) {
        let mut copies = self.copies.lock();
        let former = copies.place.replace(place);
        copies.bytes.take_if(|_| !stay);
        drop(copies);
        // Closing a large file that is unlinked takes long, and no reader must wait for that.
        drop(former);
    }
}
