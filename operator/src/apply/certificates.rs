//! Reads and writes the Secrets of the certificates that the operator issues. They are read together and written one at a time, with
//! compare-and-swap.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

use super::adoption::{kept_secret, own_secret};
use super::{Apply, create};
use crate::build::{self, Ca, PREVIOUS_KEY, PeerCertificates};
use crate::certificates;
use crate::certificates::rotation::{self, RotationStep};
use crate::certificates::server;
use crate::names::{MANAGER, server_tls_secret};
use crate::validate::Validated;

/// The contents of both Secrets, as read.
#[derive(Debug, Default)]
pub(crate) struct StoredCertificates {
    /// The CA; `None` if its Secret is missing.
    pub ca: Option<Ca>,
    /// The certificates that members mount; `None` if their Secret is missing.
    pub members: Option<PeerCertificates>,
    ca_version: Option<String>,
    members_version: Option<String>,
}

/// Reads both Secrets of the peer certificates.
pub(crate) async fn read(client: &Client, group: &Validated) -> Result<StoredCertificates, Apply> {
    let ca = own_secret(client, group, &group.names.ca_secret()).await?;
    Ok(stored(
        ca,
        own_secret(client, group, &group.names.peer_tls_secret()).await?,
    ))
}

/// Issues or renews the certificate of a store's client ports, if that is due. Returns the CA bundle for clients.
///
/// The second result says whether it has replaced a certificate that pods may have mounted.
pub(crate) async fn renew_server(
    client: &Client,
    group: &Validated,
    hosts: &[String],
    now: i64,
) -> Result<(String, bool), Apply> {
    let ca = kept_secret(client, group, &group.names.server_ca_secret()).await?;
    let kept = stored(
        ca,
        own_secret(client, group, &server_tls_secret(&group.names.resource)).await?,
    );
    let next = server::next(
        &group.names.resource,
        (kept.ca.as_ref(), kept.members.as_ref()),
        hosts,
        now,
    );
    let (ca, certificate) = next.map_err(Apply::Certificates)?;
    let [ca_secret, tls_secret] = build::server_secrets(group, &ca, &certificate);
    if kept.ca.as_ref() != Some(&ca) {
        write(client, group, &ca_secret, kept.ca_version.as_deref()).await?;
    }
    if kept.members.as_ref() != Some(&certificate) {
        write(client, group, &tls_secret, kept.members_version.as_deref()).await?;
    }
    let is_reissued = kept.members.is_some_and(|former| former != certificate);
    Ok((certificate.ca_bundle, is_reissued))
}

/// Reads the Secrets of a CA and of its certificate. A missing entry reads as an empty string.
fn stored(ca: Option<Secret>, members: Option<Secret>) -> StoredCertificates {
    let version = |secret: &Option<Secret>| secret.as_ref().and_then(ResourceExt::resource_version);
    let text = |secret: &Secret, key: &str| {
        let value = secret.data.as_ref().and_then(|data| data.get(key));
        value.map_or_else(String::new, |ByteString(value)| {
            String::from_utf8_lossy(value).into_owned()
        })
    };
    StoredCertificates {
        ca_version: version(&ca),
        members_version: version(&members),
        ca: ca.map(|secret| Ca {
            certificate: text(&secret, "tls.crt"),
            key: text(&secret, "tls.key"),
            previous: text(&secret, PREVIOUS_KEY),
        }),
        members: members.map(|secret| PeerCertificates {
            ca_bundle: text(&secret, "ca.crt"),
            certificate: text(&secret, "tls.crt"),
            key: text(&secret, "tls.key"),
        }),
    }
}

/// Executes one rotation step. `now` is a Unix time in seconds.
pub(crate) async fn execute(
    client: &Client,
    group: &Validated,
    kept: &StoredCertificates,
    next: &RotationStep,
    now: i64,
) -> Result<(), Apply> {
    let ca = || {
        kept.ca.clone().unwrap_or_else(|| Ca {
            certificate: String::new(),
            key: String::new(),
            previous: String::new(),
        })
    };
    let (secret, version) = match next {
        RotationStep::Nothing | RotationStep::Wait(_) => return Ok(()),
        RotationStep::Ca { previous, .. } => {
            let made = certificates::ca(&group.names.resource, previous.clone(), now);
            let made = made.map_err(Apply::Certificates)?;
            (build::ca_secret(group, &made), &kept.ca_version)
        }
        RotationStep::Forget => {
            let alone = Ca {
                previous: String::new(),
                ..ca()
            };
            (build::ca_secret(group, &alone), &kept.ca_version)
        }
        RotationStep::Members(_) => {
            let made = certificates::members(&ca(), (&group.names.resource, &group.names.server_name()), now);
            let made = made.map_err(Apply::Certificates)?;
            (build::peer_tls_secret(group, &made), &kept.members_version)
        }
        RotationStep::Trust => {
            let Some(members) = &kept.members else {
                return Ok(());
            };
            let members = PeerCertificates {
                ca_bundle: rotation::trusted(&ca(), now),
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
