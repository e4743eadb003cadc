//! The commands in the Raft log, and their outcomes. Pure.

use serde::{Deserialize, Serialize};

use super::{Actor, ContentHash, NewSession, SessionId, SourceChange};
use crate::inventory::{Change, Edited, Refusal};
use crate::path::FilePath;

/// A command in the Raft log. The encoding is stored on disk, so only append variants and fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Creates or replaces files atomically. A quorum must already have their content.
    Put {
        /// The files to store. If two have the same path, the last one wins.
        files: Vec<NewFile>,
        /// The limits that the files must fit into.
        limits: FileLimits,
    },
    /// Removes a file.
    Remove {
        /// The file's path.
        path: FilePath,
    },
    /// Opens a session. An existing session between the same addresses is replaced, because its client has restarted.
    Open {
        /// The fixed parameters of the session.
        session: NewSession,
        /// Maximum number of running sessions in the group.
        sessions_max: u32,
        /// Maximum number of running sessions per client IP address.
        sessions_per_client_max: u32,
    },
    /// Records the progress of downloads. Positions never decrease, and unknown sessions are ignored.
    Checkpoint {
        /// Each session's last acknowledged block, counted without rolling over.
        positions: Vec<(SessionId, u64)>,
    },
    /// Closes sessions. Unknown sessions are ignored.
    Close {
        /// Ids of the sessions to end.
        sessions: Vec<SessionId>,
    },
    /// Creates or replaces a file on behalf of a source (a synced directory or URL), unless a client or another source
    /// owns a file of that name.
    PutFrom {
        /// The source's name.
        source: String,
        /// The file to create or replace.
        file: NewFile,
        /// The limits that the files must fit into.
        limits: FileLimits,
    },
    /// Removes a file if it was imported from this source (a synced directory or URL).
    RemoveFrom {
        /// The source's name.
        source: String,
        /// The file's path.
        path: FilePath,
    },
    /// Creates a file, unless there is one of that name.
    PutNew {
        /// The file to create.
        file: NewFile,
        /// The limits that the files must fit into.
        limits: FileLimits,
    },
    /// Opens a download session for a template that was rendered for this client. Unlike with [`Command::Open`], no
    /// file needs to reference the content. A quorum must already store the content.
    OpenMade {
        /// The fixed parameters of the session.
        session: NewSession,
        /// The content's length in bytes.
        content_size: u64,
        /// Maximum number of running sessions in the group.
        sessions_max: u32,
        /// Maximum number of running sessions per client IP address.
        sessions_per_client_max: u32,
    },
    /// Stores and removes files of a source atomically. Files that a client or another source owns are skipped. If a
    /// limit would be exceeded before the removals, nothing changes. It needs log format 6.
    ChangeFrom {
        /// The source's name.
        source: String,
        /// The files to create or replace. A quorum must already have their content.
        put: Vec<NewFile>,
        /// The files to remove.
        remove: Vec<FilePath>,
        /// The limits that the files must fit into.
        limits: FileLimits,
    },
    /// Applies a command, and moves the files that it removes or overwrites to the trash. This and the following
    /// variants need log format 7.
    By {
        /// What makes the change.
        actor: Actor,
        /// The command; never another `By`.
        command: Box<Command>,
    },
    /// Makes versions in the trash the current ones, all or none. A quorum must already have their content.
    Undelete {
        /// The IDs of the versions.
        ids: Vec<u64>,
        /// The limits that the files must fit into.
        limits: FileLimits,
    },
    /// Removes versions from the trash. Unknown ones are ignored.
    Purge {
        /// The IDs of the versions.
        ids: Vec<u64>,
    },
    /// Changes what the group knows about a source.
    Source {
        /// The source's name.
        source: String,
        /// The change.
        change: SourceChange,
    },
    /// Changes devices or profiles, and removes the files that this makes obsolete. It needs log format 11.
    Boot(Box<Change>),
}

/// Storage limits for all files together. They are part of commands, so the layout is fixed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileLimits {
    /// Maximum number of files in the group.
    pub files_max: u32,
    /// Maximum total size of the content on each member's disk, in bytes.
    pub content_bytes_max: u64,
}

/// The metadata of a file to be stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewFile {
    /// The file's path.
    pub path: FilePath,
    /// SHA-256 of the file's bytes.
    pub content: ContentHash,
    /// The content's length in bytes.
    pub size: u64,
}

/// The result of applying a [`Command`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The files were stored.
    Put {
        /// The version of these files: the index of the log entry.
        version: u64,
        /// When the files were stored, in milliseconds since the Unix epoch.
        modified_unix_ms: u64,
    },
    /// Rejected: the limit on the number of files would be exceeded.
    TooManyFiles,
    /// Rejected: the limit on the total content size would be exceeded.
    ContentTooLarge {
        /// The total content size that the put would have resulted in, in bytes.
        bytes: u64,
    },
    /// The file is removed.
    Removed,
    /// There is no such file.
    NotFound,
    /// The session was opened.
    Opened {
        /// Id of the new session.
        id: SessionId,
    },
    /// Rejected: the group's session limit is reached.
    TooManySessions,
    /// Rejected: this client's session limit is reached.
    TooManySessionsOfClient,
    /// Rejected: the session's content is no longer referenced, because the file was replaced or removed meanwhile.
    FileGone,
    /// The download positions were recorded.
    Checkpointed,
    /// The sessions were closed.
    Closed,
    /// Rejected: the file does not belong to this source.
    OfAnother,
    /// Rejected: the file already exists.
    Exists,
    /// The result of a [`Command::Boot`].
    Boot(Result<Vec<Edited>, Refusal>),
}
