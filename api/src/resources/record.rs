//! What `BootProfile`, `BootDevice` and `KvUser` have in common. Each describes one record in a group's state.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::KubeSchema;
use kube::core::Rule;
use serde::{Deserialize, Serialize};

/// Whether the group has what the resource describes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RecordStatus {
    /// Generation of the spec that this status describes; -1 until the operator has seen the resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Ready`, and `Stalled` while an administrator must act.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// Validation rule for a spec: the record cannot move, because its history stays in its group.
pub(super) fn cluster_stays() -> Rule {
    Rule::new("self.cluster == oldSelf.cluster")
        .message("`cluster` may not be changed: create another resource")
}

/// Validation rule for a resource: its name is also the record's.
pub(super) fn name_fits() -> Rule {
    Rule::new("self.metadata.name.size() <= 63")
        .message("the name may have at most 63 characters: the group uses it too")
}

impl RecordStatus {
    /// The state of the resource with this `metadata` in one word: `ready`, `pending`, `stalled`, `unknown` or `deleting`.
    #[must_use]
    pub fn state(&self, metadata: &kube::core::ObjectMeta) -> &'static str {
        let of = |type_: &str| {
            self.conditions
                .iter()
                .find(|condition| condition.type_ == type_)
                .map(|found| found.status.as_str())
        };
        match (of("Ready"), of("Stalled")) {
            _ if metadata.deletion_timestamp.is_some() => "deleting",
            _ if self.observed_generation != metadata.generation => "pending",
            (_, Some("True")) => "stalled",
            (Some("True"), _) => "ready",
            (Some("False"), _) => "pending",
            _ => "unknown",
        }
    }
}
