//! Observes a group: its objects from the watch caches, and its members' statuses. Does I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::apps::v1 as apps;
use k8s_openapi::api::core::v1::{self as core, Secret};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, Client, Resource, ResourceExt};
use operator_api::membership::{Initialization, Offer};
use operator_api::resources::Quantity;

use crate::build::LeaderEndpoint;
use crate::ip_family::IpFamily;
use crate::members::{AdminEndpoint, Members};
use crate::names::{
    CONFIG_ANNOTATION, FLEET_ANNOTATION, GENERATION_ANNOTATION, GROUP_ANNOTATION, INITIALIZATION_ANNOTATION,
    PEER_TLS_VOLUME, PODS_CERTIFICATES_ANNOTATION, TEMPLATES_ANNOTATION, TOKEN_KEY, VOLUMES_ANNOTATION,
};
use crate::ownership::{is_of_group, is_orphan_of, is_owned};
use crate::plan::fleet::{Mark, Slot};
use crate::plan::old_volumes::OldVolume;
use crate::plan::restore::VolumeSet;
use crate::plan::{CacheSet, Observed, Pod, StatefulSet, Volume};
use crate::validate::{ClaimMetadata, Storage, Validated};

/// Watched objects that belong to one kind of resource, in one namespace or in all.
#[derive(Debug, Clone)]
pub(crate) struct Stores {
    /// Pods, trimmed to the fields that the operator reads.
    pub pods: Store<core::Pod>,
    /// StatefulSets, without their pod templates.
    pub stateful_sets: Store<apps::StatefulSet>,
    /// The EndpointSlices that route clients to the leaders.
    pub slices: Store<EndpointSlice>,
}

impl Stores {
    /// Waits until the watches have listed every existing object once. Call this from one task only: if several tasks
    /// wait, kube 5.0 does not wake them all.
    pub(crate) async fn filled(&self) {
        // An error means that the store's writer is gone, and the controller is shutting down anyway.
        self.pods.wait_until_ready().await.ok();
        self.stateful_sets.wait_until_ready().await.ok();
        self.slices.wait_until_ready().await.ok();
    }
}

/// The contents of a group's Secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GroupSecret {
    /// Bearer token that members require for mutating admin requests.
    pub token: String,
    /// The bootstrap marker.
    pub initialization: Initialization,
    pub volumes: VolumeSet,
    /// Resource version for compare-and-swap writes.
    pub resource_version: String,
}

/// A group's Secret does not hold what this operator writes.
#[derive(Debug, thiserror::Error)]
#[error("the secret {name} {why}")]
pub(crate) struct UnusableSecret {
    name: String,
    /// What is wrong, and how to fix it.
    why: &'static str,
}

/// Parses the group's Secret.
pub(crate) fn group_secret(secret: Secret) -> Result<GroupSecret, UnusableSecret> {
    let unusable = |why| UnusableSecret {
        name: secret.name_any(),
        why,
    };
    let token = secret
        .data
        .as_ref()
        .and_then(|data| data.get(TOKEN_KEY))
        .and_then(|token| String::from_utf8(token.0.clone()).ok())
        .ok_or_else(|| unusable("has no key `token`: delete it, and the operator recreates it"))?;
    let mark = secret
        .metadata
        .annotations
        .as_ref()
        .and_then(|annotations| annotations.get(INITIALIZATION_ANNOTATION));
    let initialization = match mark {
        None => Initialization::Never,
        Some(mark) => serde_json::from_str(mark).map_err(|_| {
            unusable("has an unreadable annotation quorate.dev/initialization: delete the annotation, and the operator restores it")
        })?,
    };
    let volumes = secret
        .annotations()
        .get(VOLUMES_ANNOTATION)
        .map(|text| serde_json::from_str(text));
    let volumes = volumes.transpose().map_err(|_| {
        unusable("has an unreadable annotation quorate.dev/volumes: delete the Secret, and the operator recreates it")
    })?;
    Ok(GroupSecret {
        token,
        initialization,
        volumes: volumes.unwrap_or_default(),
        resource_version: secret.metadata.resource_version.unwrap_or_default(),
    })
}

