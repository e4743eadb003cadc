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
use crate::contract::group::NodeId;
use crate::member::Member;
use crate::membership::step::{Metrics, STEP_TIMEOUT, Step, not_leader, running, take};
use crate::raft::running::Running;
use crate::raft::votes::hand_over;
use crate::storage::types::TypeConfig;

/// How long the leader waits for one voter to take over leadership before it tries the next voter.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(300);
/// A leadership transfer is abandoned when no quorum has responded for this long. With a shorter time, members that are
/// merely busy would abort the transfer.
const NO_QUORUM_TIMEOUT: Duration = Duration::from_millis(200);
/// How often a transfer checks whether a quorum still responds.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum lag, in committed entries, of a voter that can catch up within [`TRANSFER_TIMEOUT`].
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
        let ranked = candidates(&metrics, running);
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
    let term = running.vote().leader_id.term;
    for candidate in candidates {
        info!(to = candidate, "transferring leadership");
        hand_over(running, term, candidate)
            .await
            .map_err(|_| MembershipError::Stopping)?;
        if is_over_within(member.stretch(TRANSFER_TIMEOUT), running, &mut metrics, term).await? {
            break;
        }
        warn!(to = candidate, "the leadership transfer timed out");
    }
    // A transfer cannot be cancelled. After a failed one this member steps down, and takes part in the election.
    if is_over_within(STEP_TIMEOUT, running, &mut metrics, term).await?
        && metrics.borrow_watched().current_leader != Some(me)
    {
        return Ok(());
    }
    Err(MembershipError::Timeout(
        "no member took over leadership".to_owned(),
    ))
}

/// The other voters, best first: by rank, and then the most up to date. A voter that does not respond or lags far behind
/// has no rank, and comes last.
pub(crate) fn candidates(metrics: &Metrics, running: &Running) -> Vec<(NodeId, Option<Rank>)> {
    let voters: BTreeSet<NodeId> = metrics.membership_config.membership().voter_ids().collect();
    let last = metrics.local_committed.map_or(0, |id| id.index);
    let replication = metrics.replication.iter().flatten();
    let others = replication.filter(|(id, _)| **id != metrics.id && voters.contains(id));
    let ranked = others.map(|(id, matched)| {
        let matched = matched.as_ref().map(|matched| matched.index);
        let is_close = matched.is_some_and(|matched| last.saturating_sub(matched) <= LAG_ENTRIES_MAX);
        let rank = running
            .capabilities
            .rank_of(*id, running.delays.pace(*id).promise);
        // No priority makes up for a member that keeps pausing.
        let best = match running.delays.lags_in_bursts(*id) {
            true => Rank::LAST,
            false => Rank::FIRST,
        };
        (rank.filter(|_| is_close).map(|rank| rank.min(best)), matched, *id)
    });
    let ranked: BTreeSet<_> = ranked.collect();
    ranked.into_iter().rev().map(|(rank, _, id)| (id, rank)).collect()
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
        } else if now.duration_since(*since.get_or_insert(now)) >= running.delays.stretch(NO_QUORUM_TIMEOUT) {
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
