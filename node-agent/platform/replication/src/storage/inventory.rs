//! What a member's disk holds, as members tell each other for a repair. They exchange it as JSON.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use wal::{Outline, Position};

use crate::contract::group::NodeId;
use crate::storage::codec;
use crate::storage::types::{MemberNode, Membership, StoredMembership};

/// The intact parts of one member's disk. The default describes an empty disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Inventory {
    pub(crate) name: String,
    /// The node id under which the disk has voted and acknowledged entries. `None` if it does not speak for one.
    pub(crate) node: Option<NodeId>,
    /// Whether the member leads, or follows a leader.
    pub(crate) has_leader: bool,
    pub(crate) log: Outline,
    /// Whether the log's end is unknown only because the machine went down with relaxed durability.
    pub(crate) is_unsynced: bool,
    /// The last entry of the snapshot.
    pub(crate) snapshot: Option<Position>,
    /// The newest membership on the disk.
    pub(crate) roster: Roster,
}

/// A membership, and the log entry that introduced it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster {
    pub(crate) at: Option<Position>,
    /// One set, or two during a change of the voters.
    pub(crate) voters: Vec<BTreeSet<NodeId>>,
    pub(crate) nodes: Vec<(NodeId, MemberNode)>,
}

impl Inventory {
    /// Whether the disk still says what its node id has acknowledged, and in which term it has voted.
    pub(crate) const fn knows_promises(&self) -> bool {
        self.node.is_some() && self.log.is_end_known && self.log.is_term_known
    }
}

impl Roster {
    pub(crate) fn new(at: Option<Position>, membership: &Membership) -> Self {
        Self {
            at,
            voters: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
        }
    }

    pub(crate) fn of(stored: &StoredMembership) -> Self {
        Self::new(stored.log_id().as_ref().map(codec::position), stored.membership())
    }

    /// Replaces this roster if `other` is newer.
    pub(crate) fn update(&mut self, other: &Self) {
        if other.at > self.at {
            self.clone_from(other);
        }
    }

    pub(crate) fn voting_nodes(&self) -> impl Iterator<Item = &(NodeId, MemberNode)> {
        let votes = |id: &NodeId| self.voters.iter().any(|voters| voters.contains(id));
        self.nodes.iter().filter(move |(id, _)| votes(id))
    }

    /// Whether the selected members are a majority of any set of voters.
    pub(crate) fn has_majority(&self, is_selected: impl Fn(NodeId) -> bool) -> bool {
        let mut sets = self.voters.iter();
        sets.any(|voters| 2 * voters.iter().filter(|id| is_selected(**id)).count() > voters.len())
    }
}
