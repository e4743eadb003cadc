//! Fetches the archived backup from which a new group is restored. Only the member that bootstraps the group fetches
//! it, when the admin API triggers the bootstrap.

use std::path::PathBuf;
use std::time::Duration;

use axum::http::StatusCode;
use backup::{Purpose, Selection};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Admin, ErrorResponse};

/// The archived backup that a new group is restored from, and the state of its download.
pub struct Archived {
    selection: Selection,
    /// Where the downloaded backup is kept until the group exists.
    file: PathBuf,
    download: Mutex<Download>,
    /// Names what this process has downloaded. A file from an earlier start may be of another moment or archive.
    fetched: tokio::sync::watch::Sender<Option<String>>,
}

#[derive(Default)]
struct Download {
    /// The one task that fetches the backup. It outlives the request that started it.
    task: JoinSet<anyhow::Result<Option<String>>>,
    /// The backup is optional, and the archive has none.
    found_nothing: bool,
    /// When and why the last attempt failed.
    failure: Option<(Instant, String)>,
}

impl Archived {
    /// Prepares the download of a backup into `file`.
    pub fn new(selection: impl Into<Selection>, file: PathBuf) -> Self {
        Self {
            selection: selection.into(),
            file,
            download: Mutex::default(),
            fetched: tokio::sync::watch::Sender::default(),
        }
    }

    /// The backup and the moment that were downloaded, in words.
    pub fn describe(&self) -> Option<String> {
        self.fetched.borrow().clone()
    }

    /// Succeeds once the download is complete, or an optional backup has turned out to be absent. After an error, the caller retries.
    async fn fetched(&self) -> Result<(), ErrorResponse> {
        let failed = |why: &str| {
            let words = format!("cannot fetch the backup to restore the group from: {why}");
            ErrorResponse::new(StatusCode::CONFLICT, words)
        };
        let mut download = self.download.lock().await;
        if download.found_nothing || self.describe().is_some() && self.file.exists() {
            return Ok(());
        }
        if let Some((at, why)) = &download.failure
            && at.elapsed() < RETRY_AFTER
        {
            return Err(failed(why));
        }
        if download.task.is_empty() {
            let (selection, file) = (self.selection.clone(), self.file.clone());
            download.task.spawn(async move {
                let name = selection.fetch(&file, Purpose::Restore).await?;
                anyhow::ensure!(
                    name.is_some() || !file.exists(),
                    "the archive has no backup, but an earlier start downloaded {}: correct the archive, \
                     or remove that file",
                    file.display()
                );
                Ok(name)
            });
        }
        let Ok(Some(ended)) = tokio::time::timeout(RESPOND_AFTER, download.task.join_next()).await else {
            return Err(ErrorResponse::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "the backup to restore the group from is being fetched: retry",
            ));
        };
        match ended.unwrap_or_else(|error| Err(error.into())) {
            Ok(Some(name)) => {
                tracing::info!(
                    name,
                    "downloaded the backup from which the group will be restored"
                );
                self.fetched.send_replace(Some(name));
                Ok(())
            }
            Ok(None) => {
                let archive = &self.selection.from.archive.place;
                tracing::warn!(archive, "the archive has no backup: the group bootstraps empty");
                download.found_nothing = true;
                Ok(())
            }
            Err(error) => {
                let why = format!("{error:#}");
                tracing::error!(error = why, "cannot fetch the backup to restore the group from");
                let refusal = failed(&why);
                download.failure = Some((Instant::now(), why));
                Err(refusal)
            }
        }
    }
}

impl Admin {
    /// Waits briefly for the download of the archived backup, if one is configured. While the download is still
    /// running, returns an error response that clients retry.
    pub(super) async fn fetch_archived_backup(&self) -> Result<(), ErrorResponse> {
        match &self.archived {
            Some(archived) if self.control.status().node_id.is_none() => archived.fetched().await,
            _ => Ok(()),
        }
    }
}

/// How long a request waits for the backup's download before it gets a response. This must be below the operator's
/// request timeout of 10 s.
const RESPOND_AFTER: Duration = Duration::from_secs(5);

/// Delay before a failed download is retried. Without it, each bootstrap attempt (five a second) would send requests to
/// S3, which bills them.
const RETRY_AFTER: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use operator_api::config::{ArchiveConfig, ArchivedBackup};

    use super::*;

    fn archived(dir: &std::path::Path, optional: bool) -> Archived {
        let archive = ArchiveConfig {
            place: dir.join("archive").display().to_string(),
            ..ArchiveConfig::default()
        };
        let from = ArchivedBackup {
            archive,
            optional,
            ..ArchivedBackup::default()
        };
        Archived::new(from, dir.join("backup"))
    }

    #[tokio::test]
    async fn backup_that_cannot_be_fetched_is_asked_for_again() {
        let dir = tempfile::tempdir().unwrap();
        let archived = archived(dir.path(), false);
        for _ in 0..2 {
            let why = archived.fetched().await.unwrap_err().to_string();
            assert!(why.contains("has no backup"), "{why}");
        }
    }

    #[tokio::test]
    async fn download_of_an_earlier_start_is_not_restored() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("backup"), "another moment").unwrap();
        for optional in [false, true] {
            let why = archived(dir.path(), optional)
                .fetched()
                .await
                .unwrap_err()
                .to_string();
            assert!(why.contains("has no backup"), "{why}");
        }
    }

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the test removes its own files")]
    async fn optional_backup_may_be_absent_but_not_unreadable() {
        let dir = tempfile::tempdir().unwrap();
        let place = dir.path().join("archive");
        archived(dir.path(), true).fetched().await.unwrap();
        assert!(!dir.path().join("backup").exists());
        std::fs::write(&place, "no directory").unwrap();
        archived(dir.path(), true).fetched().await.unwrap_err();
        std::fs::remove_file(&place).unwrap();
        std::fs::create_dir(&place).unwrap();
        std::fs::write(place.join("20261221T093615.000Z.backup"), "damaged").unwrap();
        archived(dir.path(), true).fetched().await.unwrap_err();
    }
}
