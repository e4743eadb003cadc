//! The replicated state machine of the TFTP service: the files, the running downloads and the boot inventory. Pure.
//!
//! The state holds no file data. Files and sessions reference content by SHA-256, and `tftp_server::content` stores it on
//! each member's disk. Content is *referenced* while a file or a live session points to it, so a download keeps its
//! version when the file is replaced or removed. Any member may delete unreferenced content, but keeps that of the
//! trash while it has room.

mod boot;
mod command;
mod describe;
mod folded;
mod hash;
mod origin;
mod recoverable;
mod senders;
mod session;
mod snapshot;
mod source_record;
#[cfg(test)]
mod tests;
mod trash;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use replication::{EntrySummary, LogTime, RestoreError, State, StateChange};
use serde::{Deserialize, Serialize};

use crate::inventory::Inventory;

pub use command::{Command, FileLimits, NewFile, Outcome};
pub use hash::{ContentHash, ParseHashError};
pub use session::{NewSession, SessionId, SessionKey, SessionRecord, TransferMode};
pub use source_record::{CLAIM_FORMAT, SourceChange, SourceRecord};
pub use trash::{Actor, Trashed};

use crate::path::FilePath;
use folded::Folded;

/// The current version of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileVersion {
    /// SHA-256 of the file's bytes.
    pub content: ContentHash,
    /// The content's length in bytes.
    pub size: u64,
    /// The index of the log entry that stored this version.
    pub version: u64,
    /// When this version was stored, in milliseconds since the Unix epoch.
    pub modified_unix_ms: u64,
}

/// The replicated state of the TFTP service: files, and sessions (running downloads).
#[derive(Debug, Default)]
pub struct TftpState {
    files: BTreeMap<FilePath, FileVersion>,
    sessions: BTreeMap<SessionId, SessionRecord>,
    /// The source of each file that came from one.
    origins: BTreeMap<FilePath, String>,
    senders: senders::Senders,
    source_records: BTreeMap<String, SourceRecord>,
    trash: trash::Trash,
    inventory: Inventory,
    /// Whether an entry of log format 7 has been applied.
    is_extended: bool,
    /// See [`State::set_wall_offset`]: not in snapshots.
    wall_offset_ms: i64,
    /// Set only while a [`Command::By`] is being applied.
    actor: Option<Actor>,
    /// The effects of the current command, only while an archived log is being listed.
    described: Option<Vec<StateChange>>,
    /// Derived from `files` and `sessions`, as are all fields below except `content_changed` and `files_changed`.
    contents: BTreeMap<ContentHash, Content>,
    content_bytes: u64,
    content_changed: u64,
    files_changed: u64,
    by_key: BTreeMap<SessionKey, SessionId>,
    by_client: BTreeMap<IpAddr, u32>,
    folded: Folded,
}

/// The size and the reference counts of one blob.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Content {
    size: u64,
    files: u32,
    octet_sessions: u32,
    netascii_sessions: u32,
}

/// The kind of a reference to content.
#[derive(Clone, Copy)]
enum Holder {
    File,
    Session(TransferMode),
}

impl TftpState {
    /// The current version of the file with this name.
    #[must_use]
    pub fn lookup(&self, path: &FilePath) -> Option<FileVersion> {
        self.files.get(path).copied()
    }

    /// All files, sorted by path.
    pub fn files(&self) -> impl ExactSizeIterator<Item = (&FilePath, &FileVersion)> {
        self.files.iter()
    }