/// Finds member volumes that are older than the resource, left by a deleted resource of the same name. Manually created
/// claims are excluded.
pub(crate) async fn old_volumes(client: Client, group: &Validated) -> Result<Vec<OldVolume>, kube::Error> {
    let (Storage::Persistent { .. }, Some(created)) = (&group.storage, &group.created) else {
        return Ok(Vec::new());
    };
    let api: Api<core::PersistentVolumeClaim> = Api::namespaced(client, &group.names.namespace);
    let mut old = Vec::new();
    for ordinal in 0..group.replicas {
        let claim = group.names.volume_claim(ordinal);
        let Some(found) = api.get_metadata_opt(&claim).await? else {
            continue;
        };
        let is_older = found.creation_timestamp().is_some_and(|time| time.0 < created.0);
        let labels = found.labels();
        if is_older
            && labels.get("app.kubernetes.io/name").map(String::as_str) == Some("quorate")
            && let Some(service) = labels.get("app.kubernetes.io/component")
        {
            old.push(OldVolume {
                closed_by: found.annotations().get(crate::names::CLOSED_ANNOTATION).cloned(),
                map_rank: found
                    .annotations()
                    .get(crate::names::MAP_RANK_ANNOTATION)
                    .and_then(|rank| rank.parse().ok()),
                claim,
                service: service.clone(),
            });
        }
    }
    Ok(old)
}

/// The API server's latest reason for rejecting the pods of this StatefulSet, taken from its events.
pub(crate) async fn refusal(
    client: Client,
    group: &Validated,
    stateful_set_uid: &str,
    missing: &[String],
) -> Result<Option<String>, kube::Error> {
    let api: Api<core::Event> = Api::namespaced(client, &group.names.namespace);
    let fields = format!("involvedObject.uid={stateful_set_uid},reason=FailedCreate");
    let events = api
        .list(&ListParams::default().fields(&fields).limit(EVENTS_MAX))
        .await?;
    Ok(last_refusal(&events.items, missing))
}

/// The message of the newest warning event about the object with this UID.
pub(crate) async fn last_warning(api: &Api<core::Event>, uid: &str) -> Result<Option<String>, kube::Error> {
    let fields = format!("involvedObject.uid={uid},type=Warning");
    let events = api
        .list(&ListParams::default().fields(&fields).limit(EVENTS_MAX))
        .await?;
    let newest = events
        .items
        .into_iter()
        .max_by_key(|event| event.last_timestamp.as_ref().map(|time| time.0));
    Ok(newest.and_then(|event| event.message).as_deref().map(shortened))
}

fn last_refusal(events: &[core::Event], missing: &[String]) -> Option<String> {
    let time = |event: &core::Event| event.last_timestamp.as_ref().map(|time| time.0);
    let about_missing = events.iter().filter(|event| {
        let message = event.message.as_deref().unwrap_or_default();
        let mut words = message.split(' ');
        words.any(|word| missing.iter().any(|name| word == name))
    });
    let message = about_missing
        .max_by_key(|event| time(event))?
        .message
        .as_deref()?;
    // Keep only the cause from a message such as
    // `create Pod boot-0 in StatefulSet boot failed error: pods "boot-0" is forbidden: ...`.
    let why = message
        .split_once("failed error: ")
        .map_or(message, |(_, why)| why);
    Some(shortened(why))
}

