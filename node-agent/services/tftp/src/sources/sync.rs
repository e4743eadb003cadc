//! Syncs the group's files with one source. Files that cannot be read, or that the source does not own, are left alone.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use prometheus::IntGaugeVec;
use replication::{ProposeError, Replica};
use tokio::time::Instant;

use super::plan::{Plan, SourceListing, plan};
use super::{POLL_INTERVAL, Source};
use crate::files::{ExpectedContent, Files, PutError, RemoveError};
use crate::path::FilePath;
use crate::state::{ContentHash, TftpState};

/// An opened file of a source: its data, and its size if known.
pub(super) struct SourceFile {
    pub(super) bytes: BoxStream<'static, anyhow::Result<Bytes>>,
    pub(super) size: Option<u64>,
}

/// Syncs one source: imports its new and changed files, and removes those that it no longer has.
pub(super) struct SourceSync {
    pub(super) name: String,
    pub(super) files: Files,
    pub(super) replica: Replica<TftpState>,
    same: IntGaugeVec,
    /// Files whose import failed and will be retried.
    failures: BTreeMap<FilePath, Failure>,
    /// The last warning about name conflicts. It is logged again only when it changes.
    conflict_warning: String,
    /// The value of [`TftpState::files_changed`] at the last scan, to detect changes of the group's files.
    seen: u64,
}

/// The retry state of a file whose import failed.
struct Failure {
    content: ContentHash,
    reason: String,
    count: u32,
    again_at: Instant,
}

/// The outcome of one sync pass.
pub(super) enum SyncOutcome {
    /// Everything that can be imported has been imported.
    Done,
    /// Some files are still changing.
    Unsettled,
    /// The group cannot store files at the moment, for example while its first members join.
    Unavailable,
}

impl SourceSync {
    pub(super) fn new(name: &str, files: &Files, replica: &Replica<TftpState>, same: &IntGaugeVec) -> Self {
        Self {
            name: name.to_owned(),
            files: files.clone(),
            replica: replica.clone(),
            same: same.clone(),
            failures: BTreeMap::new(),
            conflict_warning: String::new(),
            seen: 0,
        }
    }

    /// Scans the source and applies the differences to the group. A file that fails does not block the others.
    pub(super) async fn scan(&mut self, source: &mut Source) -> SyncOutcome {
        let listing = source.scan().await;
        self.seen = self.replica.local(TftpState::files_changed);
        let Plan {
            put,
            remove,
            conflicts,
            unverified,
            waits,
        } = self.plan(&listing);
        self.failures
            .retain(|path, _| put.binary_search_by(|(listing, _)| listing.cmp(path)).is_ok());
        for (path, content) in put {
            if self.is_backing_off(&path, content) {
                continue;
            }
            match self.put(source, &path, content).await {
                Ok(()) => {
                    self.failures.remove(&path);
                }
                Err(error) if is_group_unavailable(&error) => {
                    tracing::info!(source = self.name, %path, error = format!("{error:#}"), "the group cannot store files at the moment; retrying");
                    self.report(false);
                    return SyncOutcome::Unavailable;
                }
                Err(error) => self.fail(path, content, &format!("{error:#}")),
            }
        }
        for path in remove {
            match self.files.remove_from(&self.name, path.clone()).await {
                Ok(()) => {
                    tracing::info!(
                        source = self.name, %path,
                        "file removed: its source no longer has it (the directory, bucket or URL it was imported \
                         from)"
                    )
                }
                Err(RemoveError::NotFound(_)) => {}
                Err(RemoveError::Propose(_)) => return SyncOutcome::Unavailable,
            }
        }
        self.log_conflicts(&conflicts);
        let trouble = self.trouble(&listing, unverified);
        self.report(!waits && trouble.is_none() && self.failures.is_empty());
        let part = self.health_key();
        match trouble {
            Some(trouble) => self.replica.health().trouble(part, trouble),
            None => self.replica.health().well(part),
        }
        if waits {
            SyncOutcome::Unsettled
        } else {
            SyncOutcome::Done
        }
    }

