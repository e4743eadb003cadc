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
pub(crate) struct Founding {
    pub(crate) group_id: Uuid,
    pub(crate) founders: Vec<Founder>,
}

/// One of the initial voters of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Founder {
    pub(crate) node_id: NodeId,
    pub(crate) name: String,
    pub(crate) peer_address: String,
    pub(crate) admin_address: String,
}

impl Founding {
    /// The node id of the initial member with this name and address, if there is one.
    pub(crate) fn node_id(&self, own: &MemberNode) -> Option<NodeId> {
        let mut founders = self.founders.iter();
        let founder =
            founders.find(|founder| founder.name == own.name && founder.peer_address == own.peer_address);
        founder.map(|founder| founder.node_id)
    }

    /// The number of initial members.
    pub(crate) fn founders(&self) -> usize {
        self.founders.len()
    }

    /// Whether the initial members have distinct node ids that no later member can get.
    pub(crate) fn is_sound(&self) -> bool {
        let ids = self.founders.iter().map(|founder| founder.node_id);
        self.founders.len() <= Seeds::MAX && ids.eq(1..=self.founders.len() as u64)
    }

    pub(crate) fn voters(&self) -> BTreeMap<NodeId, MemberNode> {
        let founders = self.founders.iter().cloned().map(|founder| {
            let node = MemberNode {
                name: founder.name,
                peer_address: founder.peer_address,
                admin_address: founder.admin_address,
            };
            (founder.node_id, node)
        });
        founders.collect()
    }
}
