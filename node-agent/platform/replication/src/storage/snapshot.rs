//! The snapshot file. Each member has one. It is written under another name, then renamed, and checked when
//! it is read.
//!
//! ```text
//!  8 bytes      4 bytes   4 bytes
//! | "QRSNAP05" | crc32c  | header length | header (postcard)           | state (the service's bytes) |
//!                         |<------------------- the crc covers this ------------------------------->|
//! ```
//!
//! The header has a `HeaderV1`, the group's `Facts`, a byte that says whether the state starts with a configuration (see
//! `envelope.rs`), and the log's running hash. `legacy.rs` reads the earlier marks.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::atomic::{FileMode, Fsync, StagedFile};
use base::is_disk_full;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::info;

use crate::contract::config::ConfigHistory;
use crate::contract::group::NodeId;
use crate::contract::state::Frozen;
use crate::storage::blob::scope;
use crate::storage::codec;
use crate::storage::envelope::{
    ChecksumVerifier, Content, PART_BYTES, STATE_BYTES_MAX, StateBytes, SyncingFile,
};
use crate::storage::facts::Facts;
use crate::storage::legacy::{self, SnapshotHeader};
use crate::storage::log_hash::LogHash;
use crate::storage::types::{
    LeaderId, LogId, MemberNode, Membership, SnapshotMeta, StoredMembership, TypeConfig,
};

const MAGIC: &[u8; 8] = b"QRSNAP05";
const PREFIX_BYTES: usize = 16;

#[derive(Serialize, Deserialize)]
struct HeaderV1 {
    last: Option<(u64, NodeId, u64)>,
    membership_at: Option<(u64, NodeId, u64)>,
    membership: Vec<u8>,
    /// The newest applied timestamp, so that the log's time never goes backwards after a restore.
    clock_ms: u64,
}

/// A member's state at one log index, ready to be written.
pub(crate) struct StateView {
    pub(crate) meta: SnapshotMeta,
    pub(crate) clock_ms: u64,
    pub(crate) facts: Facts,
    pub(crate) log_hash: LogHash,
    pub(crate) config: ConfigHistory,
    pub(crate) state: Frozen,
}

pub(crate) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// A callback that replaces the live state with a decoded snapshot.
pub(crate) type InstallState = Box<dyn FnOnce() + Send>;

/// An open, verified snapshot file. It stays readable while a clone exists, even after a newer snapshot has replaced
/// it.
#[derive(Clone)]
pub(crate) struct SnapshotData {
    pub(crate) meta: SnapshotMeta,
    pub(crate) clock_ms: u64,
    pub(crate) facts: Facts,
    pub(crate) log_hash: LogHash,
    pub(crate) state: StateBytes,
    file: Arc<File>,
    /// The temporary file, until it is renamed to `snapshot`.
    staged: Arc<Mutex<Option<StagedFile>>>,
    /// The decoded state, if it was decoded ahead of the snapshot's installation.
    ready: Arc<Mutex<Option<InstallState>>>,
}

fn to_tuple(id: &LogId) -> (u64, NodeId, u64) {
    (id.leader_id.term, id.leader_id.node_id, id.index)
}

fn to_log_id((term, node_id, index): (u64, NodeId, u64)) -> LogId {
    LogId::new(LeaderId { term, node_id }, index)
}

impl StateView {
    /// The initial snapshot of a new group: a state as of the log index `last`, and the initial voters. Its term is 0,
    /// which is below that of any future leader.
    pub(crate) fn of_new_group(
        last: u64,
        clock_ms: u64,
        (config, state): (ConfigHistory, Frozen),
        voters: BTreeMap<NodeId, MemberNode>,
    ) -> io::Result<Self> {
        let last = to_log_id((0, 0, last));
        let membership = Membership::new(vec![voters.keys().copied().collect()], voters)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error.to_string()))?;
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(last), membership),
        };
        Ok(Self {
            meta,
            clock_ms,
            facts: Facts::default(),
            log_hash: LogHash::default(),
            config,
            state,
        })
    }

    fn header(&self) -> Vec<u8> {
        let header = HeaderV1 {
            last: self.meta.last_log_id.as_ref().map(to_tuple),
            membership_at: self.meta.last_membership.log_id().as_ref().map(to_tuple),
            membership: codec::encode_membership(self.meta.last_membership.membership()),
            clock_ms: self.clock_ms,
        };
        let has_config = self.config != ConfigHistory::default();
        let bytes = postcard::to_allocvec(&(header, self.facts, has_config, self.log_hash));
        bytes.expect("numbers and bytes in memory always serialise")
    }
}

