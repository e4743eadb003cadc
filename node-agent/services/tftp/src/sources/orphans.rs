//! Orphans: files whose source is not in the configuration.
//!
//! They are removed only if the source was dropped from this group's configuration, and only after all other sources
//! have been imported. A restored group that lacks a source has dropped nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use replication::{ProposeError, Replica};
use tftp_core::state::{Command, SourceChange, SourceRecord, TftpState};
use tftp_server::files::Files;
use tokio::sync::watch;

const HEALTH_PART: &str = "files without a source";

/// How long an administrator's acceptance stays valid, in milliseconds. It must not apply to a later difference.
const ACCEPTED_FOR_MS: u64 = 5 * 60 * 1000;

/// Orphans are removed once they have been found this often in a row. Until then, other sources take over their names.
const CHECKS_BEFORE_REMOVAL: u32 = 2;
const CHECKS_BEFORE_ALARM: u32 = 4;

/// The sources in this member's configuration.
#[derive(Debug, Default)]
pub(super) struct Configured {
    /// The definition of each source, by name.
    pub(super) definitions: BTreeMap<String, String>,
    /// The sources that this process has stopped, and that may still have files.
    pub(super) stopped: BTreeSet<String>,
}

/// Decides what happens to orphans. Clones share the configuration.
#[derive(Clone)]
pub(super) struct Orphans {
    pub(super) control: SourceControl,
    /// The source whose files stay when it is not configured.
    pub(super) external: &'static str,
    /// Whether all members are known to have the same sources.
    pub(super) are_agreed: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// Carries out an administrator's decisions about sources that differ from the group's files.
#[derive(Clone)]
pub struct SourceControl {
    pub(super) files: Files,
    pub(super) replica: Replica<TftpState>,
    pub(super) configured: watch::Sender<Configured>,
    /// For each source that this member syncs, 1 while the group has all of its files.
    pub(super) same: prometheus::IntGaugeVec,
}

/// Why a decision about a source was not recorded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DecisionError {
    /// The decision does not apply, for this reason.
    #[error("{0}")]
    Refused(&'static str),
    /// The log entry was not committed, or its outcome is unknown.
    #[error(transparent)]
    Propose(ProposeError),
}

impl SourceControl {
    /// Whether this member syncs `source`, and the group has all of its files.
    #[must_use]
    pub fn is_imported(&self, source: &str) -> bool {
        // Reading the gauge of any other name would create it.
        self.configured.borrow().definitions.contains_key(source)
            && self.same.with_label_values(&[source]).get() == 1
    }

    /// Lets `source` remove and replace the files that it has not seen. If it is not configured, all of its files go to
    /// the trash. That happens in the background, within 5 minutes or not at all. Leader only.
    ///
    /// # Errors
    /// See [`DecisionError`].
    pub async fn accept(&self, source: &str) -> Result<(), DecisionError> {
        self.decide(source, SourceChange::Accept).await
    }

    /// Turns the files of a source that is not configured into manually added ones. Leader only.
    ///
    /// # Errors
    /// See [`DecisionError`].
    pub async fn keep(&self, source: &str) -> Result<(), DecisionError> {
        if self.is_configured(source) {
            return Err(DecisionError::Refused(
                "this source is configured: to keep the group's files, copy them into it with `files export`",
            ));
        }
        self.decide(source, SourceChange::Forget).await
    }

    async fn decide(&self, source: &str, change: SourceChange) -> Result<(), DecisionError> {
        let has_files = self
            .replica
            .local(|state| state.sourced().any(|(.., of)| of == source));
        if !has_files && !self.is_configured(source) {
            return Err(DecisionError::Refused(
                "there is no such source: `files ls` shows the source of each file",
            ));
        }
        let command = Command::Source {
            source: source.to_owned(),
            change,
        };
        self.replica
            .propose(command)
            .await
            .map(drop)
            .map_err(DecisionError::Propose)
    }

    fn is_configured(&self, source: &str) -> bool {
        self.configured.borrow().definitions.contains_key(source)
    }

