//! What the group knows about each file source, beside its files. Pure.
//!
//! A restored or recovered group forgets all of it, because the sources may have changed in any way since.

use std::collections::BTreeMap;

use replication::{LogTime, NodeId};
use serde::{Deserialize, Serialize};

use super::{Outcome, TftpState};
use crate::path::FilePath;

/// The log format that [`SourceChange::Claim`] needs.
pub const CLAIM_FORMAT: u32 = 17;
/// Maximum number of locations per source. Those of the oldest members give way.
const LOCATIONS_MAX: usize = 32;

/// The state of a source that has run in this group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceRecord {
    /// The identity of each directory or listing that has had all of the source's files. The key is the member that
    /// reads it, or 0 if all members share it.
    pub locations: BTreeMap<NodeId, String>,
    /// The log index at which files of the source last returned from the trash.
    pub undeleted_at: u64,
    /// The source's definition when it was last imported completely.
    pub imported: Option<String>,
    /// When an administrator accepted the source's differences, in milliseconds since the Unix epoch.
    pub accepted_unix_ms: Option<u64>,
}

/// A change of what the group knows about a source. It is stored on disk, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceChange {
    /// A directory or listing has all of the source's files, so that it may remove and replace them from now on.
    Seen {
        /// The member that reads it, or 0 if all members share it.
        member: NodeId,
        /// Its identity.
        location: String,
        /// The last undelete that the comparison has considered. After a later one, the change is ignored.
        undeleted_at: u64,
    },
    /// A sync has ended, which uses up an [`SourceChange::Accept`].
    Synced {
        /// The source's definition, if all of its files were imported.
        imported: Option<String>,
    },
    /// Lets the next sync remove and replace the files that the source has not seen.
    Accept,
    /// Makes the source the owner of files of a dropped source.
    TakeOver {
        /// The files, each with the source that must still own it.
        files: Vec<(FilePath, String)>,
    },
    /// Forgets the source. Its remaining files count as manually added.
    Forget,
    /// Makes the source the owner of files that a command or client has stored, each if it still has this version. An upload
    /// keeps its sender. It needs [`CLAIM_FORMAT`].
    Claim(Vec<(FilePath, u64)>),
}

impl TftpState {
    /// The IDs of the directories in which `source` has seen the group's files.
    #[must_use]
    pub fn source_locations(&self, source: &str) -> Vec<String> {
        let record = self.source_records().get(source).into_iter();
        record
            .flat_map(|record| record.locations.values().cloned())
            .collect()
    }

    /// The record of each source, by the source's name.
    pub const fn source_records(&self) -> &BTreeMap<String, SourceRecord> {
        &self.source_records
    }

    pub(super) fn change_source(&mut self, at: LogTime, source: &str, change: SourceChange) -> Outcome {
        (self.is_extended, self.files_changed) = (true, at.index);
        let record = self.source_records.entry(source.to_owned()).or_default();
        match change {
            SourceChange::Seen { undeleted_at, .. } if undeleted_at != record.undeleted_at => {}
            SourceChange::Seen { member, location, .. } => {
                if !record.locations.contains_key(&member) && record.locations.len() >= LOCATIONS_MAX {
                    record.locations.pop_first();
                }
                record.locations.insert(member, location);
            }
            SourceChange::Synced { imported } => {
                record.imported = imported.or(record.imported.take());
                record.accepted_unix_ms = None;
            }
            SourceChange::Accept => record.accepted_unix_ms = Some(at.unix_ms),
            SourceChange::TakeOver { files } => {
                for (path, former) in files {
                    if self.origin(&path) == Some(&former) {
                        self.origins.insert(path, source.to_owned());
                    }
                }
            }
            SourceChange::Claim(files) => {
                for (path, version) in files {
                    if self.lookup(&path).is_some_and(|file| file.version == version) {
                        self.origins.entry(path).or_insert_with(|| source.to_owned());
                    }
                }
            }
            SourceChange::Forget => {
                self.source_records.remove(source);
                self.origins.retain(|_, origin| origin != source);
            }
        }
        Outcome::Put {
            version: at.index,
            modified_unix_ms: self.wall_ms(at.unix_ms),
        }
    }

    /// Gives an undeleted file back to its source, which must see it again before it may remove or replace it. The file
    /// of a forgotten source counts as manually added.
    pub(super) fn return_to_source(&mut self, at: LogTime, path: FilePath, source: String) {
        if let Some(record) = self.source_records.get_mut(&source) {
            record.locations.clear();
            (record.undeleted_at, record.accepted_unix_ms) = (at.index, None);
            self.origins.insert(path, source);
        }
    }
}