/// Reads the group's objects from the watch caches, and requests every member's status.
pub(crate) async fn observe(
    group: &Validated,
    stores: &Stores,
    members: &Members,
    secret: &GroupSecret,
    offer: Option<Offer>,
) -> Observed {
    let (stateful_set, is_switching) = (stateful_set(group, stores), secret.volumes.switch.is_some());
    // Look at every possible ordinal if the StatefulSet is missing, because pods can outlive it. Do the same for a
    // hibernating group, which must wait for the pods of removed members to terminate.
    let seats = stateful_set
        .as_ref()
        .filter(|_| !group.hibernates && !is_switching)
        .map_or(PODS_MAX, |found| found.replicas)
        .max(group.replicas)
        .min(PODS_MAX);
    let now = Timestamp::now();
    let names: Vec<_> = (0..seats).map(|ordinal| group.names.pod(ordinal)).collect();
    let (leaving_pods, pods): (Vec<_>, Vec<_>) = names
        .iter()
        .filter_map(|name| find(&stores.pods, group, name))
        .filter(|found| is_pod_of(found, group))
        .map(|found| pod(&found, now))
        .partition(|pod| is_switching && !pod.claims.contains(&group.names.volume_claim_of(&pod.name)));
    let pods = BTreeMap::from_iter(pods.into_iter().map(|pod| (pod.name.clone(), pod)));
    let admin_endpoints = admin_endpoints(group, pods.values());
    let mut answers: BTreeMap<_, _> = members.statuses(admin_endpoints).await.into_iter().collect();
    for name in names.into_iter().take(group.replicas_usize()) {
        answers.entry(name).or_insert(None);
    }
    for name in pods.keys() {
        answers.entry(name.clone()).or_insert(None);
    }
    Observed {
        pods,
        is_switching,
        leaving_pods,
        stateful_set,
        caches: caches(group, stores),
        initialization: secret.initialization.clone(),
        answers,
        offer,
        ..Observed::default()
    }
}

/// The pods of the edge caches at one site. No watch has them, so this asks the API server.
pub(crate) async fn cache_pods(client: Client, caches: &Validated) -> Result<Vec<Pod>, kube::Error> {
    let api: Api<core::Pod> = Api::namespaced(client, &caches.names.namespace);
    let found = api
        .list(&ListParams::default().labels(&caches.names.selector_text()))
        .await?;
    Ok(found.iter().map(|found| pod(found, Timestamp::now())).collect())
}

/// Addresses of the admin ports of all members whose pods have an IP address.
pub(crate) fn admin_endpoints<'a>(
    group: &Validated,
    pods: impl Iterator<Item = &'a Pod>,
) -> Vec<AdminEndpoint> {
    pods.filter_map(|pod| {
        let address: std::net::IpAddr = pod.addresses.first()?.parse().ok()?;
        Some(AdminEndpoint {
            name: pod.name.clone(),
            address: std::net::SocketAddr::new(address, group.names.admin_port()).to_string(),
        })
    })
    .collect()
}

/// The leader's pod, which clients should be routed to; `None` if no leader serves or its pod is unknown.
pub(crate) fn leader_endpoint(observed: &Observed) -> Option<LeaderEndpoint> {
    let leader = observed.leader()?;
    let pod = observed.pods.get(&leader.name)?;
    let stateful_set = observed.stateful_set.as_ref();
    let newest = stateful_set.and_then(|stateful_set| stateful_set.update_revision.as_ref());
    Some(LeaderEndpoint {
        pod: pod.name.clone(),
        pod_uid: pod.uid.clone(),
        node: pod.node.clone()?,
        addresses: pod.addresses.clone(),
        is_outdated: newest != Some(&pod.revision),
        epoch: operator_api::LeaderEpoch {
            term: leader.term,
            node_id: leader.node_id?,
        },
    })
}

/// The leader's EndpointSlice for an IP family, as it was last watched.
pub(crate) fn slice(group: &Validated, stores: &Stores, family: IpFamily) -> Option<Arc<EndpointSlice>> {
    find(&stores.slices, group, &group.names.slice(family))
}

fn find<K>(store: &Store<K>, group: &Validated, name: &str) -> Option<Arc<K>>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    store.get(&ObjectRef::new(name).within(&group.names.namespace))
}

fn stateful_set(group: &Validated, stores: &Stores) -> Option<StatefulSet> {
    let found = find(&stores.stateful_sets, group, &group.names.stateful_set())?;
    is_of_group(&*found, group).then(|| read(&found))
}

