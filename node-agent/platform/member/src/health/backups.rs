//! Remembers when the group was last backed up. Members copy the newest record from each other's reports.

use std::path::Path;

use base::atomic::Fsync;
use base::{DamagedFile, StateFile, blocking};
use operator_api::admin::RecordBackup;
use operator_api::verdict::{BackupRecord, ContinuousStatus};
use tokio::sync::watch;

use super::unix_seconds;

/// The record of backups, which survives restarts in `last-backup.json`.
#[derive(Debug)]
pub struct Backups {
    file: StateFile<BackupRecord>,
    damage: Option<DamagedFile>,
    record: watch::Sender<Option<BackupRecord>>,
    continuous: watch::Sender<Option<ContinuousStatus>>,
}

impl Backups {
    /// Reads the record. If it is missing or damaged, the other members supply theirs.
    pub fn open(data_dir: &Path) -> Self {
        let file = StateFile::new(data_dir, "last-backup.json");
        let (stored, damage) = match file.read() {
            Ok(stored) => (stored, None),
            Err(damage) => (None, Some(damage)),
        };
        Self {
            file,
            damage,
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

    /// Whether the group has no backup, and no administrator has turned the check off.
    pub(super) fn are_missing(&self) -> bool {
        let is_awaited = |record: BackupRecord| record.completed.is_none() && record.max_age_seconds > 0;
        self.continuous.borrow().is_none() && self.record().is_none_or(is_awaited)
    }

    /// The alarm while a damaged record is not replaced. Without the age limit in it, no backup would ever be overdue.
    pub(super) fn alarm(&self) -> Option<String> {
        let damage = self.damage.as_ref().filter(|_| self.record().is_none())?;
        Some(format!(
            "{damage}. The age limit of backups is unknown: take a backup, and set the limit again"
        ))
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
        let Some(newest) = records.max() else {
            return;
        };
        if !self
            .record
            .send_if_modified(|own| Some(newest) > *own && own.replace(newest) != Some(newest))
        {
            return;
        }
        let file = self.file.clone();
        if let Err(error) = blocking(move || file.write(&newest, Fsync::No)).await.flatten() {
            tracing::warn!(%error, "cannot store the time of the last backup");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn backups_are_missing_until_one_is_complete_or_the_check_is_turned_off() {
        for (is_complete, max_age_seconds, are_missing) in [
            (false, Some(60), true),
            (false, Some(0), false),
            (true, None, false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let backups = Backups::open(dir.path());
            assert!(backups.are_missing());
            backups
                .note(RecordBackup {
                    is_complete,
                    max_age_seconds,
                })
                .await;
            assert_eq!(backups.are_missing(), are_missing);
        }
    }

    #[tokio::test]
    async fn damaged_record_raises_an_alarm_until_another_member_supplies_its_own() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Backups::open(dir.path()).alarm(), None);
        std::fs::write(dir.path().join("last-backup.json"), "").unwrap();
        let backups = Backups::open(dir.path());
        backups.adopt(std::iter::empty()).await;
        assert!(backups.alarm().unwrap().contains("last-backup.json is damaged"));
        backups.adopt(std::iter::once(BackupRecord::default())).await;
        assert_eq!(backups.alarm(), None);
        assert_eq!(Backups::open(dir.path()).record(), Some(BackupRecord::default()));
    }
}
