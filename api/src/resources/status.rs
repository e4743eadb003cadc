//! What the operator reports about a group.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::backup::BackupTrial;
use crate::admin::Role;
use crate::membership::Initialization;

/// The group as the operator saw it last. All of it can be found out anew, except `initialization`, which is
/// also kept in a Secret.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupStatus {
    /// Generation of the specification that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// What holds for the group. `Ready` sums up the other conditions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// Number of pods that exist.
    #[serde(default)]
    pub replicas: i32,
    /// Number of members that have joined and caught up.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Members that are ready, of those that are wanted: `2/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub members_ready: Option<String>,
    /// The label selector of the pods, as text: for `kubectl scale` and autoscalers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub selector: Option<String>,
    /// The member that leads; none while there is no leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<LeaderRef>,
    /// The pod that the Service leads to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub route: Option<String>,
    /// Addresses that the leader's node has for clients; none while there is no leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(max = 64)))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub addresses: Vec<String>,
    /// The members, in the order of their names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub members: Vec<MemberReport>,
    /// The caches, an entry for each place; an AdcHub has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub caches: Vec<CacheReport>,
    /// The mark that the group was founded, or is about to be. A group is founded once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initialization: Option<InitializationStatus>,
    /// The version that all members run; while they differ, the oldest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub version: Option<String>,
    /// The image that members are meant to run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub image: Option<String>,
    /// What a running upgrade does right now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade_step: Option<UpgradeStep>,
    /// The newest test restore of a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_trial: Option<BackupTrial>,
}

/// The leader of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LeaderRef {
    /// Name of the leader and of its pod.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Raft term and node id of the leader, such as `7.12`. A later leader has a greater epoch.
    #[schemars(length(min = 1, max = 64))]
    pub epoch: String,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberReport {
    /// Name of the member and of its pod.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Raft node id of the member; none before it has joined. A member that lost its disk gets a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<i64>,
    /// Role of the member. `Leader`: orders commands and serves clients. `Follower`: holds a copy and votes.
    /// `Learner`: holds a copy and does not vote yet. `Candidate`: asks for votes. None while the member does
    /// not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<MemberRole>,
    /// The node on which the member's pod runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub node: Option<String>,
    /// Whether the member has joined and caught up.
    #[serde(default)]
    pub ready: bool,
    /// How the leader sees the member: `joining`, `up`, `leaving`, `suspected` (silent for longer than a living member should
    /// be) or `down` (silent for 5 seconds or longer). Later versions may add others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub state: Option<String>,
    /// Log entries by which the member is behind the leader, rounded up to a power of two; none up to 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<i64>,
    /// The version that the member runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub version: Option<String>,
    /// What is wrong with the member and needs a person, in a sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub alarm: Option<String>,
}

/// The caches at one place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CacheReport {
    /// Name of the place, as the specification has it.
    #[schemars(length(min = 1, max = 20))]
    pub name: String,
    /// Number of caches that are wanted there.
    pub replicas: i32,
    /// Number of caches that serve.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Bytes that they have yet to fetch, all together, rounded up to a power of two; none if members know of none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks_bytes: Option<i64>,
}

/// The role of a member in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MemberRole {
    /// Orders the group's commands and serves clients.
    Leader,
    /// Holds a copy and votes.
    Follower,
    /// Holds a copy and does not vote yet.
    Learner,
    /// Asks for votes.
    Candidate,
}

impl From<Role> for MemberRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Leader => Self::Leader,
            Role::Follower => Self::Follower,
            // No member of a cluster is a cache.
            Role::Learner | Role::Cache => Self::Learner,
            Role::Candidate => Self::Candidate,
        }
    }
}

/// The mark that a group was founded: [`Initialization`] as the status holds it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InitializationStatus {
    /// How far the founding is. `Asked`: a member was asked to found the group, or is about to be; whether it
    /// did is unknown. `Done`: the group exists.
    pub state: InitializationState,
    /// The group's UUID.
    #[schemars(length(min = 1, max = 64))]
    pub group_id: String,
    /// The member that was asked to found the group, until the group is known to exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub member: Option<String>,
}

/// How far the founding of a group is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum InitializationState {
    /// A member was asked, or is about to be; whether it did is unknown.
    Asked,
    /// The group exists.
    Done,
}

impl InitializationStatus {
    /// The mark as the status holds it; `None` before any member was asked.
    #[must_use]
    pub fn from_mark(mark: &Initialization) -> Option<Self> {
        match mark {
            Initialization::Never => None,
            Initialization::Asked { group_id, member } => Some(Self {
                state: InitializationState::Asked,
                group_id: group_id.clone(),
                member: Some(member.clone()),
            }),
            Initialization::Done { group_id } => Some(Self {
                state: InitializationState::Done,
                group_id: group_id.clone(),
                member: None,
            }),
        }
    }

    /// The mark itself. The operator never writes `Asked` without a member. It counts as `Done`, so that no
    /// member is asked again.
    #[must_use]
    pub fn to_mark(&self) -> Initialization {
        let group_id = self.group_id.clone();
        match (self.state, &self.member) {
            (InitializationState::Asked, Some(member)) => Initialization::Asked {
                group_id,
                member: member.clone(),
            },
            _ => Initialization::Done { group_id },
        }
    }
}

/// What a running upgrade does right now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeStep {
    /// The pod that is replaced or waited for.
    #[schemars(length(min = 1, max = 253))]
    pub pod: String,
    /// What is done or waited for, in a sentence.
    #[schemars(length(max = 1024))]
    pub reason: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_survive_the_status() {
        let marks = [
            Initialization::Asked {
                group_id: "g".to_owned(),
                member: "boot-0".to_owned(),
            },
            Initialization::Done {
                group_id: "g".to_owned(),
            },
        ];
        for mark in marks {
            assert_eq!(InitializationStatus::from_mark(&mark).unwrap().to_mark(), mark);
        }
        assert_eq!(InitializationStatus::from_mark(&Initialization::Never), None);
    }
}
