//! Where pods may run.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::pods::PodPart;

/// On which nodes pods may run, and how they are spread. By default the pods prefer different zones;
/// `topologySpreadConstraints` can override that.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SchedulingSpec {
    /// Labels that a node must have to run the pods, at most 32.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32, "additionalProperties" = {"type": "string", "maxLength": 63}))]
    pub node_selector: BTreeMap<String, String>,
    /// Taints of nodes that the pods tolerate, at most 32.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub tolerations: Vec<Toleration>,
    /// How the pods are spread over nodes. `Required`: evenly; a pod stays pending until a suitable node has capacity.
    /// `Preferred`: evenly where capacity allows. Default: `Required`.
    #[serde(default)]
    pub spread: Spread,
    /// Name of the pods' PriorityClass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub priority_class_name: Option<String>,
    /// Name of the scheduler for the pods. Default: the Kubernetes default scheduler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub scheduler_name: Option<String>,
    /// Node and pod affinity of the pods: a Kubernetes `Affinity`, as in `pod.spec.affinity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("properties" = kinds_of_affinity(), "x-kubernetes-preserve-unknown-fields" = null))]
    pub affinity: Option<PodPart>,
    /// How the pods are spread over racks, rooms or zones, at most 8 constraints. A constraint on
    /// `kubernetes.io/hostname` replaces `spread`. A constraint on `topology.kubernetes.io/zone` replaces the default
    /// preference for different zones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["topologyKey".into()]))]
    pub topology_spread_constraints: Vec<SpreadConstraint>,
}

/// How pods are spread over the values of one node label.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.minDomains) || self.whenUnsatisfiable == 'DoNotSchedule'")
    .message("`minDomains` may only be set with 'DoNotSchedule'"))]
#[non_exhaustive]
pub struct SpreadConstraint {
    /// The node label whose values name the racks, rooms or zones.
    #[schemars(length(min = 1, max = 317))]
    pub topology_key: String,
    /// Maximum difference in the number of pods between two values of the label, 1 to 7. Default: 1.
    #[serde(default = "default_max_skew")]
    #[schemars(range(min = 1, max = 7))]
    pub max_skew: i32,
    /// What happens to a pod that cannot satisfy this constraint. `DoNotSchedule`: it stays pending. `ScheduleAnyway`:
    /// it runs elsewhere. Default: `DoNotSchedule`.
    #[serde(default)]
    pub when_unsatisfiable: WhenUnsatisfiable,
    /// With `DoNotSchedule`: while the label has fewer values than this, each takes at most `maxSkew` pods. 1 to 7.
    /// Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 7))]
    pub min_domains: Option<i32>,
}

/// What happens to a pod that cannot satisfy a constraint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum WhenUnsatisfiable {
    /// The pod stays pending.
    #[default]
    DoNotSchedule,
    /// The pod is scheduled regardless.
    ScheduleAnyway,
}

const fn default_max_skew() -> i32 {
    1
}

/// How members are spread over nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Spread {
    /// Evenly, with a maximum skew of 1. A pod stays pending until a suitable node has capacity.
    #[default]
    Required,
    /// Evenly where capacity allows, otherwise anywhere.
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
    /// The taint's key. If unset, every key matches, and `operator` must be `Exists`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 316))]
    pub key: Option<String>,
    /// The taint's value, with operator `Equal`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub value: Option<String>,
    /// The taint's effect. `NoSchedule`: new pods are not scheduled on the node. `PreferNoSchedule`: new pods are
    /// scheduled there only if no other node fits. `NoExecute`: running pods are evicted too. If unset, every effect
    /// matches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<TolerationEffect>,
    /// Seconds for which a pod stays on a node after it is tainted; only with effect `NoExecute`. Default: forever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_147_483_647))]
    pub toleration_seconds: Option<i32>,
}

/// How the taint's value is compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TolerationOperator {
    /// The taint's value must equal the given value.
    #[default]
    Equal,
    /// Any value matches.
    Exists,
}

/// What a taint does to pods that do not tolerate it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TolerationEffect {
    /// New pods are not scheduled on the node.
    NoSchedule,
    /// New pods are scheduled on the node only if no other node fits.
    PreferNoSchedule,
    /// Running pods are evicted.
    NoExecute,
}

/// The fields of an `Affinity`, so that the API server refuses a mistyped one. The operator checks what is below them.
fn kinds_of_affinity() -> serde_json::Value {
    let kind = |about| serde_json::json!({"description": about, "type": "object", "x-kubernetes-preserve-unknown-fields": true});
    serde_json::json!({
        "nodeAffinity": kind("The nodes that the pods may run on."),
        "podAffinity": kind("The pods that these run beside."),
        "podAntiAffinity": kind("The pods that these avoid."),
    })
}
