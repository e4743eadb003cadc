//! The file format that snapshots and backups share: a magic number, a checksum, a header and a state.
//!
//! ```text
//!  8 bytes  4 bytes   4 bytes
//! | mark   | crc32c  | header length | header | state |
//!                     |<--- the crc covers this ---->|
//! ```
//!
//! In a group with a configuration, the state starts with its history: a length of 4 bytes, then a list of
//! `ConfigVersion` (postcard). The header announces that. In a snapshot, the group's wrapped data keys follow that
//! list, within the same length.
//!
//! Numbers are little-endian. A state may have gigabytes, so it is streamed in chunks and never buffered as a whole.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;

use crate::contract::config::{ConfigHistory, ConfigVersion, HISTORY_BYTES_MAX, KEYS_BYTES_MAX};
use crate::contract::state::{Frozen, RestoreError, State};
use crate::storage::blob::scope::{self, Counted};
use crate::storage::blob::spill::Spill;
use crate::storage::log_hash::LogHash;

const PREFIX_BYTES: usize = 16;
/// Offset of the checksum, which covers all bytes after it.
const CRC_AT: usize = 8;
const CRC_END: usize = 12;
/// The largest header that is read, in bytes; ours have a few hundred.
const HEADER_BYTES_MAX: usize = 64 << 10;
/// The largest configuration history that is read, in bytes, with room for its numbers and lengths.
const CONFIG_SECTION_BYTES_MAX: usize = HISTORY_BYTES_MAX + KEYS_BYTES_MAX + 4096;
/// How much of a file is read or written at once.
pub(crate) const PART_BYTES: usize = 256 << 10;
/// A file is fsynced each time it has grown by this many bytes. Syncing gigabytes at the end would stall the WAL, which
/// is on the same disk.
const SYNC_BYTES: usize = 32 << 20;
/// Maximum size of a state in a snapshot transfer or a backup, in bytes. A key-value store has a quota of up to 64 GiB,
/// and uses a quarter more for its MVCC history.
pub const STATE_BYTES_MAX: u64 = 96 << 30;

/// A serialised state, in memory or at the end of an immutable file. Clones share the bytes.
#[derive(Debug, Clone)]
pub struct StateBytes {
    location: StateLocation,
    /// The group's configuration, which is stored with the service's state.
    pub(crate) config: ConfigHistory,
    /// In a backup: the header's wall time minus the log's clock, to which the state's deadlines refer.
    pub(crate) wall_offset_ms: i64,
    /// In a backup: the hash of the log up to the header's index.
    pub(crate) log_hash: LogHash,
}

#[derive(Debug, Clone)]
enum StateLocation {
    Memory(Bytes),
    File { file: Arc<File>, from: u64 },
}

impl StateBytes {
    /// The bytes of `file` from the offset `from` to its end.
    pub(crate) fn in_file(file: Arc<File>, from: u64) -> Self {
        Self {
            location: StateLocation::File { file, from },
            config: ConfigHistory::default(),
            wall_offset_ms: 0,
            log_hash: LogHash::default(),
        }
    }

    /// Reads the configuration that [`with_config`] has put before the service's state, and skips it.
    pub(crate) fn split_config(mut self) -> io::Result<Self> {
        let invalid =
            |why: String| io::Error::new(io::ErrorKind::InvalidData, format!("its configuration: {why}"));
        let (mut reader, mut length) = (self.open(), [0; 4]);
        reader.read_exact(&mut length)?;
        let length = u32::from_le_bytes(length) as usize;
        if length > CONFIG_SECTION_BYTES_MAX {
            return Err(invalid(format!("{length} bytes exceed the limit")));
        }
        let mut section = vec![0; length];
        reader.read_exact(&mut section)?;
        drop(reader);
        let (versions, keys) =
            postcard::take_from_bytes(&section).map_err(|error| invalid(error.to_string()))?;
        self.config = ConfigHistory::new(versions, keys);
        match &mut self.location {
            StateLocation::Memory(bytes) => *bytes = bytes.slice(4 + length..),
            StateLocation::File { from, .. } => *from += 4 + length as u64,
        }
        Ok(self)
    }