    /// The files whose paths start with `prefix`, sorted by path.
    pub fn files_with(&self, prefix: &str) -> impl Iterator<Item = (&FilePath, &FileVersion)> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let files = self.files.range::<str, _>(from);
        files.take_while(move |(path, _)| path.as_str().starts_with(prefix))
    }

    /// The files whose names sort after `name`, in that order.
    pub fn files_after(&self, name: &str) -> impl Iterator<Item = (&FilePath, &FileVersion)> {
        self.files
            .range::<str, _>((Bound::Excluded(name), Bound::Unbounded))
    }

    /// All sessions, oldest first.
    pub fn sessions(&self) -> impl ExactSizeIterator<Item = &SessionRecord> + DoubleEndedIterator {
        self.sessions.values()
    }

    /// The session with that id.
    #[must_use]
    pub fn session(&self, id: SessionId) -> Option<&SessionRecord> {
        self.sessions.get(&id)
    }

    /// The session between these client and server addresses.
    #[must_use]
    pub fn session_by_key(&self, key: &SessionKey) -> Option<&SessionRecord> {
        self.sessions.get(self.by_key.get(key)?)
    }

    /// How many sessions this client address has.
    #[must_use]
    pub fn sessions_of_client(&self, client: IpAddr) -> u32 {
        self.by_client.get(&client).copied().unwrap_or(0)
    }

    /// All referenced content with its size, sorted by hash. Every member keeps this content on its disk.
    pub fn referenced(&self) -> impl ExactSizeIterator<Item = (ContentHash, u64)> {
        self.contents.iter().map(|(hash, content)| (*hash, content.size))
    }

    /// The size of content, if it is referenced.
    #[must_use]
    pub fn content_size(&self, content: &ContentHash) -> Option<u64> {
        Some(self.contents.get(content)?.size)
    }

    /// The content for which running sessions need a netascii conversion.
    pub fn netascii_contents(&self) -> impl Iterator<Item = ContentHash> {
        let text = self
            .sessions()
            .filter(|record| record.fixed.mode == TransferMode::Netascii);
        BTreeSet::from_iter(text.map(|record| record.fixed.content)).into_iter()
    }

    /// Bytes of all referenced content, each counted once.
    #[must_use]
    pub fn content_bytes(&self) -> u64 {
        self.content_bytes
    }

    /// The log index of the last change to [`TftpState::referenced`] or [`TftpState::netascii_contents`].
    /// While it stays the same, neither needs to be read again.
    #[must_use]
    pub fn content_changed(&self) -> u64 {
        self.content_changed
    }

    /// A value that changes with every change of [`TftpState::files`]. After a snapshot is restored, two states with
    /// the same value may still differ by removed files, so callers should also recheck periodically.
    #[must_use]
    pub fn files_changed(&self) -> u64 {
        self.files_changed
    }

    /// The wall time at which the log's clock shows `log_ms`, in milliseconds since the Unix epoch.
    #[must_use]
    pub const fn wall_ms(&self, log_ms: u64) -> u64 {
        log_ms.saturating_add_signed(self.wall_offset_ms)
    }

    /// Returns this state with all sessions closed.
    #[must_use]
    pub fn without_sessions(mut self) -> Self {
        let changed = self.content_changed;
        while let Some(id) = self.sessions.keys().next().copied() {
            self.close(changed, id);
        }
        self
    }

    fn put(&mut self, at: LogTime, files: Vec<NewFile>, limits: FileLimits) -> Outcome {
        let new_paths: BTreeSet<_> = files
            .iter()
            .map(|file| &file.path)
            .filter(|path| !self.files.contains_key(*path))
            .collect();
        let files_max = usize::try_from(limits.files_max).unwrap_or(usize::MAX);
        if !new_paths.is_empty() && self.files.len() + new_paths.len() > files_max {
            return Outcome::TooManyFiles;
        }
        // Do not subtract the size of replaced content, because it stays on disk next to the new content for a while.
        let new_contents: BTreeMap<_, _> = files
            .iter()
            .filter(|file| !self.contents.contains_key(&file.content))
            .map(|file| (file.content, file.size))
            .collect();
        let added = new_contents
            .values()
            .fold(0_u64, |sum, size| sum.saturating_add(*size));
        let bytes = self.content_bytes.saturating_add(added);
        if added > 0 && bytes > limits.content_bytes_max {
            return Outcome::ContentTooLarge { bytes };
        }
        self.files_changed = at.index;
        for NewFile { path, content, size } in files {
            let size = self.hold(at.index, content, size, Holder::File);
            let version = FileVersion {
                content,
                size,
                version: at.index,
                modified_unix_ms: self.wall_ms(at.unix_ms),
            };
            self.folded.insert(&path);
            self.note_change(|| StateChange::Stored(path.as_str().to_owned()));
            if let Some(old) = self.files.insert(path.clone(), version) {
                self.discard(at, &path, old);
                self.release(at.index, &old.content, Holder::File);
            }
            self.origins.remove(&path);
            self.senders
                .set(&path, self.actor.as_ref().and_then(Actor::sender));
        }
        self.trim_trash(limits.content_bytes_max);
        Outcome::Put {
            version: at.index,
            modified_unix_ms: self.wall_ms(at.unix_ms),
        }
    }

    fn remove(&mut self, at: LogTime, path: &FilePath) -> Outcome {
        let Some(old) = self.files.remove(path) else {
            return Outcome::NotFound;
        };
        self.files_changed = at.index;
        self.discard(at, path, old);
        self.origins.remove(path);
        self.senders.set(path, None);
        self.folded.remove(path);
        self.note_change(|| StateChange::Deleted(path.as_str().to_owned()));
        self.release(at.index, &old.content, Holder::File);
        Outcome::Removed
    }

    /// Opens a session. `rendered_size` is set for a rendered template, whose content no file references.
    fn open(
        &mut self,
        at: LogTime,
        session: NewSession,
        rendered_size: Option<u64>,
        (total_max, per_client_max): (u32, u32),
    ) -> Outcome {
        let known = self.contents.get(&session.content).map(|content| content.size);
        let Some(content_size) = known.or(rendered_size) else {
            return Outcome::FileGone;
        };
        let replaced = self.by_key.get(&session.key).copied();
        let going = u32::from(replaced.is_some());
        let total = u32::try_from(self.sessions.len()).unwrap_or(u32::MAX);
        if total.saturating_sub(going) >= total_max {
            return Outcome::TooManySessions;
        }
        if self
            .sessions_of_client(session.key.client())
            .saturating_sub(going)
            >= per_client_max
        {
            return Outcome::TooManySessionsOfClient;
        }
        self.hold(
            at.index,
            session.content,
            content_size,
            Holder::Session(session.mode),
        );
        if let Some(replaced) = replaced {
            self.close(at.index, replaced);
        }
        let id = SessionId(at.index);
        self.admit(SessionRecord {
            id,
            heard_unix_ms: at.unix_ms,
            acked: None,
            fixed: session,
        });
        Outcome::Opened { id }
    }

    /// Adds a session to the indexes. The caller must already have counted its reference to the content.
    fn admit(&mut self, record: SessionRecord) {
        self.by_key.insert(record.fixed.key, record.id);
        *self.by_client.entry(record.fixed.key.client()).or_default() += 1;
        self.sessions.insert(record.id, record);
    }

    fn close(&mut self, index: u64, id: SessionId) {
        let Some(record) = self.sessions.remove(&id) else {
            return;
        };
        self.by_key.remove(&record.fixed.key);
        let client = record.fixed.key.client();
        if let Some(count) = self.by_client.get_mut(&client) {
            *count -= 1;
            if *count == 0 {
                self.by_client.remove(&client);
            }
        }
        self.release(index, &record.fixed.content, Holder::Session(record.fixed.mode));
    }

    /// Adds a reference to content and returns the content's size. Only the first reference records `size`, because
    /// equal hashes imply equal sizes.
    fn hold(&mut self, index: u64, hash: ContentHash, size: u64, holder: Holder) -> u64 {
        let content = self.contents.entry(hash).or_insert(Content {
            size,
            ..Content::default()
        });
        if content.holders() == 0 {
            self.content_bytes = self.content_bytes.saturating_add(content.size);
            self.trash.note_referenced(&hash, content.size, true);
            self.content_changed = index;
        }
        let count = content.count(holder);
        *count += 1;
        if *count == 1 && matches!(holder, Holder::Session(TransferMode::Netascii)) {
            self.content_changed = index;
        }
        content.size
    }

    fn release(&mut self, index: u64, hash: &ContentHash, holder: Holder) {
        let Some(content) = self.contents.get_mut(hash) else {
            return;
        };
        let count = content.count(holder);
        *count -= 1;
        if *count == 0 && matches!(holder, Holder::Session(TransferMode::Netascii)) {
            self.content_changed = index;
        }
        if content.holders() == 0 {
            self.content_bytes = self.content_bytes.saturating_sub(content.size);
            self.trash.note_referenced(hash, content.size, false);
            self.contents.remove(hash);
            self.content_changed = index;
        }
    }

    fn checkpoint(&mut self, at: LogTime, positions: Vec<(SessionId, u64)>) {
        for (id, acked) in positions {
            if let Some(record) = self.sessions.get_mut(&id)
                && record.acked < Some(acked)
            {
                record.acked = Some(acked);
                record.heard_unix_ms = at.unix_ms;
            }
        }
    }
}

