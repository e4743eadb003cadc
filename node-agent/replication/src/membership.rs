//! The membership steps of a group: found, admit, join, promote, remove, hand over, stop. They run one
//! at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use base::blocking;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::error::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, ServerState};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{info, warn};
use wal::Wal;

use crate::identity::{Identity, Stored};
use crate::line::is_cache;
use crate::member::{Member, Running};
use crate::raft::codec;
use crate::raft::log_store::stored;
use crate::raft::snapshot::{SnapshotFile, View};
use crate::raft::types::{MemberNode, TypeConfig};
use crate::space::no_space_to_join;
use crate::timers::timers;
use crate::{Leadership, MembershipError, NodeId};

/// How long a membership step may take: a change that waits for a quorum longer than this is
/// reported as unknown.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// How far behind the leader's last entry a learner may be when it becomes a voter.
const PROMOTE_LAG_MAX: u64 = 50;
/// How long a transfer of leadership may take before the next candidate is tried.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(300);
/// A transfer is given up when too few members for a quorum have answered for this long. A busy member is
/// late now and then.
const ALONE_TIMEOUT: Duration = Duration::from_millis(200);
/// How often a transfer checks whether a quorum still answers.
const ALONE_LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// How long stopping waits for the tasks of the member.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;
type MetricsReceiver = openraft::alias::WatchReceiverOf<TypeConfig, Metrics>;
type Step<T> = Result<T, MembershipError>;

/// Runs a membership step in a task of its own, so that it is finished even when the caller goes away. Steps
/// wait for each other; a caller that goes away before its turn has started nothing.
pub(crate) async fn take<T, F>(member: &Arc<Member>, step: impl FnOnce(Arc<Member>) -> F) -> Step<T>
where
    T: Send + 'static,
    F: Future<Output = Step<T>> + Send + 'static,
{
    let turn = member.step.clone().lock_owned().await;
    let (step, stop) = (step(member.clone()), member.stop.clone());
    let task = member.tasks.spawn(async move {
        let _turn = turn;
        let taken = stop.run_until_cancelled_owned(step).await;
        taken.unwrap_or(Err(MembershipError::Stopping))
    });
    let broke = |error| MembershipError::Invalid(format!("the step broke off: {error}"));
    task.await.unwrap_or_else(|error| Err(broke(error)))
}

pub(crate) fn running(member: &Member) -> Step<&Running> {
    member.running().ok_or(MembershipError::NotLeader {
        leader_admin_address: None,
    })
}

/// Stores an identity durably and starts Raft under it. `snapshot`, where there is one, is the state
/// to begin with.
pub(crate) async fn become_member(member: &Arc<Member>, stored: Stored, snapshot: Option<View>) -> Step<()> {
    take(
        member,
        |member| async move { begin(&member, stored, snapshot).await },
    )
    .await
}

/// Does the same as [`become_member`], inside a step that was taken already.
pub(crate) async fn begin(member: &Arc<Member>, stored: Stored, snapshot: Option<View>) -> Step<()> {
    if let Some(running) = member.running() {
        return if running.identity == stored.identity {
            Ok(())
        } else {
            let Identity { group_id, node_id } = running.identity;
            Err(MembershipError::Invalid(format!(
                "this member is node {node_id} of group {group_id} already"
            )))
        };
    }
    if stored.identity.node_id == 0 {
        return Err(MembershipError::Invalid("a node id is at least 1".to_owned()));
    }
    let failed = |error: String| MembershipError::Invalid(format!("this member cannot join: {error}"));
    if let Some(why) = no_space_to_join(&member.platform, member.data.path()) {
        return Err(failed(why));
    }
    let joined = (!stored.founding).then_some(stored.identity.group_id);
    member.may_enter(joined).map_err(failed)?;
    member.begin_rebuilding();
    match member.quarantined() {
        Some(kept) if kept == stored.identity => {
            return Err(failed("its node id is in quarantine".to_owned()));
        }
        Some(kept) if kept.group_id != stored.identity.group_id => {
            let data = member.data.clone();
            let set_aside = blocking(move || crate::recovery::set_aside(&data, kept)).await;
            let note = set_aside.flatten().map_err(|error| failed(error.to_string()))?;
            warn!(note, "the data in quarantine was set aside");
        }
        // A quorum has committed the new node id, so the group has everything without this disk.
        Some(_) => member.data.give_up().map_err(|error| failed(error.to_string()))?,
        None => {}
    }
    if let Some(snapshot) = snapshot {
        // The snapshot goes before the identity: if this fails in between, the next start clears what
        // has no identity.
        let file = SnapshotFile::new(member.data.path());
        blocking(move || file.replace(&snapshot))
            .await
            .map_err(|error| failed(error.to_string()))?
            .map_err(|error| failed(error.to_string()))?;
    }
    member
        .data
        .set_identity(&stored)
        .map_err(|error| failed(error.to_string()))?;
    member
        .data
        .forget_founding()
        .map_err(|error| failed(error.to_string()))?;
    member
        .run(stored)
        .await
        .map_err(|error| failed(error.to_string()))?;
    *member.alarm.lock().unwrap_or_else(PoisonError::into_inner) = None;
    Ok(())
}

