//! Where pods may run.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::pods::PodPart;

/// On which nodes pods may run, and how they are spread. They prefer different zones, unless a constraint in
/// `topologySpreadConstraints` says otherwise.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Scheduling {
    /// Labels that a node must have to run the pods, at most 32.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32, "additionalProperties" = {"type": "string", "maxLength": 63}))]
    pub node_selector: BTreeMap<String, String>,
    /// Taints of nodes that the pods tolerate, at most 32.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub tolerations: Vec<Toleration>,
    /// How the pods are spread over nodes. `Required`: evenly; a pod waits until there is room on the right
    /// node. `Preferred`: evenly where there is room. Default: `Required`.
    #[serde(default)]
    pub spread: Spread,
    /// Name of the pods' PriorityClass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
    /// Name of the scheduler that finds nodes for the pods. Default: that of Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub scheduler_name: Option<String>,
    /// Which nodes and which other pods the pods prefer, need or avoid: an `Affinity` of Kubernetes, as in
    /// `pod.spec.affinity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<PodPart>,
    /// How the pods are spread over racks, rooms or zones, at most 8 constraints. One for
    /// `kubernetes.io/hostname` replaces `spread`; one for `topology.kubernetes.io/zone` replaces the usual
    /// preference for different zones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["topologyKey".into()]))]
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,
}

/// How pods are spread over the values of one node label.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopologySpreadConstraint {
    /// The node label whose values name the racks, rooms or zones.
    #[schemars(length(min = 1, max = 317))]
    pub topology_key: String,
    /// By how many pods two values of the label may differ, 1 to 7. Default: 1.
    #[serde(default = "default_max_skew")]
    #[schemars(range(min = 1, max = 7))]
    pub max_skew: i32,
    /// What happens to a pod that fits nowhere under this constraint. `DoNotSchedule`: it waits.
    /// `ScheduleAnyway`: it runs elsewhere. Default: `DoNotSchedule`.
    #[serde(default)]
    pub when_unsatisfiable: WhenUnsatisfiable,
}

/// What happens to a pod that fits nowhere under a constraint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum WhenUnsatisfiable {
    /// It waits.
    #[default]
    DoNotSchedule,
    /// It runs elsewhere.
    ScheduleAnyway,
}

const fn default_max_skew() -> i32 {
    1
}

/// How members are spread over nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Spread {
    /// Evenly: no node has two members more than another one; a pod waits for room on the right one.
    #[default]
    Required,
    /// Evenly where there is room, otherwise anywhere.
    Preferred,
}

/// A taint that the pods tolerate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.operator != 'Exists' || !has(self.value)")
        .message("`value` may not be set with operator 'Exists'"),
    validation = Rule::new("self.operator == 'Exists' || has(self.key)")
        .message("`key` must be set with operator 'Equal'"),
    validation = Rule::new("!has(self.tolerationSeconds) || (has(self.effect) && self.effect == 'NoExecute')")
        .message("`tolerationSeconds` may only be set with effect 'NoExecute'")
)]
pub struct Toleration {
    /// How the taint's value is compared. `Equal`: it must be `value`. `Exists`: it may be anything.
    /// Default: `Equal`.
    #[serde(default)]
    pub operator: TolerationOperator,
    /// The taint's key. Without it every key fits; `operator` must be `Exists` then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 316))]
    pub key: Option<String>,
    /// The taint's value, with operator `Equal`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub value: Option<String>,
    /// The taint's effect. `NoSchedule`: new pods are not put on the node. `PreferNoSchedule`: they are put
    /// there only if there is no other node. `NoExecute`: running pods have to leave, too. Without it every
    /// effect fits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<TolerationEffect>,
    /// Seconds for which a pod stays on a node that gets the taint; only with effect `NoExecute`.
    /// Default: for ever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_147_483_647))]
    pub toleration_seconds: Option<i32>,
}

/// How the taint's value is compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TolerationOperator {
    /// It must be the given value.
    #[default]
    Equal,
    /// It may be anything.
    Exists,
}

/// What a taint does to pods that do not tolerate it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TolerationEffect {
    /// New pods are not put there.
    NoSchedule,
    /// New pods are put there only when there is no other node.
    PreferNoSchedule,
    /// Running pods have to leave.
    NoExecute,
}
