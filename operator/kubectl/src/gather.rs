//! Fetches the state of groups: their Kubernetes objects and their members' statuses. Does I/O.

use std::collections::BTreeMap;

use anyhow::{Context, bail};
use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, Client, ResourceExt};
use operator_api::epoch::LEADER_EPOCH_ANNOTATION;
use operator_api::resources::RecordStatus;
use operator_api::{MemberStatus, ServiceKind};

use crate::port_forward::Member;
use crate::view::{Address, Budget, Group, KINDS, Kind, Pod, Route, Volume};

/// The groups that the command line selects.
#[derive(Debug, Clone)]
pub(crate) struct Selection {
    /// The namespace; `None` for all namespaces.
    pub namespace: Option<String>,
    /// Names such as `boot`, `tftp/boot` or `TftpCluster/boot`; empty for all groups.
    pub names: Vec<String>,
}

/// The `ApiResource` for dynamic requests on resources of this kind.
pub(crate) fn resource(kind: &Kind) -> ApiResource {
    let gvk = GroupVersionKind::gvk("quorate.dev", "v1alpha1", kind.kind);
    ApiResource::from_gvk_with_plural(&gvk, kind.plural)
}

/// A resource with its kind.
pub(crate) type FoundResource = (&'static Kind, DynamicObject);

/// Finds the selected resources, sorted. Fails if a name matches no resource.
pub(crate) async fn find(client: &Client, selection: &Selection) -> anyhow::Result<Vec<FoundResource>> {
    let mut found = Vec::new();
    for kind in &KINDS {
        let api: Api<DynamicObject> = match &selection.namespace {
            Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource(kind)),
            None => Api::all_with(client.clone(), &resource(kind)),
        };
        let list = match api.list(&ListParams::default()).await {
            Ok(list) => list,
            // The CRD of this kind is not installed.
            Err(kube::Error::Api(status)) if status.code == 404 => continue,
            Err(error) => return Err(error).with_context(|| format!("listing {}", kind.plural)),
        };
        found.extend(list.items.into_iter().map(|resource| (kind, resource)));
    }
    if !selection.names.is_empty() {
        for name in &selection.names {
            if !found.iter().any(|found| is_meant(found, name)) {
                let place = selection.namespace.as_deref().unwrap_or("any namespace");
                bail!("there is no resource `{name}` in {place}: `kubectl get quorate -A` lists all");
            }
        }
        found.retain(|found| selection.names.iter().any(|name| is_meant(found, name)));
    }
    found.sort_by_key(|(kind, resource)| (resource.namespace(), resource.name_any(), kind.kind));
    Ok(found)
}

/// Whether a name from the command line matches this resource.
fn is_meant((kind, resource): &FoundResource, typed: &str) -> bool {
    let (of_kind, name) = match typed.split_once('/') {
        Some((of_kind, name)) => (Some(of_kind.to_ascii_lowercase()), name),
        None => (None, typed),
    };
    let names = [
        kind.kind.to_ascii_lowercase(),
        kind.plural.to_owned(),
        kind.short.to_owned(),
    ];
    name == resource.name_any() && of_kind.is_none_or(|typed| names.contains(&typed))
}

/// Fetches the state of several groups concurrently.
pub(crate) async fn groups(client: &Client, found: Vec<FoundResource>) -> Vec<Group> {
    stream::iter(found)
        .map(|(kind, resource)| group(client, kind, resource))
        .buffered(GROUPS_AT_ONCE_MAX)
        .collect()
        .await
}

/// Fetches the state of one group.
pub(crate) async fn group(client: &Client, kind: &'static Kind, resource: DynamicObject) -> Group {
    let mut seen = Group {
        kind: kind.kind.to_owned(),
        namespace: resource.namespace().unwrap_or_default(),
        name: resource.name_any(),
        generation: resource.metadata.generation,
        is_paused: resource
            .annotations()
            .get("quorate.dev/pause")
            .map(String::as_str)
            == Some("true"),
        serves_everywhere: resource.data["spec"]["frontends"] == "EveryMember",
        spec: None,
        continuous_backup: serde_json::from_value(resource.data["status"]["continuousBackup"].clone()).ok(),
        origin: serde_json::from_value(resource.data["status"]["origin"].clone()).ok(),
        status: serde_json::from_value(resource.data["status"].clone()).unwrap_or_default(),
        pods: BTreeMap::new(),
        answers: BTreeMap::new(),
        routes: BTreeMap::new(),
        address: None,
        name_taken_by: None,
        budget: None,
        volumes: BTreeMap::new(),
        unseen: Vec::new(),
        unready_records: Vec::new(),
    };
    match serde_json::from_value(resource.data["spec"].clone()) {
        Ok(spec) => seen.spec = Some(spec),
        Err(error) => seen.unseen.push(format!("the specification: {error}")),
    }
    objects(client, kind, &mut seen, resource.metadata.uid.as_deref()).await;
    records(client, kind.service, &mut seen).await;
    seen.answers = answers(client, &seen).await;
    seen
}