/// Waits until a change is committed, for [`STEP_TIMEOUT`] at most, and converts its errors.
pub(crate) async fn committed<T>(
    member: &Member,
    change: impl Future<Output = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>>,
) -> Step<T> {
    match timeout(STEP_TIMEOUT, change).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
            Err(MembershipError::NotLeader {
                leader_admin_address: forward.leader_node.map(|node| node.admin_address),
            })
        }
        Ok(Err(RaftError::Fatal(_))) if member.stop.is_cancelled() => Err(MembershipError::Stopping),
        Ok(Err(error)) => Err(MembershipError::Invalid(error.to_string())),
        Err(_) => Err(MembershipError::Timeout(format!(
            "the change was not committed within {} s and may yet be: look at the members before trying again",
            STEP_TIMEOUT.as_secs()
        ))),
    }
}

pub(crate) async fn add_learner(member: &Arc<Member>, node: MemberNode) -> Step<Identity> {
    take(member, |member| async move { admit(&member, node).await }).await
}

pub(crate) async fn admit(member: &Member, node: MemberNode) -> Step<Identity> {
    let running = running(member)?;
    if is_cache(running.identity.group_id) {
        return Err(MembershipError::Invalid(
            "this is a cache, which nobody can join: ask a member of its group".to_owned(),
        ));
    }
    // The index of a committed entry is unique for ever, so it can name the member.
    let blank = committed(member, running.raft.write_blank()).await?;
    let node_id = blank.log_id.index;
    info!(node = node_id, name = node.name, "admitting a learner");
    committed(member, running.raft.add_learner(node_id, node, false)).await?;
    Ok(Identity {
        group_id: running.identity.group_id,
        node_id,
    })
}

pub(crate) async fn promote(member: &Arc<Member>, id: NodeId) -> Step<()> {
    // Catching up takes long and changes nothing, so other steps need not wait for it.
    if catch_up(running(member)?, id).await? == Part::Voter {
        return Ok(());
    }
    take(member, move |member| async move {
        info!(node = id, "promoting a learner");
        let change = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
        committed(&member, running(&member)?.raft.change_membership(change, true)).await?;
        Ok(())
    })
    .await
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Learner,
    Voter,
}