impl SnapshotData {
    /// Wraps a file whose bytes have all been fed to `check`. Fails if the snapshot is invalid.
    pub(crate) fn new(file: File, check: &ChecksumVerifier, staged: Option<StagedFile>) -> io::Result<Self> {
        let older = legacy::SNAPSHOT_MARKS
            .into_iter()
            .find(|mark| check.begins_with(*mark));
        if older.is_none() && !check.begins_with(MAGIC) {
            return Err(unknown(check.head()));
        }
        if !check.is_whole() {
            return Err(bad("its checksum does not match"));
        }
        let (header, state_at) = check.header().ok_or_else(|| bad("its header is truncated"))?;
        let header: postcard::Result<SnapshotHeader<HeaderV1>> = match older {
            Some(mark) => legacy::snapshot_header(mark, header),
            None => postcard::from_bytes(header),
        };
        let (header, facts, has_config, log_hash) = header.map_err(|error| bad(&error.to_string()))?;
        let membership =
            codec::decode_membership(&header.membership).map_err(|error| bad(&error.to_string()))?;
        let file = Arc::new(file);
        Ok(Self {
            meta: SnapshotMeta {
                last_log_id: header.last.map(to_log_id),
                last_membership: StoredMembership::new(header.membership_at.map(to_log_id), membership),
            },
            clock_ms: header.clock_ms,
            facts,
            log_hash,
            state: state_in(&file, state_at, has_config)?,
            file,
            staged: Arc::new(Mutex::new(staged)),
            ready: Arc::default(),
        })
    }

    /// The index of the last log entry that the snapshot covers; 0 if it covers none.
    fn last_index(&self) -> u64 {
        self.meta.last_log_id.map_or(0, |id| id.index)
    }

    /// The last log entry that the snapshot covers.
    pub(crate) fn position(&self) -> Option<wal::Position> {
        self.meta.last_log_id.as_ref().map(codec::position)
    }

    /// The length of the file in bytes.
    pub(crate) fn length(&self) -> io::Result<u64> {
        self.file.metadata().map(|metadata| metadata.len())
    }

    /// Reads up to [`PART_BYTES`] at the offset `at`. The result is empty at the end of the file.
    pub(crate) fn part(&self, at: u64) -> io::Result<Bytes> {
        let mut part = vec![0; PART_BYTES];
        let read = std::os::unix::fs::FileExt::read_at(&*self.file, &mut part, at)?;
        part.truncate(read);
        Ok(part.into())
    }

    /// Stores the decoded state for the installation.
    pub(crate) fn prepare(&self, install: InstallState) {
        *self.ready.lock() = Some(install);
    }

    /// Takes the decoded state that [`SnapshotData::prepare`] stored.
    pub(crate) fn prepared(&self) -> Option<InstallState> {
        self.ready.lock().take()
    }

    fn take_staged(&self) -> Option<StagedFile> {
        self.staged.lock().take()
    }
}

fn state_in(file: &Arc<File>, from: u64, has_config: bool) -> io::Result<StateBytes> {
    let state = StateBytes::in_file(file.clone(), from);
    if has_config {
        state.split_config()
    } else {
        Ok(state)
    }
}

/// Formats the error of a read of the snapshot, so that it names the snapshot once.
pub(crate) fn describe_damage(error: &io::Error) -> String {
    match error.to_string() {
        text if text.starts_with("snapshot") => text,
        text => bad(&text).to_string(),
    }
}

fn bad(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("snapshot unreadable: {what}"))
}

/// The error for a file that does not start with [`MAGIC`]. A snapshot of another format version is reported as
/// unsupported rather than corrupt, because a member would replace a corrupt one.
fn unknown(bytes: &[u8]) -> io::Error {
    let (name, version) = MAGIC.split_at(6);
    let is_other = bytes.starts_with(name) && bytes.len() >= PREFIX_BYTES;
    match bytes.get(6..8).filter(|found| is_other && *found != version) {
        Some(found) if found.iter().all(u8::is_ascii_digit) => io::Error::new(
            io::ErrorKind::Unsupported,
            "the snapshot was written by another version of Quorate, in an unsupported format. If no newer version has run here, \
             the file is damaged: move it away, and the member repairs itself",
        ),
        _ => bad("it does not start with QRSNAP"),
    }
}

