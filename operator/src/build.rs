//! The Kubernetes objects of a group, one file per kind. Pure.
//!
//! Every object is complete: the operator owns exactly the fields that are set here, by server-side apply.

mod backup_job;
mod config_map;
mod endpoint_slice;
pub(crate) mod kv_user;
mod network_policy;
mod pod_disruption_budget;
mod pod_monitor;
mod rbac;
mod restore_job;
mod secrets;
mod services;
mod stateful_set;

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{ApiResource, DynamicObject};
use kube::{Resource, ResourceExt};
use serde::Serialize;

use crate::plan::fleet::Mark;
use crate::validate::{ClaimMetadata, Validated};

pub(crate) use backup_job::{backup_job, scheduled_backup};
pub(crate) use config_map::{GENERATION_KEY, SPEC_KEY};
pub(crate) use endpoint_slice::{LeaderEndpoint, leader_slice, routed_pod, slice_state};
pub(crate) use pod_monitor::resource as pod_monitor_resource;
pub(crate) use restore_job::{restore_claim, restore_job};
pub(crate) use secrets::{
    Ca, PREVIOUS_KEY, PeerCertificates, ca_secret, password_key_secret, peer_tls_secret, server_secrets,
    token_secret,
};
pub(crate) use stateful_set::{restart_hash, templates_hash};

/// An object to apply.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Child {
    /// The object's API resource.
    pub api: ApiResource,
    pub name: String,
    /// The whole object, as it is sent.
    pub body: serde_json::Value,
}

impl Child {
    /// Wraps a typed object.
    pub(crate) fn of<K>(object: &K) -> Self
    where
        K: Resource<DynamicType = ()> + Serialize,
    {
        Self {
            api: ApiResource::erase::<K>(&()),
            name: object.name_any(),
            body: serde_json::to_value(object).expect("Kubernetes objects are JSON"),
        }
    }

    /// Wraps an untyped object, for an API that has no Rust type in this crate.
    pub(crate) fn dynamic(api: ApiResource, object: &DynamicObject) -> Self {
        Self {
            api,
            name: object.name_any(),
            body: serde_json::to_value(object).expect("Kubernetes objects are JSON"),
        }
    }
}

/// Observed state that the objects depend on, in addition to the resource itself.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct BuildInputs {
    /// Number of pods to run now. While members are leaving the group, this exceeds the resource's `replicas`: see
    /// `plan.rs`. For edge caches it always equals `replicas`. Zero while the group hibernates.
    pub pods: i32,
    /// Whether the `PodMonitor` CRD is installed.
    pub has_pod_monitors: bool,
    /// Members that Kubernetes counts as ready, although the quorum cannot rely on them.
    pub unsound_members: i32,
    /// Size in the StatefulSet's volume claim template, which is immutable: see `plan/volumes.rs`. `None` uses the
    /// resource's size.
    pub volume_size: Option<Quantity>,
    /// The class in the same template, which counts only beside `volume_size`.
    pub volume_class: Option<String>,
    /// Labels and annotations in the same template, which are immutable too. `None` uses the resource's.
    pub claim_metadata: Option<ClaimMetadata>,
    /// Current value of [`PODS_CERTIFICATES_ANNOTATION`](crate::names::PODS_CERTIFICATES_ANNOTATION) on the
    /// StatefulSet. It is carried over unchanged, so that the pods do not restart.
    pub pods_certificates: Option<String>,
    /// The fleet upgrade annotations; empty for edge caches.
    pub fleet: Mark,
    /// Whether the StatefulSet must not be applied now, because it is being deleted to be created again, or because the
    /// group is queued for a fleet upgrade.
    pub skips_stateful_set: bool,
}

/// Builds the objects that the operator applies in full, with dependencies first. Excludes the Secrets and the leader's
/// EndpointSlice, because their content must not be regenerated.
pub(crate) fn children(group: &Validated, inputs: &BuildInputs) -> Vec<Child> {
    let mut children = vec![
        Child::of(&rbac::service_account(group)),
        Child::of(&rbac::role(group)),
        Child::of(&rbac::role_binding(group)),
        Child::of(&config_map::config_map(group)),
        Child::of(&services::pods(group)),
        Child::of(&services::clients(group)),
        Child::of(&services::every_member(group)),
        Child::of(&pod_disruption_budget::pod_disruption_budget(
            group,
            inputs.unsound_members,
        )),
    ];
    children.extend(network_policy::network_policy(group).as_ref().map(Child::of));
    if group.admits_only_users {
        children.push(Child::of(&config_map::no_tokens(group)));
    }
    if group.serves_everywhere {
        children.push(Child::of(&services::leader(group)));
    }
    if !inputs.skips_stateful_set {
        children.push(Child::of(&stateful_set::stateful_set(group, inputs)));
    }
    if inputs.has_pod_monitors {
        children.push(Child::dynamic(
            pod_monitor::resource(),
            &pod_monitor::pod_monitor(group),
        ));
    }
    inherit(group, &mut children);
    children
}

/// Builds the record of a spec whose objects the API server has accepted.
pub(crate) fn accepted(group: &Validated, spec: &serde_json::Value) -> [Child; 1] {
    let mut record = [Child::of(&config_map::accepted(group, spec))];
    inherit(group, &mut record);
    record
}

/// Builds the objects for the edge caches at one site. Caches have no leader and no quorum, so they need fewer objects
/// than members.
pub(crate) fn caches(caches: &Validated, inputs: &BuildInputs) -> Vec<Child> {
    let mut children = vec![
        Child::of(&config_map::config_map(caches)),
        Child::of(&services::pods(caches)),
        Child::of(&services::caches(caches)),
    ];
    children.extend(network_policy::network_policy(caches).as_ref().map(Child::of));
    if !inputs.skips_stateful_set {
        children.push(Child::of(&stateful_set::stateful_set(caches, inputs)));
    }
    inherit(caches, &mut children);
    children
}

/// Adds the resource's `inheritedMetadata` to all objects.
fn inherit(group: &Validated, children: &mut [Child]) {
    let wanted = [
        ("labels", &group.metadata.labels),
        ("annotations", &group.metadata.annotations),
    ];
    for (field, wanted) in wanted.into_iter().filter(|(_, wanted)| !wanted.is_empty()) {
        for child in children.iter_mut() {
            let own = &mut child.body["metadata"][field];
            let mut all: BTreeMap<String, String> = serde_json::from_value(own.take()).unwrap_or_default();
            add(&mut all, wanted);
            *own = serde_json::json!(all);
        }
    }
}

/// Adds the resource's labels or annotations without overriding the operator's own, which selectors depend on.
fn add(own: &mut BTreeMap<String, String>, wanted: &BTreeMap<String, String>) {
    for (name, value) in wanted {
        own.entry(name.clone()).or_insert_with(|| value.clone());
    }
}

/// Metadata of an object that the resource owns.
fn metadata(group: &Validated, name: String) -> ObjectMeta {
    ObjectMeta {
        name: Some(name),
        namespace: Some(group.names.namespace.clone()),
        labels: Some(group.names.labels()),
        owner_references: Some(vec![group.owner.clone()]),
        ..ObjectMeta::default()
    }
}

#[cfg(test)]
mod tests;