    /// The group's configuration that is stored with the state.
    #[must_use]
    pub const fn config(&self) -> &ConfigHistory {
        &self.config
    }

    /// This state with `version` as the only one of its group's configuration.
    #[must_use]
    pub fn with_config_version(mut self, version: ConfigVersion) -> Self {
        self.config = ConfigHistory::new(vec![version], &[]);
        self
    }

    /// The bytes of a state, in a temporary file of `spill`, or in memory if its volume takes none.
    ///
    /// # Errors
    /// When serialising `state` fails.
    pub fn of(state: &Frozen, spill: &Spill) -> io::Result<Self> {
        let in_file = || {
            let mut to = BufWriter::with_capacity(PART_BYTES, spill.new_file()?);
            state(&mut to)?;
            io::Result::Ok(Self::in_file(Arc::new(to.into_inner()?), 0))
        };
        in_file().or_else(|error| {
            spill.warn(&error);
            let mut bytes = Vec::new();
            state(&mut bytes).map(|()| bytes.into())
        })
    }

    /// Decodes the state. Its large [`Blob`](crate::Blob)s stay in the file, which must not change while they exist.
    ///
    /// # Errors
    /// As [`State::read`].
    pub fn decode<S: State>(&self) -> Result<S, RestoreError> {
        match &self.location {
            StateLocation::Memory(bytes) => S::read(&mut &bytes[..]),
            StateLocation::File { file, from } => {
                scope::reading((file.clone(), *from), buffered(file, *from), S::read)
            }
        }
    }

    /// Returns a reader that starts at the first byte.
    #[must_use]
    pub fn open(&self) -> Box<dyn Read + Send + '_> {
        match &self.location {
            StateLocation::Memory(bytes) => Box::new(&bytes[..]),
            StateLocation::File { file, from } => Box::new(buffered(file, *from)),
        }
    }
}

fn buffered(file: &File, at: u64) -> BufReader<PositionalReader<'_>> {
    BufReader::with_capacity(PART_BYTES, PositionalReader { file, at })
}

impl<T: Into<Bytes>> From<T> for StateBytes {
    fn from(bytes: T) -> Self {
        Self {
            location: StateLocation::Memory(bytes.into()),
            config: ConfigHistory::default(),
            wall_offset_ms: 0,
            log_hash: LogHash::default(),
        }
    }
}

/// Puts the group's configuration before a service's state.
fn with_config(config: &ConfigHistory, state: &Frozen, to: &mut dyn Write) -> io::Result<()> {
    let mut section = postcard::to_allocvec(config.versions()).map_err(io::Error::other)?;
    section.extend(config.keys());
    let length = u32::try_from(section.len()).map_err(io::Error::other)?;
    to.write_all(&length.to_le_bytes())?;
    to.write_all(&section)?;
    state(to)
}

/// Reads a file from an offset. It keeps its own position, so several readers can share one file.
struct PositionalReader<'a> {
    file: &'a File,
    at: u64,
}

impl Read for PositionalReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(into, self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}

/// Verifies a snapshot or backup file incrementally, and captures its header.
#[derive(Debug, Default)]
pub(crate) struct ChecksumVerifier {
    /// The prefix and the header, as far as they have been received.
    head: Vec<u8>,
    crc: u32,
    length: u64,
}

impl ChecksumVerifier {
    /// Feeds the next chunk.
    pub(crate) fn take(&mut self, part: &[u8]) {
        let before = usize::try_from(self.length).unwrap_or(usize::MAX);
        let covered = CRC_END.saturating_sub(before).min(part.len());
        self.crc = crc32c::crc32c_append(self.crc, &part[covered..]);
        self.length += part.len() as u64;
        let mut rest = part;
        // The prefix says how long the header is.
        loop {
            let missing = self.head_bytes().saturating_sub(self.head.len());
            let (more, left) = rest.split_at(missing.min(rest.len()));
            if more.is_empty() {
                return;
            }
            self.head.extend_from_slice(more);
            rest = left;
        }
    }

