//! What the group began from, and whether this member's restore options asked for something else.
//!
//! The group's UUID and a node ID show the kind of origin. The member that restores a backup writes the details to
//! `origin.json` before the group exists, and the others copy them from its report.

use std::io;
use std::path::Path;

use base::atomic::Fsync;
use base::{StateFile, blocking};
use jiff::Timestamp;
use operator_api::verdict::{Finding, GroupOrigin, Reason};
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
    file: StateFile<Record>,
    /// Why the file could not be read when the member started.
    damage: Option<String>,
    request: RestoreRequest,
    record: watch::Sender<Option<Record>>,
}

impl Origin {
    /// Reads the record. If it is missing or damaged, the other members supply theirs.
    pub fn open(data_dir: &Path, request: RestoreRequest) -> Self {
        let file = StateFile::new(data_dir, "origin.json");
        let (stored, damage) = match file.read() {
            Ok(stored) => (stored, None),
            Err(damage) => (None, Some(damage.to_string())),
        };
        Self {
            file,
            damage,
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
        self.record.send_replace(Some(record.clone()));
        self.file.write(&record, Fsync::Yes)
    }

    /// The alarm while a damaged record is not replaced.
    pub(super) fn alarm(&self) -> Option<String> {
        let damage = self.damage.as_ref().filter(|_| self.record.borrow().is_none())?;
        Some(format!(
            "{damage}. The group may be a restored copy: check that its archive is its own, then delete the file and restart"
        ))
    }

    /// The record of the member's group. One of another group remains after a failed bootstrap or a recovery.
    pub(super) fn record(&self, status: &NodeStatus) -> Option<Record> {
        let record = self.record.borrow().clone();
        record.filter(|record| Some(record.group) == status.group_id)
    }

    /// Whether the group was restored from the archive with this ID; `None` if no restore of it is recorded. A damaged
    /// record may name any other archive, so it gives `false`.
    pub fn is_from(&self, archive: &str, status: &NodeStatus) -> Option<bool> {
        match self.record(status) {
            Some(record) => Some(record.archive.as_deref() == Some(archive)),
            None => self.alarm().map(|_| false),
        }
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
        Reason::RestoreIgnored.finding(format!(
            "the group did not begin as the restore options of {} demand",
            names.join(", ")
        ))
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

    #[tokio::test]
    async fn group_with_a_damaged_record_counts_as_a_copy_until_another_member_supplies_its_own() {
        let (group, dir) = (Uuid::from_u128(7), tempfile::tempdir().unwrap());
        let open = || Origin::open(dir.path(), RestoreRequest::default());
        let status = NodeStatus {
            group_id: Some(group),
            ..NodeStatus::default()
        };
        assert_eq!((open().is_from("archive", &status), open().alarm()), (None, None));
        std::fs::write(dir.path().join("origin.json"), "{").unwrap();
        let origin = open();
        assert_eq!(origin.is_from("archive", &status), Some(false));
        assert!(origin.alarm().unwrap().contains("origin.json is damaged"));
        let record = Record {
            group,
            selector: None,
            archive: Some("archive".to_owned()),
            origin: GroupOrigin::new(GroupOrigin::BACKUP),
        };
        origin.adopt(&status, vec![record]).await;
        assert_eq!(origin.alarm(), None);
        assert_eq!(open().is_from("archive", &status), Some(true));
    }
}
