//! Leadership transfer (Raft dissertation, §3.10).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::contract::eligibility::Rank;
use crate::contract::errors::MembershipError;
use crate::contract::group::{Leadership, NodeId};
use crate::member::Member;
use crate::membership::step::{Metrics, STEP_TIMEOUT, Step, not_leader, running, take};
use crate::raft::capabilities::Capabilities;
use crate::raft::running::Running;
use crate::storage::codec;
use crate::storage::types::TypeConfig;

/// How long the leader waits for one voter to take over leadership before it tries the next voter.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(300);
/// A leadership transfer is abandoned when no quorum has responded for this long. With a shorter time, members that are
/// merely busy would abort the transfer.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_millis(200);
/// How often a transfer checks whether a quorum still responds.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum lag, in log entries, of a voter that can catch up within [`TRANSFER_TIMEOUT`].
const LAG_ENTRIES_MAX: u64 = 256;

type MetricsReceiver = openraft::alias::WatchReceiverOf<TypeConfig, Metrics>;

pub(crate) async fn transfer(member: &Arc<Member>, to: Option<NodeId>) -> Step<()> {
    take(
        member,
        move |member| async move { transfer_now(&member, to).await },
    )
    .await
}

pub(crate) async fn transfer_now(member: &Member, to: Option<NodeId>) -> Step<()> {
    let running = running(member)?;
    let me = running.identity.node_id;
    let mut metrics = running.raft.metrics();
    let candidates = {
        let metrics = metrics.borrow_and_update();
        if metrics.state != ServerState::Leader {
            return Err(not_leader(&metrics));
        }
        let ranked = candidates(&metrics, &running.capabilities);
        let all: Vec<_> = ranked.into_iter().map(|(id, _)| id).collect();
        match to {
            Some(to) if to == me => return Ok(()),
            Some(to) if all.contains(&to) => vec![to],
            Some(to) => {
                return Err(MembershipError::Invalid(format!(
                    "node {to} is not a voter of this group"
                )));
            }
            None => all,
        }
    };
    if candidates.is_empty() {
        return Err(MembershipError::Invalid(
            "there is no other voter to transfer leadership to".to_owned(),
        ));
    }
    member.notify_of_transfer().await;
    let mut term = 0;
    for candidate in candidates {
        info!(to = candidate, "transferring leadership");
        term = trigger_transfer(member, running, candidate).await?;
        if is_over_within(TRANSFER_TIMEOUT, running, &mut metrics, term).await? {
            return Ok(());
        }
        warn!(to = candidate, "the leadership transfer timed out");
    }
    // openraft cannot cancel a transfer. But this member has stopped sending heartbeats, so the others will hold an
    // election.
    if is_over_within(STEP_TIMEOUT, running, &mut metrics, term).await? {
        return Ok(());
    }
    Err(MembershipError::Timeout(
        "no member took over leadership".to_owned(),
    ))
}

/// The other voters, best first: by rank, and then the most up to date. A voter that does not respond or lags far behind
/// has no rank, and comes last.
pub(crate) fn candidates(metrics: &Metrics, capabilities: &Capabilities) -> Vec<(NodeId, Option<Rank>)> {
    let voters: BTreeSet<NodeId> = metrics.membership_config.membership().voter_ids().collect();
    let last = metrics.last_log_index.unwrap_or(0);
    let replication = metrics.replication.iter().flatten();
    let others = replication.filter(|(id, _)| **id != metrics.id && voters.contains(id));
    let ranked = others.map(|(id, matched)| {
        let matched = matched.as_ref().map(|matched| matched.index);
        let is_close = matched.is_some_and(|matched| last.saturating_sub(matched) <= LAG_ENTRIES_MAX);
        (capabilities.rank_of(*id).filter(|_| is_close), matched, *id)
    });
    let ranked: BTreeSet<_> = ranked.collect();
    ranked.into_iter().rev().map(|(rank, _, id)| (id, rank)).collect()
}

/// Stops serving clients and triggers the transfer to `to`. Returns the term in which this member was the leader.
async fn trigger_transfer(member: &Member, running: &Running, to: NodeId) -> Step<u64> {
    // Stop serving first, so that two leaders never serve clients at the same time. Raft may be in a later term than
    // its metrics show, so revoke the lease for all terms until the transferred term is known.
    member.leader.lease.revoke(u64::MAX);
    member
        .leader
        .leadership
        .send_replace(Leadership::Follower { leader: None });
    let stopping = |_| MembershipError::Stopping;
    running
        .raft
        .trigger()
        .transfer_leader(to)
        .await
        .map_err(stopping)?;
    let me = running.identity.node_id;
    let led = running.raft.with_raft_state(move |state| {
        let vote = codec::stored_vote(state.vote_ref());
        let leads = vote.committed && vote.node == me;
        // Find the last term whose lease stays revoked. If this member does not lead its current term, it may still win
        // that term, so only earlier terms are revoked.
        if leads {
            vote.term
        } else {
            vote.term.saturating_sub(1)
        }
    });
    let term = led.await.map_err(stopping)?;
    member.leader.lease.revoke(term);
    Ok(term)
}

/// Waits up to `time` for a new leader after a leadership transfer, and returns whether there is one ([`is_over`]).
/// Fails if too few members respond to elect one.
async fn is_over_within(
    time: Duration,
    running: &Running,
    metrics: &mut MetricsReceiver,
    term: u64,
) -> Step<bool> {
    tokio::select! {
        biased;
        over = timeout(time, is_over(metrics, term)) => Ok(over.is_ok()),
        () = is_alone(running) => Err(MembershipError::Timeout(
            "no member took over leadership: too few members are reachable".to_owned(),
        )),
    }
}

/// Resolves when this member has been unable to reach a quorum for [`NO_QUORUM_TIMEOUT`].
async fn is_alone(running: &Running) {
    let mut since = None;
    loop {
        let now = Instant::now();
        if reaches_quorum(running) {
            since = None;
        } else if now.duration_since(*since.get_or_insert(now)) >= NO_QUORUM_TIMEOUT {
            return;
        }
        sleep(QUORUM_CHECK_INTERVAL).await;
    }
}

fn reaches_quorum(running: &Running) -> bool {
    let metrics = running.raft.metrics();
    let metrics = metrics.borrow_watched();
    let configs = metrics.membership_config.membership().get_joint_config();
    configs.iter().all(|voters| {
        let there = |id: &&NodeId| **id == metrics.id || !running.peers.is_away(**id);
        2 * voters.iter().filter(there).count() > voters.len()
    })
}

/// Resolves when this member's leadership in `term` is over and there is a leader again, or Raft has stopped.
async fn is_over(metrics: &mut MetricsReceiver, term: u64) {
    loop {
        {
            let now = metrics.borrow_and_update();
            let others = |leader| leader != now.id || now.current_term > term;
            if now.current_leader.is_some_and(others) {
                return;
            }
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