fn caches(group: &Validated, stores: &Stores) -> BTreeMap<String, CacheSet> {
    let prefix = group.names.caches_prefix();
    let is_of_caches = |found: &apps::StatefulSet| {
        let name = found.metadata.name.as_deref();
        // An orphaned site that the resource does not list is ignored. Otherwise it would be deleted with its volumes,
        // which may hold offline writes.
        let is_listed = || {
            let mut listed = group.caches.iter().map(|caches| caches.names.stateful_set());
            listed.any(|listed| Some(listed.as_str()) == name)
                && found.namespace().as_ref() == Some(&group.names.namespace)
        };
        name.is_some_and(|name| name.starts_with(&prefix))
            && (is_owned(found, &group.owner.uid) || (is_listed() && is_orphan_of(found, group)))
    };
    let found = stores.stateful_sets.state_filter(is_of_caches);
    let sets = found.into_iter().map(|found| {
        let status = found.status.clone().unwrap_or_default();
        let stateful_set = read(&found);
        let set = CacheSet {
            pods: status.replicas,
            ready: status.ready_replicas.unwrap_or_default(),
            is_rolled_out: stateful_set.update_revision.is_some()
                && stateful_set.update_revision == status.current_revision,
            stateful_set,
        };
        (found.name_any(), set)
    });
    sets.collect()
}

fn read(found: &apps::StatefulSet) -> StatefulSet {
    let status = found.status.clone().unwrap_or_default();
    // Until the StatefulSet controller has observed the latest change, the reported revision is stale.
    let is_seen =
        status.observed_generation.is_some() && status.observed_generation == found.metadata.generation;
    let spec = found.spec.as_ref();
    let claim = spec.and_then(|spec| spec.volume_claim_templates.as_ref()?.first());
    StatefulSet {
        uid: found.metadata.uid.clone().unwrap_or_default(),
        is_terminating: found.metadata.deletion_timestamp.is_some(),
        claim_metadata: claim.map(|claim| ClaimMetadata::found_on(&claim.metadata)),
        volume_size: claim.and_then(requested),
        volume_class: claim.and_then(|claim| claim.spec.as_ref()?.storage_class_name.clone()),
        claim_template: claim.and_then(|claim| claim.metadata.name.clone()),
        replicas: spec.and_then(|spec| spec.replicas).unwrap_or_default(),
        of_generation: found
            .annotations()
            .get(GENERATION_ANNOTATION)
            .and_then(|generation| generation.parse().ok()),
        config_hash: found.annotations().get(CONFIG_ANNOTATION).cloned(),
        live_config: found
            .annotations()
            .get(crate::names::LIVE_CONFIG_ANNOTATION)
            .cloned(),
        fleet: Mark {
            templates: found.annotations().get(TEMPLATES_ANNOTATION).cloned(),
            slot: slot(found),
        },
        pods_certificates: found.annotations().get(PODS_CERTIFICATES_ANNOTATION).cloned(),
        update_revision: status.update_revision.filter(|_| is_seen),
        refusal: None,
    }
}

fn requested(claim: &core::PersistentVolumeClaim) -> Option<Quantity> {
    let requests = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?;
    Some(Quantity(requests.get("storage")?.0.clone()))
}

pub(crate) fn volume(claim: &core::PersistentVolumeClaim) -> Volume {
    let capacity = claim
        .status
        .as_ref()
        .and_then(|status| status.capacity.as_ref()?.get("storage"));
    Volume {
        class: claim
            .spec
            .as_ref()
            .and_then(|spec| spec.storage_class_name.clone()),
        requested: requested(claim).and_then(|size| size.bytes()),
        capacity: capacity.and_then(|size| Quantity(size.0.clone()).bytes()),
        is_outdated: claim
            .annotations()
            .contains_key(operator_api::OUTDATED_ANNOTATION),
        is_deleted: claim.metadata.deletion_timestamp.is_some(),
        group_id: claim.annotations().get(GROUP_ANNOTATION).cloned(),
    }
}

/// The claims of all sets of volumes that a group's members have had.
pub(crate) async fn all_claims(
    client: &Client,
    group: &Validated,
) -> kube::Result<Vec<core::PersistentVolumeClaim>> {
    let api = Api::namespaced(client.clone(), &group.names.namespace);
    Ok(api
        .list(&ListParams::default().labels(&group.names.selector_text()))
        .await?
        .items)
}

