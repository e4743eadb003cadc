//! Remembers when the group was last backed up. Members copy the newest record from each other's reports.

use std::path::{Path, PathBuf};

use base::atomic::Fsync;
use base::{blocking, small_file};
use operator_api::admin::RecordBackup;
use operator_api::verdict::{BackupRecord, ContinuousStatus};
use tokio::sync::watch;

use super::unix_seconds;

/// The record of backups, which survives restarts in `last-backup.json`.
#[derive(Debug)]
pub struct Backups {
    file: PathBuf,
    record: watch::Sender<Option<BackupRecord>>,
    continuous: watch::Sender<Option<ContinuousStatus>>,
}

impl Backups {
    /// Reads the record. If it is missing or damaged, the other members supply theirs.
    pub fn open(data_dir: &Path) -> Self {
        let file = data_dir.join("last-backup.json");
        let stored = std::fs::read(&file)
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self {
            file,
            record: watch::Sender::new(stored),
            continuous: watch::Sender::default(),
        }
    }

    /// The progress of continuous backup; `None` while it is off. Followers copy it from the leader's report.
    pub const fn continuous(&self) -> &watch::Sender<Option<ContinuousStatus>> {
        &self.continuous
    }

    /// Copies the leader's progress. Each member measures the lag itself, so that it survives a failover.
    pub(super) fn follow(&self, leaders: &ContinuousStatus) {
        self.continuous.send_modify(|own| {
            if let Some(own) = own {
                own.lag_seconds = std::mem::replace(own, leaders.clone()).lag_seconds;
            }
        });
    }

    pub(super) fn record(&self) -> Option<BackupRecord> {
        *self.record.borrow()
    }

    /// Records a backup, or a new limit on its age.
    pub async fn note(&self, noted: RecordBackup) {
        let (mut record, now) = (self.record().unwrap_or_default(), unix_seconds());
        record.changed = now.max(record.changed + 1);
        if record.max_age_seconds == 0 {
            record.expected_since = now;
        }
        record.completed = noted.is_complete.then_some(now).or(record.completed);
        record.max_age_seconds = noted.max_age_seconds.unwrap_or(record.max_age_seconds);
        self.adopt(std::iter::once(record)).await;
    }

    /// Keeps the newest of these records, if it is newer than this member's.
    pub(super) async fn adopt(&self, records: impl Iterator<Item = BackupRecord>) {
        let newest = records.max();
        if !self
            .record
            .send_if_modified(|own| newest > *own && std::mem::replace(own, newest) != newest)
        {
            return;
        }
        let file = self.file.clone();
        let write = move || small_file::replace(&file, &serde_json::to_vec(&newest)?, Fsync::No);
        if let Err(error) = blocking(write).await.flatten() {
            tracing::warn!(%error, "cannot store the time of the last backup");
        }
    }
}
