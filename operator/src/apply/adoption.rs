//! Makes a resource the owner of its orphaned objects. Does I/O.

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::api::{Api, ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Client, Resource, ResourceExt};
use operator_api::resources::KINDS;
use serde_json::json;

use super::Apply;
use crate::names::MANAGER;
use crate::ownership::{NotOurs, is_owned};
use crate::validate::Validated;

/// Ensures that the resource controls `found`, and adopts the object if it is an orphan. Returns the object's resource
/// version. Fails if the object has another owner, and with a conflict if an orphan has changed since it was read.
pub(super) async fn claim(
    client: &Client,
    group: &Validated,
    kind: &ApiResource,
    found: &impl Resource,
) -> Result<Option<String>, Apply> {
    NotOurs::check_kind(found, &kind.kind, group)?;
    if is_owned(found, &group.owner.uid) {
        return Ok(found.resource_version());
    }
    let name = found.name_any();
    let failed = |source| Apply::Api {
        what: format!("adopting the {} {name}", kind.kind),
        source,
    };
    if !is_owner_alive(client, group).await.map_err(failed)? {
        return Err(Apply::OwnerDeleted);
    }
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &group.names.namespace, kind);
    let patch = json!({"metadata": {
        "resourceVersion": found.resource_version(),
        "ownerReferences": [group.owner],
        "managedFields": taken_over(found.managed_fields()),
    }});
    let params = PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    };
    let adopted = api.patch_metadata(&name, &params, &Patch::Merge(&patch)).await;
    let adopted = adopted.map_err(failed)?;
    tracing::info!(
        namespace = group.names.namespace,
        name = group.names.resource,
        object = format!("{}/{name}", kind.kind),
        "adopted an object that had the group's labels and no owner"
    );
    Ok(adopted.resource_version())
}

/// Transfers the fields of the tool that restored an object to the operator, unless the operator still manages fields of
/// that object. Server-side apply never removes a field that another manager owns, so a setting that is later removed
/// from the resource would otherwise stay in effect.
fn taken_over(entries: &[ManagedFieldsEntry]) -> Vec<ManagedFieldsEntry> {
    let mut entries = entries.to_vec();
    if entries
        .iter()
        .all(|entry| entry.manager.as_deref() != Some(MANAGER))
    {
        let of_object = entries.iter_mut().filter(|entry| entry.subresource.is_none());
        if let Some(creator) = of_object.min_by_key(|entry| entry.time.as_ref().map(|time| time.0)) {
            creator.manager = Some(MANAGER.to_owned());
            creator.operation = Some("Apply".to_owned());
        }
    }
    entries
}

/// Reads one of the group's Secrets, and [claims](claim) it. `None` if it does not exist.
pub(super) async fn own_secret(
    client: &Client,
    group: &Validated,
    name: &str,
) -> Result<Option<Secret>, Apply> {
    let Some(mut secret) = read_secret(client, group, name).await? else {
        return Ok(None);
    };
    secret.metadata.resource_version =
        claim(client, group, &ApiResource::erase::<Secret>(&()), &secret).await?;
    Ok(Some(secret))
}

/// Like [`own_secret`], for a Secret that lives as long as the group's volumes: it has no owner if they outlive the resource.
pub(super) async fn kept_secret(
    client: &Client,
    group: &Validated,
    name: &str,
) -> Result<Option<Secret>, Apply> {
    if !group.storage.is_kept() {
        return own_secret(client, group, name).await;
    }
    let Some(secret) = read_secret(client, group, name).await? else {
        return Ok(None);
    };
    NotOurs::check(&secret, group)?;
    if secret.owner_references().is_empty() {
        return Ok(Some(secret));
    }
    let api: Api<Secret> = Api::namespaced(client.clone(), &group.names.namespace);
    let patch = json!({"metadata": {"resourceVersion": secret.resource_version(), "ownerReferences": null}});
    let released = api
        .patch(name, &PatchParams::default(), &Patch::Merge(&patch))
        .await;
    released.map(Some).map_err(|source| Apply::Api {
        what: format!("making the secret {name} outlive the resource"),
        source,
    })
}

pub(super) async fn read_secret(
    client: &Client,
    group: &Validated,
    name: &str,
) -> Result<Option<Secret>, Apply> {
    let api: Api<Secret> = Api::namespaced(client.clone(), &group.names.namespace);
    api.get_opt(name).await.map_err(|source| Apply::Api {
        what: format!("reading the secret {name}"),
        source,
    })
}

/// Asks the API server whether the resource still exists and is not being deleted.
///
/// During `kubectl delete --cascade=orphan`, the objects can lose their owner before the operator's watch reports the
/// deletion. Adopting them again would make the garbage collector delete them.
async fn is_owner_alive(client: &Client, group: &Validated) -> Result<bool, kube::Error> {
    let Some(kind) = KINDS.iter().find(|kind| kind.service == group.names.kind) else {
        return Ok(false);
    };
    let api: Api<DynamicObject> =
        Api::namespaced_with(client.clone(), &group.names.namespace, &kind.api_resource());
    let owner = api.get_metadata_opt(&group.names.resource).await?;
    Ok(owner.is_some_and(|owner| {
        owner.metadata.deletion_timestamp.is_none() && owner.uid().as_ref() == Some(&group.owner.uid)
    }))
}
