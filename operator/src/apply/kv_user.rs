//! Creates a store's first `KvUser`, and reads and writes the Secret of each. Does I/O.

use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt as _};
use operator_api::resources::KvUser;
use serde_json::{Value, json};

use super::{Apply, post};
use crate::build::kv_user::{KEYS, labels};
use crate::names::MANAGER;
use crate::ownership::{NotOurs, is_owned};

/// Creates a user, unless one has its name.
pub(crate) async fn create(client: &Client, user: &KvUser) -> Result<(), Apply> {
    let api = Api::<KvUser>::namespaced(client.clone(), &user.namespace().unwrap_or_default());
    match api.create(&post(), user).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        created => created.map(drop).map_err(|source| Apply::Api {
            what: format!("creating the KvUser {}", user.name_any()),
            source,
        }),
    }
}

/// The user's Secret; `None` if there is none.
///
/// # Errors
/// [`Apply::NotOurs`] if a Secret of that name was made by hand, or belongs to another resource.
pub(crate) async fn read(client: &Client, user: &KvUser) -> Result<Option<Secret>, Apply> {
    let name = user.name_any();
    let found = api(client, user)
        .get_opt(&name)
        .await
        .map_err(|source| Apply::Api {
            what: format!("reading the secret {name}"),
            source,
        })?;
    let Some(secret) = found else { return Ok(None) };
    let owners = secret.owner_references();
    let is_orphan = owners.is_empty()
        && labels(user)
            .iter()
            .all(|(key, value)| secret.labels().get(key) == Some(value));
    if is_orphan || is_owned(&secret, &user.uid().unwrap_or_default()) {
        return Ok(Some(secret));
    }
    let is_of_predecessor = owners
        .iter()
        .any(|owner| owner.kind == "KvUser" && owner.name == name);
    let whose = match is_of_predecessor {
        true => "belongs to a former KvUser of this name: waiting for its deletion",
        false => "exists and is not this KvUser's: give one of them another name",
    };
    Err(Apply::NotOurs(NotOurs {
        kind: "Secret".to_owned(),
        name,
        whose: whose.to_owned(),
        is_of_predecessor,
    }))
}

/// Makes the Secret equal to `wanted`, and keeps the entries that others have added. Fails with a conflict if it has
/// changed since it was `found`.
pub(crate) async fn write(
    client: &Client,
    user: &KvUser,
    found: Option<&Secret>,
    wanted: &Secret,
) -> Result<(), Apply> {
    let (api, name) = (api(client, user), user.name_any());
    let entries = |secret: &Secret| {
        let entry = |key: &str| {
            (
                key.to_owned(),
                json!(secret.data.as_ref().and_then(|data| data.get(key))),
            )
        };
        Value::from_iter(KEYS.map(entry))
    };
    let written = match found {
        None => api.create(&post(), wanted).await,
        Some(found) if entries(found) == entries(wanted) && !found.owner_references().is_empty() => {
            return Ok(());
        }
        Some(found) => {
            let mut patch = json!({"metadata": wanted.metadata, "data": entries(wanted)});
            patch["metadata"]["resourceVersion"] = json!(found.resource_version());
            let params = PatchParams {
                field_manager: Some(MANAGER.to_owned()),
                ..PatchParams::default()
            };
            api.patch(&name, &params, &Patch::Merge(&patch)).await
        }
    };
    written.map(drop).map_err(|source| Apply::Api {
        what: format!("writing the secret {name}"),
        source,
    })
}

fn api(client: &Client, user: &KvUser) -> Api<Secret> {
    Api::namespaced(client.clone(), &user.namespace().unwrap_or_default())
}
