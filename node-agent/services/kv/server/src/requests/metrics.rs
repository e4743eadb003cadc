//! The Prometheus metrics of the service.

mod etcd;
mod process;
mod raft;

use std::time::Duration;

use kv_api::{ApiResponse, Operation};
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, Opts, Registry};

use crate::requests::access::Authenticator;
use crate::requests::status::StatusHandle;
pub use etcd::{EtcdMetrics, PendingProposal};

/// The service's counters. Clones share them.
#[derive(Clone)]
pub struct Metrics {
    requests: IntCounterVec,
    seconds: HistogramVec,
    pub(crate) bodies: BudgetMetrics,
    /// The metrics of the response budget.
    pub responses: BudgetMetrics,
}

/// The metrics of one memory budget.
#[derive(Clone)]
pub struct BudgetMetrics {
    pub(crate) bytes: IntGauge,
    pub(crate) bytes_max: IntGauge,
    pub(crate) waiting: IntGauge,
    pub(crate) refused: IntCounter,
    pub(crate) evicted: IntCounter,
}

impl BudgetMetrics {
    fn register(registry: &Registry, budget: &str) -> Result<Self, prometheus::Error> {
        let opts = |name: &str, help: &str| {
            Opts::new(format!("quorate_kv_budget_{name}"), help).const_label("budget", budget)
        };
        let gauge = |name: &str, help: &str| {
            let gauge = IntGauge::with_opts(opts(name, help))?;
            registry.register(Box::new(gauge.clone())).map(|()| gauge)
        };
        let counter = |name: &str, help: &str| {
            let counter = IntCounter::with_opts(opts(name, help))?;
            registry.register(Box::new(counter.clone())).map(|()| counter)
        };
        Ok(Self {
            bytes: gauge("bytes", "Bytes currently reserved in the memory budget.")?,
            bytes_max: gauge("bytes_max", "Size of the memory budget, in bytes.")?,
            waiting: gauge(
                "waiting",
                "Requests and streams that are waiting for memory in the budget.",
            )?,
            refused: counter(
                "refused_total",
                "Requests refused because the memory budget was exhausted.",
            )?,
            evicted: counter(
                "evicted_total",
                "Slow transfers aborted because other requests needed their memory.",
            )?,
        })
    }
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Metrics")
    }
}

impl Metrics {
    /// Registers the request and budget metrics, and the gauges of the outbox and the access files.
    ///
    /// # Errors
    /// When they are already registered.
    pub fn register(registry: &Registry, status: StatusHandle) -> Result<Self, prometheus::Error> {
        let requests = Opts::new(
            "quorate_kv_requests_total",
            "Completed client requests, by operation and outcome.",
        );
        let seconds = HistogramOpts::new(
            "quorate_kv_request_seconds",
            "Request latency from the headers to the response, by operation, in seconds.",
        )
        .buckets(prometheus::exponential_buckets(0.000_1, 2.0, 18)?);
        let metrics = Self {
            requests: IntCounterVec::new(requests, &["operation", "outcome"])?,
            seconds: HistogramVec::new(seconds, &["operation"])?,
            bodies: BudgetMetrics::register(registry, "requests")?,
            responses: BudgetMetrics::register(registry, "responses")?,
        };
        // Initialize the common series to 0. A series that first appears with its first event shows no increase, so
        // alerts would miss that event.
        for operation in OPERATIONS {
            for outcome in ["ok", "timeout", "unknown"] {
                metrics.requests.with_label_values(&[operation, outcome]);
            }
        }
        registry.register(Box::new(metrics.requests.clone()))?;
        registry.register(Box::new(metrics.seconds.clone()))?;
        registry.register(Box::new(StatusGauges::new(status)?))?;
        Ok(metrics)
    }

    /// Records a finished request under its operation and outcome labels.
    pub fn record(&self, operation: &str, outcome: &str, took: Duration) {
        debug_assert!(
            operation == REFUSED || OPERATIONS.contains(&operation),
            "{operation} is missing in OPERATIONS"
        );
        self.requests.with_label_values(&[operation, outcome]).inc();
        self.seconds
            .with_label_values(&[operation])
            .observe(took.as_secs_f64());
    }
}

