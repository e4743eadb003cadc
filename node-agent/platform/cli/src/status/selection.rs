//! Finds the groups that `quorate-agent status` shows, and requests their members' statuses.

use std::collections::BTreeMap;
use std::path::PathBuf;

use admin_client::AdminClient;
use anyhow::ensure;
use futures::future::join_all;
use member::group::{self, GroupDescription, MemberAddress};
use operator_api::{MemberStatus, ServiceKind};

use super::{ask, listing};
use crate::target::Target;

/// The rows of each selected directory, or those of a remote group, which has no directory.
pub async fn statuses(
    target: &Target,
    service: Option<ServiceKind>,
) -> anyhow::Result<Vec<(Option<PathBuf>, Vec<MemberStatus>)>> {
    let is_wanted = |found| service.is_none_or(|service| service == found);
    if let Some(admin) = target.admin() {
        let client = AdminClient::through(&admin, None);
        let first = client.status().await?;
        ensure!(
            is_wanted(first.service),
            "{admin} runs the service {}: check the port",
            first.service
        );
        return Ok(vec![(None, with_peers(&client, &first).await)]);
    }
    let dirs = match service {
        Some(service) => vec![group::find(target.dir(), service)?.0],
        None => group::selected_dirs(target.dir())?,
    };
    let mut groups = Vec::new();
    for dir in dirs {
        let mut description = GroupDescription::resolve(&dir)?;
        description.members.retain(|member| is_wanted(member.service));
        groups.push((Some(dir), ask(&description).await?));
    }
    Ok(groups)
}

/// The rows of `first` and of the members that it lists.
async fn with_peers(client: &AdminClient, first: &MemberStatus) -> Vec<MemberStatus> {
    let listed = first.detail.iter().flat_map(|detail| &detail.members);
    let mut addresses = BTreeMap::from_iter(listed.map(|member| (&member.name, &member.admin_address)));
    addresses.insert(&first.name, &first.admin_address);
    let members = Vec::from_iter(addresses.into_iter().map(|(name, address)| MemberAddress {
        service: first.service,
        name: name.clone(),
        admin_address: address.clone(),
        client_address: first.client_address.clone(),
    }));
    let responses = join_all(members.iter().map(|member| async move {
        match member.name == first.name {
            true => Some(first.clone()),
            false => client.at(&member.admin_address).status().await.ok(),
        }
    }));
    listing(&members, responses.await)
}
