//! Disaster recovery: one surviving member of a group that has lost its quorum becomes a new group with its data.
//!
//! 1. [`recover`] stores a [`Pending`] step and ends the member.
//! 2. The next start takes the step before Raft runs (`disk.rs`). The member applies its whole log and becomes the only
//!    voter of a new group. Members with empty disks join it as they join any group.
//! 3. A member of the old group that calls a member of the new one is refused, and the refusal names the new group.
//!    The caller ends, sets its data aside at its next start, and joins with an empty disk.
//!
//! The new group's UUID says which members it replaces, so no member has to keep a list of former groups. It is a
//! version 7 UUID (RFC 9562 §5.7) of the old group's lineage, whose timestamp, in microseconds, is the log index at
//! which the new group begins. Node ids are log indexes: those of all earlier groups are below it, all later ones above.

mod disk;

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tracing::warn;
use uuid::{Builder, Uuid, Version};

use crate::identity::Identity;
use crate::line::is_cache;
use crate::member::{Member, Running};
use crate::raft::peers::{GROUP, Lane};
use crate::raft::proto;
use crate::status::status;
use crate::{MembershipError, NodeId, same_lineage, successor_id};
pub use disk::{RECOVERY_FAILED, SET_ASIDE_DIR};
pub(crate) use disk::{set_aside, take_pending_step};

/// How long a member waits for its peers to say which group they are in. A member that starts serves nobody meanwhile.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two probes of a member that has no leader, or of a leader that cannot reach a member.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// The last entry of a member's log. Of two members of one group, the one with the greater value has the newer log
/// (Raft paper, §5.4.1).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// Raft term of the leader that wrote the entry.
    pub term: u64,
    /// Node id of that leader.
    pub leader: NodeId,
    /// The entry's index; 0 for an empty log.
    pub index: u64,
}

/// The content of `recovery.json`: a step that needs Raft stopped, so that the next start takes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "camelCase")]
pub(crate) enum Pending {
    /// The member with this identity becomes a new group.
    Recover { member: Identity },
    /// A recovered group has replaced the group of the member with this identity.
    SetAside { member: Identity },
}

/// Whether `group` was recovered from the group of `member`, or from a successor of that group.
#[must_use]
pub fn replaces(group: Uuid, member: Identity) -> bool {
    let start_ms = group.as_u64_pair().0 >> 16;
    group.get_version() == Some(Version::SortRand)
        && group != member.group_id
        && same_lineage(group, member.group_id)
        && member.node_id < start_ms * 1000
}

/// The UUID of a group that is recovered from `predecessor` and begins at the log index `start_ms * 1000`.
fn recovered_id(predecessor: Uuid, start_ms: u64) -> Uuid {
    let [_, _, _, _, _, _, random @ ..] = successor_id(predecessor).into_bytes();
    Builder::from_unix_timestamp_millis(start_ms, &random).into_uuid()
}

pub(crate) fn log_end(member: &Member) -> LogEnd {
    let last = member.running().and_then(|running| running.wal.last());
    last.map_or_else(LogEnd::default, |last| LogEnd {
        term: last.term,
        leader: last.node,
        index: last.index,
    })
}

/// Ends this member of `group`, so that its next start makes it the only voter of a new group.
pub(crate) fn recover(member: &Member, group: Uuid) -> Result<(), MembershipError> {
    let refuse = |why: String| Err(MembershipError::Invalid(why));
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
    let pending = Pending::Recover { member: identity };
    if let Err(error) = member.data.set_pending(&pending) {
        return refuse(format!("cannot write recovery.json: {error}"));
    }
    // The alarm of an earlier attempt would be taken for the outcome of this one.
    *member.alarm.lock().unwrap_or_else(PoisonError::into_inner) = None;
    end(
        member,
        format!("it becomes a new group with the data of the group {group}"),
    );
    Ok(())
}

/// Asks all peers for their groups. If one of those has replaced this member's group, ends the member and returns true.
pub(crate) async fn end_if_replaced(member: &Member) -> bool {
    let Some(running) = member.running() else {
        return false;
    };
    let Ok(Some(successor)) = timeout(PROBE_TIMEOUT, find_successor(running)).await else {
        return false;
    };
    let identity = running.identity;
    // Without the note the member still ends, and learns the same at its next start.
    if let Err(error) = member.data.set_pending(&Pending::SetAside { member: identity }) {
        warn!(%error, "cannot write recovery.json");
    }
    let reason = format!(
        "disaster recovery has replaced its group {} by the group {successor}",
        identity.group_id
    );
    end(member, reason);
    true
}

/// Probes the peers whenever this member has no leader, or leads and cannot reach one of them. Members of a replaced
/// group are always in one of these states, or follow a leader that is: the survivor refuses their calls.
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

/// The group that has replaced this member's, if a peer is in one.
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

/// The group of the member at `address`, if it refuses a call because it is in another one.
async fn other_group(running: &Running, id: NodeId, address: String) -> Option<Uuid> {
    let mut client = running.peers.client(id, &address, Lane::Bulk).ok()?;
    let refusal = client.hello(proto::Empty {}).await.err()?;
    refusal.metadata().get(GROUP)?.to_str().ok()?.parse().ok()
}

fn end(member: &Member, reason: String) {
    member.lease.give_away(u64::MAX);
    member.failure.send_replace(Some(reason));
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn recovered_group_replaces_all_earlier_groups_of_its_lineage_and_no_others() {
        let member = |group_id, node_id| Identity { group_id, node_id };
        let first = Uuid::new_v4();
        let second = recovered_id(first, NOW_MS);
        let third = recovered_id(second, NOW_MS + 1);
        let (of_first, of_second) = (member(first, 3), member(second, NOW_MS * 1000 + 1));
        assert!(replaces(second, of_first) && replaces(third, of_first) && replaces(third, of_second));
        assert!(!replaces(second, of_second) && !replaces(first, of_second));
        assert!(!replaces(second, member(third, NOW_MS * 1000 + 1001)));
        assert!(!replaces(second, member(Uuid::new_v4(), 3)));
        // A test restore of a backup must not end the group that the backup came from.
        let restored = successor_id(third);
        assert!(!replaces(restored, of_first) && !replaces(restored, of_second));
        assert!(!replaces(third, member(restored, NOW_MS * 1000 + 5000)));
    }

    #[test]
    fn stored_text() {
        let member = Identity {
            group_id: Uuid::from_u128(7),
            node_id: 3,
        };
        let identity = r#"{"groupId":"00000000-0000-0000-0000-000000000007","nodeId":3}"#;
        for (pending, step) in [
            (Pending::Recover { member }, "recover"),
            (Pending::SetAside { member }, "setAside"),
        ] {
            let text = format!(r#"{{"step":"{step}","member":{identity}}}"#);
            assert_eq!(serde_json::to_string(&pending).unwrap(), text);
        }
    }
}