    /// Waits until a sync is needed although the source is unchanged: the group's files have changed since the last
    /// scan, or a failed import is due for a retry.
    pub(super) async fn wait_for_work(&self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let is_due = |failure: &Failure| failure.again_at <= Instant::now();
            if self.replica.local(TftpState::files_changed) != self.seen || self.failures.values().any(is_due)
            {
                return;
            }
        }
    }

    /// Clears the source's metric and health report on this member, after it has lost leadership.
    pub(super) fn reset(&mut self) {
        self.failures.clear();
        self.same.remove_label_values(&[&self.name]).ok();
        self.replica.health().well(self.health_key());
    }

    /// The key of this source in the member's health report.
    fn health_key(&self) -> String {
        format!("source {}", self.name)
    }

    fn plan(&self, listing: &SourceListing) -> Plan {
        self.replica.local(|state| {
            let own = state.sourced().filter(|(_, _, source)| *source == self.name);
            let own = own
                .map(|(path, version, _)| (path.clone(), version.content))
                .collect();
            plan(listing, &own, |path| {
                state.lookup(path).is_some() && state.origin(path) != Some(&self.name)
            })
        })
    }

    async fn put(&self, source: &Source, path: &FilePath, content: ContentHash) -> anyhow::Result<()> {
        let SourceFile { bytes, size } = source.open(path).await?;
        let expected = ExpectedContent {
            size,
            content: Some(content),
        };
        match self.files.put_of(&self.name, path.clone(), bytes, expected).await {
            Ok(version) => {
                tracing::info!(source = self.name, %path, size = version.size, "file imported from its source");
                Ok(())
            }
            // A client or another source has just put a file of that name. The next scan reports the conflict.
            Err(PutError::OfAnother) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn is_backing_off(&self, path: &FilePath, content: ContentHash) -> bool {
        let failure = self.failures.get(path);
        failure.is_some_and(|failure| failure.content == content && Instant::now() < failure.again_at)
    }

    fn fail(&mut self, path: FilePath, content: ContentHash, reason: &str) {
        let before = self.failures.get(&path).map_or(0, |failure| failure.count);
        let pause = RETRY_MIN.saturating_mul(1 << before.min(16)).min(RETRY_MAX);
        tracing::info!(source = self.name, %path, reason, again_in = ?pause, "could not import a file; retrying");
        let failure = Failure {
            content,
            reason: reason.to_owned(),
            count: before.saturating_add(1),
            again_at: Instant::now() + pause,
        };
        self.failures.insert(path, failure);
    }

    /// Describes the source's current problem for the health report; `None` if it is healthy.
    fn trouble(&self, listing: &SourceListing, unverified: usize) -> Option<String> {
        let lasting = self
            .failures
            .iter()
            .find(|(_, failure)| failure.count >= UNHEALTHY_AFTER);
        let uncertain = listing.uncertainty.as_ref().filter(|_| unverified > 0);
        let reason = match (listing.trouble.as_ref().or(uncertain), lasting) {
            (Some(reason), _) => reason.clone(),
            (None, Some((path, failure))) => format!(
                "{} of its files cannot be imported, including {path}: {}",
                self.failures.len(),
                failure.reason
            ),
            (None, None) => return None,
        };
        let stays = match unverified {
            0 => String::new(),
            unverified => format!("; files imported earlier are kept ({unverified} in all)"),
        };
        Some(format!("file source `{}`: {reason}{stays}", self.name))
    }

    fn report(&self, is_same: bool) {
        self.same.with_label_values(&[&self.name]).set(is_same.into());
    }

    fn log_conflicts(&mut self, conflicts: &[FilePath]) {
        let conflict_warning = conflicts.first().map_or_else(String::new, |first| {
            format!(
                "{} of its files are skipped, including `{first}`: a client or another source has stored a file of that name; remove that file",
                conflicts.len()
            )
        });
        if self.conflict_warning != conflict_warning {
            if !conflict_warning.is_empty() {
                tracing::warn!(
                    source = self.name,
                    reason = conflict_warning,
                    "some files of a source conflict with existing files of the same name and are not \
                         imported; rename or remove one of each pair"
                );
            }
            self.conflict_warning = conflict_warning;
        }
    }
}

/// Whether the error concerns the whole group, such as a lost quorum, and not this particular file.
fn is_group_unavailable(error: &anyhow::Error) -> bool {
    match error.downcast_ref::<PutError>() {
        Some(PutError::NoQuorum { .. }) => true,
        Some(PutError::Propose(error)) => !matches!(error, ProposeError::StorageFull),
        _ => false,
    }
}

/// Consecutive failures of one file before the source is reported as unhealthy. A single failure is normal: a file
/// changes while it is read, or a server restarts.
const UNHEALTHY_AFTER: u32 = 2;

/// Initial and maximum backoff after a failed import. The backoff doubles with each failure.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(300);
