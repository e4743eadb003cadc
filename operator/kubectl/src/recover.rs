//! `kubectl quorate recover` and `replace`: disaster recovery and member replacement after disks or nodes are lost.
//! Does I/O.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, Preconditions};
use kube::{Api, Client, Resource};
use operator_api::MemberStatus;
use operator_api::admin::{Holdings, MemberRef, Recover};
use operator_api::membership::recovery;
use serde::de::DeserializeOwned;

use crate::commands;
use crate::gather::Selection;
use crate::port_forward::{self, Member};
use crate::retry;
use crate::view::Group;

/// Arguments of `kubectl quorate recover`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the resource.
    pub name: String,
    /// The survivor that becomes the new group; by default the one with the newest log.
    #[arg(long, value_name = "POD")]
    member: Option<String>,
    /// Recover even though unreachable members may still have their data. Use it only if their nodes are gone for good.
    /// If all disks are damaged, it also accepts the loss that the command reports without it.
    #[arg(long)]
    force: bool,
    /// Recover even though the group's archive has later changes than the survivor, or cannot be read.
    #[arg(long)]
    ignore_archive: bool,
}

/// Creates a new group from a survivor, and waits until the survivor is its leader. The operator then adds the other
/// members.
pub(crate) async fn recover(client: &Client, selection: &Selection, args: &Args) -> anyhow::Result<String> {
    let group = commands::one(client, selection).await?;
    let outage = group
        .quorum()
        .recoverable(args.force)
        .map_err(|why| anyhow!(why))?;
    let token = port_forward::token(client, &group.namespace, &group.name).await?;
    let asked = outage.survivors.iter();
    let asked = asked.map(|survivor| holdings(member(client, &group, &survivor.name), &token));
    let held = try_join_all(asked).await?;
    let survivor = outage.choose(&held, args.member.as_deref());
    let survivor = survivor.map_err(|why| anyhow!(why))?;
    let (name, pod) = (&survivor.name, member(client, &group, &survivor.name));
    if !args.ignore_archive {
        let compared = pod.admin(&token).check_archive().await;
        compared.with_context(|| format!("{name} is not recovered without --ignore-archive"))?;
    }
    let request = Recover {
        group_id: outage.group_id.to_owned(),
    };
    let asked = pod.admin(&token).recover(&request).await;
    asked.with_context(|| format!("sending the recovery request to {name}"))?;
    let new = pod
        .admin(&token)
        .wait_for_recovery(survivor, POLL_INTERVAL)
        .await?;
    let report = recovery::quarantine_report(survivor).map_or_else(String::new, |report| report + "\n");
    let mut output = format!(
        "{report}{name} leads the new group {new}, with all that it held of the group {}.\n",
        outage.group_id
    );
    if group.is_paused {
        writeln!(
            output,
            "The resource is paused: no other member joins the new group until you run `{}`.",
            group.command("resume")
        )?;
    }
    for gone in &outage.unreachable {
        let replace = group.command("replace");
        writeln!(
            output,
            "If the node of {gone} is gone for good, run `{replace} {gone}`."
        )?;
    }
    Ok(output + &recovery::missing_files_advice(&holdings(pod, &token).await?))
}

fn member<'a>(client: &'a Client, group: &'a Group, name: &'a str) -> Member<'a> {
    Member {
        client,
        namespace: &group.namespace,
        name,
    }
}

async fn holdings(member: Member<'_>, token: &str) -> anyhow::Result<Holdings> {
    let holdings = member.admin_for_bulk(token).holdings().await;
    holdings.with_context(|| format!("requesting the recovery state of {}", member.name))
}

