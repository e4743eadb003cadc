//! Deletes what caches had that were taken out of their resource. Does I/O.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::Client;
use kube::api::{Api, DeleteParams, Preconditions};

use super::{Apply, delete_own, is_gone};
use crate::plan::caches::LeftOver;
use crate::validate::Validated;

/// Deletes the StatefulSet last, since the rest is found by it. ConfigMaps go as those of former revisions do.
pub(crate) async fn remove(client: &Client, group: &Validated, left: &LeftOver) -> Result<(), Apply> {
    let (names, namespace) = (&left.names, &group.names.namespace);
    let name = names.stateful_set();
    delete_own::<Service>(client, group, &name).await?;
    delete_own::<Service>(client, group, &names.pods_service()).await?;
    delete_own::<NetworkPolicy>(client, group, &name).await?;
    // A volume is there until its pod has ended. `storage.whenDeleted` speaks of the whole resource.
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    // The StatefulSet may have fewer pods than volumes: its group hibernates, or it was scaled by hand.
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

/// Caches at one place. The schema has the same limit.
const CACHES_MAX: i32 = 32;
