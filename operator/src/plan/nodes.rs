//! Whether a node can run a member. It errs towards "no", because a deleted pod that finds no node stays pending. Pure.

use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, Pod, ResourceRequirements, Taint, Toleration,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;
use operator_api::resources::{self as api, WhenUnsatisfiable};

use crate::validate::PodShape;

/// The label that names a node's zone.
pub(crate) const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// Whether the node is ready, and its labels and taints admit the pods.
pub(crate) fn admits(node: &Node, pods: &PodShape) -> bool {
    let spec = node.spec.as_ref();
    let mut conditions = node
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let mut taints = spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let affinity = pods
        .affinity
        .as_ref()
        .and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| {
        affinity
            .required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
        && spec.is_none_or(|spec| spec.unschedulable != Some(true))
        && taints.all(|taint| {
            taint.effect == "PreferNoSchedule" || pods.tolerations.iter().any(|own| tolerates(own, taint))
        })
        && pods
            .node_selector
            .iter()
            .all(|(name, value)| node.labels().get(name) == Some(value))
        && required.is_none_or(|selector| selects(selector, node))
}

/// Whether the pods have rules whose outcome only the scheduler knows.
pub(crate) fn has_further_rules(pods: &PodShape) -> bool {
    let affinity = pods.affinity.as_ref();
    let mut constraints = pods.topology_spread.iter();
    pods.scheduler_name.is_some()
        || affinity.is_some_and(|affinity| affinity.pod_affinity.is_some() || affinity.pod_anti_affinity.is_some())
        || constraints.any(|constraint| constraint.when_unsatisfiable == WhenUnsatisfiable::DoNotSchedule)
        // Another group's member may hold the ports, and a further volume may be tied to a node.
        || pods.host_network
        || pods.volumes.iter().any(|volume| volume.persistent_volume_claim.is_some())
}

fn tolerates(own: &Toleration, taint: &Taint) -> bool {
    let is_any_value = own.operator.as_deref() == Some("Exists");
    own.key.as_ref().is_none_or(|key| *key == taint.key)
        && own.effect.as_ref().is_none_or(|effect| *effect == taint.effect)
        && (is_any_value
            || own.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default())
}

/// Whether a selector of a pod or a volume matches the node.
pub(crate) fn selects(selector: &NodeSelector, node: &Node) -> bool {
    let holds = |rule: &NodeSelectorRequirement, value: Option<&String>| {
        let is_listed = value.is_some_and(|value| rule.values.iter().flatten().any(|listed| listed == value));
        match rule.operator.as_str() {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => value.is_some(),
            "DoesNotExist" => value.is_none(),
            _ => false,
        }
    };
    selector.node_selector_terms.iter().any(|term| {
        let (labels, fields) = (
            term.match_expressions.iter().flatten(),
            term.match_fields.iter().flatten(),
        );
        let labels = labels.map(|rule| holds(rule, node.labels().get(&rule.key)));
        let results =
            Vec::from_iter(labels.chain(fields.map(|rule| holds(rule, node.metadata.name.as_ref()))));
        !results.is_empty() && !results.contains(&false)
    })
}

/// Whether the node has room for a pod with these resources, beside the pods that run there.
pub(crate) fn has_room(node: &Node, running: &[Pod], wanted: &ResourceRequirements) -> bool {
    let allocatable = |name: &str| thousandths(node.status.as_ref()?.allocatable.as_ref()?.get(name)?);
    let request = |resources: &ResourceRequirements, name: &str| {
        let stated = [&resources.requests, &resources.limits]
            .into_iter()
            .flatten()
            .find_map(|all| all.get(name));
        stated.map_or(Some(0), thousandths)
    };
    let fits = |name: &String| {
        let specs = running.iter().filter_map(|pod| pod.spec.as_ref());
        let containers = specs.flat_map(|spec| {
            spec.containers
                .iter()
                .chain(spec.init_containers.iter().flatten())
        });
        let all = containers
            .filter_map(|container| container.resources.as_ref())
            .chain([wanted]);
        let needed: Option<u128> = all.map(|resources| request(resources, name)).sum();
        needed
            .zip(allocatable(name))
            .is_some_and(|(needed, allocatable)| needed <= allocatable)
    };
    let mut names = [&wanted.requests, &wanted.limits]
        .into_iter()
        .flatten()
        .flat_map(|all| all.keys());
    allocatable("pods").is_some_and(|pods| pods > running.len() as u128 * 1000) && names.all(fits)
}

/// A quantity in thousandths; `None` for a rare notation.
fn thousandths(quantity: &Quantity) -> Option<u128> {
    let text = &quantity.0;
    let (text, factor) = match text.strip_suffix('m') {
        Some(thousandths) => (thousandths.to_owned(), 1),
        None if text.ends_with(|last: char| last.is_ascii_digit()) => (format!("{text}k"), 1),
        None => (text.clone(), 1000),
    };
    Some(u128::from(api::Quantity(text).bytes()?) * factor)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn node_whose_pods_request_most_of_it_has_no_room() {
        let node = from_value(json!({"status": {"allocatable": {"cpu": "2", "memory": "1Gi", "pods": "2"}}}))
            .unwrap();
        let pod: Pod = from_value(
            json!({"spec": {"containers": [{"name": "a", "resources": {"requests": {"cpu": "1500m"}}}]}}),
        )
        .unwrap();
        for (running, wanted, fits) in [
            (1, json!({"requests": {"cpu": "0.5", "memory": "1Gi"}}), true),
            (1, json!({"requests": {"cpu": "501m"}}), false),
            (1, json!({"limits": {"memory": "1025Mi"}}), false),
            (2, json!({}), false),
        ] {
            assert_eq!(
                has_room(
                    &node,
                    &vec![pod.clone(); running],
                    &from_value(wanted.clone()).unwrap()
                ),
                fits,
                "{wanted}"
            );
        }
    }

    #[test]
    fn local_volume_selects_only_its_node() {
        let rule = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"]});
        let selector = from_value(json!({"nodeSelectorTerms": [{"matchExpressions": [rule]}]})).unwrap();
        let node = |name: &str| {
            from_value(json!({"metadata": {"labels": {"kubernetes.io/hostname": name}}})).unwrap()
        };
        assert_eq!(
            [selects(&selector, &node("n1")), selects(&selector, &node("n2"))],
            [true, false]
        );
    }
}
