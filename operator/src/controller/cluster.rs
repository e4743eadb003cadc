//! What the operator knows about the cluster as a whole: its nodes, and whether it has the `PodMonitor` CRD. Does I/O.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::error_chain;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{Node, NodeStatus};
use kube::api::ListParams;
use kube::runtime::reflector::store::Writer;
use kube::runtime::reflector::{ObjectRef, Store, store};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, ResourceExt as _};

use crate::api_server::watch_config;
use crate::build::pod_monitor_resource;
use crate::plan::Observed;
use crate::plan::nodes::{ZONE_LABEL, admits};
use crate::validate::Validated;

/// How often to ask again for a CRD or a right that is missing.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Clones share what they know.
#[derive(Clone)]
pub(crate) struct Cluster {
    /// Empty if the operator may not read nodes.
    pub nodes: Store<Node>,
    has_pod_monitors: Arc<AtomicBool>,
}

impl Cluster {
    /// Returns the cluster, and the future that keeps it current. That future never ends.
    pub(crate) async fn watch(client: Client, watching: Client) -> (Self, impl Future<Output = ()> + Send) {
        let (nodes, writer) = store();
        let has_pod_monitors = Arc::new(AtomicBool::new(serves_pod_monitors(&client).await));
        let found = Arc::clone(&has_pod_monitors);
        let pod_monitors = async move {
            while !found.load(Ordering::Relaxed) {
                tokio::time::sleep(RECHECK_INTERVAL).await;
                found.store(serves_pod_monitors(&client).await, Ordering::Relaxed);
            }
        };
        let following = async {
            tokio::join!(pod_monitors, follow_nodes(Api::all(watching), writer));
        };
        (
            Self {
                nodes,
                has_pod_monitors,
            },
            following,
        )
    }

    /// Whether the Prometheus operator's CRDs are installed.
    pub(crate) fn has_pod_monitors(&self) -> bool {
        self.has_pod_monitors.load(Ordering::Relaxed)
    }

    /// Adds the zones of a group's pods, and counts those that it could use.
    pub(crate) fn add_zones(&self, group: &Validated, observed: &mut Observed) {
        let zone = |node: &Node| node.labels().get(ZONE_LABEL).cloned();
        for pod in observed.pods.values_mut() {
            pod.zone = pod
                .node
                .as_ref()
                .and_then(|name| zone(&*self.nodes.get(&ObjectRef::new(name))?));
        }
        let used = BTreeSet::from_iter(observed.pods.values().filter_map(|pod| pod.zone.clone()));
        let further = |node: &Node| {
            node.labels()
                .get(ZONE_LABEL)
                .is_some_and(|zone| !used.contains(zone))
                && admits(node, &group.pod)
        };
        observed.zones = used.len()
            + BTreeSet::from_iter(
                self.nodes
                    .state_filter(further)
                    .iter()
                    .filter_map(|node| zone(node)),
            )
            .len();
    }
}

async fn serves_pod_monitors(client: &Client) -> bool {
    let resource = pod_monitor_resource();
    match client.list_api_group_resources(&resource.api_version).await {
        Ok(list) => list.resources.iter().any(|found| found.name == resource.plural),
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => false,
        Err(error) => {
            tracing::warn!(
                error = error_chain(&error),
                "cannot look up the PodMonitor CRD; retrying"
            );
            false
        }
    }
}

async fn follow_nodes(api: Api<Node>, writer: Writer<Node>) {
    let listed = api.list_metadata(&ListParams::default().limit(1)).await;
    if matches!(listed, Err(kube::Error::Api(status)) if status.code == 403) {
        tracing::info!(
            "the operator may not list nodes, so it knows no zones and moves no member to another node"
        );
        return std::future::pending().await;
    }
    let nodes = watcher(api, watch_config())
        .default_backoff()
        .modify(trim)
        .reflect(writer);
    nodes.for_each(|_| std::future::ready(())).await;
}

/// Drops what the operator never reads, such as the list of a node's images.
fn trim(node: &mut Node) {
    (node.metadata.managed_fields, node.metadata.annotations) = (None, None);
    node.status = node.status.take().map(|status| NodeStatus {
        allocatable: status.allocatable,
        conditions: status.conditions.map(|all| {
            all.into_iter()
                .filter(|condition| condition.type_ == "Ready")
                .collect()
        }),
        ..NodeStatus::default()
    });
}