    pub(super) fn record(&self, source: &str) -> Option<SourceRecord> {
        self.replica
            .local(|state| state.source_records().get(source).cloned())
    }

    pub(super) fn is_accepted(&self, source: &str) -> bool {
        let accepted = self.record(source).and_then(|record| record.accepted_unix_ms);
        accepted.is_some_and(|at| self.replica.unix_ms().saturating_sub(at) < ACCEPTED_FOR_MS)
    }
}

impl Orphans {
    pub(super) fn is_missing(&self, source: &str) -> bool {
        source != self.external && !self.control.is_configured(source)
    }

    /// Whether `source` has run in this group, and no member has it any more.
    pub(super) fn is_dropped(&self, source: &str) -> bool {
        let is_stopped = self.control.configured.borrow().stopped.contains(source);
        self.is_missing(source)
            && (self.are_agreed)()
            && (is_stopped || self.control.record(source).is_some())
    }

    /// On the leader: removes the orphans that may go, and raises an alarm about the others. `checks` counts how often
    /// in a row there were any.
    pub(super) async fn check(&self, leads: bool, checks: &mut u32) {
        let SourceControl {
            replica, configured, ..
        } = &self.control;
        let mut sources: BTreeMap<String, usize> = replica.local(|state| {
            let mut counts: BTreeMap<_, _> = state
                .source_records()
                .keys()
                .map(|name| (name.as_str(), 0))
                .collect();
            state
                .sourced()
                .filter(|_| leads)
                .for_each(|(.., source)| *counts.entry(source).or_default() += 1);
            counts
                .into_iter()
                .map(|(name, count)| (name.to_owned(), count))
                .collect()
        });
        configured.send_modify(|configured| configured.stopped.retain(|name| sources.contains_key(name)));
        sources.retain(|source, _| leads && (self.are_agreed)() && self.is_missing(source));
        *checks = if sources.is_empty() {
            0
        } else {
            checks.saturating_add(1)
        };
        let mut alarm = None;
        for (source, count) in sources.into_iter().filter(|_| *checks >= CHECKS_BEFORE_REMOVAL) {
            if let Some(why) = self.why_kept(&source).filter(|_| count > 0) {
                alarm = Some(format!(
                    "{count} files came from the source `{source}`, which is not configured, and are kept {why}: \
                     `quorate-agent files accept {source}` removes them, and `files keep {source}` keeps them for good"
                ));
            } else if let Err(error) = self.remove(&source).await {
                tracing::warn!(source, %error, "could not remove a file whose source is no longer configured");
            }
        }
        match alarm.filter(|_| *checks >= CHECKS_BEFORE_ALARM) {
            Some(alarm) => replica.health().trouble(HEALTH_PART, alarm),
            None => replica.health().well(HEALTH_PART),
        }
    }

    fn why_kept(&self, source: &str) -> Option<String> {
        if self.control.is_accepted(source) {
            return None;
        }
        if !self.is_dropped(source) {
            return Some("because this group has no record of that source, as after a restore".to_owned());
        }
        let definitions = self.control.configured.borrow().definitions.clone();
        let (pending, _) = definitions.into_iter().find(|(name, definition)| {
            self.control
                .record(name)
                .and_then(|record| record.imported)
                .as_ref()
                != Some(definition)
        })?;
        Some(format!("until the source `{pending}` has been imported"))
    }

    async fn remove(&self, source: &str) -> Result<(), ProposeError> {
        let SourceControl { files, replica, .. } = &self.control;
        let paths: Vec<_> = replica.local(|state| {
            state
                .sourced()
                .filter(|(.., of)| *of == source)
                .map(|(path, ..)| path.clone())
                .collect()
        });
        for path in paths {
            files.remove_orphan(source, path.clone()).await?;
            tracing::info!(
                source,
                path = path.as_str(),
                "file removed: its source is no longer configured in `sources`"
            );
        }
        if self.control.record(source).is_some() {
            replica
                .propose(Command::Source {
                    source: source.to_owned(),
                    change: SourceChange::Forget,
                })
                .await?;
        }
        Ok(())
    }
}