/// The volumes that a group without a Secret has last run on. Only a member's claim names a group, and each restore that
/// succeeds creates newer ones.
pub(crate) async fn last_volumes(client: &Client, group: &Validated) -> kube::Result<VolumeSet> {
    let mut set = VolumeSet::default();
    if let Storage::Persistent { .. } = group.storage {
        let claims = all_claims(client, group).await?.into_iter();
        let used = claims.filter(|claim| claim.annotations().contains_key(GROUP_ANNOTATION));
        let newest = used.max_by_key(|claim| claim.creation_timestamp().map(|time| time.0));
        if let Some(template) = newest
            .as_ref()
            .and_then(|claim| group.names.template_of(claim.metadata.name.as_ref()?))
        {
            template.clone_into(&mut set.template);
        }
    }
    Ok(set)
}

/// The slot that a StatefulSet's group occupies in a fleet upgrade.
pub(crate) fn slot(found: &apps::StatefulSet) -> Option<Slot> {
    Slot::parse(found.annotations().get(FLEET_ANNOTATION)?)
}

fn is_pod_of(pod: &core::Pod, group: &Validated) -> bool {
    let labels = pod.metadata.labels.clone().unwrap_or_default();
    group
        .names
        .selector()
        .iter()
        .all(|(key, value)| labels.get(key) == Some(value))
}

fn pod(found: &core::Pod, now: Timestamp) -> Pod {
    let status = found.status.clone().unwrap_or_default();
    let condition = |type_: &str| {
        status
            .conditions
            .iter()
            .flatten()
            .find(|condition| condition.type_ == type_)
    };
    let ready = condition("Ready").filter(|ready| ready.status == "True");
    let unready_since = condition("Ready")
        .and_then(|ready| ready.last_transition_time.as_ref())
        .or(found.metadata.creation_timestamp.as_ref());
    let addresses = status.pod_ips.iter().flatten().map(|address| address.ip.clone());
    let volumes = found.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    Pod {
        name: found.metadata.name.clone().unwrap_or_default(),
        uid: found.metadata.uid.clone().unwrap_or_default(),
        revision: found
            .metadata
            .labels
            .as_ref()
            .and_then(|labels| labels.get("controller-revision-hash"))
            .cloned()
            .unwrap_or_default(),
        node: found.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        zone: None,
        addresses: addresses.collect(),
        ready_seconds: ready.map(|ready| seconds_since(ready.last_transition_time.as_ref(), now)),
        unready_seconds: match ready {
            Some(_) => 0,
            None => seconds_since(unready_since, now),
        },
        is_terminating: found.metadata.deletion_timestamp.is_some(),
        is_overdue: found
            .metadata
            .deletion_timestamp
            .as_ref()
            .is_some_and(|end| end.0 < now),
        is_marked_surplus: found.labels().contains_key(crate::names::SURPLUS_LABEL),
        has_certificates: volumes.clone().any(|volume| volume.name == PEER_TLS_VOLUME),
        has_client_tls: volumes
            .clone()
            .any(|volume| volume.name == crate::kinds::CLIENT_TLS_VOLUME),
        claims: volumes
            .filter_map(|volume| Some(volume.persistent_volume_claim.as_ref()?.claim_name.clone()))
            .collect(),
        is_volume_deleted: false,
        is_lost: false,
        is_out_of_memory: status
            .container_statuses
            .iter()
            .flatten()
            .filter_map(out_of_memory)
            .any(|killed| {
                ready.is_none() || seconds_since(killed.finished_at.as_ref(), now) < OUT_OF_MEMORY_SECONDS
            }),
        trouble: container_trouble(&found.name_any(), &status).or_else(|| {
            condition("PodScheduled")
                .filter(|scheduled| scheduled.status == "False")
                .map(|scheduled| {
                    let why = scheduled.message.as_deref().unwrap_or("no node fits");
                    let advice = if why.contains(PORTS_TAKEN) {
                        PORTS_TAKEN_ADVICE
                    } else {
                        ""
                    };
                    format!("it is not scheduled: {}{advice}", shortened(why))
                })
        }),
    }
}

/// A container's last end, if the kernel killed it for its memory.
pub(crate) fn out_of_memory(container: &core::ContainerStatus) -> Option<&core::ContainerStateTerminated> {
    let mut states = [&container.state, &container.last_state].into_iter().flatten();
    let ended = states.find_map(|state| state.terminated.as_ref());
    ended.filter(|ended| ended.reason.as_deref() == Some("OOMKilled"))
}

