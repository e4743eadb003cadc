//! The watches of one controller. Does I/O.

use std::fmt::Debug;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{self as core, ConfigMap, Pod, Service, ServiceAccount};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::core::PartialObjectMeta;
use kube::runtime::controller::Controller;
use kube::runtime::reflector::{ObjectRef, Store, store};
use kube::runtime::{Predicate, WatchStreamExt, predicates, watcher};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;

use crate::api_server::{api_in, watch_config};
use crate::decoded::Decoded;
use crate::kinds::Group;
use crate::lapses::LAST_APPLIED;
use crate::memory::ResourceStates;
use crate::metrics::Metrics;
use crate::names::{MANAGED_BY, PEER_TLS_VOLUME};
use crate::observe::Stores;
use k8s_openapi::api::core::v1::Secret;
use kube::core::ObjectMeta;
use operator_api::ServiceKind;

/// Watches the custom resources of kind `K`. Status changes trigger no reconcile, because the operator itself writes
/// them.
pub(super) fn resources<K: Group>(
    api: Api<Decoded<K>>,
    metrics: Metrics,
) -> (
    Store<Decoded<K>>,
    impl Stream<Item = Result<Decoded<K>, watcher::Error>> + Send,
) {
    let (reader, writer) = store();
    let stream = watcher(api, watch_config())
        .default_backoff()
        .inspect_err(move |_| metrics.watch_failed(&K::kind(&())))
        .modify(|resource| {
            resource.managed_fields_mut().clear();
            // Drop this annotation to save memory: it holds a copy of the whole spec.
            resource.annotations_mut().remove(LAST_APPLIED);
        })
        .reflect(writer)
        .applied_objects()
        .predicate_filter(
            predicates::generation.combine(predicates::annotations),
            Default::default(),
        );
    (reader, stream)
}

/// Watches the objects that belong to one kind of resource, in one namespace or in all.
pub(super) struct Scope {
    client: Client,
    namespace: Option<String>,
    config: watcher::Config,
    memories: Arc<ResourceStates>,
}

impl Scope {
    /// Selects the objects of resources of kind `K` by their labels.
    pub(super) fn of<K: Group>(
        client: Client,
        namespace: Option<String>,
        memories: Arc<ResourceStates>,
    ) -> Self {
        let labels = format!("{MANAGED_BY},app.kubernetes.io/component={}", K::SERVICE.name());
        Self {
            client,
            namespace,
            config: watch_config().labels(&labels),
            memories,
        }
    }

    /// Triggers a reconcile of a resource whenever one of its objects changes.
    pub(super) fn attach<K: Group>(
        &self,
        controller: Controller<Decoded<K>>,
    ) -> (Stores, Controller<Decoded<K>>) {
        let (pods, pod_writer) = store();
        let (stateful_sets, stateful_set_writer) = store();
        let (slices, slice_writer) = store();
        let pod_stream = watcher(self.api::<Pod>(), self.config.clone())
            .default_backoff()
            .modify(trim_pod)
            .reflect(pod_writer)
            .touched_objects();
        let memories = Arc::clone(&self.memories);
        let stateful_set_stream = watcher(self.api::<StatefulSet>(), self.config.clone())
            .default_backoff()
            .inspect_ok(move |event| memories.saw(event))
            .modify(trim_stateful_set)
            .reflect(stateful_set_writer)
            .touched_objects();
        let slice_stream = watcher(self.api::<EndpointSlice>(), self.config.clone())
            .default_backoff()
            .modify(|slice| slice.managed_fields_mut().clear())
            .reflect(slice_writer)
            .touched_objects();
        let controller = controller
            .watches_stream(pod_stream, |pod: Pod| owner_of_pod::<K>(&pod))
            .owns_stream(stateful_set_stream)
            .owns_stream(slice_stream)
            .owns_stream(self.versions::<ServiceAccount>())
            .owns_stream(self.versions::<Role>())
            .owns_stream(self.versions::<RoleBinding>())
            .owns_stream(self.versions::<ConfigMap>())
            .owns_stream(self.versions::<Service>())
            .owns_stream(self.versions::<PodDisruptionBudget>())
            .owns_stream(self.versions::<NetworkPolicy>());
        let stores = Stores {
            pods,
            stateful_sets,
            slices,
        };
        (stores, controller)
    }

    /// Triggers a reconcile of a resource whenever a ConfigMap or Secret with one of its files changes. Secrets are
    /// watched only if `watches_secrets` is set, because that needs the right to list them.
    pub(super) fn attach_files<K: Group>(
        &self,
        mut controller: Controller<Decoded<K>>,
        watches_secrets: bool,
    ) -> Controller<Decoded<K>> {
        let resources = controller.store();
        let users = move |object: &ObjectMeta| {
            // The files of an invalid spec's predecessor are read again by the next periodic reconcile.
            let uses = |resource: &&Arc<Decoded<K>>| {
                let names = |whole: &K| {
                    whole
                        .stored_files()
                        .iter()
                        .any(|file| Some(file.object) == object.name.as_deref())
                };
                resource.meta().namespace == object.namespace && resource.whole().is_some_and(names)
            };
            Vec::from_iter(
                resources
                    .state()
                    .iter()
                    .filter(uses)
                    .map(|resource| ObjectRef::from_obj(&**resource)),
            )
        };
        if K::SERVICE == ServiceKind::Tftp {
            let users = users.clone();
            let changes = watcher(self.api::<PartialObjectMeta<ConfigMap>>(), watch_config());
            controller = controller.watches_stream(changes.default_backoff().touched_objects(), move |map| {
                users(&map.metadata)
            });
        }
        if watches_secrets {
            let changes = watcher(self.api::<PartialObjectMeta<Secret>>(), watch_config());
            controller = controller
                .watches_stream(changes.default_backoff().touched_objects(), move |secret| {
                    users(&secret.metadata)
                });
        }
        controller
    }