/// Waits until a member holds about as much of the log as the leader, and says whether it votes already.
async fn catch_up(running: &Running, id: NodeId) -> Step<Part> {
    // The learner was called before it had joined, so replication to it may be pausing.
    running
        .raft
        .trigger()
        .reset_backoff([id])
        .await
        .map_err(|_| MembershipError::Stopping)?;
    // The metrics are a moment behind, and a learner is often promoted right after it was added:
    // ask Raft itself.
    let is_known = running
        .raft
        .with_raft_state(move |state| state.membership_state.effective().get_node(&id).is_some());
    if !is_known.await.map_err(|_| MembershipError::Stopping)? {
        return Err(MembershipError::Invalid(format!(
            "node {id} is not a member: add it as a learner first"
        )));
    }
    let mut metrics = running.raft.metrics();
    let caught_up = async {
        loop {
            {
                let now = metrics.borrow_and_update();
                let membership = now.membership_config.membership();
                if membership.voter_ids().any(|voter| voter == id) {
                    return Ok(Part::Voter);
                }
                let Some(replication) = &now.replication else {
                    return Err(not_leader(&now));
                };
                let matched = replication
                    .get(&id)
                    .and_then(|id| id.as_ref())
                    .map_or(0, |id| id.index);
                if matched > 0 && matched + PROMOTE_LAG_MAX >= now.last_log_index.unwrap_or(0) {
                    return Ok(Part::Learner);
                }
            }
            metrics.changed().await.map_err(|_| MembershipError::Stopping)?;
        }
    };
    timeout(STEP_TIMEOUT, caught_up).await.unwrap_or_else(|_| {
        let seconds = STEP_TIMEOUT.as_secs();
        let mut late = format!("node {id} did not catch up within {seconds} s");
        if let Some(away) = running.peers.away(id) {
            let node = running.node(id).unwrap_or_default();
            late.push_str(&format!(
                ": {} cannot be reached at {}: {}",
                node.name, node.peer_address, away.why
            ));
        }
        Err(MembershipError::Timeout(late))
    })
}

pub(crate) fn not_leader(metrics: &Metrics) -> MembershipError {
    let leader = metrics.current_leader.filter(|leader| *leader != metrics.id);
    let node = leader.and_then(|leader| metrics.membership_config.membership().get_node(&leader).cloned());
    MembershipError::NotLeader {
        leader_admin_address: node.map(|node| node.admin_address),
    }
}

pub(crate) async fn record(member: &Arc<Member>, id: NodeId, node: MemberNode) -> Step<()> {
    take(member, move |member| async move {
        let running = running(&member)?;
        let recorded = running
            .raft
            .with_raft_state(move |state| state.membership_state.effective().get_node(&id).cloned());
        match recorded.await.map_err(|_| MembershipError::Stopping)? {
            None => return Err(MembershipError::Invalid(format!("node {id} is not a member"))),
            Some(recorded) if recorded == node => return Ok(()),
            Some(_) => {}
        }
        info!(
            node = id,
            name = node.name,
            address = node.peer_address,
            "a member has moved"
        );
        let change = ChangeMembers::SetNodes(BTreeMap::from([(id, node)]));
        committed(&member, running.raft.change_membership(change, false)).await?;
        Ok(())
    })
    .await
}

pub(crate) async fn remove(member: &Arc<Member>, id: NodeId) -> Step<()> {
    take(member, move |member| async move { dismiss(&member, id).await }).await
}

pub(crate) async fn dismiss(member: &Member, id: NodeId) -> Step<()> {
    let running = running(member)?;
    let (known, voter) = {
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return Err(not_leader(&metrics));
        }
        let membership = metrics.membership_config.membership();
        (
            membership.get_node(&id).is_some(),
            membership.voter_ids().any(|voter| voter == id),
        )
    };
    if id == running.identity.node_id {
        return Err(MembershipError::Invalid(format!(
            "node {id} leads: transfer leadership first, then remove it"
        )));
    }
    if !known {
        return Ok(());
    }
    info!(node = id, "removing a member");
    let change = if voter {
        ChangeMembers::RemoveVoters(BTreeSet::from([id]))
    } else {
        ChangeMembers::RemoveNodes(BTreeSet::from([id]))
    };
    committed(member, running.raft.change_membership(change, false)).await?;
    Ok(())
}

/// Voters that could take leadership over, the one with the furthest log first.
fn candidates(metrics: &Metrics) -> Vec<NodeId> {
    let Some(replication) = &metrics.replication else {
        return Vec::new();
    };
    let voters: BTreeSet<NodeId> = metrics.membership_config.membership().voter_ids().collect();
    let others = replication
        .iter()
        .filter(|(id, _)| **id != metrics.id && voters.contains(id));
    let mut furthest: BTreeMap<(u64, NodeId), NodeId> = BTreeMap::new();
    for (id, matched) in others {
        furthest.insert((matched.as_ref().map_or(0, |matched| matched.index), *id), *id);
    }
    furthest.into_values().rev().collect()
}

