//! An edge cache: a machine behind a slow or unreliable WAN link, which holds a group's files or keys close to its
//! clients. It never votes or bootstraps a group, and takes no part in gossip, which alone would fill a slow link.

use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::ValueEnum;
use operator_api::MemberConfig;
use operator_api::config::{CacheConfig, CacheLimits, ServiceKind};
use replication::edge::UpstreamLink;
use replication::{Node, Seeds};
use serde::{Deserialize, Serialize};

use super::Options;
use super::advertise::with_port;
use crate::config::file::check_cache;

/// The role of a machine in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Role {
    /// Holds all data, and may vote and lead.
    Member,
    /// Votes and holds all data, but serves no clients. Two members and a witness survive the loss of any one machine.
    Witness,
    /// An edge cache: holds files or keys close to its clients, behind a slow or unreliable WAN link.
    Cache,
}

/// Settings of an edge cache: its upstream group and its limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cache {
    /// Members of the upstream group.
    pub seeds: Seeds,
    /// Peer addresses (`host:port`) of the edge caches at the same site. The list may include this one.
    pub near: Vec<String>,
    /// This edge cache's own peer address.
    pub own: String,
    /// Prefixes of the files or keys to hold, the most important first; empty for all.
    pub prefixes: Vec<String>,
    /// Maximum total size of the files or keys, in bytes.
    pub budget: u64,
    /// Maximum download rate in bytes per second; `None`: no limit.
    pub rate: Option<u64>,
}

/// Builds the configuration of an edge cache with the peer address `own` from the options; `None` for a member.
pub(super) fn chosen(
    options: &Options,
    service: ServiceKind,
    seeds: &Seeds,
    own: &str,
) -> anyhow::Result<Option<CacheConfig>> {
    if options.role != Some(Role::Cache) {
        ensure!(
            options.near.is_empty()
                && options.prefixes.is_empty()
                && options.budget.is_none()
                && options.rate.is_none(),
            "--near, --prefixes, --budget and --rate are for an edge cache: add `--role cache`, or leave them out"
        );
        return Ok(None);
    }
    let near = options.near.iter();
    let near = near.map(|address| with_port(address, service.local_peer_port()));
    let cache = CacheConfig {
        members: seeds.addresses().to_vec(),
        near: near.collect(),
        limits: CacheLimits {
            prefixes: options.prefixes.clone(),
            budget: options.budget,
            rate: options.rate,
        },
    };
    cache.validate().map_err(|why| anyhow!("--{why}"))?;
    check_cache(&cache, service, &options.addresses, own).context("--role cache")?;
    Ok(Some(cache))
}

impl Cache {
    /// Reads an edge cache's settings from a configuration; `None` for a member.
    pub fn of(config: &MemberConfig) -> anyhow::Result<Option<Self>> {
        let Some(CacheConfig {
            members,
            near,
            limits,
        }) = config.cache.clone()
        else {
            return Ok(None);
        };
        // Accept file prefixes with a leading slash, although file names have none. Keys may start with one.
        let has_files = config.service.kind().has_files();
        let of_names = |prefix: &String| match has_files {
            true => prefix.trim_start_matches('/').to_owned(),
            false => prefix.clone(),
        };
        Ok(Some(Self {
            seeds: Seeds::try_new(members).map_err(|why| anyhow!("field cache.members: {why}"))?,
            near,
            own: config.peer.advertise.clone(),
            prefixes: limits.prefixes.iter().map(of_names).collect(),
            budget: limits.budget.map_or(u64::MAX, |budget| budget.0),
            rate: limits.rate.map(|rate| rate.0),
        }))
    }

    /// The HTTP/2 flow-control window of each connection, in bytes. A download rate limit reduces it to one second's
    /// worth of data.
    pub(crate) fn window(&self) -> u32 {
        let rate = self.rate.and_then(|rate| u32::try_from(rate).ok());
        rate.unwrap_or(WINDOW_MAX).clamp(WINDOW_MIN, WINDOW_MAX)
    }

    /// Connects to the upstream group. On the first start, this marks the data directory as an edge cache's.
    pub async fn line(&self, node: &Node, client_address: &str) -> anyhow::Result<UpstreamLink> {
        let line = node.follow(&self.seeds, client_address.to_owned(), self.window());
        line.await.map_err(|error| anyhow!(error))
    }
}

/// Describes the WAN link's state for the status page. `trouble` says for how long and why it has been down.
pub fn news(trouble: Option<&(Duration, String)>) -> String {
    match trouble {
        None => "as it comes".to_owned(),
        Some((since, why)) => format!("none for {} s: {why}", since.as_secs()),
    }
}

/// Bounds of the HTTP/2 flow-control window. The minimum is the protocol's initial window (RFC 9113 §6.9.2). The
/// maximum suffices for 10 Mbit/s per connection at 200 ms. A larger window would waste more data, because data in
/// flight is downloaded again after a link failure.
const WINDOW_MIN: u32 = 65_535;
const WINDOW_MAX: u32 = 256 << 10;