impl Content {
    fn holders(&self) -> u64 {
        u64::from(self.files) + u64::from(self.octet_sessions) + u64::from(self.netascii_sessions)
    }

    fn count(&mut self, holder: Holder) -> &mut u32 {
        match holder {
            Holder::File => &mut self.files,
            Holder::Session(TransferMode::Octet) => &mut self.octet_sessions,
            Holder::Session(TransferMode::Netascii) => &mut self.netascii_sessions,
        }
    }
}

impl State for TftpState {
    type Command = Command;
    type Outcome = Outcome;
    const SERVICE: &'static str = "tftp";

    fn set_wall_offset(&mut self, offset_ms: i64) {
        self.wall_offset_ms = offset_ms;
    }

    fn apply(&mut self, at: LogTime, command: Command) -> Outcome {
        match command {
            Command::Put { files, limits } => self.put(at, files, limits),
            Command::Remove { path } => self.remove(at, &path),
            Command::Open {
                session,
                sessions_max,
                sessions_per_client_max,
            } => self.open(at, session, None, (sessions_max, sessions_per_client_max)),
            Command::OpenMade {
                session,
                content_size,
                sessions_max,
                sessions_per_client_max,
            } => {
                let limits = (sessions_max, sessions_per_client_max);
                self.open(at, session, Some(content_size), limits)
            }
            Command::Checkpoint { positions } => {
                self.checkpoint(at, positions);
                Outcome::Checkpointed
            }
            Command::Close { sessions } => {
                for id in sessions {
                    self.close(at.index, id);
                }
                Outcome::Closed
            }
            Command::PutFrom { source, file, .. } if self.is_of_another(&file.path, &source) => {
                Outcome::OfAnother
            }
            Command::PutFrom { source, file, limits } => {
                self.change_from(at, &source, (vec![file], &[]), limits)
            }
            Command::ChangeFrom {
                source,
                put,
                remove,
                limits,
            } => self.change_from(at, &source, (put, &remove), limits),
            Command::RemoveFrom { source, path } => self.remove_from(at, &source, &path),
            Command::PutNew { file, .. } if self.files.contains_key(&file.path) => Outcome::Exists,
            Command::PutNew { file, limits } => self.put(at, vec![file], limits),
            Command::By { actor, command } => self.apply_by(at, actor, *command),
            Command::Undelete { ids, limits } => self.undelete(at, &ids, limits),
            Command::Purge { ids } => self.purge(&ids),
            Command::Source { source, change } => self.change_source(at, &source, change),
            Command::Boot(change) => self.change_boot(at, *change),
        }
    }

    fn describe(command: &Command) -> EntrySummary {
        describe::describe(command)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.encode()
    }

    fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        Self::decode(bytes)
    }

    fn count_from(&mut self, number: u64) {
        self.note_restore(number);
        self.source_records.clear();
        self.trash.count_from(number);
    }
}
