//! Commits changes of the inventory. A machine's reports reach the leader from any member, and from an edge cache.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use replication::{AskError, Leadership, ProposeError, ReplyStream};
use serde::{Deserialize, Serialize};
use tftp_core::inventory::{Change, Confirmation, Edited, INSTALLATIONS_FORMAT, Identity, Refusal};
use tftp_core::state::{Actor, Command, Outcome, TftpState};
use tokio::time::sleep;

use super::cache::uncached::Uncached;
use super::forward::{DeclineKind, Declined};
use super::peer::{ContentResponse, Handled, Request, encode_request, last_response, unexpected};
use super::{FilesOf, Group};

/// How often the clock is compared with the next deadline. A ticket is refused on time whatever this is.
const DEADLINE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// What a booting machine tells the group. Members exchange it, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BootReport {
    /// It has presented these identifiers together.
    Observed(Identity),
    /// It has loaded its one-time profile.
    Loaded(Confirmation),
    /// Its installer has succeeded, or failed.
    Ended(Confirmation, bool),
}

/// Why the inventory was not changed.
#[derive(Debug, thiserror::Error)]
pub enum BootError {
    /// The change does not apply.
    #[error(transparent)]
    Refused(Refusal),
    /// See [`ProposeError`]. After [`ProposeError::OutcomeUnknown`] the change may still have been made.
    #[error("could not commit the change to the Raft log")]
    Propose(#[source] ProposeError),
    /// Another member was to commit a report, and did not. It may still have been committed.
    #[error("{0}")]
    NotRelayed(String),
}

/// An edge cache's view of its group.
#[derive(Clone)]
pub(super) struct Upstream {
    /// Sends a request to the group.
    pub(super) ask: Arc<AskUpstream>,
    pub(super) uncached: Arc<Uncached>,
}

type AskUpstream = dyn Fn(Bytes) -> BoxFuture<'static, Result<ReplyStream, AskError>> + Send + Sync;

impl Upstream {
    async fn relay(&self, report: BootReport) -> Result<(), Declined> {
        let request = encode_request(&Request::RelayReport(report));
        let response = async { last_response((self.ask)(request).await.map_err(|error| error.0)?).await };
        let reason = match response.await {
            Ok(ContentResponse::Changed { .. }) => return Ok(()),
            Ok(ContentResponse::Declined(declined)) => return Err(declined),
            Ok(other) => unexpected(&other),
            Err(reason) => reason,
        };
        Err(Declined::failed(format!(
            "this edge cache cannot reach its group: {reason}"
        )))
    }
}

impl<G: Group> FilesOf<G> {
    /// Reads this member's state, which may be stale. A lock is held meanwhile, so `read` must be short.
    pub fn local<T>(&self, read: impl FnOnce(&TftpState) -> T) -> T {
        self.inner.group.local(read)
    }

    /// Waits until `is_reached` holds for this member's state, or the member stops.
    pub async fn await_local(&self, is_reached: impl Fn(&TftpState) -> bool) {
        let mut applied = self.inner.group.applied();
        while !self.local(&is_reached) && applied.changed().await.is_ok() {}
    }

    /// The group's wall time, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        self.inner.group.wall_ms()
    }

