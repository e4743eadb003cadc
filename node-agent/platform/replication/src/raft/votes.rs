//! Decides whether this member votes or campaigns: only if no leader's lease can rely on it.
//!
//! openraft has a lease of a fixed length, which limits both its votes and its writes. It is configured so long that it
//! refuses no write. This module applies the [promise](super::promise) instead, and then lifts openraft's lease in the
//! way that a leadership transfer does.

use openraft::error::{Fatal, RaftError};
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use tokio::time::{Instant, sleep_until};

use crate::contract::group::NodeId;
use crate::raft::running::Running;
use crate::storage::types::{LogId, TypeConfig, Vote};
use crate::transport::dial::UNKNOWN_NODE;

/// Fails when Raft has shut down.
pub(crate) type OrStopped<T> = Result<T, RaftError<TypeConfig>>;

/// How many times a member yields to other tasks before it acts on an election timeout. A heartbeat passes four tasks
/// between the socket and Raft, and each wakes the next.
const TURNS: usize = 8;

/// The two rounds of a campaign (Raft dissertation, §9.6).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Round {
    PreVote,
    Vote,
}

/// Yields until this member has processed the messages that arrived while it was not scheduled.
pub(crate) async fn caught_up() {
    for _ in 0..TURNS {
        // Tokio polls the sockets before it resumes a task that has yielded.
        tokio::task::yield_now().await;
    }
}

/// Responds to a candidate. A request that comes too early waits for the end of the current promise.
pub(crate) async fn respond(
    running: &Running,
    mut request: VoteRequest<TypeConfig>,
    round: Round,
) -> OrStopped<VoteResponse<TypeConfig>> {
    let (candidate, transfer) = (request.vote.leader_id.node_id, request.leadership_transfer_from);
    let mut promise = running.promise.lock().await;
    if transfer != Some(running.vote()) && request.vote > running.vote() {
        let end = promise
            .excludes(candidate, Instant::now())
            .then_some(promise.until);
        drop(promise);
        if let Some(end) = end {
            sleep_until(end).await;
        }
        caught_up().await;
        promise = running.promise.lock().await;
    }
    let (own, last) = position(running).await?;
    let leads = own.committed && own.leader_id.node_id == running.identity.node_id;
    let keeps_leading = leads && !running.lease.is_revoked(own.leader_id.term) && !running.is_isolated();
    let is_free = transfer == Some(own) || {
        running.floor.enforce(&mut request);
        !(keeps_leading || running.lease.is_valid() || promise.excludes(candidate, Instant::now()))
    };
    let grants = is_free && request.vote >= own && request.last_log_id >= last;
    if !grants || round == Round::PreVote {
        return Ok(VoteResponse::new(own, last, grants));
    }
    if leads {
        // A late response must not renew the lease while the vote is being stored.
        running.lease.revoke(own.leader_id.term);
    }
    request.leadership_transfer_from = Some(own);
    running.raft.vote(request).await
}

/// Starts a campaign, if this member could vote for itself. The next message of a leader ends its pre-vote round.
pub(crate) async fn campaign(running: &Running) -> OrStopped<()> {
    let promise = running.promise.lock().await;
    let (own, last) = position(running).await?;
    if promise.excludes(running.identity.node_id, Instant::now()) || !running.floor.admits(last) {
        return Ok(());
    }
    let lift_lease = TransferLeaderRequest::new(own, UNKNOWN_NODE, None);
    running.raft.handle_transfer_leader(lift_lease).await?.ok();
    Ok(running.raft.trigger().elect(true).await?)
}

/// If this member still leads `term`, ends its service and then asks `to` to take over.
pub(crate) async fn hand_over(running: &Running, term: u64, to: NodeId) -> OrStopped<()> {
    // The lock keeps this member from starting a campaign, whose term Raft would then transfer with a valid lease.
    let _promise = running.promise.lock().await;
    if position(running).await?.0 != Vote::new_committed(term, running.identity.node_id) {
        return Ok(());
    }
    running.lease.revoke(term);
    Ok(running.raft.trigger().transfer_leader(to).await?)
}

/// Makes the leader of `term` a follower. openraft has no call for that, so it gets a candidate of the next term that
/// does not exist, and that every real one outranks.
pub(crate) async fn step_down(running: &Running, term: u64) -> OrStopped<()> {
    let vote = Vote::new(term + 1, UNKNOWN_NODE);
    let request = VoteRequest {
        vote,
        last_log_id: Some(LogId::new(vote.leader_id, 0)),
        leadership_transfer_from: Some(Vote::new_committed(term, running.identity.node_id)),
    };
    running.raft.vote(request).await.map(drop)
}

/// The last two leaders that have written to the log, in their order; `None` if the log no longer shows two.
pub(crate) async fn last_two_leaders(running: &Running) -> Option<[crate::storage::types::LeaderId; 2]> {
    let (sender, leaders) = tokio::sync::oneshot::channel();
    let asked = running.raft.external_request(|state| {
        let found = state.log_ids.last().and_then(|last| {
            let mut earlier = (0..last.index).rev().map_while(|index| state.log_ids.get(index));
            Some([
                earlier.find(|id| id.leader_id != last.leader_id)?.leader_id,
                last.leader_id,
            ])
        });
        sender.send(found).ok();
    });
    asked.await.ok()?;
    leaders.await.ok()?
}

/// Raft's vote and last entry. Its metrics may lag.
pub(crate) async fn position(running: &Running) -> OrStopped<(Vote, Option<LogId>)> {
    // `with_raft_state` would log an error whenever a candidate cancels its call.
    let (sender, position) = tokio::sync::oneshot::channel();
    let asked = running.raft.external_request(|state| {
        sender
            .send((*state.vote_ref(), state.log_ids.last().copied()))
            .ok();
    });
    asked.await?;
    position.await.map_err(|_| Fatal::Stopped.into())
}
