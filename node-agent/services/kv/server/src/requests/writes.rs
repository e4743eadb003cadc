//! Client writes. Both API servers (native and etcd) call [`Writes::submit`], so a write passes the same checks
//! whichever protocol carried it.

mod alarm;
mod lease_guard;
pub(crate) mod offline;
pub(crate) mod proposer;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kv_api::{KEY_BYTES_MAX, STEPS_MAX, Value};
use kv_core::auth::AuthError;
use kv_core::{Change, Declined, KvState, NewLease, Outcome, Span, Step, Transaction};
use replication::Replica;
use tokio::sync::watch;

use crate::requests::access::Grant;
use crate::requests::budget::ResponseClaim;
use crate::requests::consensus::batcher;
use crate::requests::consensus::session::WriteIdentity;
use crate::requests::deadline::{Deadline, now, reached};
use crate::requests::leases::renewals::Renewals;
use crate::requests::outbox::Outbox;
use crate::requests::peer::{LeaseQuery, LeaseStatus};
use crate::requests::reads::ReadBarrier;
use crate::requests::{RequestError, RequestLimits, Requester};
pub use offline::OfflineOutcome;
use offline::OfflineWrites;
use proposer::{Proposer, accepted};

/// Maximum time that a response waits for this member to apply the write. A member that lags further responds anyway.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long the retry of an offline write that exceeds the quota waits to learn whether an earlier attempt was applied.
const EARLIER_OUTCOME_WAIT: Duration = Duration::from_secs(1);
/// Maximum size of all keys and values of one change. With the rest of its batch, it fits into one log entry.
const CHANGE_BYTES_MAX: usize = 14 << 20;

/// Checks client writes and gets them committed.
pub struct Writes {
    replica: Replica<KvState>,
    barrier: Arc<ReadBarrier>,
    proposer: Arc<Proposer>,
    offline: OfflineWrites,
    renewals: Renewals,
    limits: RequestLimits,
    last_refusal: watch::Sender<alarm::LastRefusal>,
}

impl Writes {
    pub(crate) fn new(
        barrier: Arc<ReadBarrier>,
        proposer: Arc<Proposer>,
        offline: OfflineWrites,
        renewals: Renewals,
        limits: RequestLimits,
    ) -> Self {
        Self {
            replica: barrier.replica.clone(),
            barrier,
            proposer,
            offline,
            renewals,
            limits,
            last_refusal: watch::Sender::new(None),
        }
    }

