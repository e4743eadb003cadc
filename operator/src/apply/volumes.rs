//! Expands volumes: first the claims, then the StatefulSet's claim template. Does I/O.
//!
//! The claim template is immutable, so the operator deletes the StatefulSet without its pods and recreates it. The new
//! StatefulSet adopts the running pods: nothing restarts, and the revisions stay the same.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Client;
use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions, PropagationPolicy};
use operator_api::resources::Quantity;
use serde_json::json;

use super::{Apply, is_gone};
use crate::names::MANAGER;
use crate::validate::Validated;

/// Expands the claims, then deletes the StatefulSet but not its pods. The next reconcile recreates it with the larger
/// template.
pub(super) async fn grow(
    client: &Client,
    group: &Validated,
    pods: i32,
    (stateful_set_uid, size): (&str, &str),
) -> Result<(), Apply> {
    for ordinal in 0..pods {
        let name = group.names.volume_claim(ordinal);
        grow_claim(client, group, &name, size).await?;
    }
    let api: Api<StatefulSet> = Api::namespaced(client.clone(), &group.names.namespace);
    let params = DeleteParams {
        propagation_policy: Some(PropagationPolicy::Orphan),
        preconditions: Some(Preconditions {
            uid: Some(stateful_set_uid.to_owned()),
            ..Preconditions::default()
        }),
        ..DeleteParams::default()
    };
    let name = group.names.stateful_set();
    is_gone(api.delete(&name, &params).await, || {
        format!("deleting the StatefulSet {name} to recreate it with larger volumes")
    })
}

async fn grow_claim(client: &Client, group: &Validated, name: &str, size: &str) -> Result<(), Apply> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &group.names.namespace);
    let found = api.get_opt(name).await.map_err(|source| Apply::Api {
        what: format!("reading the volume claim {name}"),
        source,
    })?;
    // A claim that does not exist yet will get its size from the new template.
    let Some(found) = found else { return Ok(()) };
    let requests = found.spec.and_then(|spec| spec.resources?.requests);
    let asked = requests.and_then(|requests| requests.get("storage").cloned());
    let bytes = |text: &str| Quantity(text.to_owned()).bytes();
    if asked.is_some_and(|asked| bytes(&asked.0) >= bytes(size)) {
        return Ok(());
    }
    let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
    let params = PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    };
    match api.patch(name, &params, &Patch::Merge(&patch)).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 422) => Err(Apply::CannotGrow {
            claim: name.to_owned(),
            size: size.to_owned(),
            why: status.message.clone(),
        }),
        Err(source) => Err(Apply::Api {
            what: format!("growing the volume claim {name}"),
            source,
        }),
    }
}
