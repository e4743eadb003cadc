//! The initial voters of a new group, which every seed stores before the group exists.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::contract::group::NodeId;
use crate::contract::options::Seeds;
use crate::storage::types::MemberNode;

/// The log index of the initial snapshot in a group that seeds bootstrap. The initial members have node ids up to this
/// value; each later member gets the index of a later entry.
pub(crate) const FIRST_INDEX: u64 = Seeds::MAX as u64;

/// The UUID and initial voters of a new group. Every seed stores this in `founding.json` before the group exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BootstrapPlan {
    pub(crate) group_id: Uuid,
    #[serde(rename = "founders")]
    pub(crate) members: Vec<InitialMember>,
}

/// One of the initial voters of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct InitialMember {
    pub(crate) node_id: NodeId,
    pub(crate) name: String,
    pub(crate) peer_address: String,
    pub(crate) admin_address: String,
}

impl BootstrapPlan {
    /// The node id of the initial member with this name and address, if there is one.
    pub(crate) fn node_id(&self, own: &MemberNode) -> Option<NodeId> {
        let mut members = self.members.iter();
        let initial =
            members.find(|initial| initial.name == own.name && initial.peer_address == own.peer_address);
        initial.map(|initial| initial.node_id)
    }

    /// The number of initial members.
    pub(crate) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Whether the initial members have distinct node ids that no later member can get.
    pub(crate) fn is_sound(&self) -> bool {
        let follows = |pair: &[InitialMember]| pair[0].node_id.checked_add(1) == Some(pair[1].node_id);
        self.members.len() <= Seeds::MAX && self.members.windows(2).all(follows)
    }

    /// Whether the group is restored from a backup, whose last index its node ids follow.
    pub(crate) fn is_restored(&self) -> bool {
        self.members.first().is_some_and(|first| first.node_id > 1)
    }

    pub(crate) fn voters(&self) -> BTreeMap<NodeId, MemberNode> {
        let members = self.members.iter().cloned().map(|initial| {
            let node = MemberNode {
                name: initial.name,
                peer_address: initial.peer_address,
                admin_address: initial.admin_address,
            };
            (initial.node_id, node)
        });
        members.collect()
    }
}
