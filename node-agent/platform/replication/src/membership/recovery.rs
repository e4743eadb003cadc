//! Disaster recovery: one surviving member of a group that has lost its quorum becomes a new group with its data.
//!
//! 1. [`recover`] stores a [`RecoveryStep`] and fails the member.
//! 2. The next start runs that step before Raft (`disk.rs`). The member applies its whole log and becomes the only
//!    voter of a new group. Members with empty disks then join it as usual.
//! 3. When a member of the old group calls a member of the new one, the error names the new group. The caller exits,
//!    joins the new group at its next start, and sets its data aside.
//!
//! A member in quarantine needs no restart for step 2, and also salvages the entries of the others (`repair.rs`).
//!
//! The new group's UUID encodes which members it replaces, so no member needs a list of former groups. It is a version
//! 7 UUID (RFC 9562 §5.7) in the old group's lineage, whose timestamp in microseconds is the new group's first log
//! index. Node ids are log indexes, so those of all earlier groups are below that timestamp and all later ones above.

pub(crate) mod disk;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};
use tracing::warn;
use uuid::Uuid;

use crate::contract::errors::MembershipError;
use crate::contract::group::{LogEnd, NodeId};
use crate::contract::lineage::replaces;
use crate::edge::identity::is_cache;
use crate::member::Member;
use crate::member::status::status;
use crate::raft::running::Running;
use crate::storage::data_dir::RecoveryStep;
use crate::transport::dial::Lane;
use crate::transport::peers::GROUP;
use crate::transport::proto;

/// How long a member waits for its peers to report their group. A starting member serves no clients meanwhile. It
/// outlasts one lost ARP request or SYN, which Linux sends again after 1 s.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between two checks of whether disaster recovery has replaced this member's group.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

pub(crate) fn log_end(member: &Member) -> LogEnd {
    let last = member.running().and_then(|running| running.wal.last());
    let last = last.or_else(|| member.quarantined()?.prospect.lock().last);
    last.map_or_else(LogEnd::default, |last| LogEnd {
        term: last.term,
        leader: last.node,
        index: last.index,
    })
}

/// Fails this member of `group`, so that its next start makes it the only voter of a new group.
pub(crate) fn recover(member: &Member, group: Uuid) -> Result<(), MembershipError> {
    let refuse = |why: String| Err(MembershipError::Invalid(why));
    if let Some(remains) = member
        .quarantined()
        .filter(|kept| kept.identity.group_id == group)
    {
        *member.faults.alarm.lock() = None;
        remains.is_recovery_requested.store(true, Ordering::Relaxed);
        return Ok(());
    }
    let status = status(member);
    let Some(running) = member.running().filter(|_| !status.members.is_empty()) else {
        return refuse("this member holds no data: recover from a member that does".to_owned());
    };
    let identity = running.identity;
    if is_cache(identity.group_id) {
        return refuse("this is an edge cache: recover from a member of its group".to_owned());
    }
    if identity.group_id != group {
        return refuse(format!(
            "this member is in the group {}, not in {group}",
            identity.group_id
        ));
    }
    if status.leader.is_some() {
        return refuse("this member had a leader a moment ago: its group may still have a quorum".to_owned());
    }
    let pending = RecoveryStep::Recover { member: identity };
    if let Err(error) = member.data.set_pending(&pending) {
        return refuse(format!("cannot write recovery.json: {error}"));
    }
    // Clear the alarm, so that the failure of an earlier recovery is not mistaken for the outcome of this one.
    *member.faults.alarm.lock() = None;
    end(
        member,
        format!("it restarts as a new group with the data of the group {group}"),
    );
    Ok(())
}

/// Asks all peers for their groups. If one of those has replaced this member's group, fails the member and returns
/// true.
pub(crate) async fn end_if_replaced(member: &Member) -> bool {
    let Some(running) = member.running() else {
        return false;
    };
    let Ok(Some(successor)) = timeout(PROBE_TIMEOUT, find_successor(running)).await else {
        return false;
    };
    let identity = running.identity;
    // If the file cannot be written, the member still exits, and detects the replacement again at its next start.
    if let Err(error) = member
        .data
        .set_pending(&RecoveryStep::SetAside { member: identity })
    {
        warn!(
            %error,
            "cannot write recovery.json, which tells the next start to set aside the data of the replaced group; \
             check that the data directory is writable"
        );
    }
    let reason = format!(
        "disaster recovery has replaced its group {} by the group {successor}",
        identity.group_id
    );
    end(member, reason);
    true
}

/// Keeps checking whether disaster recovery has replaced this member's group. It asks the peers whenever this member
/// has no leader, or leads and cannot reach a peer. That is enough: the recovered member rejects calls from the old
/// group, so the old group either has no leader or has one that cannot reach that member.
pub(crate) async fn end_when_replaced(member: &Arc<Member>) {
    let probing = async {
        loop {
            sleep(PROBE_PAUSE).await;
            let status = status(member);
            let misses_peers =
                status.leader.is_none() || status.members.iter().any(|peer| peer.away.is_some());
            if misses_peers && end_if_replaced(member).await {
                return;
            }
        }
    };
    member.stop.run_until_cancelled(probing).await;
}

/// Asks the peers for the group that disaster recovery has created in place of this member's group. `None` if no peer
/// is in such a group.
async fn find_successor(running: &Running) -> Option<Uuid> {
    let own = running.identity;
    let peers = running.raft.with_raft_state(move |state| {
        let nodes = state.membership_state.effective().membership().nodes();
        let others = nodes.filter(|(id, _)| **id != own.node_id);
        others
            .map(|(id, node)| (*id, node.peer_address.clone()))
            .collect::<Vec<_>>()
    });
    let peers = peers.await.ok()?.into_iter();
    let mut groups: FuturesUnordered<_> = peers
        .map(|(id, address)| other_group(running, id, address))
        .collect();
    while let Some(group) = groups.next().await {
        if group.is_some_and(|group| replaces(group, own)) {
            return group;
        }
    }
    None
}

/// The group of the member at `address`, if it rejects an RPC because it is in another group.
async fn other_group(running: &Running, id: NodeId, address: String) -> Option<Uuid> {
    let mut client = running.peers.client_for_hello(id, &address, Lane::Bulk).ok()?;
    let refusal = client.hello(proto::Empty {}).await.err()?;
    refusal.metadata().get(GROUP)?.to_str().ok()?.parse().ok()
}

fn end(member: &Member, reason: String) {
    member.leader.lease.revoke(u64::MAX);
    member.faults.failure.send_replace(Some(reason));
}
