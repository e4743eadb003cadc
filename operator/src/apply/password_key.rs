//! The key that encrypts a hub's passwords on its members' disks. Retained volumes are useless without it, so a copy is
//! kept in a Secret that has no owner and outlives the resource. Does I/O.

use base::error_chain;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

use super::{Apply, create};
use crate::build;
use crate::certificates::token;
use crate::names::{MANAGER, PASSWORD_KEY};
use crate::ownership::NotOurs;
use crate::validate::Validated;

/// The password key for a new hub: the retained key of a deleted hub of the same name, or else a new one.
pub(super) async fn take(client: &Client, group: &Validated) -> Result<String, Apply> {
    if let Some((_, key)) = kept(client, group).await? {
        return Ok(key);
    }
    // The key has the form of a token: 32 random bytes in hexadecimal digits.
    let key = token();
    if group.storage.is_kept() {
        let secret = build::password_key_secret(group, &key);
        create(client, group, &secret, "storing the copy of the password key").await?;
    }
    Ok(key)
}

/// Ensures that the Secret with the copy of the password key exists, and holds the key that members use. The hub works
/// without the copy, so a failure is only logged.
pub(super) async fn keep(client: &Client, group: &Validated) {
    if !group.keeps_passwords || !group.storage.is_kept() {
        return;
    }
    if let Err(error) = copy(client, group).await {
        tracing::warn!(
            namespace = group.names.namespace,
            name = group.names.resource,
            error = error_chain(&error),
            "cannot create or verify the Secret with the copy of the hub's password key"
        );
    }
}

async fn copy(client: &Client, group: &Validated) -> Result<(), Apply> {
    let name = group.names.token_secret();
    let Some((_, used)) = read(client, group, &name).await? else {
        return Ok(());
    };
    let secret = build::password_key_secret(group, &used);
    let what = "storing the copy of the password key";
    match kept(client, group).await? {
        None => create(client, group, &secret, what).await.map(drop),
        Some((_, key)) if key == used => Ok(()),
        Some((version, _)) => {
            let api: Api<Secret> = Api::namespaced(client.clone(), &group.names.namespace);
            let patch = json!({"metadata": {"resourceVersion": version}, "data": secret.data});
            let params = PatchParams {
                field_manager: Some(MANAGER.to_owned()),
                ..PatchParams::default()
            };
            let written = api
                .patch(&secret.name_any(), &params, &Patch::Merge(&patch))
                .await;
            written.map(drop).map_err(|source| Apply::Api {
                what: what.to_owned(),
                source,
            })
        }
    }
}

/// Reads the Secret with the copy of the password key. Returns the Secret's resource version and the key.
async fn kept(client: &Client, group: &Validated) -> Result<Option<(String, String)>, Apply> {
    read(client, group, &group.names.password_key_secret()).await
}

async fn read(client: &Client, group: &Validated, name: &str) -> Result<Option<(String, String)>, Apply> {
    let Some(found) = super::adoption::read_secret(client, group, name).await? else {
        return Ok(None);
    };
    let labels = found.labels();
    // This Secret has no owner reference, so check its labels to see whether it belongs to this hub.
    if !group
        .names
        .selector()
        .iter()
        .all(|(key, value)| labels.get(key) == Some(value))
    {
        NotOurs::check(&found, group)?;
    }
    let key = found.data.as_ref().and_then(|data| data.get(PASSWORD_KEY));
    let key = key.and_then(|ByteString(key)| String::from_utf8(key.clone()).ok());
    Ok(key.map(|key| (found.resource_version().unwrap_or_default(), key)))
}
