//! `kubectl quorate restore`: restores a new group from a backup file. Does I/O.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use kube::api::{DynamicObject, PostParams};
use kube::{Api, Client, ResourceExt};
use operator_api::ServiceKind;
use serde_json::json;

use crate::backup::{self, Header};
use crate::commands;
use crate::gather::{self, FoundResource, Selection};
use crate::port_forward::{self, Member};
use crate::retry;
use crate::view::KINDS;

/// Arguments of `kubectl quorate restore`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// Name of the new resource. It must be waiting for a backup (`restoreFrom: {type: Upload}`); --like creates such a
    /// resource.
    pub name: String,
    /// A file written by `kubectl quorate backup` or `quorate-agent backup`, or, for a key-value store, an etcd
    /// snapshot.
    pub file: PathBuf,
    /// Create the new resource with a copy of this resource's spec.
    #[arg(long, value_name = "RESOURCE")]
    pub like: Option<String>,
}

/// Uploads the backup to the member that bootstraps the group, and waits for the bootstrap.
pub(crate) async fn restore(
    client: &Client,
    namespace: Option<String>,
    args: &Args,
) -> anyhow::Result<String> {
    let bytes: Bytes = std::fs::read(&args.file)
        .with_context(|| format!("reading {}", args.file.display()))?
        .into();
    let header = backup::restorable_header(&bytes)
        .with_context(|| format!("cannot restore from {}", args.file.display()))?;
    let select = |name: &str| Selection {
        namespace: namespace.clone(),
        names: vec![name.to_owned()],
    };
    if let Some(other) = &args.like {
        let found = commands::one_resource(client, &select(other)).await?;
        create_like(client, found, &args.name).await?;
    }
    let found = commands::one_resource(client, &select(&args.name)).await?;
    accepts(&found, &header)?;
    let first_member = send(client, &found, &bytes).await?;
    wake_operator(client, &found, &header).await?;
    await_bootstrap(client, &found, &first_member).await?;
    let (kind, resource) = &found;
    let when = match header.index {
        0 => String::new(),
        index => format!(" at log index {index}"),
    };
    Ok(format!(
        "{}/{} was restored from {}, a backup of {}{when}; {first_member} bootstrapped it\n",
        kind.kind,
        resource.name_any(),
        shown(&args.file),
        header.member,
    ))
}

fn shown(file: &Path) -> String {
    file.display().to_string()
}

/// Checks that the resource can be restored from a backup with this header.
fn accepts((kind, resource): &FoundResource, header: &Header) -> anyhow::Result<()> {
    let title = format!("{}/{}", kind.kind, resource.name_any());
    ensure!(
        !kind.service.has_files(),
        "{title} cannot be restored from a file: only {} can",
        restorable()
    );
    ensure!(
        header.service == kind.service.name(),
        "the file is a backup of a {} group: {title} cannot be restored from it",
        header.service
    );
    ensure!(
        resource.data["spec"]["restoreFrom"]["type"] == "Upload",
        "{title} is not waiting for a backup: create a new resource with `restoreFrom: {{type: Upload}}`, or use --like"
    );
    Ok(())
}

/// The kinds that can be restored from a file, as text: `a KvCluster and an AdcHub`.
fn restorable() -> String {
    let kinds = KINDS.iter().filter(|kind| !kind.service.has_files());
    let names = kinds.map(|kind| {
        let article = if kind.kind.starts_with(['A', 'E', 'I', 'O', 'U']) {
            "an"
        } else {
            "a"
        };
        format!("{article} {}", kind.kind)
    });
    names.collect::<Vec<_>>().join(" and ")
}

/// Creates a resource with a copy of another's spec, set to wait for an uploaded backup.
async fn create_like(client: &Client, (kind, other): FoundResource, name: &str) -> anyhow::Result<()> {
    let namespace = other.namespace().unwrap_or_default();
    let mut new = DynamicObject::new(name, &gather::resource(kind));
    let mut spec = other.data["spec"].clone();
    spec["restoreFrom"] = json!({"type": "Upload"});
    if kind.service == ServiceKind::Kv && spec["access"].is_null() {
        // A restore from a file must state it.
        spec["access"] = "Closed".into();
    }
    // Do not copy the node port: two Services cannot use the same one.
    if let Some(service) = spec["service"].as_object_mut() {
        service.remove("nodePort");
    }
    new.data = json!({ "spec": spec });
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &namespace, &gather::resource(kind));
    let create = async |is_retry| match api.create(&PostParams::default(), &new).await {
        Err(kube::Error::Api(status)) if is_retry && status.is_already_exists() => Ok(()),
        created => created.map(drop),
    };
    retry::write(create)
        .await
        .with_context(|| format!("creating {}/{name}", kind.kind))?;
    Ok(())
}

