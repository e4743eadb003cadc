//! What the group began from, and whether this member's restore options asked for something else.
//!
//! The group's UUID and a node ID show the kind of origin. The member that restores a backup writes the details to
//! `origin.json` before the group exists, and the others copy them from its report.

use std::io;
use std::path::{Path, PathBuf};

use base::atomic::Fsync;
use base::{blocking, small_file};
use jiff::Timestamp;
use operator_api::verdict::{Finding, GroupOrigin};
use replication::{BackupHeader, NodeStatus, RESTORED_INDEX_MIN, is_recovered};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use uuid::Uuid;

/// What a member's options demand of its group's origin.
#[derive(Debug, Clone, Default)]
pub struct RestoreRequest {
    /// Whether they rule out an empty start.
    pub expects_backup: bool,
    /// The backup or the moment that they select, as the administrator wrote it; `None` for the latest state.
    pub selector: Option<String>,
    /// Identifies the archive that they name; `None` for a file.
    pub archive: Option<String>,
}

/// The content of `origin.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    group: Uuid,
    selector: Option<String>,
    archive: Option<String>,
    origin: GroupOrigin,
}

/// A member's knowledge of its group's origin. Clones share it.
#[derive(Debug, Clone)]
pub struct Origin {
    file: PathBuf,
    request: RestoreRequest,
    record: watch::Sender<Option<Record>>,
}

impl Origin {
    /// Reads the record. If it is missing or damaged, the other members supply theirs.
    pub fn open(data_dir: &Path, request: RestoreRequest) -> Self {
        let file = data_dir.join("origin.json");
        let stored = serde_json::from_slice(&std::fs::read(&file).unwrap_or_default()).ok();
        Self {
            file,
            request,
            record: watch::Sender::new(stored),
        }
    }

    /// Records that `group` is restored from the `backup` with this header. Blocks.
    pub fn note(&self, group: Uuid, backup: &str, header: &BackupHeader) -> io::Result<()> {
        let mut origin = GroupOrigin::new(GroupOrigin::BACKUP);
        let time = Timestamp::from_millisecond(header.unix_ms.cast_signed()).ok();
        origin.backup = Some(backup.chars().take(GroupOrigin::BACKUP_CHARS_MAX).collect());
        origin.last_index = header.index.try_into().ok();
        origin.last_change = time.filter(|_| header.unix_ms > 0).map(|time| time.to_string());
        self.store(Record {
            group,
            selector: self.request.selector.clone(),
            archive: self.request.archive.clone(),
            origin,
        })
    }

    fn store(&self, record: Record) -> io::Result<()> {
        let text = serde_json::to_vec(&record)?;
        self.record.send_replace(Some(record));
        small_file::replace(&self.file, &text, Fsync::Yes)
    }

    /// The record of the member's group. One of another group remains after a failed bootstrap or a recovery.
    pub(super) fn record(&self, status: &NodeStatus) -> Option<Record> {
        let record = self.record.borrow().clone();
        record.filter(|record| Some(record.group) == status.group_id)
    }

    /// Whether the group was restored from the archive with this ID; `None` if no restore of it is recorded.
    pub fn is_from(&self, archive: &str, status: &NodeStatus) -> Option<bool> {
        self.record(status)
            .map(|record| record.archive.as_deref() == Some(archive))
    }

    /// Copies another member's record, if this member lacks one.
    pub(super) async fn adopt(&self, status: &NodeStatus, records: Vec<Record>) {
        let found = records
            .into_iter()
            .find(|record| Some(record.group) == status.group_id);
        if let Some(record) = found.filter(|_| self.record(status).is_none()) {
            let origin = self.clone();
            if let Err(error) = blocking(move || origin.store(record)).await.flatten() {
                tracing::warn!(%error, "cannot store what the group began from");
            }
        }
    }

    /// `None` outside a group.
    pub(super) fn of(&self, status: &NodeStatus) -> Option<GroupOrigin> {
        let kind = match (status.group_id?, status.node_id?) {
            (_, ..RESTORED_INDEX_MIN) => GroupOrigin::EMPTY,
            (group, _) if is_recovered(group) => GroupOrigin::RECOVERY,
            _ => GroupOrigin::BACKUP,
        };
        Some(
            self.record(status)
                .map_or_else(|| GroupOrigin::new(kind), |record| record.origin),
        )
    }

    /// Whether the group is known to have begun otherwise than this member's options demand.
    pub(super) fn is_request_ignored(&self, status: &NodeStatus) -> bool {
        match self.record(status) {
            Some(record) => self.request.selector.is_some() && self.request.selector != record.selector,
            None => {
                self.request.expects_backup && self.of(status) == Some(GroupOrigin::new(GroupOrigin::EMPTY))
            }
        }
    }
}

/// The finding that the restore options of the members with these names had no effect.
pub(super) fn ignored(names: &[String]) -> Option<Finding> {
    (!names.is_empty()).then(|| {
        Finding::new(
            "RestoreIgnored",
            format!(
                "the group did not begin as the restore options of {} demand",
                names.join(", ")
            ),
            "remove them, or restore with empty disks on all members at once",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_ignored_only_if_the_group_is_known_to_have_begun_otherwise() {
        let (group, dir) = (Uuid::from_u128(7), tempfile::tempdir().unwrap());
        let is_ignored = |node_id, expects_backup, selector: Option<&str>| {
            let request = RestoreRequest {
                expects_backup,
                selector: selector.map(Into::into),
                archive: None,
            };
            let status = NodeStatus {
                group_id: Some(group),
                node_id: Some(node_id),
                ..NodeStatus::default()
            };
            Origin::open(dir.path(), request).is_request_ignored(&status)
        };
        assert!(is_ignored(1, true, None) && !is_ignored(1, false, None));
        // An earlier version has restored the group, and left no record.
        assert!(!is_ignored(RESTORED_INDEX_MIN, true, Some("2h")));
        let record = Record {
            group,
            selector: Some("2h".to_owned()),
            archive: None,
            origin: GroupOrigin::new(GroupOrigin::BACKUP),
        };
        Origin::open(dir.path(), RestoreRequest::default())
            .store(record)
            .unwrap();
        let ignored =
            [None, Some("2h"), Some("3h")].map(|selector| is_ignored(RESTORED_INDEX_MIN, true, selector));
        assert_eq!(ignored, [false, false, true]);
    }
}