/// Why a container is not running, if Kubernetes is backing off or cannot start it.
fn container_trouble(pod: &str, status: &core::PodStatus) -> Option<String> {
    status.container_statuses.iter().flatten().find_map(|container| {
        let waiting = container.state.as_ref()?.waiting.as_ref()?;
        let reason = waiting.reason.as_deref()?;
        if !TROUBLES.contains(&reason) {
            return None;
        }
        let last = container
            .last_state
            .as_ref()
            .and_then(|last| last.terminated.as_ref());
        Some(match last {
            Some(ended) => format!(
                "{reason}, exit code {}; `kubectl logs --previous {pod}` says why",
                ended.exit_code
            ),
            None => format!(
                "{reason}: {}",
                shortened(waiting.message.as_deref().unwrap_or("no message"))
            ),
        })
    })
}

/// The time in whole seconds, as the API server stores it. With fractions, the status read back would differ
/// from the written one.
pub(crate) fn now() -> Time {
    let now = Timestamp::now();
    Time(Timestamp::from_second(now.as_second()).unwrap_or(now))
}

fn shortened(text: &str) -> String {
    text.chars().take(MESSAGE_CHARS_MAX).collect()
}

pub(crate) fn seconds_since(time: Option<&Time>, now: Timestamp) -> i64 {
    time.map_or(0, |time| (now.as_second() - time.0.as_second()).max(0))
}

/// Waiting reasons of a container that are unlikely to resolve by themselves.
const TROUBLES: [&str; 8] = [
    "CrashLoopBackOff",
    "ImagePullBackOff",
    "ErrImagePull",
    "ErrImageNeverPull",
    "InvalidImageName",
    "CreateContainerConfigError",
    "CreateContainerError",
    "RunContainerError",
];

/// For how long a member that runs again is still reported as killed for its memory.
const OUT_OF_MEMORY_SECONDS: i64 = 600;

/// Fragment of the scheduler's message for a node on which another pod has a host port that this pod needs.
const PORTS_TAKEN: &str = "didn't have free ports";

const PORTS_TAKEN_ADVICE: &str = " With `service.hostNetwork`, each member needs its own node, and groups that share \
    nodes need different values of `service.portOffset`";

/// Maximum number of events read per object. Kubernetes aggregates duplicates, so there are few.
const EVENTS_MAX: u32 = 50;

/// Maximum characters of a Kubernetes message quoted in a condition.
const MESSAGE_CHARS_MAX: usize = 300;

/// Maximum number of pods observed per group. A group has at most seven members and may be scaling; more pods mean a
/// manually edited StatefulSet.
pub(crate) const PODS_MAX: i32 = 16;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn event(second: u8, message: &str) -> core::Event {
        serde_json::from_value(json!({
            "metadata": {}, "involvedObject": {}, "message": message,
            "lastTimestamp": format!("2026-01-01T00:00:{second:02}Z"),
        }))
        .unwrap()
    }

    #[test]
    fn a_time_comes_back_from_the_api_server_as_it_was_written() {
        let written = now();
        let stored = serde_json::to_string(&written).unwrap();
        assert_eq!(serde_json::from_str::<Time>(&stored).unwrap(), written);
    }

    #[test]
    fn reason_of_the_api_server_is_that_of_the_last_pod_that_is_missing() {
        let events = [
            event(
                9,
                "create Pod chat-1 in StatefulSet chat failed error: another reason",
            ),
            event(
                7,
                "create Pod chat-0 in StatefulSet chat failed error: pods \"chat-0\" is forbidden: failed quota",
            ),
            event(
                5,
                "create Pod chat-0 in StatefulSet chat failed error: an older reason",
            ),
        ];
        let refusal = last_refusal(&events, &["chat-0".to_owned()]);
        assert_eq!(
            refusal.as_deref(),
            Some("pods \"chat-0\" is forbidden: failed quota")
        );
        assert_eq!(last_refusal(&events, &["chat-10".to_owned()]), None);
    }
}
