//! What all listings share: they come from the leader, or else from a member's copy, and print a table or JSON.

use std::collections::BTreeSet;
use std::io::Write as _;

use admin_client::AdminClient;
use admin_client::leader::Leader;
use futures::future::join_all;
use operator_api::{MemberStatus, Role, ServiceKind};
use serde::Serialize;
use serde_json::Value;

use crate::output;

/// Waits for the leader. Without one, warns and returns a client of the member with the newest copy. Only a command
/// that changes nothing may use it.
pub async fn source(group: &Leader, service: ServiceKind) -> anyhow::Result<Leader> {
    let Err(error) = group.status().await else {
        return Ok(group.clone());
    };
    // An edge cache has only a part of the state, and a new or quarantined member has none.
    let members = request_statuses(group, service).await.into_iter();
    let members = members.filter(|(_, status)| status.role != Role::Cache && status.applied_index > 0);
    let (client, status) = members
        .max_by_key(|(_, status)| status.applied_index)
        .ok_or(error)?;
    warn_of_stale(&status)?;
    Ok(group.stale_at(client.address()))
}

/// Says on standard error that a listing is one member's copy.
pub fn warn_of_stale(member: &MemberStatus) -> std::io::Result<()> {
    writeln!(
        output::stderr(),
        "warning: possibly stale: no leader responds, so this is the copy of {} at log index {}",
        base::printable(&member.name),
        member.applied_index
    )
}

/// One line of JSON. If it is stale, the object, or each object of the list, has `"stale": true`.
pub fn json(listed: &impl Serialize, is_stale: bool) -> serde_json::Result<String> {
    if !is_stale {
        return Ok(serde_json::to_string(listed)? + "\n");
    }
    let mut listed = serde_json::to_value(listed)?;
    match &mut listed {
        Value::Array(items) => items.iter_mut().for_each(|item| item["stale"] = true.into()),
        object => object["stale"] = true.into(),
    }
    Ok(format!("{listed}\n"))
}

/// Requests the status of the known members, and of all further members that they list.
pub async fn request_statuses(group: &Leader, service: ServiceKind) -> Vec<(AdminClient, MemberStatus)> {
    let members = all_members(group).await.into_iter();
    members
        .filter_map(|(client, status)| Some((client, status.filter(|status| status.service == service)?)))
        .collect()
}

/// A client of each known member and of each that they list, with its status if it responds.
pub async fn all_members(group: &Leader) -> Vec<(AdminClient, Option<MemberStatus>)> {
    let ask = |client: AdminClient| async move {
        let status = client.status().await.ok();
        (client, status)
    };
    let known = join_all(group.clients().into_iter().map(ask)).await;
    let statuses = || known.iter().filter_map(|(_, status)| status.as_ref());
    let further: BTreeSet<_> = statuses()
        .filter_map(|status| status.detail.as_ref())
        .flat_map(|detail| &detail.members)
        .filter(|member| !statuses().any(|status| status.name == member.name))
        .map(|member| member.admin_address.as_str())
        .filter(|address| !known.iter().any(|(client, _)| client.address() == *address))
        .collect();
    let further = Vec::from_iter(further.into_iter().map(|address| group.client_at(address)));
    [known, join_all(further.into_iter().map(ask)).await].concat()
}