async fn records(client: &Client, service: ServiceKind, seen: &mut Group) {
    let kinds: &[&str] = match service {
        ServiceKind::Tftp => &["BootProfile", "BootDevice"],
        ServiceKind::Kv => &["KvUser"],
        _ => &[],
    };
    for kind in kinds {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("quorate.dev", "v1alpha1", kind));
        let api = Api::<DynamicObject>::namespaced_with(client.clone(), &seen.namespace, &resource);
        let records = match api.list(&ListParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => continue,
            list => taken(&resource.plural, list, &mut seen.unseen).unwrap_or_default(),
        };
        for record in records
            .iter()
            .filter(|record| record.data["spec"]["cluster"]["name"] == seen.name)
        {
            let status: RecordStatus =
                serde_json::from_value(record.data["status"].clone()).unwrap_or_default();
            let why = status
                .conditions
                .first()
                .filter(|ready| ready.status != "True")
                .map(|ready| format!(": {}", ready.message));
            let state = Some(status.state(&record.metadata)).filter(|state| *state != "ready");
            seen.unready_records.extend(state.map(|state| {
                format!(
                    "{kind} {} is {state}{}",
                    record.name_any(),
                    why.unwrap_or_default()
                )
            }));
        }
    }
}

async fn objects(client: &Client, kind: &Kind, seen: &mut Group, uid: Option<&str>) {
    let labels = format!(
        "app.kubernetes.io/name=quorate,app.kubernetes.io/component={},app.kubernetes.io/instance={}",
        kind.service.name(),
        seen.name
    );
    let ours = ListParams::default().labels(&labels);
    let space = seen.namespace.as_str();
    let (pods, slices, budgets, claims, service) = (
        Api::<core::Pod>::namespaced(client.clone(), space),
        Api::<EndpointSlice>::namespaced(client.clone(), space),
        Api::<PodDisruptionBudget>::namespaced(client.clone(), space),
        Api::<core::PersistentVolumeClaim>::namespaced(client.clone(), space),
        Api::<core::Service>::namespaced(client.clone(), space),
    );
    let (pods, slices, budgets, claims, service) = tokio::join!(
        pods.list(&ours),
        slices.list(&ours),
        budgets.list(&ours),
        claims.list(&ours),
        service.get_opt(&seen.name),
    );
    let mut unseen = Vec::new();
    let pods = taken("pods", pods, &mut unseen).unwrap_or_default();
    seen.pods = pods.iter().map(|found| (found.name_any(), pod(found))).collect();
    let slices = taken("endpointslices", slices, &mut unseen).unwrap_or_default();
    let leading = format!("{}-leader-", seen.name);
    seen.routes = slices
        .iter()
        .filter(|slice| slice.name_any().starts_with(&leading))
        .map(|slice| (slice.name_any(), route(slice)))
        .collect();
    let budgets = taken("poddisruptionbudgets", budgets, &mut unseen).unwrap_or_default();
    seen.budget = budgets.first().map(|found| Budget {
        disruptions_allowed: found
            .status
            .as_ref()
            .map_or(0, |status| status.disruptions_allowed),
    });
    let claims = taken("persistentvolumeclaims", claims, &mut unseen).unwrap_or_default();
    // A QuorateRestore keeps the claims of other sets.
    let own = format!("{}{}-", seen.claim_prefix(), seen.name);
    seen.volumes = claims
        .iter()
        .filter(|found| found.name_any().starts_with(&own))
        .map(|found| (found.name_any(), volume(found)))
        .collect();
    match service {
        Ok(found) => {
            seen.name_taken_by = found.as_ref().and_then(|found| other_owner(found, uid));
            // Ignore a Service that has the group's name but belongs to another resource.
            let own = found.as_ref().filter(|_| seen.name_taken_by.is_none());
            seen.address = own.map(address);
        }
        Err(error) => unseen.push(format!("services: {error}")),
    }
    seen.unseen.append(&mut unseen);
}

fn taken<K: Clone>(
    what: &str,
    list: Result<kube::api::ObjectList<K>, kube::Error>,
    unseen: &mut Vec<String>,
) -> Option<Vec<K>> {
    list.map(|list| list.items)
        .map_err(|error| unseen.push(format!("{what}: {error}")))
        .ok()
}