    /// Feeds a whole file.
    pub(crate) fn take_file(&mut self, file: &File) -> io::Result<()> {
        let (mut part, mut file) = (vec![0; PART_BYTES], PositionalReader { file, at: 0 });
        loop {
            match file.read(&mut part)? {
                0 => return Ok(()),
                read => self.take(&part[..read]),
            }
        }
    }

    /// The number of bytes fed so far.
    pub(crate) const fn length(&self) -> u64 {
        self.length
    }

    fn number(&self, at: usize) -> Option<u32> {
        let bytes = self.head.get(at..at + 4)?;
        bytes.try_into().ok().map(u32::from_le_bytes)
    }

    /// The length of prefix and header; only that of the prefix until the prefix is complete.
    fn head_bytes(&self) -> usize {
        self.number(CRC_END).map_or(PREFIX_BYTES, |header| {
            PREFIX_BYTES + HEADER_BYTES_MAX.min(header as usize)
        })
    }

    /// Whether the prefix is complete and starts with the magic number `mark`.
    pub(crate) fn begins_with(&self, mark: &[u8]) -> bool {
        self.head.len() >= PREFIX_BYTES && self.head.starts_with(mark)
    }

    /// The first bytes, up to the end of the header.
    pub(crate) fn head(&self) -> &[u8] {
        &self.head
    }

    /// Whether the stored checksum matches the bytes fed so far.
    pub(crate) fn is_whole(&self) -> bool {
        self.number(CRC_AT) == Some(self.crc)
    }

    /// The header and the offset of the state. `None` if the header is truncated or too long.
    pub(crate) fn header(&self) -> Option<(&[u8], u64)> {
        let length = self.number(CRC_END)? as usize;
        let header = self.head.get(PREFIX_BYTES..)?;
        (header.len() == length).then_some((header, self.head.len() as u64))
    }
}

/// A writer that computes the checksum of everything written.
struct ChecksumWriter<W> {
    to: W,
    check: ChecksumVerifier,
}

impl<W: Write> Write for ChecksumWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.to.write(bytes)?;
        self.check.take(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// A writer that remembers its last I/O error. Serialisers replace that error with their own, which would hide that the
/// disk is full.
struct KeepsError<'a> {
    to: &'a mut dyn Write,
    error: Option<io::Error>,
}

impl KeepsError<'_> {
    fn keep(&mut self, error: io::Error) -> io::Error {
        let kind = error.kind();
        self.error = Some(error);
        kind.into()
    }
}

impl Write for KeepsError<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.to.write(bytes).map_err(|error| self.keep(error))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush().map_err(|error| self.keep(error))
    }
}

/// A file that is fsynced periodically while it grows: see [`SYNC_BYTES`].
#[derive(Debug)]
pub(crate) struct SyncingFile {
    file: File,
    unsynced: usize,
}

impl SyncingFile {
    pub(crate) const fn new(file: File) -> Self {
        Self { file, unsynced: 0 }
    }

    /// Fsyncs the remaining bytes and returns the file.
    pub(crate) fn end(self) -> io::Result<File> {
        self.file.sync_all()?;
        Ok(self.file)
    }
}

impl Write for SyncingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        if self.unsynced >= SYNC_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// A header and a state, ready to be written.
pub(crate) struct Content<'a> {
    pub(crate) mark: &'a [u8; 8],
    pub(crate) header: &'a [u8],
    /// An empty history is left out, and the header says so.
    pub(crate) config: &'a ConfigHistory,
    pub(crate) state: &'a Frozen,
}

