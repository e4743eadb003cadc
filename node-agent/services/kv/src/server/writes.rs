//! Changes: each is proposed until it is certain what became of it.
//!
//! Until a request is handed to the leader, it can be taken back. After that it is in doubt until a quorum
//! has said what became of it. It is sent again under the same number, and once its time is over, a
//! cancellation is sent in its place. Whichever of them is ordered first decides, so `timeout` never stands
//! for "maybe".

use std::time::Duration;

use kv_api::{Answer, Refusal};

use super::Context;
use super::answers::answer;
use super::batcher::{PendingRequest, Proposal};
use super::deadline::{Deadline, is_past, reached};
use super::leader::NoOutcome;
use super::leases::unchecked;
use super::numbers::Number;
use super::perform::Client;
use crate::peer::NotOrdered;
use crate::state::{Change, Outcome, Owner, RequestId};

/// How long to wait before a request is sent again. A change of leadership ends the wait.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The session and the number that identify a request.
#[derive(Debug)]
pub(super) enum Identity {
    /// This member has numbered the request, in its own session.
    Own(Number),
    /// The client has numbered the request.
    Client {
        session: u64,
        seq: u64,
        /// The lowest number in this session that the client still waits for.
        floor: u64,
        /// Whether the client promises that it has not sent the request before, to any member.
        first: bool,
        owner: Owner,
    },
}

impl Identity {
    pub(super) const fn ids(&self) -> (u64, u64) {
        match self {
            Self::Own(number) => (number.session, number.seq),
            Self::Client { session, seq, .. } => (*session, *seq),
        }
    }

    pub(super) const fn owner(&self) -> Owner {
        match self {
            Self::Own(number) => number.owner,
            Self::Client { owner, .. } => *owner,
        }
    }

    fn request(&self) -> RequestId {
        let ((session, seq), owner) = (self.ids(), self.owner());
        RequestId { session, seq, owner }
    }

    pub(super) fn propose(&self, change: Change, confirmed: bool) -> (Proposal, PendingRequest) {
        let floor = match self {
            Self::Own(_) => None,
            Self::Client { floor, .. } => Some(*floor),
        };
        Proposal::numbered(self.ids(), floor, self.owner(), change, confirmed)
    }
}

/// How a write ended.
#[derive(Debug)]
pub(super) enum Settled {
    /// A quorum said what became of it.
    Outcome(Outcome),
    /// The write did not take place and never will.
    Timeout,
    /// Nobody can say yet whether the write took place.
    Unknown,
    /// The write was not ordered, and trying again does not help.
    Refused(NotOrdered),
}

impl Context {
    /// Has a quorum carry out a change, if the caller may use the leases that it names and there is room.
    pub(super) async fn change(&self, change: Change, client: Client<'_>) -> Result<Answer, Refusal> {
        let deadline = client.deadline;
        let Some(guarded) = self.guard_leases(&change, client).await? else {
            return unchecked("whose the lease is", client);
        };
        if let Some(reason) = self.no_room(&change, deadline).await {
            return self.without_room(reason, &change, client).await;
        }
        let (settled, request) = self.carry_out(&guarded, client).await;
        answer(settled, &change, request)
    }

    /// Has a quorum carry out a change that was checked before. Returns also the numbers of its request.
    pub(super) async fn carry_out(&self, change: &Change, client: Client<'_>) -> (Settled, (u64, u64)) {
        let deadline = client.deadline;
        tokio::select! {
            biased;
            // What this member remembers is merged first, so that its own clients see one order.
            () = self.outbox.merged() => {}
            // If the client may have sent an earlier copy elsewhere, `write` settles that: it sends a
            // cancellation, or says that nobody knows.
            () = reached(deadline.at) => if !client.may_repeat() {
                return (Settled::Timeout, (0, 0));
            },
        }
        loop {
            let Some(identity) = self.identity(client, deadline).await else {
                return (Settled::Timeout, (0, 0));
            };
            let settled = self.write(&identity, change, deadline).await;
            let lost = matches!(settled, Settled::Outcome(Outcome::NoSession));
            if lost && let Identity::Own(number) = &identity {
                // The request was not carried out: the group has forgotten this member's session.
                self.session_is_lost(number.session);
                continue;
            }
            return (settled, identity.ids());
        }
    }

