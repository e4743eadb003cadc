//! The types that openraft is parameterised with. One configuration serves every service, because entries are
//! opaque bytes here and typed only at `Replica<S>`.

use std::any::Any;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::contract::group::NodeId;
use crate::platform::AsyncRuntime;

openraft::declare_raft_types!(
    /// Quorate's Raft: entries are bytes, and leaders of the same term are ordered by node id.
    pub(crate) TypeConfig:
        D = Proposal,
        R = Reply,
        NodeId = NodeId,
        Node = MemberNode,
        AsyncRuntime = AsyncRuntime,
);

pub(crate) type LeaderId = openraft::alias::LeaderIdOf<TypeConfig>;
pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(crate) type EntryPayload = openraft::EntryPayload<Proposal, Membership>;
pub(crate) type Membership = openraft::Membership<NodeId, MemberNode>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// A member's name and addresses, as the group's membership records them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberNode {
    pub(crate) name: String,
    /// `host:port` at which peers reach the member.
    pub(crate) peer_address: String,
    /// `host:port` of its admin port.
    pub(crate) admin_address: String,
}

/// An encoded command entry. The log, the network and `apply` share the same buffer.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proposal {
    payload: Bytes,
}

impl Proposal {
    /// Wraps an encoded payload of the command kind.
    pub(crate) fn from_payload(payload: Bytes) -> Self {
        Self { payload }
    }

    pub(crate) fn payload(&self) -> &Bytes {
        &self.payload
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} bytes)", self.payload.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The service's outcome of a command, handed from `apply` to the proposer on the same member
/// without being encoded.
pub(crate) struct Reply(pub(crate) Option<Box<dyn Any + Send + Sync>>);

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() {
            "Reply(outcome)"
        } else {
            "Reply(none)"
        })
    }
}

/// Whether the members that count are a majority of the voters; during a change, of both the old and the new voters.
pub(crate) fn is_quorum(members: &StoredMembership, counts: impl Fn(&NodeId) -> bool) -> bool {
    let sets = members.membership().get_joint_config();
    !sets.is_empty()
        && sets
            .iter()
            .all(|voters| 2 * voters.iter().filter(|id| counts(id)).count() > voters.len())
}

/// The greatest value that a majority of the voters reaches. During a membership change, this must hold for both the old
/// and the new voters.
pub(crate) fn quorum_value<T: Ord>(
    voter_sets: &[BTreeSet<NodeId>],
    of: impl Fn(NodeId) -> Option<T>,
) -> Option<T> {
    let majority = |voters: &BTreeSet<NodeId>| {
        let mut values: Vec<Option<T>> = voters.iter().map(|voter| of(*voter)).collect();
        values.sort_unstable();
        values.into_iter().nth_back(voters.len() / 2)?
    };
    voter_sets.iter().map(majority).min()?
}

/// Whole milliseconds, as files and messages hold them.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
