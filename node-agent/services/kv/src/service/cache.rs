//! The key-value service of an edge cache.

use std::sync::Arc;

use kv_core::KvState;
use kv_server::{KvCacheLink, KvCacheOptions};
use member::config::machine;
use member::service::Started;
use member::service::cache_metrics::{self, CacheState};
use operator_api::MemberConfig;
use prometheus::Registry;
use replication::edge::UpstreamLink;
use replication::{Node, Replica};
use serde_json::Value;

/// Makes this process an edge cache of the configured group.
pub(super) async fn follow(
    terms: &machine::Cache,
    node: &Node,
    config: &MemberConfig,
) -> anyhow::Result<(KvCacheLink, UpstreamLink)> {
    let client_address = config.client_address.as_deref().unwrap_or_default();
    let line = terms.line(node, client_address).await?;
    let terms = KvCacheOptions {
        prefixes: terms.prefixes.clone(),
        bytes_max: terms.budget,
        rate_max: terms.rate,
    };
    Ok((KvCacheLink::new(line.clone(), terms), line))
}

/// Adds the edge cache's own state to the service's status and metrics.
pub(super) fn shown(
    (cache, upstream): (KvCacheLink, UpstreamLink),
    replica: Replica<KvState>,
    started: Started,
    registry: &Registry,
) -> anyhow::Result<Started> {
    let (measured, state) = (cache.clone(), replica.clone());
    cache_metrics::register(registry, move || CacheState {
        disconnected_for: measured.trouble().map(|(since, _)| since),
        missing_bytes: 0,
        without_room: (!measured.has_room(&state)).into(),
    })?;
    let (told, held, of_store) = (cache.clone(), replica.clone(), started.detail);
    let watched = cache.clone();
    Ok(Started {
        upstream: Some((upstream, Arc::new(move || watched.trouble()))),
        detail: Arc::new(move || detail(&told, &held, of_store())),
        lacks: Arc::new(move || cache.not_ready(&replica)),
        ..started
    })
}

/// The store's part of the status, with the edge cache's synchronization state.
fn detail(cache: &KvCacheLink, replica: &Replica<KvState>, mut of_store: Value) -> Value {
    let Some(fields) = of_store.as_object_mut() else {
        return of_store;
    };
    let room = match cache.has_room(replica) {
        true => "for all keys",
        false => "not for all keys: the remaining keys are not cached",
    };
    // Omit the quota fields, which apply only to the group.
    fields.retain(|name, _| !name.starts_with("quota"));
    fields.insert(
        "newsOfTheGroup".to_owned(),
        machine::news(cache.trouble().as_ref()).into(),
    );
    fields.insert("room".to_owned(), room.into());
    of_store
}
