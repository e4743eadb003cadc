//! Connects the key-value service to the agent: its options, its metrics, and its part of the status.

mod cache;
mod gauges;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use kv::server::StatusHandle;
use kv::state::Policy;
use kv::{AccessFiles, Kv, Metrics, Options};
use operator_api::Bytes;
use operator_api::config::{KV_STORAGE_BYTES_MAX, KvConfig, KvConflictPolicy};
use tracing::warn;

use super::{Member, Started, serve, start_node};
use gauges::Gauges;

/// Starts the node and prepares the service.
pub(super) async fn start(kv: &KvConfig, member: Member<'_>) -> anyhow::Result<Started> {
    let Member {
        config,
        data_dir,
        mut sockets,
        registry,
        until,
        cache,
        ..
    } = member;
    let (node, replica) = start_node::<Kv>(config).await?;
    let socket = sockets
        .take_tcp_listener(0)
        .context("taking the client socket passed by the parent")?;
    let client_address = match &socket {
        Some(socket) => socket
            .local_addr()
            .context("reading the address of the passed socket")?,
        None => kv.listen,
    };
    let cache = match cache {
        Some(terms) => Some(cache::follow(terms, &node, config).await?),
        None => None,
    };
    // An edge cache is limited by its own budget, not by the group's quota.
    let quota = match &cache {
        Some(_) => u64::MAX,
        None => quota(kv.limits.storage_bytes_max),
    };
    let shown = StatusHandle::default();
    let metrics = Metrics::register(registry, shown.clone()).context("registering metrics")?;
    let options = Options {
        listen: client_address,
        socket,
        cache: cache.clone(),
        ..options(kv, data_dir, quota, (metrics, shown))?
    };
    let (state, member_address, shown) = (replica.clone(), kv.member_listen, options.shown.clone());
    registry
        .register(Box::new(Gauges::new(replica.clone(), quota)?))
        .context("registering metrics")?;
    let held = replica.clone();
    let started = Started {
        node,
        serving: serve::<Kv>(options, replica, until),
        client_address: client_address.to_string(),
        detail: Arc::new(move || kv::server::detail(&state, member_address, quota, &shown)),
        lacks: Arc::new(|| None),
        files: None,
        hub: None,
    };
    Ok(match cache {
        Some(cache) => cache::shown(cache, held, started),
        None => started,
    })
}

/// The store's quota in bytes, capped at the supported maximum. Earlier versions accepted any value, so a configuration
/// may exceed it.
fn quota(wanted: Bytes) -> u64 {
    if wanted > KV_STORAGE_BYTES_MAX {
        warn!(
            "storageBytesMax is {wanted}, but a store may hold {KV_STORAGE_BYTES_MAX} at most, so this \
             member uses that limit. A larger state could neither be sent to a new member nor be \
             restored from a backup"
        );
    }
    wanted.min(KV_STORAGE_BYTES_MAX).0
}

// A full store must fit into a snapshot, including its MVCC history, which adds up to a quarter of the quota.
const _: () = assert!(KV_STORAGE_BYTES_MAX.0 / 4 * 5 < replication::STATE_BYTES_MAX);

/// The options that follow from the configuration alone.
fn options(
    kv: &KvConfig,
    data_dir: &Path,
    quota_bytes: u64,
    (metrics, shown): (Metrics, StatusHandle),
) -> anyhow::Result<Options> {
    let limits = &kv.limits;
    let policies = kv.conflicts.iter();
    let tls = kv.tls.as_ref();
    Ok(Options {
        listen: kv.listen,
        socket: None,
        member_listen: kv.member_listen,
        value_bytes_max: usize::try_from(limits.value_bytes_max.0).context("kv option valueBytesMax")?,
        quota_bytes,
        connections_max: usize::try_from(limits.connections_max).context("kv option connectionsMax")?,
        doubt: Duration::from_secs(limits.unknown_after_seconds.into()),
        policies: policies
            .map(|some| (some.prefix.clone(), policy(some.policy)))
            .collect(),
        outbox_file: data_dir.join("outbox"),
        access: AccessFiles {
            tokens: kv.tokens_file.clone(),
            tls: tls.map(|tls| (tls.cert_file.clone(), tls.key_file.clone())),
            client_ca: kv.client_ca_file.clone(),
        },
        metrics,
        shown,
        cache: None,
    })
}

const fn policy(policy: KvConflictPolicy) -> Policy {
    match policy {
        KvConflictPolicy::Arrival => Policy::Arrival,
        KvConflictPolicy::Base => Policy::Base,
        KvConflictPolicy::Latest => Policy::Latest,
        KvConflictPolicy::KeepQuorum => Policy::KeepQuorum,
    }
}
