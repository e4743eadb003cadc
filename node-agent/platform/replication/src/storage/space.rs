//! Admission control for a nearly full disk.
//!
//! Raft shuts down when its log rejects an entry, and a restarted member would receive the same entry again. So entries
//! are admitted here, by their size, before Raft sees them. A follower cannot tell new data from a deletion, so its leader
//! [spares its reserve](crate::raft::admission).

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use wal::Wal;

use crate::platform::Platform;
use crate::storage::data_dir::DataDir;
use crate::storage::snapshot::SnapshotFile;
use crate::storage::types::{Entry, EntryPayload};

/// Bytes that must remain free after any admitted write: two log segments.
const MARGIN_BYTES: u64 = 16 << 20;
/// With less free space the disk counts as full: neither another log segment nor a useful snapshot fits.
const ALARM_BYTES: u64 = 8 << 20;
/// Enough for the keys, directories and small files that a member creates at its first start.
const FIRST_START_BYTES: u64 = 1 << 20;
/// Upper bound for the record header and the batch header of one log entry.
const ENTRY_OVERHEAD_BYTES: u64 = 256;
/// Upper bound for one member in a membership entry: a name and two DNS names with ports.
const NODE_BYTES: u64 = 640;

/// Returns an error message if `data_dir` has too little free space for a first start. The directory need not exist
/// yet. Returns `None` if there is enough space, or if the directory has a member's data, which can be opened on a full
/// disk.
///
/// An edge cache (`is_cache`) needs more space than a member, because it creates its log during the start.
#[must_use]
pub fn no_space_for_first_start(data_dir: &Path, is_cache: bool) -> Option<String> {
    if DataDir::has_identity(data_dir) {
        return None;
    }
    let existing = data_dir.ancestors().find(|dir| dir.exists())?;
    let needed = FIRST_START_BYTES + if is_cache { MARGIN_BYTES } else { 0 };
    (Platform::current().free_bytes(existing) < needed).then(|| full(data_dir))
}

/// Returns an error message if `data_dir` has no room for the log that joining a group creates.
pub(crate) fn no_space_to_join(platform: &Platform, data_dir: &Path) -> Option<String> {
    (platform.free_bytes(data_dir) < MARGIN_BYTES).then(|| full(data_dir))
}

fn full(data_dir: &Path) -> String {
    format!("the disk under {} is full: free some space", data_dir.display())
}

/// The disk space of a running member. Clones share it.
#[derive(Clone)]
pub(crate) struct DiskSpace {
    wal: Wal,
    snapshots: SnapshotFile,
    platform: Platform,
    directory: Arc<Path>,
    /// Sum of all [`Reservation`]s, in bytes.
    reserved: Arc<AtomicU64>,
    /// Whether a command has been refused since the disk became full.
    has_refused: Arc<AtomicBool>,
}

/// Log space reserved for entries that Raft has not stored yet. Dropping it releases the space.
pub(crate) struct Reservation {
    bytes: u64,
    reserved: Arc<AtomicU64>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.reserved.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl DiskSpace {
    pub(crate) fn new(platform: Platform, directory: &Path, wal: Wal, snapshots: SnapshotFile) -> Self {
        Self {
            wal,
            snapshots,
            platform,
            directory: directory.into(),
            reserved: Arc::default(),
            has_refused: Arc::default(),
        }
    }

    /// Reserves log space for a command of this size; `None` if the disk is too full.
    pub(crate) fn reserve_command(&self, bytes: usize) -> Option<Reservation> {
        let reservation = self
            .reserve_deletion(bytes)
            .filter(|_| self.wal.space() != wal::Space::Full);
        self.has_refused
            .fetch_or(reservation.is_none(), Ordering::Relaxed);
        reservation
    }

    /// The bytes that are admitted, but perhaps not in the log yet.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reserved.load(Ordering::Relaxed)
    }

    /// Like [`Self::reserve_command`], for a command that stores no new data. It may use what is left of a full log.
    pub(crate) fn reserve_deletion(&self, bytes: usize) -> Option<Reservation> {
        self.reserve(bytes as u64 + ENTRY_OVERHEAD_BYTES, true)
    }

    /// Whether the log has taken every command since the disk became full, and has room for another.
    pub(crate) fn takes_commands(&self) -> bool {
        self.reserve_command(0).is_some() && !self.has_refused.load(Ordering::Relaxed)
    }

    /// Reserves log space for entries received from the leader; `None` if the disk is too full. Raft's own entries may
    /// also use a reserve that commands may not. A new leader has to commit one such entry before it can serve reads.
    pub(crate) fn reserve_entries(&self, entries: &[Entry]) -> Option<Reservation> {
        let payload_bytes = |entry: &Entry| match &entry.payload {
            EntryPayload::Blank => 0,
            EntryPayload::Normal(command) => command.payload().len() as u64,
            EntryPayload::Membership(membership) => membership.nodes().count() as u64 * NODE_BYTES,
        };
        let bytes = entries
            .iter()
            .map(|entry| payload_bytes(entry) + ENTRY_OVERHEAD_BYTES);
        let is_command = |entry: &Entry| matches!(entry.payload, EntryPayload::Normal(_));
        self.reserve(bytes.sum(), entries.iter().any(is_command))
    }

    fn reserve(&self, bytes: u64, has_commands: bool) -> Option<Reservation> {
        let total = self.reserved.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let reservation = Reservation {
            bytes,
            reserved: self.reserved.clone(),
        };
        let (space, room) = (self.wal.space(), self.wal.room());
        let room = if has_commands { room.commands } else { room.entries };
        let fits = bytes == 0 || total <= room || (space == wal::Space::Ok && self.has_room_for(total));
        fits.then_some(reservation)
    }

    /// Whether the log is full, and the snapshot that would free it does not fit.
    pub(crate) fn is_stuck(&self) -> bool {
        self.wal.space() == wal::Space::Full && self.snapshots.lacks_space()
    }

    /// Whether a file may grow by this many bytes.
    pub(crate) fn has_room_for(&self, bytes: u64) -> bool {
        self.free_bytes() >= bytes + MARGIN_BYTES
    }

    /// The alarm to raise when the disk is full. The log may still have room in its preallocated segments.
    pub(crate) fn alarm(&self) -> Option<String> {
        let is_full = self.wal.space() != wal::Space::Ok || self.free_bytes() < ALARM_BYTES;
        if is_full {
            return Some(full(&self.directory));
        }
        let no_snapshot = || format!("{} for the next snapshot", full(&self.directory));
        let alarm = self.snapshots.lacks_space().then(no_snapshot);
        self.has_refused.fetch_and(alarm.is_some(), Ordering::Relaxed);
        alarm
    }

    fn free_bytes(&self) -> u64 {
        self.platform.free_bytes(&self.directory)
    }
}
