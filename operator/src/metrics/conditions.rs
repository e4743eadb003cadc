//! Exports the conditions of all resources as metrics. A member's own metrics vanish when it stops, so only the
//! operator's metrics can reveal a group that is completely down.

use std::fmt;
use std::sync::Arc;

use kube::runtime::reflector::Store;
use kube::{Resource as _, ResourceExt};
use operator_api::resources::GroupStatus;
use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};

use crate::decoded::Decoded;
use crate::kinds::Group;
use crate::status::{DELETING, STARTING};

/// Writes the conditions of one kind's resources into the gauges.
type GaugeWriter = Box<dyn Fn(&Gauges) + Send + Sync>;

/// The gauges for one scrape.
struct Gauges {
    conditions: IntGaugeVec,
    /// One series per degraded resource, labelled with the reason.
    degraded: IntGaugeVec,
    /// One series per resource that does not hibernate, labelled with its verdict.
    health: IntGaugeVec,
    /// One series per resource that has yet to serve, or is being deleted.
    lifecycle: IntGaugeVec,
    /// Counts, because a group may have thousands of devices.
    records: IntGaugeVec,
}

impl Gauges {
    fn new() -> Self {
        let gauges = |name: &str, help: &str, label: &str| {
            let gauges = IntGaugeVec::new(Opts::new(name, help), &["namespace", "kind", "name", label]);
            gauges.expect("the name and its labels are well formed")
        };
        Self {
            conditions: gauges(
                "quorate_resource_condition",
                "Whether a condition of a custom resource is true (1) or not (0).",
                "condition",
            ),
            records: gauges(
                "quorate_resource_records",
                "The BootProfile, BootDevice and KvUser resources of each group, by state.",
                "state",
            ),
            degraded: gauges(
                "quorate_resource_degraded",
                "1 for each degraded custom resource, labelled with the reason. Absent for other resources.",
                "reason",
            ),
            lifecycle: gauges(
                "quorate_resource_lifecycle",
                "1 for each group that has yet to serve (starting), or is being deleted (deleting). Absent for others.",
                "phase",
            ),
            health: gauges(
                "quorate_resource_health",
                "1 for the verdict of each group: healthy, degraded, down or unknown. Absent while it hibernates.",
                "health",
            ),
        }
    }
}

/// Collects the conditions of all watched resources. Cheap to clone; clones share their state.
#[derive(Clone, Default)]
pub(super) struct Conditions(Arc<Mutex<Vec<GaugeWriter>>>);

impl fmt::Debug for Conditions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Conditions")
    }
}

impl Conditions {
    /// Forgets all registered resources.
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Registers the watched resources of one kind, so that their conditions are exported.
    pub(super) fn show<K: Group>(&self, resources: Store<Decoded<K>>) {
        let write_gauges = move |gauges: &Gauges| {
            for resource in resources.state() {
                let about = [
                    &resource.namespace().unwrap_or_default(),
                    &*K::kind(&()),
                    &resource.name_any(),
                ];
                let reported = resource.reported();
                let status = reported.as_ref().map(|status| &status.group);
                note(gauges, about, status);
                if let Some(phase) = phase(status, resource.meta().deletion_timestamp.is_some()) {
                    gauges
                        .lifecycle
                        .with_label_values(&[about[0], about[1], about[2], phase])
                        .set(1);
                }
            }
        };
        self.0.lock().push(Box::new(write_gauges));
    }

    /// See [`super::Metrics::show_records`].
    pub(super) fn show_records(
        &self,
        kind: String,
        each: impl Fn(&mut dyn FnMut(&str, &str, &str)) + Send + Sync + 'static,
    ) {
        self.0.lock().push(Box::new(move |gauges| {
            each(&mut |namespace, group, state| {
                gauges
                    .records
                    .with_label_values(&[namespace, &kind, group, state])
                    .inc()
            });
        }));
    }

    /// The conditions as they are now. Deleted resources are not among them.
    pub(super) fn collect(&self) -> Vec<MetricFamily> {
        let gauges = Gauges::new();
        for write_gauges in self.0.lock().iter() {
            write_gauges(&gauges);
        }
        [
            gauges.conditions,
            gauges.degraded,
            gauges.health,
            gauges.lifecycle,
            gauges.records,
        ]
        .iter()
        .flat_map(Collector::collect)
        .filter(|family| !family.get_metric().is_empty())
        .collect()
    }
}