/// A snapshot that is being received from the leader.
pub(crate) struct IncomingSnapshot {
    file: SyncingFile,
    staged: StagedFile,
    check: ChecksumVerifier,
}

impl IncomingSnapshot {
    /// Whether this many more bytes keep the snapshot within the size limit.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        self.check.length() + bytes as u64 <= STATE_BYTES_MAX
    }

    /// Appends the next chunk.
    pub(crate) fn take(&mut self, part: &[u8]) -> io::Result<()> {
        self.check.take(part);
        self.file.write_all(part)
    }

    /// Fsyncs the file and verifies the snapshot.
    pub(crate) fn end(self) -> io::Result<SnapshotData> {
        SnapshotData::new(self.file.end()?, &self.check, Some(self.staged))
    }
}

/// Reads and atomically replaces the snapshot in a data directory.
#[derive(Clone)]
pub(crate) struct SnapshotFile {
    directory: Arc<Path>,
    /// The last entry of the newest snapshot that this value has read or written. The file may be damaged since.
    /// Locked while the file is being replaced.
    newest: Arc<Mutex<Option<wal::Position>>>,
    lacks_space: Arc<AtomicBool>,
    /// See [`SnapshotFile::assume_intact`].
    verified: Arc<Mutex<Option<SnapshotData>>>,
}

impl SnapshotFile {
    pub(crate) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.into(),
            newest: Arc::default(),
            lacks_space: Arc::default(),
            verified: Arc::default(),
        }
    }

    fn path(&self) -> PathBuf {
        self.directory.join("snapshot")
    }

    /// Creates an empty file beside the snapshot.
    fn create(&self) -> io::Result<(StagedFile, File)> {
        /// Several snapshots may be written at a time: this member's own, and those that old and new leaders send.
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let path = self.directory.join(format!("{STAGED_PREFIX}{number}.tmp"));
        StagedFile::create(path, FileMode::Default)
    }

    /// Removes the temporary files of an earlier run. No snapshot may be written concurrently.
    #[expect(
        clippy::disallowed_methods,
        reason = "a temporary snapshot has not replaced any log entries"
    )]
    pub(crate) fn clear(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(STAGED_PREFIX) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// The length of the file in bytes; 0 before the first snapshot.
    pub(crate) fn bytes(&self) -> u64 {
        fs::metadata(self.path()).map_or(0, |metadata| metadata.len())
    }

    /// Makes [`SnapshotFile::open`] return `verified` without a check, until this is called with `None` or the file is
    /// replaced. A starting Raft opens the snapshot twice, right after the member has checked it.
    pub(crate) fn assume_intact(&self, verified: Option<SnapshotData>) {
        *self.verified.lock() = verified;
    }

    /// The current snapshot; none before the first. The whole file is read, to check it.
    pub(crate) fn open(&self) -> io::Result<Option<SnapshotData>> {
        let Some(file) = self.open_unchecked()? else {
            return Ok(None);
        };
        let verified = self.verified.lock().clone();
        let data = match verified {
            Some(data) => data,
            None => {
                let mut check = ChecksumVerifier::default();
                check.take_file(&file)?;
                SnapshotData::new(file, &check, None)?
            }
        };
        self.newest
            .lock()
            .get_or_insert(data.position().unwrap_or_default());
        Ok(Some(data))
    }

    /// Opens the file. It is an error if the file has disappeared.
    pub(crate) fn open_unchecked(&self) -> io::Result<Option<File>> {
        let has_existed = self.position().is_some();
        match File::open(self.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !has_existed => Ok(None),
            file => file.map(Some),
        }
    }

    /// The last entry of the newest snapshot that this value has read or written. May block.
    pub(crate) fn position(&self) -> Option<wal::Position> {
        *self.newest.lock()
    }

    /// Starts to receive a snapshot.
    pub(crate) fn receive(&self) -> io::Result<IncomingSnapshot> {
        let (staged, file) = self.create()?;
        Ok(IncomingSnapshot {
            file: SyncingFile::new(file),
            staged,
            check: ChecksumVerifier::default(),
        })
    }

    /// Stores a snapshot, unless the current one is newer. Its blobs then no longer need the log or an older snapshot.
    pub(crate) fn write(&self, view: &StateView) -> io::Result<SnapshotData> {
        let (staged, blobs) = scope::writing(|| self.write_staged(view));
        let written = staged
            .and_then(|data| self.place(&data).map(|()| data))
            .inspect(|data| blobs.move_to(&data.file));
        let is_full = written.as_ref().is_err_and(is_disk_full);
        self.lacks_space.store(is_full, Ordering::Relaxed);
        written
    }

    /// Whether the last [`SnapshotFile::write`] failed because the disk was full.
    pub(crate) fn lacks_space(&self) -> bool {
        self.lacks_space.load(Ordering::Relaxed)
    }

    fn write_staged(&self, view: &StateView) -> io::Result<SnapshotData> {
        let (staged, file) = self.create()?;
        let (header, has_config) = (view.header(), view.config != ConfigHistory::default());
        let content = Content {
            mark: MAGIC,
            header: &header,
            config: &view.config,
            state: &view.state,
        };
        let file = Arc::new(content.write_file(file)?.0);
        Ok(SnapshotData {
            meta: view.meta.clone(),
            clock_ms: view.clock_ms,
            facts: view.facts,
            log_hash: view.log_hash,
            state: state_in(&file, (PREFIX_BYTES + header.len()) as u64, has_config)?,
            file,
            staged: Arc::new(Mutex::new(Some(staged))),
            ready: Arc::default(),
        })
    }

    /// Makes `data` the current snapshot, unless the current one is newer. This member may be writing its own snapshot
    /// while the leader sends one, and the log starts after the newer of the two.
    pub(crate) fn place(&self, data: &SnapshotData) -> io::Result<()> {
        let mut newest = self.newest.lock();
        let present = newest.map(|last| last.index);
        if Some(data.last_index()) < present {
            info!("discarding a snapshot, because a newer one exists");
            return Ok(());
        }
        if Some(data.last_index()) != present {
            self.assume_intact(None);
        }
        match data.take_staged() {
            Some(staged) => staged.commit(&self.path(), Fsync::Yes),
            // Nothing to do: at startup, openraft installs the snapshot that is already the current file.
            None if Some(data.last_index()) == present => Ok(()),
            None => {
                let (staged, mut file) = self.create()?;
                io::copy(&mut StateBytes::in_file(data.file.clone(), 0).open(), &mut file)?;
                file.sync_all()?;
                staged.commit(&self.path(), Fsync::Yes)
            }
        }?;
        *newest = Some(data.position().unwrap_or_default());
        Ok(())
    }

    /// Stores a snapshot, even if the current one is newer. On failure the current one remains.
    pub(crate) fn replace(&self, view: &StateView) -> io::Result<()> {
        let data = self.write_staged(view)?;
        *self.newest.lock() = None;
        self.place(&data)
    }
}

