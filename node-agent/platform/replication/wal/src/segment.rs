//! Segment files: their names, their header, and their preallocation.
//!
//! ```text
//!  0            8             12        16             24         32  4096
//! | "QUORWAL\0" | version u32 | crc u32 | sequence u64 | salt u64 | 0 | batches ... | zeros or old bytes |
//! ```
//!
//! The CRC-32C covers bytes 0..12 and 16..32. The salt is random and new for every use of a file. Batches
//! start at 4096, so that writing them never rewrites the header's page.
//!
//! | name              | what it is |
//! |-------------------|------------|
//! | `<sequence>.wal`  | in use, or ready for use (a valid header and no batch) |
//! | `<sequence>.spare`| no longer needed; the next segment is made from it, its blocks being allocated |
//! | `<sequence>.new`  | being filled with zeros; worthless after a crash |
//!
//! A file gets its `.wal` name only when its header and its zeros are synced, so a `.wal` file with a bad
//! header is corrupt, never torn.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use crate::disk::{Disk, File};
use crate::record::{Seed, u32_at, u64_at};

/// Where the first batch of a segment starts.
pub(crate) const SEGMENT_HEAD: u64 = HEAD_PAGE as u64;
/// The version of the header, the batches and the records.
pub(crate) const VERSION: u32 = 1;

const MAGIC: &[u8; 8] = b"QUORWAL\0";
const HEADER_BYTES: usize = 32;
/// The size reserved for the header: a whole page, so that writing batches never rewrites it.
const HEAD_PAGE: usize = 4096;
/// The buffer of zeros from which new segments are filled.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// A segment in use or ready for use.
pub(crate) struct Segment {
    pub(crate) sequence: u64,
    pub(crate) seed: Seed,
    pub(crate) file: Arc<dyn File>,
    /// The offset at which its last batch ends.
    pub(crate) written: AtomicU64,
}

/// What is wrong with a segment's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BadHeader {
    Damaged,
    Version(u32),
}

/// Name of a segment's file while it is in use or ready for use.
pub(crate) fn used_name(sequence: u64) -> String {
    format!("{sequence:016x}.wal")
}

/// Name of a segment's file once it is a spare.
pub(crate) fn spare_name(sequence: u64) -> String {
    format!("{sequence:016x}.spare")
}

fn new_name(sequence: u64) -> String {
    format!("{sequence:016x}.new")
}

/// The sequence number in a name with this ending.
pub(crate) fn sequence_of(name: &str, ending: &str) -> Option<u64> {
    let digits = name.strip_suffix(ending)?;
    (digits.len() == 16)
        .then(|| u64::from_str_radix(digits, 16).ok())
        .flatten()
}

/// Generates the random salt of a segment's checksums. Clients must not be able to predict it, or a payload could
/// imitate a valid record.
pub(crate) fn fresh_salt() -> u64 {
    // The standard library seeds `RandomState` from the operating system's random source.
    RandomState::new().build_hasher().finish()
}

pub(crate) fn encode_header(sequence: u64, salt: u64) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..8].copy_from_slice(MAGIC);
    header[8..12].copy_from_slice(&VERSION.to_le_bytes());
    header[16..24].copy_from_slice(&sequence.to_le_bytes());
    header[24..].copy_from_slice(&salt.to_le_bytes());
    let crc = header_crc(&header);
    header[12..16].copy_from_slice(&crc.to_le_bytes());
    header
}

fn header_crc(header: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&header[..12]), &header[16..HEADER_BYTES])
}

/// Verifies the segment header at the start of `bytes`, and returns the segment's CRC seed.
pub(crate) fn decode_header(bytes: &[u8], sequence: u64) -> Result<Seed, BadHeader> {
    let header = bytes.get(..HEADER_BYTES).ok_or(BadHeader::Damaged)?;
    if &header[..8] != MAGIC || u32_at(header, 12) != header_crc(header) {
        return Err(BadHeader::Damaged);
    }
    // The first 16 bytes have the same layout in every format version, so the version can always be read.
    if u32_at(header, 8) != VERSION {
        return Err(BadHeader::Version(u32_at(header, 8)));
    }
    if u64_at(header, 16) != sequence {
        return Err(BadHeader::Damaged);
    }
    Ok(Seed::new(u64_at(header, 24), sequence))
}

/// Like [`decode_header`], but corrects one wrong byte. Without its seed, no record of a segment can be verified.
pub(crate) fn correct_header(bytes: &[u8], sequence: u64) -> Option<Seed> {
    let found: [u8; HEADER_BYTES] = *bytes.first_chunk()?;
    let mut changes = (0..HEADER_BYTES).flat_map(|at| (0..=u8::MAX).map(move |bits| (at, bits)));
    changes.find_map(|(at, bits)| {
        let mut header = found;
        header[at] ^= bits;
        decode_header(&header, sequence).ok()
    })
}

/// How a new segment gets its zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fill {
    /// They are written, so that later appends change no file metadata.
    Written,
    /// Their blocks are only reserved, if the file system can. Each fsync then writes metadata too.
    Allocated,
}

/// Creates a segment of `bytes` zeros.
pub(crate) fn create(disk: &dyn Disk, sequence: u64, bytes: u64, fill: Fill) -> io::Result<Arc<Segment>> {
    let name = new_name(sequence);
    let made = disk.create(&name).and_then(|file| {
        if fill == Fill::Written || file.allocate(bytes).is_err() {
            write_zeros(&*file, SEGMENT_HEAD, bytes)?;
        }
        Ok(file)
    });
    let finished = made.and_then(|file| finish(disk, &name, file, sequence));
    if finished.is_err() {
        // Free the blocks. If that fails too, the next start removes the file.
        let _ = disk.remove(&name);
    }
    finished
}

/// Turns a spare file into a segment. It needs no zeroing, because its old records are invalid under the new salt.
pub(crate) fn reuse(disk: &dyn Disk, spare: &str, sequence: u64, bytes: u64) -> io::Result<Arc<Segment>> {
    let file = disk.open(spare)?;
    if file.bytes()? != bytes {
        file.set_bytes(bytes)?;
    }
    finish(disk, spare, file, sequence)
}

fn finish(disk: &dyn Disk, name: &str, file: Arc<dyn File>, sequence: u64) -> io::Result<Arc<Segment>> {
    let made = begin(file, sequence)?;
    disk.rename(name, &used_name(sequence))?;
    disk.sync_names()?;
    Ok(made)
}

/// Writes a header with a new salt, which invalidates all old records in the file.
pub(crate) fn begin(file: Arc<dyn File>, sequence: u64) -> io::Result<Arc<Segment>> {
    let salt = fresh_salt();
    let mut head = [0; HEAD_PAGE];
    head[..HEADER_BYTES].copy_from_slice(&encode_header(sequence, salt));
    file.write_at(&head, 0)?;
    file.sync()?;
    Ok(Arc::new(Segment {
        sequence,
        seed: Seed::new(salt, sequence),
        file,
        written: SEGMENT_HEAD.into(),
    }))
}

/// Writes zeros to `from..to`, without a sync.
pub(crate) fn write_zeros(file: &dyn File, from: u64, to: u64) -> io::Result<()> {
    let mut at = from;
    while at < to {
        let piece = usize::try_from(to - at).unwrap_or(usize::MAX).min(ZEROS.len());
        file.write_at(&ZEROS[..piece], at)?;
        at += piece as u64;
    }
    Ok(())
}
