//! Metrics that show how quickly and reliably the leader's address is written to an EndpointSlice.

use std::sync::Arc;
use std::time::Duration;

use operator_api::LeaderEpoch;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, Histogram, HistogramOpts, IntCounterVec, IntGauge, Opts, Registry};
use serde_json::Value;
use tokio::time::Instant;

use super::api::ApiError;

/// The metrics of one EndpointSlice. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct RouteMetrics {
    term: IntGauge,
    node_id: IntGauge,
    writes: IntCounterVec,
    write_seconds: Histogram,
    publish_seconds: Histogram,
    lag: Lag,
}

impl RouteMetrics {
    /// Registers the metrics of the EndpointSlice named `slice`.
    pub(super) fn register(registry: &Registry, slice: &str) -> Result<Self, prometheus::Error> {
        let options = |name: &str, help: &str| Opts::new(name, help).const_label("slice", slice);
        let histogram = |name: &str, help: &str| {
            let options = HistogramOpts::from(options(name, help)).buckets(SECONDS.to_vec());
            Histogram::with_opts(options)
        };
        let metrics = Self {
            term: IntGauge::with_opts(options(
                "quorate_route_term",
                "Raft term of the leader in the EndpointSlice, as last seen by this member; 0 for none.",
            ))?,
            node_id: IntGauge::with_opts(options(
                "quorate_route_node_id",
                "Node ID of the leader in the EndpointSlice, as last seen by this member; 0 for none.",
            ))?,
            writes: IntCounterVec::new(
                options(
                    "quorate_route_writes_total",
                    "Writes of the EndpointSlice by this member, by result.",
                ),
                &["result"],
            )?,
            write_seconds: histogram(
                "quorate_route_write_seconds",
                "Time from a write of the EndpointSlice to the API server's response.",
            )?,
            publish_seconds: histogram(
                "quorate_route_publish_seconds",
                "Time until the EndpointSlice names the leader, after the leader opened its listener or \
                 another writer changed the EndpointSlice.",
            )?,
            lag: Lag::new(options(
                "quorate_route_lag_seconds",
                "For how long this member has led without being listed in the EndpointSlice; 0 when all is well.",
            ))?,
        };
        for result in RESULTS {
            metrics.writes.with_label_values(&[result]);
        }
        registry.register(Box::new(metrics.term.clone()))?;
        registry.register(Box::new(metrics.node_id.clone()))?;
        registry.register(Box::new(metrics.writes.clone()))?;
        registry.register(Box::new(metrics.write_seconds.clone()))?;
        registry.register(Box::new(metrics.publish_seconds.clone()))?;
        registry.register(Box::new(metrics.lag.clone()))?;
        Ok(metrics)
    }

    /// Records which leader the EndpointSlice currently names, if any.
    pub(super) fn observed(&self, epoch: Option<LeaderEpoch>) {
        let signed = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        self.term.set(epoch.map_or(0, |epoch| signed(epoch.term)));
        self.node_id.set(epoch.map_or(0, |epoch| signed(epoch.node_id)));
    }

    /// Counts a write of the EndpointSlice by its outcome, and records how long it took.
    pub(super) fn wrote(&self, outcome: &Result<Value, ApiError>, took: Duration) {
        let result = match outcome {
            Ok(_) => "written",
            Err(ApiError::Conflict) => "conflict",
            Err(ApiError::NotFound) => "missing",
            Err(ApiError::Refused(_)) => "refused",
            Err(ApiError::Unreachable(_)) => "unreachable",
        };
        self.writes.with_label_values(&[result]).inc();
        self.write_seconds.observe(took.as_secs_f64());
    }

    /// Records how long it took until the EndpointSlice named this leader.
    pub(super) fn published(&self, after: Duration) {
        self.publish_seconds.observe(after.as_secs_f64());
    }

    /// Records since when this member has been the leader without being listed in the EndpointSlice. Pass `None` if it
    /// is listed, or does not lead.
    pub(super) fn unpublished_since(&self, since: Option<Instant>) {
        *self.lag.since.lock() = since;
    }
}

/// A gauge that reports the time elapsed since a given instant, computed at each scrape.
#[derive(Debug, Clone)]
struct Lag {
    since: Arc<Mutex<Option<Instant>>>,
    gauge: Gauge,
}

impl Lag {
    fn new(options: Opts) -> Result<Self, prometheus::Error> {
        Ok(Self {
            since: Arc::default(),
            gauge: Gauge::with_opts(options)?,
        })
    }
}

impl Collector for Lag {
    fn desc(&self) -> Vec<&Desc> {
        self.gauge.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let since = *self.since.lock();
        self.gauge
            .set(since.map_or(0.0, |since| since.elapsed().as_secs_f64()));
        self.gauge.collect()
    }
}

const RESULTS: [&str; 5] = ["written", "conflict", "missing", "refused", "unreachable"];

/// Histogram buckets in seconds. They range from a fast write on an open connection to a write that waits for an API
/// server restart.
const SECONDS: [f64; 12] = [
    0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 5.0, 30.0,
];