fn phase(status: Option<&GroupStatus>, is_deleted: bool) -> Option<&'static str> {
    let mut conditions = status.iter().flat_map(|status| &status.conditions);
    let available = conditions.find(|condition| condition.type_ == "Available");
    match available.map(|available| available.reason.as_str()) {
        _ if is_deleted => Some("deleting"),
        Some(DELETING) => Some("deleting"),
        Some(STARTING) | None => Some("starting"),
        Some(_) => None,
    }
}

fn note(gauges: &Gauges, [namespace, kind, name]: [&str; 3], status: Option<&GroupStatus>) {
    let conditions = &gauges.conditions;
    // A resource without a status is not ready.
    conditions
        .with_label_values(&[namespace, kind, name, "Ready"])
        .set(0);
    let find = |type_| {
        status?
            .conditions
            .iter()
            .find(|condition| condition.type_ == type_)
    };
    if find("Hibernated").is_none() {
        let observed = find("Healthy").filter(|healthy| healthy.status != "Unknown");
        let health = observed.map_or_else(|| "unknown".to_owned(), |healthy| healthy.reason.to_lowercase());
        gauges
            .health
            .with_label_values(&[namespace, kind, name, &health])
            .set(1);
    }
    for condition in status.iter().flat_map(|status| &status.conditions) {
        let is_true = condition.status == "True";
        conditions
            .with_label_values(&[namespace, kind, name, &condition.type_])
            .set(is_true.into());
        if is_true && condition.type_ == "Degraded" {
            let reason = [namespace, kind, name, &condition.reason];
            gauges.degraded.with_label_values(&reason).set(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use kube::runtime::reflector::store;
    use kube::runtime::watcher::Event;
    use operator_api::resources::KvCluster;
    use prometheus::TextEncoder;
    use serde_json::json;

    use super::*;

    fn resource(name: &str, status: serde_json::Value) -> Decoded<KvCluster> {
        serde_json::from_value(json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster",
            "metadata": {"name": name, "namespace": "lab"}, "spec": {}, "status": status,
        }))
        .unwrap()
    }

    #[test]
    fn each_resource_shows_its_conditions_as_long_as_it_exists() {
        let (resources, mut watch) = store::<Decoded<KvCluster>>();
        let conditions = Conditions::default();
        conditions.show(resources);
        let condition = |type_: &str, status: &str| json!({"type": type_, "status": status, "reason": "R", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let ready = json!({"conditions": [condition("Ready", "True"), condition("Degraded", "False")]});
        let broken = json!({"conditions": [condition("Degraded", "True")]});
        watch.apply_watcher_event(&Event::Apply(resource("new", json!(null))));
        watch.apply_watcher_event(&Event::Apply(resource("old", ready)));
        watch.apply_watcher_event(&Event::Apply(resource("broken", broken)));
        let text = || {
            TextEncoder::new()
                .encode_to_string(&conditions.collect())
                .unwrap()
        };
        let shown = text();
        let line = |condition: &str, name: &str, value: u8| {
            format!(
                "quorate_resource_condition{{condition=\"{condition}\",kind=\"KvCluster\",name=\"{name}\",namespace=\"lab\"}} {value}"
            )
        };
        for expected in [
            line("Ready", "new", 0),
            line("Ready", "old", 1),
            line("Degraded", "old", 0),
            r#"quorate_resource_health{health="unknown",kind="KvCluster",name="new",namespace="lab"} 1"#
                .to_owned(),
        ] {
            assert!(shown.contains(&expected), "{expected}: {shown}");
        }
        let reasons: Vec<_> = shown
            .lines()
            .filter(|line| line.starts_with("quorate_resource_degraded{"))
            .collect();
        let reason =
            r#"quorate_resource_degraded{kind="KvCluster",name="broken",namespace="lab",reason="R"} 1"#;
        assert_eq!(reasons, [reason]);
        for name in ["new", "old", "broken"] {
            watch.apply_watcher_event(&Event::Delete(resource(name, json!(null))));
        }
        assert_eq!(text(), "");
    }
}
