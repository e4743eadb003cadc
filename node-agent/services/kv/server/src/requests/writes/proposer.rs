//! Proposes a checked write until its outcome is certain.
//!
//! A request can be withdrawn until it is sent to the leader. After that it is in doubt until a quorum reports its
//! outcome. It is retried under the same ID, and after its deadline a cancellation is sent instead. Whichever is
//! committed first decides, so a timeout always means that the write was not applied.

use std::sync::Arc;

use hyper::StatusCode;
use kv_api::{Refusal, Ticket, is_keyed};
use kv_core::{Change, KvState, Outcome};
use replication::Replica;

use crate::requests::consensus::batcher::Batcher;
use crate::requests::consensus::leader::{LeaderClient, NoOutcome, wait_before_retry};
use crate::requests::consensus::outcomes::OutcomeCollector;
use crate::requests::consensus::session::{MemberSession, WriteIdentity};
use crate::requests::deadline::{Deadline, is_past, reached};
use crate::requests::outbox::Outbox;
use crate::requests::peer::NotOrdered;
use crate::requests::{RequestError, Requester};

/// How often a deletion is proposed while the disk is full.
const FULL_DISK_BATCHES_MAX: u32 = 25;

/// Proposes writes, with retries and deduplication by request ID.
pub(crate) struct Proposer {
    replica: Replica<KvState>,
    batcher: Batcher,
    session: Arc<MemberSession>,
    outcomes: Arc<OutcomeCollector>,
    outbox: Outbox,
}

impl Proposer {
    pub(crate) fn new(
        leader: &LeaderClient,
        batcher: Batcher,
        session: Arc<MemberSession>,
        outbox: Outbox,
    ) -> Self {
        Self {
            replica: leader.replica.clone(),
            batcher,
            session,
            outcomes: leader.outcomes.clone(),
            outbox,
        }
    }

    /// Commits a change. Returns its outcome and its request ID.
    pub(super) async fn commit(
        &self,
        change: &Change,
        requester: Requester<'_>,
    ) -> Result<(Outcome, Ticket), RequestError> {
        let deadline = requester.deadline;
        tokio::select! {
            biased;
            // Wait until the queued offline writes are merged, so that this write cannot overtake writes that this
            // member accepted earlier.
            () = self.outbox.merged() => {}
            // A retry may have been applied through another member. `commit_as` then cancels it or reports `Unknown`.
            () = reached(deadline.at) => if !requester.may_be_retry() {
                return Err(RequestError::Timeout);
            },
        }
        loop {
            let identity = self.session.identity(requester, deadline).await;
            let identity = identity.ok_or(RequestError::Timeout)?;
            match (self.commit_as(&identity, change, deadline).await?, &identity) {
                // The group has expired this member's session, so the write was not applied.
                (Outcome::NoSession, WriteIdentity::Own(number)) => self.session.report_lost(number.session),
                (outcome, _) => return Ok((outcome, identity.ticket())),
            }
        }
    }

    /// Proposes a change under a given ID until it is committed, or until it is certain that it never will be.
    pub(crate) async fn commit_as(
        &self,
        identity: &WriteIdentity,
        change: &Change,
        deadline: Deadline,
    ) -> Result<Outcome, RequestError> {
        // The client may have sent an earlier attempt to another member, which forwarded it to the leader.
        let mut in_doubt = matches!(identity, WriteIdentity::Client { first: false, .. });
        let expect = || self.outcomes.expect(&self.replica, identity.request());
        let expected = change.reads().then(expect);
        // A full disk refuses a whole batch if that has new data, so a deletion tries again in another one.
        let mut batches_left = if change.only_frees() {
            FULL_DISK_BATCHES_MAX
        } else {
            1
        };
        loop {
            let change = if in_doubt && deadline.is_over() {
                Change::Cancel
            } else {
                change.clone()
            };
            // With `confirmed`, a quorum confirms the leader before the request is sent, so that a lost quorum gives a
            // definite timeout. That does not help a request that may already be in the Raft log: only another log
            // entry can settle its outcome.
            let confirmed = deadline.at.is_some() && !in_doubt;
            let (proposal, mut pending) = identity.proposal(change, confirmed);
            // The likeliest branch comes first: if it is ready at once, no timer is created.
            tokio::select! {
                biased;
                () = self.batcher.enqueue(proposal) => {}
                () = reached(deadline.at), if !in_doubt => return Err(RequestError::Timeout),
                () = reached(deadline.unknown_at) => return Err(unknown(identity)),
            }
            let outcome = match (pending.outcome_by(deadline).await, &expected) {
                (Ok(Outcome::Withheld { index, fallback }), Some(expected)) => Ok(expected
                    .applied(&self.replica, index, deadline)
                    .await
                    .unwrap_or(*fallback)),
                (outcome, _) => outcome,
            };
            match outcome {
                Ok(Outcome::Cancelled) => return Err(RequestError::Timeout),
                // The group no longer has a record of a request whose ID this member assigned, so the outcome is
                // unknown. For an ID that the client assigned, the next match arm tells the client that its session or
                // outcome has expired.
                Ok(Outcome::NoSession | Outcome::Forgotten)
                    if in_doubt && matches!(identity, WriteIdentity::Own(_)) =>
                {
                    return Err(unknown(identity));
                }
                Ok(outcome) => return Ok(outcome),
                Err(NoOutcome::Late) => return Err(unknown(identity)),
                Err(NoOutcome::InDoubt) => in_doubt = true,
                Err(NoOutcome::Withdrawn) if !in_doubt => return Err(RequestError::Timeout),
                Err(NoOutcome::NotOrdered(why @ NotOrdered::StorageFull)) if !in_doubt => {
                    batches_left -= 1;
                    if batches_left == 0 {
                        return Err(RequestError::NotOrdered(why));
                    }
                }
                Err(NoOutcome::Withdrawn | NoOutcome::NotOrdered(_)) => {}
            }
            if in_doubt && is_past(deadline.unknown_at) {
                return Err(unknown(identity));
            }
            if !in_doubt && deadline.is_over() {
                return Err(RequestError::Timeout);
            }
            wait_before_retry(&self.replica, deadline.at.filter(|_| !in_doubt)).await;
        }
    }