    /// Commits a change, after checking the client's rights, the sizes, the lease's owner and the quota.
    ///
    /// # Errors
    /// When a check fails, the store declines the change, or no quorum commits it in time.
    pub fn submit<'a>(
        &'a self,
        change: &'a Change,
        requester: Requester<'a>,
    ) -> BoxFuture<'a, Result<Outcome, RequestError>> {
        Box::pin(async move {
            self.check(change, requester.grant)?;
            if let Change::KeepAlive { lease } = change
                && let Some(outcome) = Box::pin(self.renew(*lease, requester)).await?
            {
                return Ok(outcome);
            }
            let change = &*self.with_group_ids(change);
            let guarded = lease_guard::guard(change, requester);
            if let Some(reason) = self.exceeds_quota(change, requester.deadline).await {
                return self.refuse_over_quota(reason, change, requester).await;
            }
            let (outcome, ticket) = self.proposer.commit(&guarded, requester).await?;
            let outcome = accepted(outcome, change, ticket)?;
            if requester.awaits_apply
                && let Outcome::Done { revision } | Outcome::Txn { revision, .. } = outcome
            {
                self.wait_until_applied(revision, requester.deadline).await;
            }
            Ok(outcome)
        })
    }

    /// Renews a leader-timed lease. Returns `None` if the renewal needs a log entry.
    async fn renew(&self, lease: u64, requester: Requester<'_>) -> Result<Option<Outcome>, RequestError> {
        if let Some((user, _)) = requester.grant.user() {
            let denial = |state: &KvState| (!state.user_may_renew(user, lease)).then_some(AuthError::Denied);
            if let Some(denial) = self.barrier.objection(requester.deadline, denial).await {
                return Err(RequestError::Declined(Declined::Auth(denial)));
            }
        }
        let query = LeaseQuery {
            lease,
            owner: requester.owner(),
            renews: true,
        };
        match self.renewals.ask(query, requester.deadline).await? {
            LeaseStatus::Running { ttl_ms, .. } => Ok(Some(Outcome::Leased { lease, ttl_ms })),
            LeaseStatus::Missing | LeaseStatus::Expiring => Err(RequestError::NoLease),
            LeaseStatus::Foreign => Err(RequestError::Declined(Declined::ForeignLease)),
            LeaseStatus::LogTimed => Ok(None),
        }
    }

    /// Makes the store choose a new lease's ID from this group's range.
    fn with_group_ids<'a>(&self, change: &'a Change) -> Cow<'a, Change> {
        match *change {
            Change::OpenLease(new) => {
                let above = new
                    .above
                    .max(crate::requests::leases::ids_above(self.replica.group()));
                Cow::Owned(Change::OpenLease(NewLease { above, ..new }))
            }
            _ => Cow::Borrowed(change),
        }
    }

    /// Puts a value, or deletes the key if `value` is `None`, with `consistent=false`: if no quorum commits the write
    /// quickly, this member queues it in its outbox.
    ///
    /// # Errors
    /// When a check fails, or neither a quorum nor the outbox takes the write.
    pub async fn submit_or_queue(
        &self,
        key: Arc<str>,
        value: Option<Value>,
        requester: Requester<'_>,
    ) -> Result<OfflineOutcome, RequestError> {
        let write = offline::KeyWrite { key, value };
        let change = write.change();
        self.check(&change, requester.grant)?;
        let deadline = || offline::quorum_deadline(requester, self.limits.doubt());
        // An edge cache does not check the quota, because its group does.
        let is_edge_cache = self.offline.is_edge_cache();
        // No alarm stops the merge of a queued write.
        if !requester.may_be_retry()
            && let Some(kind) = self
                .barrier
                .objection(deadline(), |state| state.alarm_against(&change))
                .await
        {
            return Err(RequestError::Declined(Declined::Alarm(kind)));
        }
        if !is_edge_cache && let Some(reason) = self.exceeds_quota(&change, deadline()).await {
            let deadline = Deadline::new(self.replica.stretch(EARLIER_OUTCOME_WAIT), self.limits.doubt());
            let earlier = self.refuse_over_quota(
                reason,
                &change,
                Requester {
                    deadline,
                    ..requester
                },
            );
            return earlier.await.map(OfflineOutcome::Committed);
        }
        match self.offline.reserve(&write) {
            Ok(slot) => self.offline.write(write, slot, requester, deadline()).await,
            // The write cannot be queued, so a member tries to commit it through a quorum instead. An edge cache does
            // not try, because its queue fills up only while the WAN link is down or the store is full.
            Err(RequestError::Outbox { reason, .. }) if !is_edge_cache => {
                let deadline = deadline();
                match self
                    .submit(
                        &change,
                        Requester {
                            deadline,
                            ..requester
                        },
                    )
                    .await
                {
                    Err(RequestError::Timeout) => Err(RequestError::Outbox {
                        reason,
                        timed_out: true,
                    }),
                    submitted => submitted.map(OfflineOutcome::Committed),
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes the first [`STEPS_MAX`] keys with a prefix, atomically. Keys created after the request arrived stay.
    /// Returns the transaction's outcome and whether more keys remain; `None` if there was nothing to delete.
    ///
    /// # Errors
    /// Those of [`Writes::submit`].
    pub async fn delete_prefix(
        &self,
        prefix: &str,
        requester: Requester<'_>,
    ) -> Result<Option<(Outcome, bool)>, RequestError> {
        let read = |state: &KvState| {
            // Keys that are not UTF-8 can only be deleted through etcd's API.
            let mut keys = state
                .scan(&Span::page(prefix, None))
                .filter_map(|pair| pair.key().text().map(Arc::from));
            let first: Vec<Arc<str>> = keys.by_ref().take(STEPS_MAX).collect();
            (first, keys.next().is_some())
        };
        // An earlier attempt of an idempotent request may have deleted the keys. So such a request is proposed even if
        // no key is found, and the group returns the earlier outcome.
        let (keys, more) = match self.barrier.linearizable(requester.deadline, read).await {
            Some((keys, _)) if keys.is_empty() && requester.terms.request.is_none() => return Ok(None),
            Some(found) => found,
            None if requester.may_be_retry() => Default::default(),
            None => return Err(RequestError::Timeout),
        };
        let transaction = Transaction {
            then: keys.into_iter().map(|key| Step::Delete { key }).collect(),
            ..Transaction::default()
        };
        let outcome = self.submit(&Change::Transact(transaction), requester).await?;
        Ok(Some((outcome, more)))
    }

    /// Reserves memory for what a transaction will read; `None` for a change that reads nothing. Call it before
    /// [`Writes::submit`]: the response to a committed write cannot be refused.
    ///
    /// # Errors
    /// When the client may not make the change, it reads too much, or no memory becomes available in time.
    pub async fn claim_response(
        &self,
        change: &Change,
        requester: Requester<'_>,
    ) -> Result<Option<ResponseClaim<'_>>, RequestError> {
        let (Change::Txn(txn), true) = (change, change.reads()) else {
            return Ok(None);
        };
        self.check(change, requester.grant)?;
        let bytes = self.replica.local(|state| state.response_bytes(txn));
        let claim = self.limits.responses.claim();
        if !claim.covers(bytes.ok_or(RequestError::ReadsTooMuch)?) {
            claim.wait(requester.deadline.at).await?;
        }
        Ok(Some(claim))
    }

    /// The queue of this member's offline writes.
    #[must_use]
    pub const fn outbox(&self) -> &Outbox {
        self.offline.outbox()
    }

    /// The checks that need no state: the client's rights, and the sizes of keys and values.
    fn check(&self, change: &Change, grant: &Grant) -> Result<(), RequestError> {
        grant.check_change(change).map_err(RequestError::Denied)?;
        let within = |bytes: usize, bytes_max: usize| match bytes > bytes_max {
            true => Err(RequestError::TooLarge { bytes_max }),
            false => Ok(()),
        };
        let value_bytes_max = self.limits.value_bytes_max();
        within(batcher::size(change), CHANGE_BYTES_MAX)?;
        match change {
            Change::Set { value, .. } | Change::SetFor { value, .. } => within(value.len(), value_bytes_max),
            Change::Txn(txn) => {
                let mut checked = Ok(());
                txn.puts(&mut |put| {
                    let value_bytes = put.value.as_ref().map_or(0, Value::len);
                    let sizes = within(put.key.len(), value_bytes_max.max(KEY_BYTES_MAX))
                        .and(within(value_bytes, value_bytes_max));
                    if put.key.is_empty() {
                        checked = Err(RequestError::EmptyKey);
                    } else if sizes.is_err() {
                        checked = sizes;
                    }
                });
                checked
            }
            _ => Ok(()),
        }
    }

    async fn exceeds_quota(&self, change: &Change, deadline: Deadline) -> Option<String> {
        let quota = self.limits.quota();
        let excess = |state: &KvState| quota.excess(state, change);
        self.barrier.objection(deadline, excess).await.inspect(|_| {
            self.last_refusal
                .send_replace(Some((tokio::time::Instant::now(), self.usage().free())));
        })
    }

    /// Refuses a change that exceeds the quota. If an earlier attempt of the request was applied, returns that outcome
    /// instead.
    async fn refuse_over_quota(
        &self,
        reason: String,
        change: &Change,
        requester: Requester<'_>,
    ) -> Result<Outcome, RequestError> {
        let Some(identity) = WriteIdentity::of_client(requester).filter(|_| requester.may_be_retry()) else {
            return Err(RequestError::QuotaExceeded(reason));
        };
        match self.proposer.cancel(&identity, requester.deadline).await {
            Some(Outcome::Cancelled) => Err(RequestError::QuotaExceeded(reason)),
            Some(outcome) => accepted(outcome, change, identity.ticket()),
            None => Err(RequestError::QuotaInDoubt),
        }
    }

    /// Waits until this member has applied `revision`: the leader's response can reach a follower before the log entry.
    async fn wait_until_applied(&self, revision: u64, deadline: Deadline) {
        let mut applied = self.replica.applied();
        let caught_up = async {
            while self.replica.local(KvState::revision) < revision && applied.changed().await.is_ok() {}
        };
        tokio::select! {
            biased;
            () = caught_up => {}
            () = reached(deadline.at) => {}
            () = reached(Some(now() + self.replica.stretch(APPLY_WAIT_MAX))) => {}
        }
    }
}