/// Name prefix of temporary snapshot files. It also matches `snapshot.tmp`, which older versions wrote.
const STAGED_PREFIX: &str = "snapshot.";

#[cfg(test)]
mod tests {
    use super::*;

    fn view(index: u64) -> StateView {
        StateView {
            config: ConfigHistory::default(),
            meta: SnapshotMeta {
                last_log_id: Some(to_log_id((2, 1, index))),
                last_membership: StoredMembership::default(),
            },
            clock_ms: 5,
            facts: Facts::default(),
            log_hash: LogHash::default(),
            state: Box::new(|to| to.write_all(b"state")),
        }
    }

    /// The bytes of a member's snapshot file.
    fn bytes(directory: &Path) -> Vec<u8> {
        fs::read(directory.join("snapshot")).unwrap()
    }

    /// Delivers the bytes of a snapshot in chunks, as a leader does.
    fn send(bytes: &[u8], file: &SnapshotFile) -> io::Result<SnapshotData> {
        let mut incoming = file.receive().unwrap();
        for part in bytes.chunks(7) {
            incoming.take(part).unwrap();
        }
        incoming.end()
    }

    #[test]
    fn golden_bytes() {
        let directory = tempfile::tempdir().unwrap();
        SnapshotFile::new(directory.path()).write(&view(9)).unwrap();
        let bytes = bytes(directory.path());
        assert_eq!(&bytes[..8], b"QRSNAP05");
        assert_eq!(
            &bytes[12..],
            b"\x0e\0\0\0\x01\x02\x01\x09\0\x02\0\0\x05\0\0\0\0\0state"
        );
        assert_eq!(bytes[8..12], crc32c::crc32c(&bytes[12..]).to_le_bytes());
    }

