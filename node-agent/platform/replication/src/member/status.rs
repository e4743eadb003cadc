//! Builds [`NodeStatus`]: a member's own view of itself and its group.

use std::collections::BTreeSet;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;

use crate::contract::group::{MemberInfo, NodeId, NodeStatus, Role, Succession};
use crate::edge::identity::{as_cache, is_cache};
use crate::member::Member;
use crate::storage::space::no_space_to_join;
use crate::storage::types::{LogId, TypeConfig};
use crate::transport::peers::Peers;
use crate::transport::tls::Certificates;

type Metrics = openraft::RaftMetrics<TypeConfig>;

pub(crate) fn status(member: &Member) -> NodeStatus {
    let alarm = alarm(member);
    let peer_certificates = member.certificates.as_ref().map(Certificates::digest);
    let Some(running) = member.running() else {
        return NodeStatus {
            group_id: member.quarantined().map(|remains| remains.identity.group_id),
            alarm: no_space_to_join(&member.platform, member.data.path()).or(alarm),
            peer_certificates,
            ..NodeStatus::default()
        };
    };
    let metrics = running.raft.metrics();
    let metrics = metrics.borrow_watched();
    let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
    // Raft itself names the old leader until there is a new one.
    let patience = running.delays.contact_timeout();
    let leader = metrics.current_leader.filter(|leader| {
        let silence = if *leader == metrics.id {
            running.delays.unheard_for(&metrics)
        } else {
            running.since_leader_contact()
        };
        silence < patience
    });
    let applied_index = index(metrics.last_applied);
    let commit_index = index(metrics.local_committed);
    let membership = metrics.membership_config.membership();
    let own_id = running.identity.node_id;
    if metrics.state == ServerState::Leader {
        running.confirm_log();
    }
    // After a restart, Raft still names the leader of the previous run. That alone does not count as having a leader,
    // because the disk may have been rolled back since.
    let has_leader =
        leader.is_some() && *running.is_log_confirmed.borrow() && membership.get_node(&own_id).is_some();
    let ready = member.readiness.look(has_leader, applied_index, commit_index);
    let alarm = alarm.or(member.rebuilding_alarm(ready));
    let status = NodeStatus {
        group_id: Some(running.identity.group_id),
        node_id: Some(running.identity.node_id),
        role: role(metrics.state),
        term: metrics.current_term,
        promise: running.delays.promise(),
        commit_index,
        applied_index,
        first_log_index: running.wal.first_index().unwrap_or(0),
        last_log_index: running.wal.last().map_or(0, |last| last.index),
        snapshot_index: index(metrics.snapshot),
        leader,
        serving: member.leader.lease.is_valid(),
        ready,
        cut_off: leader.is_none()
            && running.since_leader_contact() >= patience
            && applied_index >= commit_index
            && membership.voter_ids().any(|voter| voter == own_id),
        members: members(&metrics, &running.peers),
        alarm: running.space.alarm().or(alarm),
        peer_certificates,
        succession: succession(member, &metrics),
    };
    if is_cache(running.identity.group_id) {
        return as_cache(status);
    }
    status
}

/// The member's alarms, except those about disk space.
fn alarm(member: &Member) -> Option<String> {
    let own = member.faults.alarm.lock().clone();
    let own = own
        .into_iter()
        .chain(member.quarantine_alarm())
        .reduce(|own, more| format!("{own}; {more}"));
    let own = own.or_else(|| member.certificates.as_ref()?.alarm());
    let group = member.running().map(|running| running.identity.group_id);
    match (
        own,
        member
            .bootstrap
            .get()
            .and_then(|bootstrap| bootstrap.alarm(group)),
    ) {
        (Some(own), Some(of_group)) => Some(format!("{own}; {of_group}")),
        (own, of_group) => own.or(of_group),
    }
}

const fn role(state: ServerState) -> Role {
    match state {
        ServerState::Leader => Role::Leader,
        ServerState::Candidate => Role::Candidate,
        ServerState::Follower => Role::Follower,
        ServerState::Learner | ServerState::Shutdown => Role::Learner,
    }
}

fn succession(member: &Member, metrics: &Metrics) -> Option<Succession> {
    let succession = member.leader_history().of(metrics.current_term);
    succession.filter(|_| metrics.state == ServerState::Leader)
}

fn members(metrics: &Metrics, peers: &Peers) -> Vec<MemberInfo> {
    let membership = metrics.membership_config.membership();
    let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
    let matched = |id: &NodeId| {
        let replication = metrics.replication.as_ref()?;
        replication
            .get(id)
            .map(|matched| matched.as_ref().map_or(0, |matched| matched.index))
    };
    membership
        .nodes()
        .map(|(id, node)| MemberInfo {
            id: *id,
            name: node.name.clone(),
            peer_address: node.peer_address.clone(),
            admin_address: node.admin_address.clone(),
            voter: voters.contains(id),
            matched_index: matched(id),
            // Only the leader contacts the others continuously; a follower's information is stale.
            away: peers.away(*id).filter(|_| metrics.state == ServerState::Leader),
        })
        .collect()
}
