//! The trash: the versions of files that were removed or overwritten. Pure.
//!
//! Its content is not *referenced*: a member that lacks it is ready, and one whose disk fills deletes it.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::ops::Bound;

use replication::LogTime;
use serde::{Deserialize, Serialize};

use super::{Command, ContentHash, FileLimits, FileVersion, NewFile, Outcome, TftpState};
use crate::path::FilePath;

/// Maximum number of versions in the trash. The oldest give way.
const VERSIONS_MAX: usize = 100_000;

/// What removed or overwrote a file. It is stored on disk, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Actor {
    /// A request to the admin API, such as `files rm`.
    Admin,
    /// An upload over TFTP or HTTP, before log format 16.
    Upload,
    /// The file source with this name.
    Source(String),
    /// The removal of the file source with this name from the configuration.
    DroppedSource(String),
    /// The return of an older version from the trash.
    Undelete,
    /// An upload from this address. It needs log format 16.
    Sender(IpAddr),
}

impl Actor {
    pub(super) const fn sender(&self) -> Option<IpAddr> {
        match self {
            Self::Sender(address) => Some(*address),
            _ => None,
        }
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Admin => f.write_str("the admin API"),
            Self::Upload | Self::Sender(_) => f.write_str("an upload"),
            Self::Source(name) => write!(f, "the source {name}"),
            Self::DroppedSource(name) => write!(f, "dropping the source {name}"),
            Self::Undelete => f.write_str("undelete"),
        }
    }
}

/// A former version of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trashed {
    /// The file's path.
    pub path: FilePath,
    /// The version that it had.
    pub file: FileVersion,
    /// The source that this version came from.
    pub source: Option<String>,
    /// When the version was removed or overwritten, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// What did so.
    pub by: Actor,
    /// Whether another version took its place.
    pub is_overwritten: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Trash {
    last_id: u64,
    versions: BTreeMap<u64, Trashed>,
    /// The number of versions with each content.
    #[serde(skip)]
    contents: BTreeMap<ContentHash, u32>,
    /// Bytes of the content that only the trash holds.
    #[serde(skip)]
    bytes: u64,
}

impl Trash {
    /// Updates the size after content has gained its first reference, or lost its last.
    pub(super) fn note_referenced(&mut self, content: &ContentHash, size: u64, is_referenced: bool) {
        if self.contents.contains_key(content) {
            self.bytes = match is_referenced {
                true => self.bytes.saturating_sub(size),
                false => self.bytes.saturating_add(size),
            };
        }
    }

    pub(super) fn count_from(&mut self, number: u64) {
        self.last_id = self.last_id.max(number);
    }
}

impl TftpState {
    /// The versions in the trash whose IDs are greater than `id`, oldest first. IDs start at 1.
    pub fn trash_after(&self, id: u64) -> impl DoubleEndedIterator<Item = (u64, &Trashed)> {
        let versions = self.trash.versions.range((Bound::Excluded(id), Bound::Unbounded));
        versions.map(|(id, trashed)| (*id, trashed))
    }

    /// The version in the trash with this ID.
    #[must_use]
    pub fn trashed(&self, id: u64) -> Option<&Trashed> {
        self.trash.versions.get(&id)
    }

    /// Whether a version in the trash has this content.
    #[must_use]
    pub fn is_in_trash(&self, content: &ContentHash) -> bool {
        self.trash.contents.contains_key(content)
    }

    /// Returns this state with an empty trash.
    #[must_use]
    pub fn without_trash(mut self) -> Self {
        self.senders.of_trash.clear();
        self.trash = Trash {
            last_id: self.trash.last_id,
            ..Trash::default()
        };
        self
    }

    /// Applies `command`, and moves what it removes or overwrites to the trash.
    pub(super) fn apply_by(&mut self, at: LogTime, actor: Actor, command: Command) -> Outcome {
        (self.is_extended, self.actor) = (true, Some(actor));
        let outcome = replication::State::apply(self, at, command);
        self.actor = None;
        outcome
    }

    /// Moves a version that has just left `files` to the trash. Call it before its origin is forgotten.
    pub(super) fn discard(&mut self, at: LogTime, path: &FilePath, file: FileVersion) {
        let current = self.lookup(path).map(|current| current.content);
        let Some(by) = self.actor.clone().filter(|_| current != Some(file.content)) else {
            return;
        };
        let trashed = Trashed {
            path: path.clone(),
            file,
            source: self.origin(path).map(str::to_owned),
            unix_ms: at.unix_ms,
            by,
            is_overwritten: current.is_some(),
        };
        self.trash.last_id += 1;
        if let Some(sender) = self.sender(path) {
            self.senders.of_trash.insert(self.trash.last_id, sender);
        }
        self.add_to_trash(self.trash.last_id, trashed);
        self.trim_trash(u64::MAX);
    }

    fn add_to_trash(&mut self, id: u64, trashed: Trashed) {
        let FileVersion { content, size, .. } = trashed.file;
        let count = self.trash.contents.entry(content).or_default();
        *count += 1;
        if *count == 1 && !self.contents.contains_key(&content) {
            self.trash.bytes = self.trash.bytes.saturating_add(size);
        }
        self.trash.versions.insert(id, trashed);
    }

    /// Purges the oldest versions until the trash fits into the space that the files leave free.
    pub(super) fn trim_trash(&mut self, content_bytes_max: u64) {
        let room = content_bytes_max.saturating_sub(self.content_bytes);
        while (self.trash.bytes > room || self.trash.versions.len() > VERSIONS_MAX)
            && let Some(oldest) = self.trash.versions.keys().next().copied()
        {
            self.purge(&[oldest]);
        }
    }

    pub(super) fn purge(&mut self, ids: &[u64]) -> Outcome {
        for id in ids {
            self.senders.of_trash.remove(id);
            if let Some(Trashed { file, .. }) = self.trash.versions.remove(id)
                && let Some(count) = self.trash.contents.remove(&file.content)
            {
                if count > 1 {
                    self.trash.contents.insert(file.content, count - 1);
                } else if !self.contents.contains_key(&file.content) {
                    self.trash.bytes = self.trash.bytes.saturating_sub(file.size);
                }
            }
        }
        Outcome::Removed
    }

    pub(super) fn undelete(&mut self, at: LogTime, ids: &[u64], limits: FileLimits) -> Outcome {
        let found: Option<Vec<_>> = ids.iter().map(|id| self.trashed(*id).cloned()).collect();
        let Some(found) = found else {
            return Outcome::NotFound;
        };
        let senders = Vec::from_iter(ids.iter().map(|id| self.senders.of_trash.get(id).copied()));
        let files = found.iter().map(NewFile::from).collect();
        let outcome = self.put(at, files, limits);
        if matches!(outcome, Outcome::Put { .. }) {
            self.undelete_profiles(
                at,
                &found.iter().map(|old| old.path.as_str().to_owned()).collect(),
            );
            for (Trashed { path, source, .. }, sender) in found.into_iter().zip(senders) {
                self.senders.set(&path, sender);
                if let Some(source) = source {
                    self.return_to_source(at, path, source);
                }
            }
        }
        outcome
    }

    /// Takes the trash of a snapshot. The files and sessions must have been restored already.
    pub(super) fn restore_trash(&mut self, stored: Trash) {
        self.trash.last_id = stored.last_id;
        for (id, trashed) in stored.versions {
            self.add_to_trash(id, trashed);
        }
    }
}

impl From<&Trashed> for NewFile {
    fn from(trashed: &Trashed) -> Self {
        Self {
            path: trashed.path.clone(),
            content: trashed.file.content,
            size: trashed.file.size,
        }
    }
}
