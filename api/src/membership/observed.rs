//! The planner's inputs: the desired members and the observed state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::admin::{Identity, MemberStatus};

/// A member that the group should have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedMember {
    /// The member's name, unique in the group and stable across restarts.
    pub name: String,
    /// `host:port` of the member's peer port.
    pub peer_address: String,
    /// `host:port` of the member's admin port.
    pub admin_address: String,
}

/// The bootstrap marker: a durable record of whether the group exists, which the driver stores outside the members'
/// disks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Initialization {
    /// Bootstrap has never been requested.
    #[default]
    Never,
    /// Bootstrap was requested from this member, or is about to be; the outcome is unknown. The request may be retried
    /// only on this member and with the same UUID.
    Asked {
        /// The group's UUID.
        group_id: String,
        /// The member's name.
        member: String,
    },
    /// The group exists.
    Done {
        /// The group's UUID.
        group_id: String,
    },
}

/// An identity that the leader allocated for a new member and that the driver has not sent yet. Kept in memory only.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// The new member's name.
    pub member: String,
    /// The identity that the member will get.
    pub identity: Identity,
}

/// The state that a driver observed in one iteration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed {
    /// The bootstrap marker, which says whether the group exists.
    pub initialization: Initialization,
    /// Status of every member that runs or should run, wanted or not, by name; `None` if it is unreachable. All
    /// statuses must have been requested after the previous step finished.
    pub answers: BTreeMap<String, Option<MemberStatus>>,
    /// The identity that the leader allocated in the last [`super::Step::AddLearner`]. Cleared when
    /// [`super::Step::Join`] sends it to the new member.
    pub offer: Option<Offer>,
}
