//! The membership changes that a leader makes: add a learner, promote it, update a member's addresses, and remove a
//! member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{ChangeMembers, ServerState};
use tokio::time::timeout;
use tracing::info;

use crate::contract::errors::MembershipError;
use crate::contract::formats::FORMAT_FLOOR;
use crate::contract::group::{Identity, NodeId};
use crate::edge::identity::is_cache;
use crate::member::Member;
use crate::membership::step::{STEP_TIMEOUT, Step, committed, not_leader, running, take};
use crate::raft::running::Running;
use crate::storage::types::MemberNode;

/// How many log entries a learner may lack, of those that the leader had when the promotion was requested.
const PROMOTE_LAG_MAX: u64 = 50;

pub(crate) async fn add_learner(member: &Arc<Member>, node: MemberNode) -> Step<Identity> {
    take(member, |member| async move { admit(&member, node).await }).await
}

pub(crate) async fn admit(member: &Member, node: MemberNode) -> Step<Identity> {
    let running = running(member)?;
    if is_cache(running.identity.group_id) {
        return Err(MembershipError::Invalid(
            "this is an edge cache, which cannot admit members: send the request to a member of its group"
                .to_owned(),
        ));
    }
    // The index of a committed entry is never reused, so it can serve as the node id.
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
    // Catching up is slow and changes nothing, so it runs outside the lock that serialises changes.
    if catch_up(running(member)?, id).await? == Suffrage::Voter {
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
enum Suffrage {
    Learner,
    Voter,
}

/// Refuses a learner of an older version. It would count towards the quorum, but could not store the log.
fn expect_format(running: &Running, id: NodeId) -> Step<()> {
    running.peers.admit(id).map_err(MembershipError::Invalid)?;
    let needed = running.applied.format();
    match running.capabilities.format_of(id) {
        Some(stated) if (FORMAT_FLOOR..needed).contains(&stated) => Err(MembershipError::Invalid(format!(
            "node {id} reads log formats up to {stated}, but the group uses {needed}: upgrade it"
        ))),
        _ => Ok(()),
    }
}

/// Waits until a member's log is close to the leader's. Returns whether the member is a voter already.
async fn catch_up(running: &Running, id: NodeId) -> Step<Suffrage> {
    // RPCs to the learner failed before it had joined, so replication to it may be backing off.
    running
        .raft
        .trigger()
        .reset_backoff([id])
        .await
        .map_err(|_| MembershipError::Stopping)?;
    if recorded(running, id).await?.is_none() {
        return Err(MembershipError::Invalid(format!(
            "node {id} is not a member: add it as a learner first"
        )));
    }
    let mut metrics = running.raft.metrics();
    // The target is fixed, because under load a learner with a slow disk or link always lags by many entries.
    let target = metrics.borrow_watched().last_log_index.unwrap_or(0);
    let caught_up = async {
        loop {
            {
                let now = metrics.borrow_and_update();
                let membership = now.membership_config.membership();
                if membership.voter_ids().any(|voter| voter == id) {
                    return Ok(Suffrage::Voter);
                }
                let Some(replication) = &now.replication else {
                    return Err(not_leader(&now));
                };
                expect_format(running, id)?;
                let matched = replication
                    .get(&id)
                    .and_then(|id| id.as_ref())
                    .map_or(0, |id| id.index);
                if matched > 0 && matched + PROMOTE_LAG_MAX >= target {
                    return Ok(Suffrage::Learner);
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

/// A member's name and addresses. Only the leader returns `None`, because a follower may lack the member's log entry.
async fn recorded(running: &Running, id: NodeId) -> Step<Option<MemberNode>> {
    // The metrics lag slightly, and a learner is often promoted right after it was added. So query Raft's own state.
    let state = running.raft.with_raft_state(move |state| {
        let node = state.membership_state.effective().get_node(&id).cloned();
        (node, state.server_state == ServerState::Leader)
    });
    match state.await.map_err(|_| MembershipError::Stopping)? {
        (None, false) => Err(not_leader(&running.raft.metrics().borrow_watched())),
        (node, _) => Ok(node),
    }
}

pub(crate) async fn record(member: &Arc<Member>, id: NodeId, node: MemberNode) -> Step<()> {
    take(member, move |member| async move {
        let running = running(&member)?;
        match recorded(running, id).await? {
            None => return Err(MembershipError::Invalid(format!("node {id} is not a member"))),
            Some(recorded) if recorded == node => return Ok(()),
            Some(_) => {}
        }
        info!(
            node = id,
            name = node.name,
            address = node.peer_address,
            "updating a member's name or addresses"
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
            "node {id} is the leader: transfer leadership first, then remove it"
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