/// All values of the `operation` label.
const OPERATIONS: [&str; 20] = [
    "get",
    "set",
    "delete",
    "swap",
    "session",
    "outcome",
    "cancel",
    "outbox",
    "extract",
    "range",
    "watch",
    "publish",
    "send",
    "subscribe",
    "reply",
    "journal",
    "txn",
    "lease",
    // Only etcd's API uses these.
    "lock",
    "maintenance",
];

/// The `operation` label of a request that was refused before it was parsed and authorized.
pub const REFUSED: &str = "none";

/// The `operation` label of a native operation.
pub const fn operation(operation: &Operation) -> &'static str {
    match operation {
        Operation::Get { .. } => "get",
        Operation::Set { .. } => "set",
        Operation::Delete { .. } | Operation::DeleteRange { .. } => "delete",
        Operation::Swap { .. } => "swap",
        Operation::OpenSession => "session",
        Operation::Outcome { .. } => "outcome",
        Operation::Cancel { .. } => "cancel",
        Operation::Outbox => "outbox",
        Operation::Extract { .. } => "extract",
        Operation::Range { .. } => "range",
        Operation::Watch { .. } => "watch",
        Operation::Publish { .. } => "publish",
        Operation::Send { .. } => "send",
        Operation::Subscribe { .. } => "subscribe",
        Operation::Reply { .. } => "reply",
        Operation::Append { .. } | Operation::Entries { .. } | Operation::RemoveJournal { .. } => "journal",
        Operation::Transact(_) => "txn",
        Operation::GrantLease { .. }
        | Operation::Lease { .. }
        | Operation::KeepAlive { .. }
        | Operation::Revoke { .. } => "lease",
    }
}

/// The `outcome` label of a native response.
pub const fn outcome(answer: &ApiResponse) -> &'static str {
    match answer {
        ApiResponse { error: Some(_), .. } => "refused",
        ApiResponse { remembered: true, .. } => "remembered",
        ApiResponse { unknown: true, .. } => "unknown",
        ApiResponse { timeout: true, .. } => "timeout",
        ApiResponse { valid: true, .. } => "ok",
        _ => "not_valid",
    }
}

/// Gauges of the outbox and the access files, and the metrics under etcd's names. They are computed on each scrape.
struct StatusGauges {
    status: StatusHandle,
    pending: IntGauge,
    pending_bytes: IntGauge,
    access_alarm: IntGauge,
}

impl StatusGauges {
    fn new(status: StatusHandle) -> Result<Self, prometheus::Error> {
        let gauge = |name: &str, help: &str| IntGauge::new(format!("quorate_kv_{name}"), help);
        Ok(Self {
            status,
            pending: gauge(
                "outbox_pending",
                "Offline writes queued on this member that no quorum has committed yet.",
            )?,
            pending_bytes: gauge(
                "outbox_bytes",
                "Total size of the queued offline writes, in bytes.",
            )?,
            access_alarm: gauge(
                "access_alarm",
                "1 while a changed tokens file or certificate cannot be used, or an edge cache lacks its group's tokens.",
            )?,
        })
    }

    fn all(&self) -> [&IntGauge; 3] {
        [&self.pending, &self.pending_bytes, &self.access_alarm]
    }
}

fn number(value: usize) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}

impl Collector for StatusGauges {
    fn desc(&self) -> Vec<&Desc> {
        self.all().into_iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let (pending, pending_bytes, _) = self.status.outbox();
        self.pending.set(number(pending));
        self.pending_bytes.set(number(pending_bytes));
        self.access_alarm.set(i64::from(
            self.status
                .authenticator()
                .and_then(Authenticator::alarm)
                .is_some(),
        ));
        let handles = self
            .status
            .handles()
            .filter(|handles| !handles.cluster.is_edge_cache());
        let of_etcd = handles.and_then(|handles| handles.etcd_metrics.gather(&handles).ok());
        let own = self.all().into_iter().flat_map(Collector::collect);
        own.chain(of_etcd.into_iter().flatten()).collect()
    }
}