pub(crate) async fn transfer(member: &Arc<Member>, to: Option<NodeId>) -> Step<()> {
    take(member, move |member| async move { hand_over(&member, to).await }).await
}

pub(crate) async fn hand_over(member: &Member, to: Option<NodeId>) -> Step<()> {
    let running = running(member)?;
    let me = running.identity.node_id;
    let mut metrics = running.raft.metrics();
    let candidates = {
        let metrics = metrics.borrow_and_update();
        if metrics.state != ServerState::Leader {
            return Err(not_leader(&metrics));
        }
        let all = candidates(&metrics);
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
            "there is no other voter to hand leadership to".to_owned(),
        ));
    }
    let mut term = 0;
    for candidate in candidates {
        info!(to = candidate, "handing leadership over");
        term = give_away(member, running, candidate).await?;
        if is_over_within(TRANSFER_TIMEOUT, running, &mut metrics, term).await? {
            return Ok(());
        }
        warn!(to = candidate, "leadership was not taken over in time");
    }
    // openraft cannot take a transfer back, and `elect` does nothing on a leader. But this member sends no
    // more heartbeats, so the others elect.
    if is_over_within(STEP_TIMEOUT, running, &mut metrics, term).await? {
        return Ok(());
    }
    Err(MembershipError::Timeout("nobody took leadership over".to_owned()))
}

/// Stops serving clients and asks `to` to lead. Returns the term in which this member led.
async fn give_away(member: &Member, running: &Running, to: NodeId) -> Step<u64> {
    // Serving stops first, so that two leaders never answer clients at the same time. Raft may be in a later
    // term than its metrics say: the lease ends for all terms until it is known which one was given away.
    member.lease.give_away(u64::MAX);
    member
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
        // This member does not lead in its present term but may still win it, and that term was
        // not given away.
        if leads {
            vote.term
        } else {
            vote.term.saturating_sub(1)
        }
    });
    let term = led.await.map_err(stopping)?;
    member.lease.give_away(term);
    Ok(term)
}

/// Whether [`is_over`] resolves in time. An error when too few members answer to elect a new leader.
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
            "nobody took leadership over: too few members answer".to_owned(),
        )),
    }
}

/// Resolves when this member and those that answer it have been no quorum for [`ALONE_TIMEOUT`].
async fn is_alone(running: &Running) {
    let mut since = None;
    loop {
        let now = Instant::now();
        if reaches_quorum(running) {
            since = None;
        } else if now.duration_since(*since.get_or_insert(now)) >= ALONE_TIMEOUT {
            return;
        }
        sleep(ALONE_LOOK_INTERVAL).await;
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

pub(crate) async fn stop(member: &Arc<Member>) {
    if let Some(running) = member.running() {
        let leads = running.raft.metrics().borrow_watched().state == ServerState::Leader
            && !is_cache(running.identity.group_id);
        let patience = Duration::from_millis(4 * timers(member.options.timing).election_max);
        let deadline = Instant::now() + patience;
        if leads && let Ok(Err(error)) = timeout_at(deadline, transfer(member, None)).await {
            warn!(%error, "leadership was not handed over");
        }
        member.stop.cancel();
        if let Err(error) = running.raft.shutdown().await {
            warn!(%error, "Raft did not end in order");
        }
        if stored(&running.wal, Wal::flush_then).await.is_ok()
            && let Err(error) = member.data.mark(member.options.durability, true)
        {
            warn!(%error, "boot.json was not written: if the machine restarts, a member with relaxed durability joins anew");
        }
    }
    member.stop.cancel();
    member.tasks.close();
    if timeout(STOP_TIMEOUT, member.tasks.wait()).await.is_err() {
        warn!("some tasks did not end in time; they end with the process");
    }
}
