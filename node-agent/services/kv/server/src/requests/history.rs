//! The MVCC history, which keeps old revisions readable. The first use of etcd's API enables it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use kv_core::{Change, FORMAT_18, KvState};
use operator_api::Bytes;
use replication::{Leadership, Replica};
use tokio::time::{Instant, sleep_until};

use crate::requests::RequestError;
use crate::requests::consensus::batcher::Batcher;
use crate::requests::consensus::leader::wait_before_retry;
use crate::requests::deadline::{Deadline, now, reached};
use crate::requests::limits::RequestLimits;
use crate::requests::reads::ReadBarrier;

/// The MVCC history may use `1 / QUOTA_PART` of the storage quota, in addition to the quota itself.
const QUOTA_PART: u64 = 4;
/// Minimum size limit of the history, for stores with a small quota.
const BYTES_MIN: u64 = 1 << 20;
/// Maximum of `historyBytesMax`.
const BYTES_MAX: Bytes = Bytes::gibi(8);
/// How long a revision stays readable if no client compacts it.
const KEPT_FOR: Duration = Duration::from_secs(3600);
/// How many times per retention period a member samples its revision, to estimate the age of revisions.
const SAMPLES: u32 = 60;

const FULL_CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long the first serializable read waits for the history to be enabled: longer than an fsync on a slow disk.
const ENABLE_WAIT: Duration = Duration::from_millis(500);

/// How much MVCC history a group keeps if no client compacts it.
#[derive(Debug, Clone, Copy)]
pub struct Retention {
    /// Maximum size of the old revisions, in bytes.
    pub bytes_max: u64,
    /// How long a revision stays readable after the next one was written.
    pub kept_for: Duration,
}

impl Retention {
    /// The default retention for a store with this quota.
    #[must_use]
    pub fn of_quota(quota_bytes: u64) -> Self {
        Self {
            bytes_max: BYTES_MIN.max(quota_bytes / QUOTA_PART),
            kept_for: KEPT_FOR,
        }
    }
}

fn is_kept(state: &KvState) -> bool {
    state.past_bytes_max().is_some()
}

/// Enables and trims the MVCC history.
pub struct MvccHistory {
    replica: Replica<KvState>,
    barrier: Arc<ReadBarrier>,
    batcher: Batcher,
    /// A fixed retention; `None` derives it from the quota.
    retention: Option<Retention>,
    limits: RequestLimits,
}

impl MvccHistory {
    pub(crate) fn new(
        barrier: Arc<ReadBarrier>,
        batcher: Batcher,
        (retention, limits): (Option<Retention>, RequestLimits),
    ) -> Self {
        Self {
            replica: barrier.replica.clone(),
            barrier,
            batcher,
            retention,
            limits,
        }
    }

    fn retention(&self) -> Retention {
        let (settings, default) = (
            self.limits.settings(),
            Retention::of_quota(self.limits.quota().scale),
        );
        self.retention.unwrap_or(Retention {
            bytes_max: match settings.limits.history_bytes_max.min(BYTES_MAX).0 {
                0 => default.bytes_max,
                bytes => bytes,
            },
            kept_for: match settings.limits.history_seconds {
                0 => default.kept_for,
                seconds => Duration::from_secs(seconds.into()),
            },
        })
    }

    /// Prepares a serializable read: waits until this member has replayed its log, and tries briefly to enable the
    /// history, because the client may next watch from the revision that it reads. Without a quorum the read is served
    /// anyway.
    ///
    /// # Errors
    /// When this member has not replayed its log by the deadline.
    pub async fn prepare_local_read(&self, deadline: Deadline, doubt: Duration) -> Result<(), RequestError> {
        if !self.barrier.recovered(deadline).await {
            return Err(RequestError::Recovering);
        }
        if !self.is_enabled() && self.replica.is_current() {
            self.enable(Deadline::new(self.replica.stretch(ENABLE_WAIT), doubt))
                .await
                .ok();
        }
        Ok(())
    }

    /// Whether the history is enabled in this member's state.
    fn is_enabled(&self) -> bool {
        self.replica.local(is_kept)
    }