impl Content<'_> {
    /// Writes everything. `crc` is what [`Content::measure`] returns.
    pub(crate) fn write(&self, crc: u32, to: &mut dyn Write) -> io::Result<()> {
        let header_length = u32::try_from(self.header.len()).map_err(io::Error::other)?;
        to.write_all(self.mark)?;
        to.write_all(&crc.to_le_bytes())?;
        to.write_all(&header_length.to_le_bytes())?;
        to.write_all(self.header)?;
        let mut to = KeepsError { to, error: None };
        let written = match (self.config.versions(), self.config.keys()) {
            ([], []) => (self.state)(&mut to),
            _ => with_config(self.config, self.state, &mut to),
        };
        written.map_err(|error| to.error.unwrap_or(error))
    }

    /// Computes the checksum and the total length in bytes, without writing anything.
    pub(crate) fn measure(&self) -> io::Result<(u32, u64)> {
        let (_, check) = self.write_checksummed(io::sink())?;
        Ok((check.crc, check.length))
    }

    /// Writes everything into an empty file, and syncs it. Returns it with its length.
    pub(crate) fn write_file(&self, file: File) -> io::Result<(File, u64)> {
        let (file, check) = self.write_checksummed(SyncingFile::new(file))?;
        file.file.write_all_at(&check.crc.to_le_bytes(), CRC_AT as u64)?;
        Ok((file.end()?, check.length))
    }

    /// Writes everything with 0 in the checksum field. Returns the writer and the computed checksum.
    fn write_checksummed<W: Write>(&self, to: W) -> io::Result<(W, ChecksumVerifier)> {
        let check = ChecksumVerifier::default();
        let mut to = BufWriter::with_capacity(PART_BYTES, ChecksumWriter { to, check });
        self.write(0, &mut Counted(&mut to))?;
        let ChecksumWriter { to, check } = to.into_inner().map_err(io::IntoInnerError::into_error)?;
        Ok((to, check))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_reported_whatever_the_serialiser_makes_of_it() {
        let state: Frozen = Box::new(|to| {
            let written = postcard::to_io(&"x".repeat(2 * PART_BYTES), to);
            written.map(drop).map_err(io::Error::other)
        });
        let content = Content {
            mark: b"QRTEST01",
            header: b"",
            config: &ConfigHistory::default(),
            state: &state,
        };
        let full = File::options().write(true).open("/dev/full").unwrap();
        let error = content.write_file(full).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{error}");
    }

    #[test]
    fn parts_of_any_length_tell_the_same() {
        let state: Frozen = Box::new(|to| to.write_all(b"state"));
        let content = Content {
            mark: b"QRTEST01",
            header: b"header",
            config: &ConfigHistory::default(),
            state: &state,
        };
        let (crc, length) = content.measure().unwrap();
        let mut bytes = Vec::new();
        content.write(crc, &mut bytes).unwrap();
        assert_eq!(&bytes[12..], b"\x06\0\0\0headerstate");
        assert_eq!(bytes.len() as u64, length);
        let file = tempfile::tempfile().unwrap();
        let (file, written) = content.write_file(file).unwrap();
        assert_eq!(written, length);
        for part in 1..=bytes.len() {
            let mut check = ChecksumVerifier::default();
            for part in bytes.chunks(part) {
                check.take(part);
            }
            assert!(check.begins_with(b"QRTEST01") && check.is_whole());
            let (header, state_at) = check.header().unwrap();
            assert_eq!((header, state_at), (&b"header"[..], 22));
            let mut state = String::new();
            let place = StateBytes::in_file(Arc::new(file.try_clone().unwrap()), state_at);
            place.open().read_to_string(&mut state).unwrap();
            assert_eq!(state, "state");
        }
        let mut check = ChecksumVerifier::default();
        check.take_file(&file).unwrap();
        assert!(check.is_whole());
        check.take(b"more");
        assert!(!check.is_whole());
    }
}
