//! Changes the volumes: first the claims, then the StatefulSet's claim template. Does I/O.
//!
//! The claim template is immutable, so the operator deletes the StatefulSet without its pods and recreates it. The new
//! StatefulSet adopts the running pods: nothing restarts, and the revisions stay the same.

use k8s_openapi::api::apps::v1 as apps;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions, PropagationPolicy};
use kube::{Client, ResourceExt as _};
use operator_api::OUTDATED_ANNOTATION;
use serde_json::{Value, json};

use super::{Apply, is_gone};
use crate::names::MANAGER;
use crate::observe;
use crate::plan::StatefulSet;
use crate::plan::volumes::{Fate, fate};
use crate::validate::{Storage, Validated};

/// Expands or marks the claims, then deletes the StatefulSet but not its pods. The next reconcile recreates it.
pub(super) async fn change(client: &Client, group: &Validated, found: &StatefulSet) -> Result<(), Apply> {
    let Storage::Persistent { size, .. } = &group.storage else {
        return Ok(());
    };
    let api = Api::namespaced(client.clone(), &group.names.namespace);
    for ordinal in 0..found.replicas {
        let name = group.names.volume_claim(ordinal);
        let claim = api
            .get_opt(&name)
            .await
            .map_err(Apply::of(format!("reading the volume claim {name}")))?;
        // A claim that does not exist yet will be made from the new template.
        let Some(claim) = claim else { continue };
        let fate = fate(group, found, ordinal, &observe::volume(&claim));
        let mark = (fate == Fate::Outdated).then_some("true");
        let mut changes = json!({"metadata": {"annotations": {OUTDATED_ANNOTATION: mark}}});
        if fate == Fate::Grows {
            changes["spec"] = json!({"resources": {"requests": {"storage": size}}});
        }
        match patch(&api, &name, &changes).await {
            Err(kube::Error::Api(status)) if fate == Fate::Grows && matches!(status.code, 403 | 422) => {
                return Err(Apply::CannotGrow {
                    claim: name,
                    size: size.0.clone(),
                    why: status.message.clone(),
                });
            }
            patched => patched.map_err(Apply::of(format!("changing the volume claim {name}")))?,
        }
    }
    delete_stateful_set(client, group, &found.uid, PropagationPolicy::Orphan).await
}

/// Marks a member's claim, so that the member is replaced.
pub(super) async fn outdate(client: &Client, group: &Validated, pod: &str) -> Result<(), Apply> {
    let (api, name) = (
        Api::namespaced(client.clone(), &group.names.namespace),
        group.names.volume_claim_of(pod),
    );
    let mark = json!({"metadata": {"annotations": {OUTDATED_ANNOTATION: "true"}}});
    let patched = patch(&api, &name, &mark).await;
    patched.map_err(Apply::of(format!("changing the volume claim {name}")))
}

pub(super) async fn delete_stateful_set(
    client: &Client,
    group: &Validated,
    uid: &str,
    policy: PropagationPolicy,
) -> Result<(), Apply> {
    let api: Api<apps::StatefulSet> = Api::namespaced(client.clone(), &group.names.namespace);
    let params = DeleteParams {
        propagation_policy: Some(policy),
        preconditions: Some(Preconditions {
            uid: Some(uid.to_owned()),
            ..Preconditions::default()
        }),
        ..DeleteParams::default()
    };
    let name = group.names.stateful_set();
    is_gone(api.delete(&name, &params).await, || {
        format!("deleting the StatefulSet {name} to recreate it for other volumes")
    })
}

/// Replaces a claim's owners. Fails with a conflict if it has changed since it was read.
pub(crate) async fn give(
    api: &Api<PersistentVolumeClaim>,
    claim: &PersistentVolumeClaim,
    owner: Option<OwnerReference>,
) -> Result<(), Apply> {
    let (name, owners) = (claim.name_any(), Vec::from_iter(owner));
    let changes =
        json!({"metadata": {"resourceVersion": claim.resource_version(), "ownerReferences": owners}});
    patch(api, &name, &changes).await.map_err(Apply::of(format!(
        "changing the owner of the volume claim {name}"
    )))
}

async fn patch(api: &Api<PersistentVolumeClaim>, name: &str, changes: &Value) -> kube::Result<()> {
    let params = PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    };
    api.patch(name, &params, &Patch::Merge(changes)).await.map(drop)
}