    /// Proposes a cancellation until a quorum reports the request's outcome; `None` if the deadline passes first.
    pub(crate) async fn cancel(&self, identity: &WriteIdentity, deadline: Deadline) -> Option<Outcome> {
        let settling = async {
            loop {
                if let Ok(outcome) = self
                    .batcher
                    .propose(identity.proposal(Change::Cancel, false))
                    .await
                {
                    return outcome;
                }
                wait_before_retry(&self.replica, None).await;
            }
        };
        tokio::select! {
            outcome = settling => Some(outcome),
            () = reached(deadline.at) => None,
        }
    }

    /// Proposes a change once, without retries. If there is no outcome by the deadline, the error holds the request ID
    /// under which the change may still be committed, if any.
    pub(super) async fn attempt(
        &self,
        change: Change,
        requester: Requester<'_>,
        deadline: Deadline,
    ) -> Result<(Outcome, WriteIdentity), Option<WriteIdentity>> {
        let identity = self.session.identity(requester, deadline).await.ok_or(None)?;
        let outcome = tokio::select! {
            outcome = self.batcher.propose(identity.proposal(change, false)) => outcome,
            () = reached(deadline.at) => return Err(Some(identity)),
        };
        match (outcome, &identity) {
            (Ok(Outcome::NoSession), WriteIdentity::Own(number)) => {
                self.session.report_lost(number.session);
                Err(None)
            }
            (Ok(outcome), _) => Ok((outcome, identity)),
            (Err(_), _) => Err(Some(identity)),
        }
    }
}

/// Turns the outcomes with which the store refuses a change into errors.
pub(super) fn accepted(outcome: Outcome, change: &Change, ticket: Ticket) -> Result<Outcome, RequestError> {
    let of_key = |status, sentence| RequestError::IdempotencyKey(Refusal::new(status, sentence));
    Err(match outcome {
        Outcome::KeyReused => of_key(
            StatusCode::UNPROCESSABLE_ENTITY,
            "this `Idempotency-Key` was used for a different request: nothing was changed; give each write a new key",
        ),
        Outcome::KeysFull => of_key(
            StatusCode::TOO_MANY_REQUESTS,
            "the store holds as many idempotency keys as it can: retry later with the same key. For this many writes, use sessions",
        ),
        Outcome::NoSession if is_keyed(ticket.session) => of_key(
            StatusCode::SERVICE_UNAVAILABLE,
            "`Idempotency-Key` needs log format 19, which the group has not reached: finish its upgrade",
        ),
        Outcome::Cancelled => RequestError::Timeout,
        Outcome::NoSession => RequestError::NoSession(ticket),
        Outcome::Forgotten => RequestError::Forgotten(ticket),
        Outcome::Full => RequestError::LimitReached(change.limit_reached()),
        Outcome::NoLease => RequestError::NoLease,
        Outcome::Declined(why) => RequestError::Declined(why),
        outcome => return Ok(outcome),
    })
}

/// Reports an unknown outcome, and makes the group keep its record of the request: the client may look it up later.
fn unknown(identity: &WriteIdentity) -> RequestError {
    if let WriteIdentity::Own(number) = identity {
        number.leave_unknown();
    }
    RequestError::Unknown(identity.ticket())
}