    /// Proposes a change until it is carried out, or makes certain that it never is.
    pub(super) async fn write(&self, identity: &Identity, change: &Change, deadline: Deadline) -> Settled {
        // The client may have sent an earlier copy to another member, which handed it to the leader.
        let mut in_doubt = matches!(identity, Identity::Client { first: false, .. });
        let expect = || {
            self.leader
                .outcomes
                .expect(&self.replica, identity.request(), None)
        };
        let expected = change.reads().then(expect);
        loop {
            let change = if in_doubt && deadline.is_over() {
                Change::Cancel
            } else {
                change.clone()
            };
            // With `confirmed`, a quorum confirms the leader first, so that the request does not get into doubt.
            // One that is in doubt already is settled only by being ordered.
            let confirmed = deadline.at.is_some() && !in_doubt;
            let (proposal, mut pending) = identity.propose(change, confirmed);
            // The likeliest branch comes first: if it is ready at once, no timer is needed.
            tokio::select! {
                biased;
                // Fails only while the process ends. Then there is no outcome either.
                _ = self.proposals.send(proposal) => {}
                () = reached(deadline.at), if !in_doubt => return Settled::Timeout,
                () = reached(deadline.unknown_at) => return unknown(identity),
            }
            let outcome = match (pending.outcome_by(deadline).await, &expected) {
                (Ok(Outcome::Withheld { index, fallback }), Some(expected)) => Ok(expected
                    .applied(&self.replica, index, deadline)
                    .await
                    .unwrap_or(*fallback)),
                (outcome, _) => outcome,
            };
            match outcome {
                Ok(Outcome::Cancelled) => return Settled::Timeout,
                // The group has forgotten this member's request, so nobody can say what became of it. For a
                // request that the client numbered, the next arm tells the client what was forgotten.
                Ok(Outcome::NoSession | Outcome::Forgotten)
                    if in_doubt && matches!(identity, Identity::Own(_)) =>
                {
                    return unknown(identity);
                }
                Ok(outcome) => return Settled::Outcome(outcome),
                Err(NoOutcome::Late) => return unknown(identity),
                Err(NoOutcome::InDoubt) => in_doubt = true,
                Err(NoOutcome::TakenBack) if !in_doubt => return Settled::Timeout,
                Err(NoOutcome::NotOrdered(why @ NotOrdered::StorageFull)) if !in_doubt => {
                    return Settled::Refused(why);
                }
                Err(NoOutcome::TakenBack | NoOutcome::NotOrdered(_)) => {}
            }
            if in_doubt && is_past(deadline.unknown_at) {
                return unknown(identity);
            }
            if !in_doubt && deadline.is_over() {
                return Settled::Timeout;
            }
            self.pause(deadline, in_doubt).await;
        }
    }

    /// Sends a cancellation until a quorum answers what became of the request; none if the deadline comes
    /// first.
    pub(super) async fn settle_certainly(&self, identity: &Identity, deadline: Deadline) -> Option<Outcome> {
        let settling = async {
            loop {
                let cancellation = identity.propose(Change::Cancel, false);
                if let Ok(outcome) = self.propose(cancellation).await {
                    return outcome;
                }
                self.pause(deadline, true).await;
            }
        };
        tokio::select! {
            outcome = settling => Some(outcome),
            () = reached(deadline.at) => None,
        }
    }

    /// Proposes a request once, and waits for its outcome as long as it takes.
    pub(super) async fn propose(
        &self,
        (proposal, mut pending): (Proposal, PendingRequest),
    ) -> Result<Outcome, NoOutcome> {
        // Fails only while the process ends. Then there is no outcome either.
        self.proposals.send(proposal).await.ok();
        pending.outcome().await
    }

    /// Waits before the next attempt, for [`RETRY_AFTER`] or until leadership changes.
    pub(super) async fn pause(&self, deadline: Deadline, in_doubt: bool) {
        let mut leadership = self.replica.leadership();
        leadership.mark_unchanged();
        tokio::select! {
            () = tokio::time::sleep(RETRY_AFTER) => {}
            _ = leadership.changed() => {}
            () = reached(deadline.at), if !in_doubt => {}
        }
    }
}

/// Marks the request as `unknown`. The group has to remember it: its client may ask later what became of it.
fn unknown(identity: &Identity) -> Settled {
    if let Identity::Own(number) = identity {
        number.leave_unknown();
    }
    Settled::Unknown
}