    #[test]
    fn snapshot_with_the_first_mark_is_read() {
        let covered = b"\x09\0\0\0\x01\x02\x01\x09\0\x02\0\0\x05state";
        let bytes = [&b"QRSNAP01"[..], &crc32c::crc32c(covered).to_le_bytes(), covered].concat();
        let directory = tempfile::tempdir().unwrap();
        let read = send(&bytes, &SnapshotFile::new(directory.path())).unwrap();
        assert_eq!((read.last_index(), read.clock_ms), (9, 5));
        assert_eq!(io::read_to_string(read.state.open()).unwrap(), "state");
    }

    #[test]
    fn every_flipped_bit_is_noticed_and_nothing_is_left_of_it() {
        let directory = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(directory.path());
        file.write(&view(9)).unwrap();
        let bytes = bytes(directory.path());
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(send(&damaged, &file).is_err(), "bit {bit}");
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_snapshot_is_read_and_sent_as_it_was_written() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let file = SnapshotFile::new(one.path());
        assert!(file.open().unwrap().is_none());
        file.write(&view(9)).unwrap();
        let data = file.open().unwrap().unwrap();
        let sent = data.part(0).unwrap();
        assert_eq!(sent.len() as u64, data.length().unwrap());
        assert!(data.part(data.length().unwrap()).unwrap().is_empty());
        let to = SnapshotFile::new(other.path());
        let received = send(&sent, &to).unwrap();
        assert!(to.open().unwrap().is_none(), "it is not installed");
        to.place(&received).unwrap();
        drop(received);
        let data = to.open().unwrap().unwrap();
        let mut state = Vec::new();
        data.state.open().read_to_end(&mut state).unwrap();
        assert_eq!(
            (data.meta, data.clock_ms, &state[..]),
            (view(9).meta, 5, &b"state"[..])
        );
        assert_eq!(bytes(other.path()), bytes(one.path()));
    }

    #[test]
    fn an_older_snapshot_never_takes_the_place_of_a_newer_one() {
        let directory = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(directory.path());
        for (index, kept) in [(300, 300), (70_000, 70_000), (299, 70_000), (70_001, 70_001)] {
            file.write(&view(index)).unwrap();
            assert_eq!(file.open().unwrap().unwrap().last_index(), kept);
        }
        // A group that is restored from a backup starts with that snapshot, even if it is older.
        file.replace(&view(1)).unwrap();
        assert_eq!(file.open().unwrap().unwrap().last_index(), 1);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn what_was_left_unfinished_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(directory.path());
        file.write(&view(9)).unwrap();
        for name in ["snapshot.tmp", "snapshot.7.tmp"] {
            fs::write(directory.path().join(name), "half").unwrap();
        }
        file.clear().unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        assert!(file.open().unwrap().is_some());
    }

    #[test]
    fn another_versions_snapshot_is_not_called_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(directory.path());
        file.write(&view(9)).unwrap();
        let mut bytes = bytes(directory.path());
        bytes[7] = b'9';
        let error = send(&bytes, &file).err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::Unsupported);
    }

    #[test]
    fn verified_snapshot_is_forgotten_when_a_newer_one_is_written() {
        let directory = tempfile::tempdir().unwrap();
        let file = SnapshotFile::new(directory.path());
        file.assume_intact(Some(file.write(&view(1)).unwrap()));
        file.write(&view(2)).unwrap();
        assert_eq!(file.open().unwrap().unwrap().last_index(), 2);
    }

    #[test]
    fn snapshot_with_a_log_hash_has_these_bytes() {
        let directory = tempfile::tempdir().unwrap();
        let (file, mut view) = (SnapshotFile::new(directory.path()), view(9));
        (view.facts.format, view.log_hash) = (14, LogHash(7));
        file.write(&view).unwrap();
        let bytes = bytes(directory.path());
        assert_eq!(&bytes[..8], b"QRSNAP05");
        assert_eq!(
            &bytes[12..],
            b"\x0e\0\0\0\x01\x02\x01\x09\0\x02\0\0\x05\x0e\0\0\0\x07state"
        );
        assert_eq!(file.open().unwrap().unwrap().log_hash, view.log_hash);
    }
}
