//! Bounds how many members are evicted at a time, for example when nodes are drained: one, unless the resource says
//! otherwise or the quorum needs them all.

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::metadata;
use crate::validate::Validated;

pub(super) fn pod_disruption_budget(group: &Validated, unsound_members: i32) -> PodDisruptionBudget {
    // A sole member has no quorum to keep, and must not block its node for ever.
    let spare = ((group.replicas - 1) / 2).max(1);
    let max_unavailable = match group.max_unavailable {
        // A number that covers all members states that the group may stop, as to drain a cluster of one node.
        all if all >= group.replicas.max(2) => all,
        some => (some.min(spare) - unsound_members).max(0),
    };
    PodDisruptionBudget {
        metadata: metadata(group, group.names.resource.clone()),
        spec: Some(PodDisruptionBudgetSpec {
            max_unavailable: Some(IntOrString::Int(max_unavailable)),
            selector: Some(LabelSelector {
                match_labels: Some(group.names.selector()),
                ..LabelSelector::default()
            }),
            // An unready pod does not contribute to the quorum, so it must not block a node drain forever.
            unhealthy_pod_eviction_policy: Some("AlwaysAllow".to_owned()),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    }
}
