//! What the operator reports about a group.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::backup::{BackupTrial, RecoverablePeriod};
use crate::admin::Role;
use crate::membership::Initialization;

/// The group's state as the operator last observed it. The operator can rebuild every field by observing the group,
/// except `initialization`, which it therefore also stores in a Secret.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupStatus {
    /// Generation of the spec that this status describes; -1 until the operator has seen the resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The newest generation of the spec that has reached every member and edge cache.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reconciled_generation: Option<i64>,
    /// The group's conditions. `Ready` summarizes the others. `Reconciling` and `Stalled` follow kstatus.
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
    /// Ready members out of the desired number, such as `2/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub members_ready: Option<String>,
    /// The label selector of the pods, as text: for `kubectl scale` and autoscalers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub selector: Option<String>,
    /// The current leader; unset while there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<LeaderRef>,
    /// The pod that the Service routes to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub route: Option<String>,
    /// The virtual IPs on the leader's node; empty while there is no leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(max = 64)))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub addresses: Vec<String>,
    /// The members, sorted by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub members: Vec<MemberReport>,
    /// The edge caches, one entry per site. An AdcHub has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub caches: Vec<CacheReport>,
    /// Records that the group was bootstrapped, or is about to be. A group is bootstrapped only once.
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
    /// After a `QuorateRestore`: what the names of the members' volume claims begin with, instead of `data`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub volume_claim_prefix: Option<String>,
    /// The current step of a rolling update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade_step: Option<UpgradeStep>,
    /// The newest test restore of a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_trial: Option<BackupTrial>,
}

/// The group's state as the operator last observed it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ResourceStatus {
    /// The conditions and the members.
    #[serde(flatten)]
    pub group: GroupStatus,
    /// The URLs at which clients reach the group, the most widely reachable first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub endpoints: Vec<ClientEndpoint>,
    /// The newest version of the group's configuration whose sources were imported, and that every edge cache has run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reconciled_config_version: Option<i64>,
    /// The recoverable period and the lag of continuous backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continuous_backup: Option<RecoverablePeriod>,
    /// What the group began from: empty, or which backup and moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<crate::verdict::GroupOrigin>,
}

impl From<GroupStatus> for ResourceStatus {
    fn from(group: GroupStatus) -> Self {
        Self {
            group,
            ..Self::default()
        }
    }
}

/// A URL at which clients reach a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientEndpoint {
    /// How the URL leads to the group: `VirtualIP`, `LoadBalancer` or `Service`. Later versions may add others.
    #[schemars(length(max = 32))]
    pub via: String,
    /// The URL. That of a hub has the keyprint of its certificate.
    #[schemars(length(max = 512))]
    pub url: String,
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
    /// Raft node id of the member; unset before it has joined. A member that lost its disk gets a new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<i64>,
    /// Raft role of the member. `Leader`: orders commands and serves clients. `Follower`: replicates the log and votes.
    /// `Learner`: replicates the log but does not vote yet. `Candidate`: requests votes. Unset while the member is
    /// unreachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<MemberRole>,
    /// The node on which the member's pod runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub node: Option<String>,
    /// Whether the member has joined and caught up.
    #[serde(default)]
    pub ready: bool,
    /// The member's liveness as the leader sees it: `joining`, `up`, `leaving`, `suspected` (its heartbeats are
    /// overdue) or `down` (no heartbeat for 5 seconds or more). Later versions may add others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub state: Option<String>,
    /// Replication lag in log entries, rounded up to a power of two; unset for a lag of up to 1000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<i64>,
    /// The version that the member runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub version: Option<String>,
    /// A fault of the member that needs an administrator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub alarm: Option<String>,
}

/// The edge caches at one site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CacheReport {
    /// Name of the site, as in `spec.caches`.
    #[schemars(length(min = 1, max = 20))]
    pub name: String,
    /// Desired number of edge caches at the site.
    pub replicas: i32,
    /// Number of edge caches that are ready.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Bytes that the site's caches have yet to fetch in total, rounded up to a power of two; unset if none are
    /// reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks_bytes: Option<i64>,
}

/// The role of a member in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MemberRole {
    /// Orders the group's commands and serves clients.
    Leader,
    /// Replicates the log and votes.
    Follower,
    /// Replicates the log but does not vote yet.
    Learner,
    /// Requests votes in an election.
    Candidate,
}

impl From<Role> for MemberRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Leader => Self::Leader,
            Role::Follower => Self::Follower,
            // Only edge caches report the role `Cache`, never members. It is listed here only to make the match
            // exhaustive.
            Role::Learner | Role::Cache => Self::Learner,
            Role::Candidate => Self::Candidate,
        }
    }
}

/// The bootstrap marker, which records that the group exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InitializationStatus {
    /// Bootstrap progress. `Asked`: bootstrap was requested from a member, or is about to be; the outcome is unknown.
    /// `Done`: the group exists.
    pub state: InitializationState,
    /// The group's UUID.
    #[schemars(length(min = 1, max = 64))]
    pub group_id: String,
    /// The member chosen to bootstrap the group; unset once the group is known to exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub member: Option<String>,
}

/// Bootstrap progress of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum InitializationState {
    /// Bootstrap was requested from a member, or is about to be; the outcome is unknown.
    Asked,
    /// The group exists.
    Done,
}

impl InitializationStatus {
    /// Converts the bootstrap marker to its status field; `None` before bootstrap was requested.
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

    /// Converts the status field to the bootstrap marker. `Asked` without a member, which the operator never writes, is
    /// treated as `Done`, so that the group cannot be bootstrapped twice.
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

/// The current step of a rolling update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeStep {
    /// The pod that the operator is replacing or waiting for.
    #[schemars(length(min = 1, max = 253))]
    pub pod: String,
    /// What the operator is doing or waiting for.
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
