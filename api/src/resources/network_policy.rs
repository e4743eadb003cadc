//! Which pods and networks may connect to a group.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::pods::PodPart;

/// The NetworkPolicy of the members and of each edge cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkPolicySpec {
    /// Whether the operator creates NetworkPolicies. If false, it deletes those that it created, and only yours apply.
    /// Default: true.
    #[serde(default = "enabled")]
    pub enabled: bool,
    /// Sources that may reach the client ports, at most 32: each is a `NetworkPolicyPeer` of Kubernetes. An empty list
    /// admits only the group's own pods. Default: all sources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub clients_from: Option<Vec<PodPart>>,
    /// Sources that may reach the admin port, which serves the metrics, in the format of `clientsFrom`. The operator
    /// and backup pods are always admitted. Default: all sources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub admin_from: Option<Vec<PodPart>>,
}

const fn enabled() -> bool {
    true
}
