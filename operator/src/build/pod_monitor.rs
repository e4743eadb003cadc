//! Lets Prometheus scrape every member and cache, where the Prometheus operator is installed. A `ServiceMonitor` would
//! find no member: the leader's Service has no selector.

use std::collections::{BTreeMap, BTreeSet};

use kube::api::{ApiResource, DynamicObject, GroupVersionKind};

use super::{add, metadata};
use crate::validate::Validated;

/// The API of `PodMonitor`.
pub(crate) fn resource() -> ApiResource {
    ApiResource::from_gvk_with_plural(
        &GroupVersionKind::gvk("monitoring.coreos.com", "v1", "PodMonitor"),
        "podmonitors",
    )
}

pub(super) fn pod_monitor(group: &Validated) -> DynamicObject {
    let wanted = &group.pod_monitor;
    let mut endpoint = serde_json::json!({"port": "admin", "path": "/metrics"});
    if let Some(seconds) = wanted.interval_seconds {
        endpoint["interval"] = format!("{seconds}s").into();
    }
    let mut object = DynamicObject::new(&group.names.resource, &resource()).data(serde_json::json!({
        "spec": {
            "selector": selector(group),
            "podMetricsEndpoints": [endpoint],
        }
    }));
    object.metadata = metadata(group, group.names.resource.clone());
    add(object.metadata.labels.get_or_insert_default(), &wanted.labels);
    object
}

/// Selects the pods of the members and of all caches. Where their labels differ, the selector accepts each value.
fn selector(group: &Validated) -> serde_json::Value {
    let mut wanted: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (label, value) in group.sets().flat_map(|pods| pods.names.selector()) {
        wanted.entry(label).or_default().insert(value);
    }
    let (shared, apart): (BTreeMap<_, _>, BTreeMap<_, _>) =
        wanted.into_iter().partition(|(_, values)| values.len() == 1);
    let shared: BTreeMap<_, _> = shared
        .into_iter()
        .filter_map(|(label, values)| Some((label, values.into_iter().next()?)))
        .collect();
    let mut selector = serde_json::json!({"matchLabels": shared});
    if !apart.is_empty() {
        let apart = apart.into_iter();
        selector["matchExpressions"] = apart
            .map(|(label, values)| serde_json::json!({"key": label, "operator": "In", "values": values}))
            .collect();
    }
    selector
}
