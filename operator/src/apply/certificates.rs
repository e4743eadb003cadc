//! Reads and writes the Secrets of the peer certificates. They are read together and written one at a time, with
//! compare-and-swap.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

use super::{Apply, create};
use crate::build::{self, Authority, PREVIOUS_KEY, PeerCertificates};
use crate::certificates;
use crate::certificates::rotation::{self, Next};
use crate::names::MANAGER;
use crate::observe::NotOurs;
use crate::validate::Validated;

/// The contents of both Secrets, as read.
#[derive(Debug, Default)]
pub(crate) struct Kept {
    /// The CA; `None` if its Secret is missing.
    pub authority: Option<Authority>,
    /// The certificates that members mount; `None` if their Secret is missing.
    pub members: Option<PeerCertificates>,
    authority_version: Option<String>,
    members_version: Option<String>,
}

/// Reads both Secrets. A missing entry reads as an empty string.
pub(crate) async fn read(client: &Client, group: &Validated) -> Result<Kept, Apply> {
    let authority = read_one(client, group, group.names.authority_secret()).await?;
    let members = read_one(client, group, group.names.peer_tls_secret()).await?;
    let version = |secret: &Option<Secret>| secret.as_ref().and_then(ResourceExt::resource_version);
    let text = |secret: &Secret, key: &str| {
        let value = secret.data.as_ref().and_then(|data| data.get(key));
        value.map_or_else(String::new, |ByteString(value)| {
            String::from_utf8_lossy(value).into_owned()
        })
    };
    Ok(Kept {
        authority_version: version(&authority),
        members_version: version(&members),
        authority: authority.map(|secret| Authority {
            certificate: text(&secret, "tls.crt"),
            key: text(&secret, "tls.key"),
            previous: text(&secret, PREVIOUS_KEY),
        }),
        members: members.map(|secret| PeerCertificates {
            authorities: text(&secret, "ca.crt"),
            certificate: text(&secret, "tls.crt"),
            key: text(&secret, "tls.key"),
        }),
    })
}

async fn read_one(client: &Client, group: &Validated, name: String) -> Result<Option<Secret>, Apply> {
    let api: Api<Secret> = Api::namespaced(client.clone(), &group.names.namespace);
    let found = api.get_opt(&name).await.map_err(|source| Apply::Api {
        what: format!("reading the secret {name}"),
        source,
    })?;
    if let Some(found) = &found {
        NotOurs::check(found, group)?;
    }
    Ok(found)
}

/// Executes one rotation step. `now` is a Unix time in seconds.
pub(crate) async fn carry_out(
    client: &Client,
    group: &Validated,
    kept: &Kept,
    next: &Next,
    now: i64,
) -> Result<(), Apply> {
    let authority = || {
        kept.authority.clone().unwrap_or_else(|| Authority {
            certificate: String::new(),
            key: String::new(),
            previous: String::new(),
        })
    };
    let (secret, version) = match next {
        Next::Nothing | Next::Wait(_) => return Ok(()),
        Next::Authority { previous, .. } => {
            let made = certificates::authority(&group.names.resource, previous.clone(), now);
            let made = made.map_err(Apply::Certificates)?;
            (build::authority_secret(group, &made), &kept.authority_version)
        }
        Next::Forget => {
            let alone = Authority {
                previous: String::new(),
                ..authority()
            };
            (build::authority_secret(group, &alone), &kept.authority_version)
        }
        Next::Members(_) => {
            let made = certificates::members(
                &authority(),
                (&group.names.resource, &group.names.server_name()),
                now,
            );
            let made = made.map_err(Apply::Certificates)?;
            (build::peer_tls_secret(group, &made), &kept.members_version)
        }
        Next::Trust => {
            let Some(members) = &kept.members else {
                return Ok(());
            };
            let members = PeerCertificates {
                authorities: rotation::trusted(&authority(), now),
                ..members.clone()
            };
            (build::peer_tls_secret(group, &members), &kept.members_version)
        }
    };
    write(client, group, &secret, version.as_deref()).await
}

/// Creates a Secret, or replaces the version that was read. Fails with a conflict if it has changed since.
async fn write(
    client: &Client,
    group: &Validated,
    secret: &Secret,
    version: Option<&str>,
) -> Result<(), Apply> {
    let what = format!("writing the secret {}", secret.name_any());
    let Some(version) = version else {
        return create(client, group, secret, &what).await.map(drop);
    };
    let api: Api<Secret> = Api::namespaced(client.clone(), &group.names.namespace);
    let patch = json!({"metadata": {"resourceVersion": version}, "data": secret.data});
    let params = PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    };
    let written = api
        .patch(&secret.name_any(), &params, &Patch::Merge(&patch))
        .await;
    written.map(drop).map_err(|source| Apply::Api { what, source })
}
