//! The values that callers exchange with the log.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::segment::SEGMENT_HEAD;

/// Maximum payload size of one entry. If an entry does not fit in a segment of the usual length, the segment is
/// extended.
pub const ENTRY_BYTES_MAX: usize = 16 << 20;
/// When this many bytes are queued, [`crate::Wal::append`] fails with [`io::ErrorKind::WouldBlock`]: a disk that is so
/// far behind will not catch up, and the memory is needed elsewhere. A single call is accepted whatever its size.
pub const QUEUE_BYTES_MAX: u64 = 128 << 20;

/// A completion callback. It is called exactly once: on the writer's thread, or before the submitting call returns an
/// error.
pub type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Identifies an entry: a Raft log id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The term of the leader that proposed the entry.
    pub term: u64,
    /// The node id of that leader.
    pub node: u64,
    /// The entry's index.
    pub index: u64,
}

/// The member's vote in its latest term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Vote {
    /// The Raft term in which the member voted.
    pub term: u64,
    /// Node id of the candidate.
    pub node: u64,
    /// Whether a quorum voted for the candidate, so that it leads.
    pub committed: bool,
}

/// One log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The entry's log id.
    pub position: Position,
    /// The content, opaque to the log; at most [`ENTRY_BYTES_MAX`] bytes. If it is a slice of a larger buffer, that
    /// whole buffer stays in memory while the entry is cached.
    pub payload: Bytes,
}

/// When a write is acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Durability {
    /// After the fsync: the data survives a power failure.
    #[default]
    Strict,
    /// After the write, without an fsync: the data survives a crash of the process, but not of the machine. A member
    /// whose machine crashed distrusts its disk, because its log may lack acknowledged entries.
    Relaxed,
}

/// Settings of a log.
#[derive(Debug, Clone)]
pub struct Options {
    /// When a write is acknowledged.
    pub durability: Durability,
    /// The length of a segment file: 8 KiB to 1 GiB, a multiple of 4 KiB; other values are rounded.
    pub segment_bytes: u64,
    /// Bytes of the newest entries to cache in memory. Entries that are not stored yet are kept beyond this limit.
    pub cache_bytes_max: usize,
    /// A changed commit index is written on its own after the log has been idle for this long.
    pub commit_idle: Duration,
    /// How long to wait after a segment could not be prepared, unless a purge frees one earlier.
    pub retry_after: Duration,
    /// Whether a directory without segments is a corrupt log instead of a new one.
    pub must_exist: bool,
    /// An index that the log is known to have stored. A log that ends before it is corrupt.
    pub must_reach: Option<u64>,
    /// Whether the machine may have gone down with several batches unsynced. If not, only the last batch can be torn.
    pub may_have_gaps: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            durability: Durability::Strict,
            segment_bytes: 8 << 20,
            // 4 MiB is enough for followers that keep up. Slower ones are served from the kernel's page cache.
            cache_bytes_max: 4 << 20,
            commit_idle: Duration::from_millis(200),
            retry_after: Duration::from_secs(1),
            must_exist: false,
            must_reach: None,
            may_have_gaps: true,
        }
    }
}

impl Options {
    /// The segment length after rounding.
    pub(crate) fn segment_bytes_checked(&self) -> u64 {
        self.segment_bytes
            .clamp(2 * SEGMENT_HEAD, 1 << 30)
            .next_multiple_of(SEGMENT_HEAD)
    }
}

/// What was found when the log was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recovered {
    /// The last vote saved.
    pub vote: Option<Vote>,
    /// The last commit index saved; never beyond `last`.
    pub committed: Option<Position>,
    /// The last entry purged.
    pub purged: Option<Position>,
    /// The last entry in the log; if the log is empty, the last purged entry.
    pub last: Option<Position>,
    /// Bytes of torn batches that recovery discarded, as far as they can be identified.
    pub torn_bytes_cut: u64,
    /// Whether the log was closed by dropping its last handle, or is new.
    pub closed_cleanly: bool,
}

/// How much disk space the log has left, which decides whether it should accept clients' commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Space {
    /// There is room for further segments. Commands are accepted.
    Ok,
    /// No further segment can be prepared. Commands are still accepted, into the rest of the current segment.
    Low,
    /// Commands should be rejected. The remaining room is reserved for entries in flight, and for votes, truncations
    /// and purges.
    Full,
}

/// How many more bytes the log can store in its preallocated segments, even if the disk is full.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Room {
    /// Bytes available for entries of any kind.
    pub entries: u64,
    /// Bytes available for clients' commands. This is less than `entries`, to leave room for the entries of several
    /// hundred elections.
    pub commands: u64,
}

/// Counters since the log was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Bytes of batches written; zeros of prepared segments are not counted.
    pub bytes_written: u64,
    /// Syncs of batches.
    pub syncs: u64,
    /// Records written, batch headers not counted.
    pub records: u64,
    /// Batches written.
    pub batches: u64,
    /// Segments in use now.
    pub segments: u64,
    /// Segments prepared as new files.
    pub segments_created: u64,
    /// Segments prepared from spare files.
    pub segments_recycled: u64,
    /// Bytes of entries held in memory now.
    pub cache_bytes: u64,
    /// Bytes queued and not yet stored now.
    pub queued_bytes: u64,
}

/// Why a log could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A file operation failed.
    #[error("cannot {doing}")]
    Io {
        /// What was being done.
        doing: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// Stored data is damaged. Nothing was changed.
    #[error("segment {segment:016x}.wal is corrupt at byte {offset}: {reason}")]
    Corrupt {
        /// The segment's sequence number, which is its file's name in hexadecimal.
        segment: u64,
        /// Byte offset in the segment's file.
        offset: u64,
        /// The check that failed there.
        reason: String,
    },
    /// The log was written in another format version.
    #[error(
        "segment {segment:016x}.wal has format version {version}, but this binary reads only version 1: upgrade Quorate"
    )]
    Version {
        /// The segment's sequence number.
        segment: u64,
        /// The format version that the segment names.
        version: u32,
    },
    /// Another process uses the directory.
    #[error("another process uses {}: stop it, or choose another directory", directory.display())]
    Locked {
        /// The log's directory.
        directory: PathBuf,
    },
}

/// The result of [`Wal::locate`](crate::Wal::locate).
#[derive(Debug)]
pub enum PayloadPlace {
    /// In this file, from this offset on.
    At(std::sync::Arc<std::fs::File>, u64),
    /// The entry has not been written yet.
    Pending,
    /// The log lacks the entry, or its disk is simulated.
    Nowhere,
}
