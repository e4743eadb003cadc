//! Starts a process as an edge cache.

use std::sync::Arc;

use uuid::Uuid;

use crate::contract::errors::StartError;
use crate::contract::group::Identity;
use crate::contract::options::Seeds;
use crate::edge::identity::{CACHE, cache_id, is_cache};
use crate::edge::registry::EdgeCacheReport;
use crate::edge::upstream::{LocalCache, UpstreamLink};
use crate::member::Member;
use crate::membership::initialize::initialize;

/// Makes this process an edge cache of the group at these seeds, bootstrapping its own one-member group at the first
/// start.
pub(crate) async fn follow(
    member: &Arc<Member>,
    seeds: &Seeds,
    client_address: String,
    window: u32,
) -> Result<UpstreamLink, StartError> {
    let own = match member.running().map(|running| running.identity) {
        Some(Identity { group_id, .. }) if is_cache(group_id) => group_id,
        Some(Identity { group_id, node_id }) => {
            return Err(StartError(format!(
                "{} holds the data of a member, node {node_id} of the group {group_id}: an edge cache needs its \
                 own directory",
                member.data.path().display()
            )));
        }
        None => {
            let group = Uuid::from_u64_pair(CACHE, Uuid::new_v4().as_u64_pair().1);
            let begun = initialize(member, group).await;
            begun.map_err(|error| StartError(format!("cannot initialize the edge cache: {error}")))?;
            group
        }
    };
    let report = EdgeCacheReport {
        name: member.options.name.clone(),
        admin_address: member.options.admin_advertise.clone(),
        client_address,
        lacks: 0,
    };
    let cache = LocalCache {
        report,
        cache_id: cache_id(own),
        service: member.service,
        certificates: member.certificates.clone(),
        data: member.data.clone(),
        health: member.health.clone(),
    };
    let followed = member.data.followed_group().unwrap_or_default();
    member.hooks.expects_config.send_replace(followed.is_none());
    Ok(UpstreamLink::new(
        cache,
        seeds.addresses().to_vec(),
        window,
        followed,
    ))
}
