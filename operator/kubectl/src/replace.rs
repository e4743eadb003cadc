//! `kubectl quorate replace`: gives a member a new volume. Does I/O.

use anyhow::{Context, anyhow, ensure};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Api, Client, Resource};
use operator_api::admin::MemberRef;
use operator_api::membership::recovery;
use operator_api::{MemberStatus, OUTDATED_ANNOTATION};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::gather::Selection;
use crate::recover::member;
use crate::view::Group;
use crate::{commands, port_forward, retry};

/// Arguments of `kubectl quorate replace`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the resource.
    pub name: String,
    /// The member's pod.
    pod: String,
    /// Remove a member that works at once, too. Use it if there is no room for a successor.
    #[arg(long)]
    now: bool,
}

/// Leaves a member that works to the operator, which first adds a successor. Any other member is removed at once.
pub(crate) async fn replace(client: &Client, selection: &Selection, args: &Args) -> anyhow::Result<String> {
    let (group, name) = (commands::one_with_leader(client, selection).await?, &args.pod);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &group.namespace);
    let claim_name = format!("{}{name}", group.claim_prefix());
    let claim = claims
        .get_opt(&claim_name)
        .await
        .context("reading its volume claim")?;
    let has_volume = claim
        .as_ref()
        .is_some_and(|claim| claim.metadata.deletion_timestamp.is_none());
    if args.now || !has_volume || !needs_successor(&group, name) {
        return remove(client, &group, name, claim).await;
    }
    let mark = Patch::Merge(json!({"metadata": {"annotations": {OUTDATED_ANNOTATION: "true"}}}));
    let params = PatchParams::default();
    let marked = retry::write(|_| claims.patch(&claim_name, &params, &mark)).await;
    marked.context("marking its volume claim")?;
    let when = match group.is_paused {
        true => format!("After `{}`", group.command("resume")),
        false => "Within a minute".to_owned(),
    };
    Ok(format!(
        "{name} works, so it stays until a successor has caught up. {when}, the operator begins to replace it: `{}` shows \
         the progress.\nIf there is no room for one more pod and volume, add --now.\n",
        group.command("status")
    ))
}

/// Whether the group would have one vote and one copy of its data less without this member.
fn needs_successor(group: &Group, name: &str) -> bool {
    let members = group.leader().and_then(|leader| leader.status.detail.as_ref());
    let mut members = members.into_iter().flat_map(|detail| &detail.members);
    let recorded = members.find(|member| member.name == name && member.voter && member.away.is_none());
    let works = |node_id| {
        let mut answered = group.answered();
        answered.any(|own| own.node_id == Some(node_id) && own.detail.as_ref().is_some_and(|own| own.ready))
    };
    !group.is_surplus(name) && recorded.is_some_and(|member| works(member.node_id))
}

/// Removes a member from its group, then deletes its volume claim and its pod. The StatefulSet creates both again on a node
/// that exists, and the operator lets the empty member join.
async fn remove(
    client: &Client,
    group: &Group,
    name: &str,
    claim: Option<PersistentVolumeClaim>,
) -> anyhow::Result<String> {
    let leader = commands::leader(group)?.status;
    let node_id = check_replacement(group, leader, name)?;
    // The claim and the pod are read before the removal. The operator may recreate them after it, and the new ones must
    // not be deleted.
    let claims = Api::namespaced(client.clone(), &group.namespace);
    let pods: Api<Pod> = Api::namespaced(client.clone(), &group.namespace);
    let pod = pods.get_opt(name).await.context("reading its pod")?;
    if let Some(node_id) = node_id {
        let token = port_forward::token(client, &group.namespace, &group.name).await?;
        member(client, group, &leader.name)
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

    #[test]
    fn member_needs_a_successor_only_while_it_works() {
        let mut group = group();
        assert!(needs_successor(&group, "boot-1") && needs_successor(&group, "boot-2"));
        assert!(!needs_successor(&group, "other-0"));
        group.answers.remove("boot-2");
        edit_status(&mut group, "boot-0", |status| {
            status.detail.as_mut().unwrap().ready = false;
        });
        assert!(!needs_successor(&group, "boot-0") && !needs_successor(&group, "boot-2"));
    }
}
