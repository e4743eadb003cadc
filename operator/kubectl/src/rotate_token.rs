//! `kubectl quorate rotate-token`. Does I/O.
//!
//! The Secret holds both tokens until the group has switched, so any pod may restart, and the key `token` is valid at
//! all times. An interrupted rotation continues when the command runs again.

use std::time::Duration;

use admin_client::ClientError;
use anyhow::{Context, bail};
use futures::future::join_all;
use hyper::StatusCode;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use operator_api::admin::config::KeysStatus;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::commands;
use crate::gather::Selection;
use crate::port_forward::{self, Member};

/// The key of the Secret that members rotate to.
const NEXT_TOKEN: &str = "next-token";
/// Timeout of each step. A kubelet takes up to two minutes to update a mounted Secret.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn rotate(client: &Client, selection: &Selection, print: fn(&str)) -> anyhow::Result<()> {
    let group = commands::one_with_leader(client, selection).await?;
    let (namespace, name) = (group.namespace.as_str(), format!("{}-token", group.name));
    let members = Vec::from_iter(group.pods.keys().map(|name| Member {
        client,
        namespace,
        name,
    }));
    let former = port_forward::token(client, namespace, &group.name).await?;
    check_all(&members, &former).await?;
    let secrets: Api<Secret> = Api::namespaced(client.clone(), namespace);
    let secret = secrets
        .get(&name)
        .await
        .with_context(|| format!("reading the secret {name}"))?;
    let begun = secret
        .data
        .and_then(|mut data| String::from_utf8(data.remove(NEXT_TOKEN)?.0).ok());
    let next = begun.map_or_else(
        || hex::encode(rand::random::<[u8; 32]>()),
        |next| next.trim().to_owned(),
    );
    // The resource version keeps two rotations from overwriting each other.
    let write = async |mut patch: Value, version: Option<String>| {
        patch["metadata"] = json!({"resourceVersion": version});
        let written = secrets
            .patch(&name, &PatchParams::default(), &Patch::Merge(patch))
            .await;
        anyhow::Ok(
            written
                .with_context(|| format!("changing the secret {name}"))?
                .metadata
                .resource_version,
        )
    };

    let version = write(
        json!({"stringData": {NEXT_TOKEN: next}}),
        secret.metadata.resource_version,
    )
    .await?;
    print("waiting until all members use the new token\n");
    await_all(&members, &next, |status| {
        matches!(status, Ok(KeysStatus { is_rotating: false }))
    })
    .await?;
    write(
        json!({"data": {NEXT_TOKEN: null}, "stringData": {"token": next}}),
        version,
    )
    .await?;
    print("waiting until all members refuse the old token\n");
    await_all(&members, former.trim(), |status| {
        matches!(
            status,
            Err(ClientError::Refused {
                status: StatusCode::UNAUTHORIZED,
                ..
            })
        )
    })
    .await?;
    print(&format!(
        "the token is rotated, and the secret {name} has the new one\n"
    ));
    Ok(())
}

async fn check_all(members: &[Member<'_>], former: &str) -> anyhow::Result<()> {
    for member in members {
        let status = member.admin(former.trim()).keys().await;
        status.with_context(|| {
            format!(
                "nothing was changed: {} must be running, and have a version that can rotate",
                member.name
            )
        })?;
    }
    Ok(())
}

async fn await_all(
    members: &[Member<'_>],
    token: &str,
    is_done: fn(&Result<KeysStatus, ClientError>) -> bool,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        let responses = join_all(
            members
                .iter()
                .map(async |member| (member.name, member.admin(token).keys().await)),
        )
        .await;
        let Some((name, _)) = responses.iter().find(|(_, status)| !is_done(status)) else {
            return Ok(());
        };
        if Instant::now() >= deadline {
            bail!(
                "{name} has not done so within {} s: run `kubectl quorate doctor`, and then this command again",
                STEP_TIMEOUT.as_secs()
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