/// Removes a member from its group, then deletes its volume claim and its pod. The StatefulSet creates both again on a node
/// that exists, and the operator lets the empty member join.
pub(crate) async fn replace(client: &Client, selection: &Selection, name: &str) -> anyhow::Result<String> {
    let group = commands::one_with_leader(client, selection).await?;
    let leader = commands::leader(&group)?.status;
    let node_id = check_replacement(&group, leader, name)?;
    // Read the claim and the pod before removing the member. The operator may recreate them after the removal, and the
    // new ones must not be deleted.
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &group.namespace);
    let pods: Api<Pod> = Api::namespaced(client.clone(), &group.namespace);
    let claim = format!("{}{name}", group.claim_prefix());
    let claim = claims.get_opt(&claim).await.context("reading its volume claim")?;
    let pod = pods.get_opt(name).await.context("reading its pod")?;
    if let Some(node_id) = node_id {
        let token = port_forward::token(client, &group.namespace, &group.name).await?;
        member(client, &group, &leader.name)
            .admin(&token)
            .remove(&MemberRef {
                node_id: Some(node_id),
            })
            .await
            .with_context(|| format!("requesting that {} remove {name}", leader.name))?;
    }
    let deleted = delete(&claims, claim, DeleteParams::default()).await;
    deleted.with_context(|| format!("{name} has left the group; deleting its volume claim"))?;
    // Force-delete the pod of an unreachable member, because a lost node has no kubelet to confirm the termination.
    // This is safe even if the process still runs: its node id has been removed, so it cannot vote.
    let has_answered = matches!(group.answers.get(name), Some(Ok(_)));
    let params = DeleteParams {
        grace_period_seconds: (!has_answered).then_some(0),
        ..DeleteParams::default()
    };
    let deleted = delete(&pods, pod, params).await;
    deleted.with_context(|| format!("{name} has left the group; deleting its pod"))?;
    Ok(format!(
        "{name} has left the group, and its pod and volume are deleted. A new {name} joins with an empty disk: `{}` shows it.\n",
        group.command("status")
    ))
}

/// Checks that a member can be replaced: the group must need neither its vote nor its data. Returns the member's node
/// id, if the group records one.
fn check_replacement(group: &Group, leader: &MemberStatus, name: &str) -> anyhow::Result<Option<u64>> {
    ensure!(
        group.names().iter().any(|known| known == name),
        "{name} is not a member of {}",
        group.title()
    );
    let detail = leader.detail.as_ref().context("the leader lists no members")?;
    let recorded = detail.members.iter().find(|member| member.name == name);
    if let Some(member) = recorded {
        recovery::check_removal(leader, member).map_err(|why| anyhow!(why))?;
    }
    ensure!(
        detail.ready,
        "the leader {} is not ready, and {name} may hold the last copy of a file that the leader lacks: wait, or \
         upload the missing files again, or remove them",
        leader.name
    );
    let own = group.answers.get(name).and_then(|answer| answer.as_ref().ok());
    if let Some(other) = own.and_then(|status| status.detail.as_ref()?.group_id.as_ref()) {
        ensure!(
            Some(other) == detail.group_id.as_ref(),
            "the member {name} holds the data of another group, {other}, and perhaps the last copy of that data"
        );
    }
    Ok(recorded.map(|member| member.node_id))
}

/// Deletes the object that was read, by UID, so that a newer object of the same name is left alone.
async fn delete<K>(api: &Api<K>, object: Option<K>, params: DeleteParams) -> kube::Result<()>
where
    K: Resource + Clone + DeserializeOwned + std::fmt::Debug,
{
    let Some(meta) = object.as_ref().map(Resource::meta) else {
        return Ok(());
    };
    let params = params.preconditions(Preconditions {
        uid: meta.uid.clone(),
        resource_version: None,
    });
    let name = meta.name.as_deref().unwrap_or_default();
    match retry::write(|_| api.delete(name, &params)).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        deleted => deleted.map(drop),
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(300);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{edit_status, group};

    #[test]
    fn replacement_deletes_no_last_copy() {
        let checked = |group: &Group, name| {
            let checked = check_replacement(group, group.leader().unwrap().status, name);
            checked.map_err(|error| error.to_string())
        };
        let mut group = group();
        assert_eq!(checked(&group, "boot-2"), Ok(Some(5)));
        assert!(checked(&group, "boot-1").unwrap_err().contains("is the leader"));
        assert!(checked(&group, "other-0").unwrap_err().contains("not a member"));
        edit_status(&mut group, "boot-0", |status| {
            status.detail.as_mut().unwrap().group_id = Some("other".to_owned());
        });
        assert!(checked(&group, "boot-0").unwrap_err().contains("another group"));
        edit_status(&mut group, "boot-1", |status| {
            status.detail.as_mut().unwrap().ready = false;
        });
        assert!(
            checked(&group, "boot-2")
                .unwrap_err()
                .contains("last copy of a file")
        );
    }
}