fn pod(found: &core::Pod) -> Pod {
    let status = found.status.clone().unwrap_or_default();
    let containers = status.container_statuses.clone().unwrap_or_default();
    let condition = |type_: &str| {
        let mut conditions = status.conditions.iter().flatten();
        conditions.find(|condition| condition.type_ == type_).cloned()
    };
    let waiting = containers.iter().find_map(|container| {
        let waiting = container.state.as_ref()?.waiting.as_ref()?;
        let reason = waiting
            .reason
            .as_deref()
            .filter(|reason| *reason != "ContainerCreating")?;
        let message = waiting.message.as_deref().unwrap_or("its log says why");
        Some(format!("{reason}: {message}"))
    });
    let unscheduled = condition("PodScheduled")
        .filter(|scheduled| scheduled.status == "False")
        .and_then(|scheduled| scheduled.message)
        .map(|why| format!("the pod is unschedulable: {why}"));
    Pod {
        node: found.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        is_ready: condition("Ready").is_some_and(|ready| ready.status == "True"),
        phase: status.phase.clone().unwrap_or_default(),
        restarts: containers.iter().map(|container| container.restart_count).sum(),
        trouble: waiting.or(unscheduled),
    }
}

fn route(slice: &EndpointSlice) -> Route {
    let ready = slice.endpoints.iter().find(|endpoint| {
        let conditions = endpoint.conditions.as_ref();
        conditions.and_then(|conditions| conditions.ready) != Some(false)
    });
    Route {
        pod: ready
            .and_then(|endpoint| endpoint.target_ref.as_ref())
            .and_then(|target| target.name.clone()),
        addresses: ready
            .map(|endpoint| endpoint.addresses.clone())
            .unwrap_or_default(),
        epoch: slice.annotations().get(LEADER_EPOCH_ANNOTATION).cloned(),
    }
}

fn volume(claim: &core::PersistentVolumeClaim) -> Volume {
    let (spec, status) = (
        claim.spec.clone().unwrap_or_default(),
        claim.status.clone().unwrap_or_default(),
    );
    let storage =
        |amounts: Option<BTreeMap<String, k8s_openapi::apimachinery::pkg::api::resource::Quantity>>| {
            amounts.and_then(|amounts| amounts.get("storage").map(|amount| amount.0.clone()))
        };
    Volume {
        phase: status.phase.unwrap_or_default(),
        requested: storage(spec.resources.and_then(|resources| resources.requests)),
        capacity: storage(status.capacity),
        class: spec.storage_class_name,
    }
}

/// The resource that owns this Service, unless the owner is the resource with the UID `uid`.
fn other_owner(service: &core::Service, uid: Option<&str>) -> Option<String> {
    let mut owners = service.owner_references().iter();
    let owner = owners.find(|owner| owner.controller == Some(true) && Some(owner.uid.as_str()) != uid)?;
    Some(format!("{} {}", owner.kind, owner.name))
}

fn address(service: &core::Service) -> Address {
    let spec = service.spec.clone().unwrap_or_default();
    let balancer = service
        .status
        .clone()
        .unwrap_or_default()
        .load_balancer
        .unwrap_or_default();
    let mut hosts: Vec<_> = balancer
        .ingress
        .into_iter()
        .flatten()
        .filter_map(|ingress| ingress.ip.or(ingress.hostname))
        .collect();
    if hosts.is_empty() {
        hosts = spec.cluster_ips.clone().unwrap_or_default();
    }
    let ports = spec.ports.iter().flatten().map(|port| {
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        match port.node_port {
            Some(node_port) => format!("{}:{node_port}/{protocol}", port.port),
            None => format!("{}/{protocol}", port.port),
        }
    });
    Address {
        type_: spec.type_.clone().unwrap_or_default(),
        hosts,
        ports: ports.collect(),
        has_selector: spec.selector.is_some_and(|selector| !selector.is_empty()),
    }
}

/// Requests the status of every member whose pod is running. For the others, the error gives the pod's phase.
pub(crate) async fn answers(client: &Client, seen: &Group) -> BTreeMap<String, Result<MemberStatus, String>> {
    stream::iter(&seen.pods)
        .map(|(name, pod)| async move {
            if pod.phase != "Running" {
                return (name.clone(), Err(format!("its pod is {}", pod.phase)));
            }
            let member = Member {
                client,
                namespace: &seen.namespace,
                name,
            };
            let answer = member.status().await;
            (name.clone(), answer.map_err(|error| format!("{error:#}")))
        })
        .buffer_unordered(MEMBERS_AT_ONCE_MAX)
        .collect()
        .await
}

/// Maximum number of groups fetched concurrently, to limit the load on the API server.
const GROUPS_AT_ONCE_MAX: usize = 4;

/// Maximum concurrent status requests; more than a group has members.
const MEMBERS_AT_ONCE_MAX: usize = 8;