    /// Watches only the metadata of a kind of child object. The operator needs just their versions, to notice changes.
    fn versions<C>(&self) -> impl Stream<Item = Result<PartialObjectMeta<C>, watcher::Error>> + Send + use<C>
    where
        C: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + Debug
            + DeserializeOwned
            + Send
            + 'static,
    {
        let memories = Arc::clone(&self.memories);
        watcher(self.api::<PartialObjectMeta<C>>(), self.config.clone())
            .default_backoff()
            .inspect_ok(move |event| memories.saw(event))
            .touched_objects()
    }

    fn api<C>(&self) -> Api<C>
    where
        C: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        api_in(&self.client, self.namespace.as_deref())
    }
}

/// Finds the custom resource that a pod belongs to by the pod's label, because the owner reference points to the
/// StatefulSet.
fn owner_of_pod<K: Group>(pod: &Pod) -> Option<ObjectRef<Decoded<K>>> {
    let instance = pod.labels().get("app.kubernetes.io/instance")?;
    Some(ObjectRef::new(instance).within(&pod.namespace()?))
}

/// Drops the pod fields that the operator never reads, to save memory: a thousand groups have several thousand pods.
fn trim_pod(pod: &mut Pod) {
    pod.managed_fields_mut().clear();
    pod.metadata.owner_references = None;
    pod.metadata.annotations = None;
    pod.labels_mut()
        .retain(|name, _| POD_LABELS.contains(&name.as_str()));
    if let Some(spec) = &mut pod.spec {
        let mut volumes = spec.volumes.take().unwrap_or_default();
        volumes.retain(|volume| {
            [PEER_TLS_VOLUME, crate::kinds::CLIENT_TLS_VOLUME].contains(&volume.name.as_str())
                || volume.persistent_volume_claim.is_some()
        });
        volumes.shrink_to_fit();
        *spec = core::PodSpec {
            node_name: spec.node_name.take(),
            volumes: (!volumes.is_empty()).then_some(volumes),
            ..Default::default()
        };
    }
    if let Some(status) = &mut pod.status {
        trim_pod_status(status);
    }
}

/// Keeps what `observe.rs` reads: conditions, addresses, and why a container does not run.
fn trim_pod_status(status: &mut core::PodStatus) {
    let mut conditions = status.conditions.take().unwrap_or_default();
    conditions.retain(|condition| matches!(condition.type_.as_str(), "Ready" | "PodScheduled"));
    conditions.shrink_to_fit();
    let containers = status.container_statuses.take().unwrap_or_default();
    let mut waiting: Vec<_> = containers
        .into_iter()
        .filter(|container| {
            let waits = container
                .state
                .as_ref()
                .is_some_and(|state| state.waiting.is_some());
            waits || crate::observe::out_of_memory(container).is_some()
        })
        .map(|container| core::ContainerStatus {
            state: container.state,
            last_state: container.last_state,
            ..Default::default()
        })
        .collect();
    waiting.shrink_to_fit();
    *status = core::PodStatus {
        conditions: Some(conditions),
        pod_ips: status.pod_ips.take(),
        container_statuses: (!waiting.is_empty()).then_some(waiting),
        ..Default::default()
    };
}

fn trim_stateful_set(stateful_set: &mut StatefulSet) {
    stateful_set.managed_fields_mut().clear();
    if let Some(status) = &mut stateful_set.status {
        status.conditions = None;
    }
    if let Some(spec) = &mut stateful_set.spec {
        *spec = k8s_openapi::api::apps::v1::StatefulSetSpec {
            replicas: spec.replicas,
            // Keep the claim templates: the operator reads the volume size from them.
            volume_claim_templates: spec.volume_claim_templates.take(),
            ..Default::default()
        };
    }
}

/// The pod labels that the operator reads: the owning resource, the revision and its own mark.
const POD_LABELS: [&str; 5] = [
    "app.kubernetes.io/name",
    "app.kubernetes.io/component",
    "app.kubernetes.io/instance",
    "controller-revision-hash",
    crate::names::SURPLUS_LABEL,
];

#[cfg(test)]
mod tests {
    use axum::extract::RawQuery;
    use axum::{Json, Router};
    use futures::StreamExt;
    use kube::Config;
    use operator_api::resources::KvCluster;
    use tokio::net::TcpListener;
    use tokio::sync::mpsc;
    use tokio::task::JoinSet;

    use super::*;
    use crate::api_server::WATCH_SECONDS;

    #[tokio::test]
    async fn watch_of_resources_ends_in_time_to_notice_a_dead_connection() {
        let (asked, mut queries) = mpsc::unbounded_channel();
        let nothing = move |RawQuery(query): RawQuery| {
            asked.send(query.unwrap_or_default()).ok();
            async { Json(serde_json::json!({"metadata": {"resourceVersion": "1"}, "items": []})) }
        };
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", port.local_addr().unwrap());
        let mut tasks = JoinSet::new();
        tasks.spawn(async {
            axum::serve(port, Router::new().fallback(nothing)).await.ok();
        });
        let client = Client::try_from(Config::new(url.parse().unwrap())).unwrap();
        let (_store, changes) = resources::<KvCluster>(Api::all(client), Metrics::new().unwrap());
        tasks.spawn(changes.for_each(async |_| {}));
        let is_watch = |query: &String| query.contains("watch=true");
        let watch = loop {
            let query = queries.recv().await.unwrap();
            if is_watch(&query) {
                break query;
            }
        };
        assert!(
            watch.contains(&format!("timeoutSeconds={WATCH_SECONDS}")),
            "{watch}"
        );
    }
}