/// Uploads the backup as soon as the first member is running, and returns that member's name.
async fn send(client: &Client, (kind, resource): &FoundResource, bytes: &Bytes) -> anyhow::Result<String> {
    let (namespace, name) = (resource.namespace().unwrap_or_default(), resource.name_any());
    let first_member = format!("{name}-0");
    let member = Member {
        client,
        namespace: &namespace,
        name: &first_member,
    };
    let mut last = None;
    for _ in 0..POLLS_MAX {
        match member.status().await {
            Ok(status) if status.node_id.is_some() => {
                bail!(
                    "{}/{name} is already bootstrapped: restore into a new resource",
                    kind.kind
                );
            }
            Ok(_) => {
                let token = port_forward::token(client, &namespace, &name).await?;
                member
                    .admin_for_bulk(&token)
                    .upload_backup(bytes.clone())
                    .await
                    .with_context(|| format!("sending the backup to {first_member}"))?;
                return Ok(first_member);
            }
            Err(error) => last = Some(error),
        }
        let api: Api<DynamicObject> =
            Api::namespaced_with(client.clone(), &namespace, &gather::resource(kind));
        let status = api
            .get(&name)
            .await
            .map(|found| found.data["status"].clone())
            .unwrap_or_default();
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        if let Some(stalled) = conditions
            .find(|one| one["type"] == "Stalled" && one["status"] == "True" && one["reason"] == "InvalidSpec")
        {
            bail!(
                "{}/{name} is stalled: {}",
                kind.kind,
                stalled["message"].as_str().unwrap_or_default()
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let error = last.context("the member was never polled")?;
    Err(error.context(format!(
        "{first_member} does not run: `kubectl quorate doctor {name}` may say why"
    )))
}

/// Changes an annotation of the resource to trigger a reconcile. Otherwise the operator retries the bootstrap only
/// after a growing backoff.
async fn wake_operator(client: &Client, found: &FoundResource, header: &Header) -> anyhow::Result<()> {
    let (kind, resource) = found;
    let sent = format!("{} at {}", header.member, header.index);
    commands::annotate(client, found, "quorate.dev/backup-sent", Some(&sent))
        .await
        .with_context(|| {
            format!(
                "annotating {}/{} to trigger a reconcile",
                kind.kind,
                resource.name_any()
            )
        })?;
    Ok(())
}

async fn await_bootstrap(
    client: &Client,
    (_, resource): &FoundResource,
    first_member: &str,
) -> anyhow::Result<()> {
    let namespace = resource.namespace().unwrap_or_default();
    let member = Member {
        client,
        namespace: &namespace,
        name: first_member,
    };
    for _ in 0..POLLS_MAX {
        if let Ok(status) = member.status().await
            && status.node_id.is_some()
        {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    bail!(
        "the backup was sent to {first_member}, but the group is not bootstrapped yet: `kubectl quorate doctor {}` may say why",
        resource.name_any()
    )
}

/// Interval between polls of the member's status.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of polls, two minutes in total: the image may have to be pulled and a volume provisioned.
const POLLS_MAX: usize = 240;

#[cfg(test)]
mod tests {
    use super::*;

    fn found(kind: &str, spec: serde_json::Value) -> FoundResource {
        let kind = KINDS.iter().find(|known| known.kind == kind).unwrap();
        let mut resource = DynamicObject::new("new", &gather::resource(kind));
        resource.data = json!({ "spec": spec });
        (kind, resource)
    }

    #[test]
    fn only_what_waits_for_a_backup_of_its_kind_gets_one() {
        let header = |service: &str| Header {
            service: service.to_owned(),
            member: "settings-1".to_owned(),
            index: 9,
        };
        let waiting = || json!({"restoreFrom": {"type": "Upload"}});
        accepts(&found("KvCluster", waiting()), &header("kv")).unwrap();
        accepts(&found("AdcHub", waiting()), &header("adc")).unwrap();
        for (kind, spec, service, why) in [
            ("KvCluster", json!({}), "kv", "is not waiting for a backup"),
            (
                "KvCluster",
                json!({"restoreFrom": {"type": "Secret"}}),
                "kv",
                "is not waiting for a backup",
            ),
            ("KvCluster", waiting(), "adc", "a backup of a adc group"),
            ("AdcHub", waiting(), "kv", "a backup of a kv group"),
            ("TftpCluster", json!({}), "kv", "only a KvCluster and an AdcHub"),
        ] {
            let error = accepts(&found(kind, spec), &header(service))
                .unwrap_err()
                .to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
