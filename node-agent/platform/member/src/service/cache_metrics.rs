//! The metrics of an edge cache, read from its state at each scrape.

use std::time::Duration;

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGauge, Registry};

/// An edge cache's state.
pub struct CacheState {
    /// For how long the group has been unreachable; `None` while it is reachable.
    pub disconnected_for: Option<Duration>,
    /// Bytes that the cache has yet to fetch; 0 if it cannot know.
    pub missing_bytes: u64,
    /// Number of files that do not fit into the budget. A cache of keys knows only whether there are any, and says 1.
    pub without_room: usize,
}

struct CacheMetrics<F> {
    state: F,
    gauges: [IntGauge; 4],
}

/// Registers the metrics of the cache whose state `state` returns.
pub fn register(
    registry: &Registry,
    state: impl Fn() -> CacheState + Send + Sync + 'static,
) -> prometheus::Result<()> {
    let gauges = [
        IntGauge::new(
            "quorate_cache_connected",
            "1 while the edge cache reaches its group.",
        )?,
        IntGauge::new(
            "quorate_cache_disconnected_seconds",
            "For how long the edge cache has not reached its group.",
        )?,
        IntGauge::new(
            "quorate_cache_missing_bytes",
            "Bytes of files that the edge cache has yet to fetch.",
        )?,
        IntGauge::new(
            "quorate_cache_without_room",
            "Files that do not fit into the edge cache's budget; for keys, 1 if any do not.",
        )?,
    ];
    registry.register(Box::new(CacheMetrics { state, gauges }))
}

impl<F: Fn() -> CacheState + Send + Sync> Collector for CacheMetrics<F> {
    fn desc(&self) -> Vec<&Desc> {
        self.gauges.iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let state = (self.state)();
        let seconds = state.disconnected_for.unwrap_or_default().as_secs();
        let values = [
            state.disconnected_for.is_none().into(),
            seconds,
            state.missing_bytes,
            state.without_room as u64,
        ];
        for (gauge, value) in self.gauges.iter().zip(values) {
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        }
        self.gauges.iter().flat_map(Collector::collect).collect()
    }
}
