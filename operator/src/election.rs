//! Leader election among operator replicas, with one Lease. Does I/O.
//!
//! Machine clocks differ, so the Lease's timestamps are informational only. A holder counts as gone when *this* process
//! has seen the record unchanged for the whole lease duration, by its own monotonic clock.

use std::time::Duration;

use base::error_chain;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Client};
use tokio::time::Instant;

/// A candidate for the Lease.
pub(crate) struct Candidate {
    api: Api<Lease>,
    name: String,
    identity: String,
    /// The Lease spec as last seen, and the time since which it has been unchanged.
    seen: Option<(LeaseSpec, Instant)>,
}

impl Candidate {
    /// Creates a candidate for the Lease. `identity` must be unique to this process.
    pub(crate) fn new(client: Client, namespace: &str, name: String, identity: String) -> Self {
        Self {
            api: Api::namespaced(client, namespace),
            name,
            identity,
            seen: None,
        }
    }

    /// Waits until this process holds the Lease. Returns the time at which it began the successful attempt.
    pub(crate) async fn acquire(&mut self) -> Instant {
        let mut said = false;
        loop {
            let began = Instant::now();
            match self.try_acquire_or_renew().await {
                Ok(true) if began.elapsed() + RETRY_INTERVAL >= RENEW_DEADLINE => tracing::warn!(
                    lease = self.name,
                    "the API server granted the leader election lease too late to rely on it; retrying"
                ),
                Ok(true) => {
                    tracing::info!(
                        lease = self.name,
                        identity = self.identity,
                        "acquired the lease; this operator is active"
                    );
                    return began;
                }
                Ok(false) if !said => {
                    said = true;
                    let holder = self
                        .seen
                        .as_ref()
                        .and_then(|(record, _)| record.holder_identity.as_deref());
                    tracing::info!(
                        lease = self.name,
                        holder,
                        "another operator holds the lease; standing by"
                    );
                }
                Ok(false) => {}
                Err(error) => tracing::warn!(
                    lease = self.name,
                    error = error_chain(&error),
                    "cannot acquire the leader election lease yet; retrying"
                ),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Keeps renewing the Lease, and returns only when the Lease is lost. Another replica may then be active, so this
    /// process must stop its controllers. `renewed` is the result of [`Self::acquire`].
    pub(crate) async fn keep(&mut self, mut renewed: Instant) {
        let mut began = renewed;
        loop {
            let deadline = renewed + RENEW_DEADLINE;
            tokio::time::sleep_until(deadline.min(began + RETRY_INTERVAL)).await;
            // Count the renewal from before the request is sent. Other replicas count from when they see the write,
            // which is later, so this replica gives up first.
            began = Instant::now();
            // One hanging request must not use up the whole renewal deadline.
            let until = deadline.min(began + REQUEST_TIMEOUT);
            match tokio::time::timeout_at(until, self.try_acquire_or_renew()).await {
                Ok(Ok(true)) => renewed = began,
                Ok(Ok(false)) => {
                    tracing::error!(
                        lease = self.name,
                        "another operator took the leader election lease; this operator stands by"
                    );
                    return;
                }
                Ok(Err(error)) if Instant::now() < deadline => {
                    tracing::warn!(
                        lease = self.name,
                        error = error_chain(&error),
                        "renewing the leader election lease failed; retrying"
                    );
                }
                Err(_) if Instant::now() < deadline => {
                    tracing::warn!(
                        lease = self.name,
                        "the API server took too long to renew the leader election lease; retrying"
                    );
                }
                Ok(Err(_)) | Err(_) => {
                    tracing::error!(
                        lease = self.name,
                        "the leader election lease could not be renewed in time; this operator stands by"
                    );
                    return;
                }
            }
        }
    }

    /// Releases the Lease, so that another replica can take over at once.
    pub(crate) async fn release(&mut self) {
        let Ok(Some(mut lease)) = self.api.get_opt(&self.name).await else {
            return;
        };
        let Some(spec) = lease.spec.as_mut().filter(|spec| self.is_mine(spec)) else {
            return;
        };
        spec.holder_identity = None;
        spec.renew_time = Some(MicroTime(Timestamp::now()));
        if let Err(error) = self.api.replace(&self.name, &PostParams::default(), &lease).await {
            tracing::warn!(
                lease = self.name,
                error = error_chain(&error),
                "releasing the leader election lease failed; a standby takes over once the lease expires"
            );
        }
    }

    /// Takes or renews the Lease if that is allowed. Returns whether this process holds it now.
    ///
    /// A write conflict is an error, not a lost Lease: the other write may be this process's own, which timed out and
    /// which a slow API server applied late. The next attempt reads who holds the Lease.
    async fn try_acquire_or_renew(&mut self) -> Result<bool, kube::Error> {
        let found = self.api.get_opt(&self.name).await?;
        let now = Instant::now();
        let Some(mut lease) = found else {
            let lease = Lease {
                metadata: ObjectMeta {
                    name: Some(self.name.clone()),
                    ..ObjectMeta::default()
                },
                spec: Some(self.record(None)),
            };
            return self
                .api
                .create(&PostParams::default(), &lease)
                .await
                .map(|_| true);
        };
        let record = lease.spec.clone().unwrap_or_default();
        if self.seen.as_ref().is_none_or(|(seen, _)| *seen != record) {
            self.seen = Some((record.clone(), now));
        }
        let since = self.seen.as_ref().map_or(now, |(_, since)| *since);
        if !self.is_mine(&record) && !is_free(&record, now - since) {
            return Ok(false);
        }
        lease.spec = Some(self.record(Some(&record)));
        // The Lease carries its resource version, so this write is a compare-and-swap: if two candidates race, one gets
        // a conflict.
        self.api
            .replace(&self.name, &PostParams::default(), &lease)
            .await?;
        Ok(true)
    }

    fn is_mine(&self, record: &LeaseSpec) -> bool {
        record.holder_identity.as_deref() == Some(self.identity.as_str())
    }

    fn record(&self, old: Option<&LeaseSpec>) -> LeaseSpec {
        let now = MicroTime(Timestamp::now());
        let was_mine = old.is_some_and(|old| self.is_mine(old));
        let transitions = old.and_then(|old| old.lease_transitions).unwrap_or(0);
        LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: Some(LEASE_SECONDS),
            acquire_time: old
                .filter(|_| was_mine)
                .and_then(|old| old.acquire_time.clone())
                .or_else(|| Some(now.clone())),
            renew_time: Some(now),
            lease_transitions: Some(if was_mine || old.is_none() {
                transitions
            } else {
                transitions.saturating_add(1)
            }),
            ..LeaseSpec::default()
        }
    }
}

/// Whether this process may take over a Lease whose spec has not changed for the duration `unchanged`.
fn is_free(record: &LeaseSpec, unchanged: Duration) -> bool {
    let is_released = record.holder_identity.as_deref().is_none_or(str::is_empty);
    let seconds = record
        .lease_duration_seconds
        .and_then(|seconds| u64::try_from(seconds).ok())
        .unwrap_or(LEASE_SECONDS.unsigned_abs().into());
    is_released || unchanged >= Duration::from_secs(seconds)
}

/// Duration of the Lease.
const LEASE_SECONDS: i32 = 30;

/// The holder stops if it cannot renew the Lease for this long. That is well before the Lease expires and another
/// replica may take over. It spans two slow renewals, because each counts from its beginning.
const RENEW_DEADLINE: Duration = Duration::from_secs(25);

/// Timeout for one attempt to read and write the Lease. A dead webhook delays each write by 10 s by default.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);

/// Pause between two attempts to take or renew the Lease.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn held(seconds: i32) -> LeaseSpec {
        LeaseSpec {
            holder_identity: Some("other".to_owned()),
            lease_duration_seconds: Some(seconds),
            // Long expired by this machine's clock, which says nothing about the holder's clock.
            renew_time: Some(MicroTime(Timestamp::UNIX_EPOCH)),
            ..LeaseSpec::default()
        }
    }

    #[test]
    fn holder_is_gone_only_when_its_record_was_seen_unchanged_for_its_duration() {
        assert!(!is_free(&held(15), Duration::ZERO));
        assert!(!is_free(&held(15), Duration::from_millis(14_999)));
        assert!(is_free(&held(15), Duration::from_secs(15)));
    }

    #[test]
    fn released_lease_is_free_at_once() {
        let mut record = held(15);
        record.holder_identity = None;
        assert!(is_free(&record, Duration::ZERO));
        record.holder_identity = Some(String::new());
        assert!(is_free(&record, Duration::ZERO));
    }
}
