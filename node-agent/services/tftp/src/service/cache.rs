//! Runs the TFTP service as an edge cache.

use std::sync::Arc;

use anyhow::ensure;
use member::config::machine;
use member::service::cache_metrics::{self, CacheState};
use operator_api::MemberConfig;
use operator_api::config::TftpSettings;
use prometheus::Registry;
use replication::edge::UpstreamLink;
use replication::{Node, Replica};
use serde_json::{Value, json};
use tftp_core::state::TftpState;
use tftp_server::files::{FileCacheOptions, FileCacheStatus, Files};
use tftp_server::requests::ExplainCacheMiss;

use super::Started;

/// The edge cache of the TFTP service's files.
type Cache = Arc<tftp_server::files::Cache<Replica<TftpState>, UpstreamLink>>;

/// Sets this process up as an edge cache of the upstream group configured in `terms`.
pub(super) async fn follow(
    terms: &machine::Cache,
    tftp: &TftpSettings,
    (node, files): (&Node, &Files),
    config: &MemberConfig,
) -> anyhow::Result<(Cache, UpstreamLink)> {
    ensure!(
        tftp.sources.is_empty() && tftp.uploads.is_empty(),
        "an edge cache serves only the files of its upstream group: remove `sources` and `uploads`, and configure them on that group"
    );
    let client_address = config.client_address.as_deref().unwrap_or_default();
    let line = terms.line(node, client_address).await?;
    let near = terms
        .near
        .iter()
        .map(|address| (address.clone(), line.to(address.clone())));
    let near = (terms.own.clone(), near.collect());
    let terms = FileCacheOptions {
        prefixes: terms.prefixes.clone(),
        bytes_max: terms.budget,
        rate_max: terms.rate,
    };
    let cache = tftp_server::files::Cache::new(files.clone(), line.clone(), near, terms);
    Ok((Arc::new(cache), line))
}

/// Returns the callback that explains cache misses to clients.
pub(super) fn absent(cache: Cache) -> ExplainCacheMiss {
    Arc::new(move |path| cache.absent(path))
}

/// Adds the cache's sync loop, status, metrics and readiness to a service that is ready to run.
pub(super) fn beside(
    (cache, upstream): (Cache, UpstreamLink),
    started: Started,
    registry: &Registry,
) -> anyhow::Result<Started> {
    let measured = cache.clone();
    cache_metrics::register(registry, move || {
        let progress = measured.progress();
        CacheState {
            disconnected_for: progress.trouble.map(|(since, _)| since),
            missing_bytes: progress.lacks,
            without_room: progress.left_out,
        }
    })?;
    let (following, shown, watched) = (cache.clone(), cache.clone(), cache.clone());
    let (served, transfers) = (started.serving, started.content);
    Ok(Started {
        upstream: Some((upstream, Arc::new(move || watched.stall()))),
        serving: Box::pin(async move {
            tokio::select! {
                ended = served => ended,
                never = following.run() => match never {},
            }
        }),
        detail: Arc::new(move || detail(&shown.progress())),
        content: Arc::new(move || json!({"transfers": transfers()})),
        lacks: Arc::new(move || cache.not_ready()),
        ..started
    })
}

/// The cache's synchronization status, for the status page.
fn detail(progress: &FileCacheStatus) -> Value {
    json!({
        "newsOfTheGroup": machine::news(progress.trouble.as_ref()),
        "files": progress.files,
        "filesBytes": progress.bytes,
        "lacksBytes": progress.lacks,
        "filesWithoutRoom": progress.left_out,
    })
}
