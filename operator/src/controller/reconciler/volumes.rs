//! Observes the members' volume claims, which no watch reports, and finds the members and caches whose node or volume is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, Preconditions};
use kube::runtime::reflector::ObjectRef;
use kube::{Api, ResourceExt as _};
use tokio::time::Instant;

use crate::apply::{Apply, is_gone};
use crate::controller::Context;
use crate::memory::{ResourceState, SECRET_FRESH_FOR};
use crate::observe::{self, seconds_since};
use crate::plan::{Observed, Pod, Progress, nodes};
use crate::validate::{Storage, Validated};

/// For how long the claims of a changing group are believed.
const CHANGING_FRESH_FOR: Duration = Duration::from_secs(2);

/// Adds the volumes to `observed`, and marks the pods whose claims are deleted, or that are lost.
pub(super) async fn observe(
    context: &Context,
    memory: &mut ResourceState,
    group: &Validated,
    observed: &mut Observed,
) -> Result<(), Apply> {
    let volumes = group
        .mounts
        .iter()
        .map(|mount| &mount.volume)
        .chain(&group.pod.volumes);
    let named =
        volumes.filter_map(|volume| Some(volume.persistent_volume_claim.as_ref()?.claim_name.clone()));
    let seats = (0..group.replicas).map(|ordinal| group.names.pod(ordinal));
    let members = seats.chain(observed.pods.keys().cloned());
    let members =
        BTreeSet::from_iter(members.filter(|_| matches!(group.storage, Storage::Persistent { .. })));
    let names = members
        .iter()
        .map(|pod| group.names.volume_claim_of(pod))
        .chain(named);
    read(context, memory, (group, observed), names.collect()).await?;
    let claims = &memory.found_claims;
    for pod in members {
        let volume = claims
            .get(&group.names.volume_claim_of(&pod))
            .map(observe::volume);
        observed.volumes.extend(volume.map(|volume| (pod, volume)));
    }
    let taken = BTreeSet::from_iter(observed.pods.values().filter_map(|pod| pod.node.clone()));
    for pod in observed.pods.values_mut() {
        // A claim that the resource no longer names was not read, and is meant to go.
        let mut own = pod.claims.iter().filter_map(|name| claims.get(name));
        pod.is_volume_deleted = !pod.is_terminating
            && pod.node.is_some()
            && own.any(|claim| claim.metadata.deletion_timestamp.is_some());
        let is_silent = observed.answers.get(&pod.name).is_none_or(Option::is_none);
        if let Some(after) = group
            .replace_lost_after_seconds
            .filter(|after| is_silent && pod.unready_seconds >= *after)
        {
            pod.is_lost = is_lost(
                context,
                pod,
                claims.get(&group.names.volume_claim_of(&pod.name)),
                (after, &taken),
            )
            .await?;
        }
    }
    Ok(())
}

/// Deletes the claims of those edge caches that cannot start because their volume is gone, or is tied to a deleted node. The
/// StatefulSet then creates others. A node that is merely down does not count, because a site is often cut off.
pub(super) async fn release_lost_caches(context: &Context, caches: &Validated) -> Result<Vec<String>, Apply> {
    let (client, mut released) = (&context.shared.client, Vec::new());
    let Some(after) = caches.replace_lost_after_seconds else {
        return Ok(released);
    };
    let api = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &caches.names.namespace);
    let pods = observe::cache_pods(client.clone(), caches).await;
    for pod in pods.map_err(Apply::of("listing the edge caches' pods".to_owned()))? {
        if pod.node.is_some() || pod.unready_seconds < after {
            continue;
        }
        let name = caches.names.volume_claim_of(&pod.name);
        let claim = api.get_opt(&name).await;
        let claim = claim.map_err(Apply::of(format!("reading the volume claim {name}")))?;
        if is_lost(context, &pod, claim.as_ref(), (i64::MAX, &BTreeSet::new())).await? {
            let only_this = DeleteParams::default().preconditions(Preconditions {
                uid: claim.and_then(|claim| claim.metadata.uid),
                ..Preconditions::default()
            });
            is_gone(api.delete(&name, &only_this).await, || {
                format!("deleting the volume claim {name}")
            })?;
            released.push(pod.name);
        }
    }
    Ok(released)
}

/// Reads the claims once a minute, more often while the group changes, and whenever the resource or its pods have changed.
async fn read(
    context: &Context,
    memory: &mut ResourceState,
    (group, observed): (&Validated, &Observed),
    names: Vec<String>,
) -> Result<(), Apply> {
    let seen = (
        group.generation,
        Vec::from_iter(observed.pods.values().map(|pod| pod.uid.clone())),
    );
    let fresh_for = match memory.progress {
        Some((Progress::Complete | Progress::Deferred(..), _)) => SECRET_FRESH_FOR,
        _ => CHANGING_FRESH_FOR,
    };
    if memory
        .claims_read
        .as_ref()
        .is_some_and(|(known, at)| *known == seen && at.elapsed() < fresh_for)
    {
        return Ok(());
    }
    let api = Api::<PersistentVolumeClaim>::namespaced(context.shared.client.clone(), &group.names.namespace);
    let mut found = BTreeMap::new();
    for name in names {
        let claim = api
            .get_opt(&name)
            .await
            .map_err(Apply::of(format!("reading the volume claim {name}")))?;
        if let Some(mut claim) = claim {
            claim.metadata.managed_fields = None;
            found.insert(name, claim);
        }
    }
    (memory.found_claims, memory.claims_read) = (found, Some((seen, Instant::now())));
    Ok(())
}

/// Whether a pod's volume is gone, or every node that could run it has been gone for `seconds`. A cordoned node is not gone.
/// A node that other members have `taken` cannot run it, because the scheduler spreads them.
async fn is_lost(
    context: &Context,
    pod: &Pod,
    claim: Option<&PersistentVolumeClaim>,
    (seconds, taken): (i64, &BTreeSet<String>),
) -> Result<bool, Apply> {
    let nodes = &context.shared.cluster.nodes;
    if claim.and_then(|claim| claim.status.as_ref()?.phase.as_deref()) == Some("Lost") {
        return Ok(true);
    } else if nodes.is_empty() {
        // The operator may not read nodes, or has not listed them yet.
        return Ok(false);
    } else if let Some(name) = &pod.node {
        return Ok(nodes
            .get(&ObjectRef::new(name))
            .is_none_or(|node| is_down(&node, seconds)));
    }
    let Some(name) = claim.and_then(|claim| claim.spec.as_ref()?.volume_name.as_ref()) else {
        return Ok(false);
    };
    let volume = Api::<PersistentVolume>::all(context.shared.client.clone())
        .get_opt(name)
        .await;
    let volume = volume.map_err(Apply::of(format!("reading the volume {name}")))?;
    let selector = volume.and_then(|volume| volume.spec?.node_affinity?.required);
    Ok(selector.is_some_and(|selector| {
        nodes
            .find(|node| {
                nodes::selects(&selector, node)
                    && !is_down(node, seconds)
                    && !taken.contains(&node.name_any())
            })
            .is_none()
    }))
}

fn is_down(node: &Node, seconds: i64) -> bool {
    let mut conditions = node
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|ready| {
        ready.type_ == "Ready"
            && ready.status != "True"
            && seconds_since(ready.last_transition_time.as_ref(), Timestamp::now()) >= seconds
    })
}
