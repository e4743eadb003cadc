//! Selects the one group that a command acts on, and implements `transfer`, `pause` and `resume`. Does I/O.

use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use operator_api::admin::MemberRef;
use operator_api::membership::recovery::Quorum;

use crate::gather::{self, FoundResource, Selection};
use crate::port_forward::{self, Member};
use crate::retry;
use crate::view::{Group, Kind, Leader};

/// Finds the one resource that is selected. Fails if there are several, or none.
pub(crate) async fn one_resource(client: &Client, selection: &Selection) -> anyhow::Result<FoundResource> {
    let mut found = gather::find(client, selection).await?;
    if found.len() > 1 {
        let names: Vec<_> = found
            .iter()
            .map(|(kind, resource)| {
                let namespace = resource.namespace().unwrap_or_default();
                format!("{}/{} in {namespace}", kind.short, resource.name_any())
            })
            .collect();
        bail!(
            "several resources have that name: select one by kind or namespace ({})",
            names.join("; ")
        );
    }
    found.pop().context("there is no such resource")
}

/// Fetches the state of the one selected group.
pub(crate) async fn one(client: &Client, selection: &Selection) -> anyhow::Result<Group> {
    let (kind, resource) = one_resource(client, selection).await?;
    Ok(gather::group(client, kind, resource).await)
}

/// Fetches the state of the one selected group, waiting until it has a serving leader.
pub(crate) async fn one_with_leader(client: &Client, selection: &Selection) -> anyhow::Result<Group> {
    let (kind, resource) = one_resource(client, selection).await?;
    with_leader(client, kind, &resource).await
}

/// Polls a group until it has a serving leader. Fails if none is elected in time.
async fn with_leader(
    client: &Client,
    kind: &'static Kind,
    resource: &DynamicObject,
) -> anyhow::Result<Group> {
    let group = settled(client, kind, resource).await;
    leader(&group)?;
    Ok(group)
}

/// Polls a group until it has a serving leader, so that a brief election does not fail a command. Returns the group
/// without a leader after [`POLLS_MAX`] polls, or as soon as no election can succeed.
pub(crate) async fn settled(client: &Client, kind: &'static Kind, resource: &DynamicObject) -> Group {
    let mut polls = 1;
    loop {
        let group = gather::group(client, kind, resource.clone()).await;
        let is_lost = matches!(group.quorum(), Quorum::Missing(outage) if outage.is_permanent());
        if group.leader().is_some() || is_lost || polls == POLLS_MAX {
            return group;
        }
        polls += 1;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The serving leader; an error if there is none.
pub(crate) fn leader(group: &Group) -> anyhow::Result<Leader<'_>> {
    group.leader().ok_or_else(|| {
        let advice = group.lost_quorum();
        anyhow!(
            "{} has no leader with a quorum: {}",
            group.title(),
            advice
                .as_deref()
                .unwrap_or("run `kubectl quorate doctor` for details")
        )
    })
}

/// Transfers leadership, and waits until the new leader serves and the Service routes to it.
pub(crate) async fn transfer(
    client: &Client,
    selection: &Selection,
    to: Option<&str>,
) -> anyhow::Result<String> {
    let (kind, resource) = one_resource(client, selection).await?;
    let group = with_leader(client, kind, &resource).await?;
    let old = leader(&group)?;
    let target = to.map(|name| node_id(&group, old, name)).transpose()?;
    let token = port_forward::token(client, &group.namespace, &group.name).await?;
    let member = Member {
        client,
        namespace: &group.namespace,
        name: &old.status.name,
    };
    member
        .admin(&token)
        .transfer(&MemberRef { node_id: target })
        .await
        .with_context(|| format!("requesting a leadership transfer from {}", old.status.name))?;
    let mut last = "no new leader serves yet".to_owned();
    for _ in 0..POLLS_MAX {
        let now = gather::group(client, kind, resource.clone()).await;
        if let Some(new) = now.leader().filter(|new| new.epoch > old.epoch) {
            let name = new.status.name.clone();
            let is_routed = now.routes.values().all(|route| route.pod.as_ref() == Some(&name));
            if is_routed && !now.routes.is_empty() {
                return Ok(format!(
                    "{name} leads, epoch {}, and the Service routes to it; the previous leader was {}",
                    new.epoch, old.status.name
                ));
            }
            last = format!("the Service does not route to the new leader {name} yet");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    bail!("leadership was transferred, but {last}: run `kubectl quorate doctor` for details")
}

/// The node id of the target of a leadership transfer. Fails if that member is already the leader, or is not a voter.
fn node_id(group: &Group, leader: Leader<'_>, name: &str) -> anyhow::Result<u64> {
    if leader.status.name == name {
        bail!("{name} leads already");
    }
    let detail = leader
        .status
        .detail
        .as_ref()
        .context("the leader's status lists no members")?;
    let member = detail
        .members
        .iter()
        .find(|member| member.name == name)
        .with_context(|| format!("{name} is not a member of {}", group.title()))?;
    if !member.voter {
        bail!("{name} does not vote yet: it has to catch up first");
    }
    Ok(member.node_id)
}

/// Sets or removes the annotation that pauses the operator for this resource.
pub(crate) async fn pause(client: &Client, selection: &Selection, is_paused: bool) -> anyhow::Result<String> {
    let found = one_resource(client, selection).await?;
    let (kind, resource) = &found;
    annotate(client, &found, "quorate.dev/pause", is_paused.then_some("true"))
        .await
        .with_context(|| format!("changing {}/{}", kind.kind, resource.name_any()))?;
    let what = if is_paused {
        "is paused: the operator changes nothing; failover still works"
    } else {
        "is resumed: the operator reconciles it again"
    };
    Ok(format!("{}/{} {what}\n", kind.kind, resource.name_any()))
}

/// Sets an annotation of a resource, or removes it if `value` is `None`.
pub(crate) async fn annotate(
    client: &Client,
    (kind, resource): &FoundResource,
    key: &str,
    value: Option<&str>,
) -> kube::Result<()> {
    let (namespace, name) = (resource.namespace().unwrap_or_default(), resource.name_any());
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &namespace, &gather::resource(kind));
    let patch = Patch::Merge(serde_json::json!({"metadata": {"annotations": {key: value}}}));
    let params = PatchParams::default();
    retry::write(|_| api.patch(&name, &params, &patch))
        .await
        .map(drop)
}

/// Interval between polls while waiting for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Maximum number of polls, about 15 s in total: enough for an election, the leader's EndpointSlice update, and a
/// repair by the operator.
const POLLS_MAX: usize = 50;
