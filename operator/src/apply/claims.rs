//! Sets the owners, labels and annotations of volume claims, and deletes those of members that have left the
//! group. Does I/O.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Client;
use kube::api::{Api, DeleteParams, ObjectMeta, Patch, PatchParams, Preconditions};
use serde_json::json;

use super::{Apply, is_gone};
use crate::memory::ResourceState;
use crate::names::{CLOSED_ANNOTATION, GROUP_ANNOTATION, MANAGER, MAP_RANK_ANNOTATION};
use crate::plan::claims::{Change, ClaimInputs};
use crate::validate::Validated;

/// Reconciles the claims of one StatefulSet against `wanted`. Sends no request if they are known to match.
pub(crate) async fn reconcile(
    client: &Client,
    set: &Validated,
    wanted: ClaimInputs,
    memory: &mut ResourceState,
) -> Result<(), Apply> {
    let key = set.names.stateful_set();
    if memory.claims.get(&key).is_some_and(|done| done.covers(&wanted)) {
        return Ok(());
    }
    memory.claims.remove(&key);
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &set.names.namespace);
    let found = read(&api, set, set.replicas.max(wanted.pods)).await?;
    // Process the highest ordinal first. `read` stops at a gap in the ordinals, so a failure partway must not leave
    // one.
    for (ordinal, claim) in found.iter().rev() {
        let name = set.names.volume_claim(*ordinal);
        execute(
            &api,
            (set, &wanted),
            &name,
            claim,
            wanted.change(set, *ordinal, claim),
        )
        .await?;
    }
    let exists = |wanted: i32| found.iter().any(|(ordinal, _)| *ordinal == wanted);
    // Skip later checks only once every pod has its claim. Kubernetes may create a claim and then fail to create the
    // pod, and no watch would report that claim.
    if (0..wanted.pods).all(exists) {
        memory.claims.insert(key, wanted);
    }
    Ok(())
}

/// Reads the claims for the first `pods` ordinals, then continues with higher ordinals until a claim is missing.
async fn read(
    api: &Api<PersistentVolumeClaim>,
    set: &Validated,
    pods: i32,
) -> Result<Vec<(i32, ObjectMeta)>, Apply> {
    let mut found = Vec::new();
    for ordinal in 0..CLAIMS_MAX {
        let name = set.names.volume_claim(ordinal);
        let claim = api.get_metadata_opt(&name).await.map_err(|source| Apply::Api {
            what: format!("reading the volume claim {name}"),
            source,
        })?;
        match claim {
            Some(claim) => found.push((ordinal, claim.metadata)),
            None if ordinal >= pods => break,
            None => {}
        }
    }
    Ok(found)
}

/// Updates or deletes a volume claim. Fails with a conflict if the claim has changed since it was read.
async fn execute(
    api: &Api<PersistentVolumeClaim>,
    (set, wanted): (&Validated, &ClaimInputs),
    name: &str,
    claim: &ObjectMeta,
    change: Change,
) -> Result<(), Apply> {
    match change {
        Change::Nothing => Ok(()),
        Change::Delete => {
            let params = DeleteParams::default().preconditions(Preconditions {
                uid: claim.uid.clone(),
                resource_version: claim.resource_version.clone(),
            });
            is_gone(api.delete(name, &params).await, || {
                format!("deleting the volume claim {name}")
            })
        }
        Change::Update { owners, group_id } => {
            let (labels, mut annotations) = set.claim_metadata.patches(claim);
            annotations.insert(GROUP_ANNOTATION.to_owned(), group_id);
            annotations.insert(CLOSED_ANNOTATION.to_owned(), wanted.closed_by.clone());
            if wanted.map_rank.is_some() {
                annotations.insert(MAP_RANK_ANNOTATION.to_owned(), wanted.map_rank.clone());
            }
            let patch = json!({"metadata": {
                "resourceVersion": claim.resource_version,
                "ownerReferences": owners,
                "labels": labels,
                "annotations": annotations,
            }});
            let params = PatchParams {
                field_manager: Some(MANAGER.to_owned()),
                ..PatchParams::default()
            };
            is_gone(api.patch(name, &params, &Patch::Merge(&patch)).await, || {
                format!("updating the volume claim {name}")
            })
        }
    }
}

/// Maximum number of claims read per StatefulSet: twice the largest `replicas` that a resource allows.
const CLAIMS_MAX: i32 = 64;