    /// Enables the history, unless it already is.
    ///
    /// # Errors
    /// When no quorum responds by the deadline.
    pub async fn enable(&self, deadline: Deadline) -> Result<(), RequestError> {
        if self.is_enabled() {
            return Ok(());
        }
        // Boxed, so that every request's future does not include state that only the first request needs.
        Box::pin(self.propose_enabling(deadline)).await
    }

    async fn propose_enabling(&self, deadline: Deadline) -> Result<(), RequestError> {
        // Another member may have enabled it already.
        while !self
            .barrier
            .linearizable(deadline, is_kept)
            .await
            .ok_or(RequestError::Timeout)?
        {
            let bytes_max = self.retention().bytes_max;
            let enabling = self.batcher.propose_internal(Change::KeepPast { bytes_max });
            // A leader of the previous release does not start the record of deletions before the history is enabled.
            let (_, enabled) = tokio::select! {
                proposed = futures::future::join(self.record_deletions(), enabling) => proposed,
                () = reached(deadline.at) => return Err(RequestError::Timeout),
            };
            if self.is_enabled() {
                break;
            } else if enabled.is_err() {
                wait_before_retry(&self.replica, deadline.at).await;
            }
        }
        Ok(())
    }

    /// On a leader whose disk is full, drops the history, because snapshots would still hold deleted values in it. Never returns.
    pub(crate) async fn drop_when_full(&self) {
        let mut dropped_to = 0;
        loop {
            base::next_tick(FULL_CHECK_EVERY).await;
            let leads = matches!(*self.replica.office().borrow(), Leadership::Leader { .. });
            let revision = self.replica.local(KvState::revision);
            if leads
                && revision > dropped_to
                && self.replica.needs_smaller_state()
                && self
                    .batcher
                    .propose_internal(Change::Trim { revision })
                    .await
                    .is_ok()
            {
                dropped_to = revision;
            }
        }
    }

    /// Starts the record of evicted deletions, which lets quiet watches resume, and the keeping of deleted values. After a
    /// failure, the leader's next periodic check repeats this.
    async fn record_deletions(&self) {
        if !self.replica.local(KvState::is_upgraded) {
            self.batcher
                .propose_internal(Change::Trim { revision: 0 })
                .await
                .ok();
        }
        if self.replica.group_format() >= FORMAT_18 && !self.replica.local(KvState::keeps_deleted) {
            self.batcher.propose_internal(Change::KeepDeleted).await.ok();
        }
    }

    /// On the leader, starts the record of deletions, compacts revisions older than the retention period, and adjusts the
    /// size limit to the quota. Never returns.
    ///
    /// Followers sample their revisions too. Otherwise no revision would age in a group with frequent leader changes.
    pub(crate) async fn compact_periodically(&self) {
        let (mut leadership, mut settings) = (self.replica.office(), self.limits.changes());
        let mut samples: VecDeque<(Instant, u64)> = VecDeque::new();
        let (mut old, mut sample_at) = (0, now());
        loop {
            let Retention { bytes_max, kept_for } = self.retention();
            let read = |state: &KvState| (state.past_bytes_max(), state.readable_from(), state.revision());
            let (kept, readable_from, revision) = self.replica.local(read);
            if now() >= sample_at {
                samples.push_back((now(), revision));
                sample_at = now() + kept_for / SAMPLES;
            }
            while let Some((_, revision)) = samples.pop_front_if(|(at, _)| at.elapsed() > kept_for) {
                old = revision;
            }
            let leads = matches!(*leadership.borrow_and_update(), Leadership::Leader { .. });
            // A failed proposal is retried in the next iteration.
            if leads && kept.is_some_and(|kept| kept != bytes_max) {
                self.batcher
                    .propose_internal(Change::KeepPast { bytes_max })
                    .await
                    .ok();
            }
            let expires = self.limits.settings().limits.history_seconds > 0;
            if leads {
                self.record_deletions().await;
            }
            if leads && expires && kept.is_some() && old > readable_from {
                let change = Change::Trim { revision: old };
                self.batcher.propose_internal(change).await.ok();
            }
            tokio::select! {
                Ok(()) = leadership.changed() => {}
                // `old` may have been chosen for a shorter retention.
                Ok(()) = settings.changed() => (old, sample_at) = (0, now()),
                () = sleep_until(sample_at) => {}
            }
        }
    }
}