    /// Puts the inventory's safeguards into force, unless the log already has. Leader only.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn adopt_safeguards(&self) -> Result<(), ProposeError> {
        if !self.local(|state| state.inventory().has_safeguards()) {
            let adopt = Command::Boot(Box::new(Change::Adopt));
            self.inner.group.propose(adopt).await?;
        }
        Ok(())
    }

    /// Commits a change of devices or profiles. The files that it removes go to the trash. Leader only.
    ///
    /// # Errors
    /// See [`BootError`].
    pub async fn change_boot(&self, change: Change) -> Result<Vec<Edited>, BootError> {
        if let Leadership::Follower { leader } = *self.inner.group.leadership().borrow() {
            return Err(BootError::Propose(ProposeError::NotLeader { leader }));
        }
        // A new leader does this at once, but a change may arrive first.
        self.adopt_safeguards().await.map_err(BootError::Propose)?;
        // A migrated script that came back from the trash would arm its one-time boot again.
        let skips_trash = matches!(change, Change::Migrate(_));
        let command = Command::Boot(Box::new(change));
        let outcome = match skips_trash {
            true => self.inner.group.propose(command).await,
            false => self.propose_by(Actor::Admin, command).await,
        };
        match outcome.map_err(BootError::Propose)? {
            Outcome::Boot(edited) => edited.map_err(BootError::Refused),
            _ => Err(BootError::Propose(ProposeError::OutcomeUnknown)),
        }
    }

    /// While this member leads, records that deadlines have passed, so that members and edge caches offer no such boot.
    pub(super) async fn keep_expiring_orders(&self) {
        let next = |state: &TftpState| state.inventory().next_deadline_ms();
        loop {
            self.await_local(|state| next(state).is_some()).await;
            if self
                .local(next)
                .is_some_and(|deadline| deadline <= self.wall_ms())
                && self.check_leads().is_ok()
                && let Err(error) = self.change_boot(Change::Expire).await
            {
                tracing::debug!(
                    error = base::error_chain(&error),
                    "could not expire one-time boots; retrying"
                );
            }
            sleep(DEADLINE_CHECK_INTERVAL).await;
        }
    }

    /// Has the group's leader commit a machine's report. Works on any member, and on an edge cache, whose own log
    /// must not decide.
    ///
    /// # Errors
    /// [`Refusal::Void`] for a confirmation that does not apply; otherwise the machine should retry.
    pub async fn report_boot(&self, report: BootReport) -> Result<(), BootError> {
        let upstream = self.inner.upstream.lock().clone();
        let role = *self.inner.group.leadership().borrow();
        let relayed = match (upstream, role) {
            (Some(upstream), _) => upstream.relay(report).await,
            (None, Leadership::Leader { .. }) => return self.commit_report(report).await,
            (None, Leadership::Follower { .. }) => self.via_leader(&Request::Report(report)).await,
        };
        relayed.map_err(|declined| match declined.kind {
            DeclineKind::Exists => BootError::Refused(Refusal::Void),
            _ => BootError::NotRelayed(declined.reason),
        })
    }

    async fn commit_report(&self, report: BootReport) -> Result<(), BootError> {
        let change = match report {
            // An edge cache does not know which identifiers are ignored.
            BootReport::Observed(identity)
                if !self.local(|state| state.inventory().would_learn(&identity)) =>
            {
                return Ok(());
            }
            BootReport::Observed(identity) => Change::Observe(identity),
            BootReport::Loaded(ticket)
                if self.local(|state| state.inventory().is_for_another_profile(&ticket)) =>
            {
                return Err(BootError::Refused(Refusal::Void));
            }
            BootReport::Loaded(confirmation) => Change::Confirm(confirmation),
            BootReport::Ended(..) if self.inner.group.format() < INSTALLATIONS_FORMAT => {
                return Err(BootError::NotRelayed(
                    "not all members and edge caches are upgraded".to_owned(),
                ));
            }
            BootReport::Ended(ticket, is_done) => Change::End(ticket, is_done),
        };
        self.change_boot(change).await.map(drop)
    }

    /// Handles [`Request::Report`], or with `is_from_cache` [`Request::RelayReport`].
    pub(super) async fn handle_report(self, report: BootReport, is_from_cache: bool) -> Handled {
        if self.inner.upstream.lock().is_some() {
            return Err(Declined::no_leader());
        }
        let committed = match is_from_cache {
            true => self.report_boot(report).await,
            false => self.commit_report(report).await,
        };
        committed.map_err(|error| match error {
            BootError::Refused(refusal) => Declined::new(DeclineKind::Exists, refusal.to_string()),
            error => Declined::failed(base::error_chain(&error)),
        })?;
        let index = *self.inner.group.applied().borrow();
        Ok(ContentResponse::Changed { index })
    }
}
