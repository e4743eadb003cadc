//! Deletes the objects of edge caches that were removed from their resource. Does I/O.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::Client;
use kube::api::{Api, DeleteParams, Preconditions};

use super::{Apply, delete_own, is_gone};
use crate::plan::caches::LeftOver;
use crate::validate::Validated;

/// Deletes the objects of edge caches that were removed from the resource. The StatefulSet goes last, because a retry
/// finds the remaining objects through it. ConfigMaps are pruned separately, together with those of old revisions.
pub(crate) async fn remove(client: &Client, group: &Validated, left: &LeftOver) -> Result<(), Apply> {
    let (names, namespace) = (&left.names, &group.names.namespace);
    let name = names.stateful_set();
    delete_own::<Service>(client, group, &name).await?;
    delete_own::<Service>(client, group, &names.pods_service()).await?;
    delete_own::<NetworkPolicy>(client, group, &name).await?;
    // Always delete the claims: `storage.whenDeleted` applies only when the whole resource is deleted. Kubernetes keeps
    // a deleted claim until its pod has terminated.
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    // Try every possible ordinal, because there may be more volumes than pods: the group may hibernate, or the
    // StatefulSet may have been scaled by hand.
    for ordinal in 0..CACHES_MAX {
        let claim = names.volume_claim(ordinal);
        is_gone(claims.delete(&claim, &DeleteParams::default()).await, || {
            format!("deleting the volume claim {claim}")
        })?;
    }
    let params = DeleteParams::background().preconditions(Preconditions {
        uid: Some(left.uid.clone()),
        ..Preconditions::default()
    });
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), namespace);
    is_gone(sets.delete(&name, &params).await, || {
        format!("deleting the StatefulSet {name}")
    })
}

/// Maximum number of edge caches at one site, as in the schema.
const CACHES_MAX: i32 = 32;
