//! The metrics that etcd's alerts and dashboards use, under etcd's names. The client ports serve them.

use std::time::Duration;

use kv_store::KvState;
use prometheus::core::Collector;
use prometheus::{
    Gauge, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry, TextEncoder,
};
use replication::{Leadership, Replica};

use crate::Handles;

const CALL_LABELS: [&str; 4] = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];

/// The counters among those metrics. Clones share them.
#[derive(Clone)]
pub struct EtcdMetrics {
    registry: Registry,
    started: IntCounterVec,
    handled: IntCounterVec,
    seconds: HistogramVec,
    leader_changes: IntCounter,
    failed_proposals: IntCounter,
}

impl EtcdMetrics {
    pub(crate) fn new() -> prometheus::Result<Self> {
        let seconds = HistogramOpts::new(
            "grpc_server_handling_seconds",
            "Latency of unary calls, in seconds.",
        );
        let metrics = Self {
            registry: Registry::new(),
            started: IntCounterVec::new(
                Opts::new("grpc_server_started_total", "Unary calls."),
                &CALL_LABELS[..3],
            )?,
            handled: IntCounterVec::new(
                Opts::new("grpc_server_handled_total", "Unary calls, by status code."),
                &CALL_LABELS,
            )?,
            seconds: HistogramVec::new(seconds, &CALL_LABELS[..3])?,
            leader_changes: IntCounter::new(
                "etcd_server_leader_changes_seen_total",
                "Leaders that this member has seen.",
            )?,
            failed_proposals: IntCounter::new(
                "etcd_server_proposals_failed_total",
                "Writes that timed out.",
            )?,
        };
        let Self {
            started,
            handled,
            seconds,
            leader_changes,
            failed_proposals,
            ..
        } = metrics.clone();
        let all: [Box<dyn Collector>; 5] = [
            Box::new(started),
            Box::new(handled),
            Box::new(seconds),
            Box::new(leader_changes),
            Box::new(failed_proposals),
        ];
        all.into_iter()
            .try_for_each(|metric| metrics.registry.register(metric))?;
        Ok(metrics)
    }

    /// Records a finished unary call. `path` is `/SERVICE/METHOD`.
    pub fn record_call(&self, path: &'static str, code: &'static str, took: Duration) {
        let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
        let labels = ["unary", service, method, code];
        self.started.with_label_values(&labels[..3]).inc();
        self.handled.with_label_values(&labels).inc();
        self.seconds
            .with_label_values(&labels[..3])
            .observe(took.as_secs_f64());
    }

    /// Records a write that timed out.
    pub fn record_failed_proposal(&self) {
        self.failed_proposals.inc();
    }

    /// Counts each new leader, and each new term of the same one. Never returns.
    pub(crate) async fn count_leader_changes(&self, replica: &Replica<KvState>) {
        let (mut leadership, mut counted) = (replica.leadership(), 0);
        loop {
            let has_leader = !matches!(
                *leadership.borrow_and_update(),
                Leadership::Follower { leader: None }
            );
            if has_leader && std::mem::replace(&mut counted, replica.term()) != counted {
                self.leader_changes.inc();
            }
            if leadership.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// All metrics in Prometheus's text format. The gauges are read from the member now.
    ///
    /// # Errors
    /// Only if a metric's name is invalid, which is a bug.
    #[expect(clippy::cast_precision_loss, reason = "Prometheus has only floats")]
    pub fn render(&self, handles: &Handles, resident_bytes: u64) -> prometheus::Result<String> {
        let (replica, leader) = (handles.cluster.replica(), handles.cluster.leader());
        let read = |state: &KvState| (state.used(), state.keys() as u64, state.revision());
        let (used, keys, revision) = replica.local(read);
        let mut families = self.registry.gather();
        let gauges = [
            (
                "etcd_server_has_leader",
                "1 if the member has a leader.",
                leader.is_some().into(),
            ),
            (
                "etcd_server_is_leader",
                "1 if the member leads.",
                (leader == Some(replica.id())).into(),
            ),
            (
                "etcd_server_proposals_applied_total",
                "The last applied log index.",
                *replica.applied().borrow(),
            ),
            (
                "etcd_server_quota_backend_bytes",
                "The storage quota.",
                handles.limits.quota_bytes(),
            ),
            // Alerts compare the total with the quota, and advise a defragmentation if less of it is in use.
            (
                "etcd_mvcc_db_total_size_in_bytes",
                "Bytes that count against the quota.",
                used,
            ),
            (
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Bytes that count against the quota.",
                used,
            ),
            ("etcd_debugging_mvcc_keys_total", "Keys in the store.", keys),
            (
                "etcd_debugging_mvcc_current_revision",
                "The store's revision.",
                revision,
            ),
            (
                "process_resident_memory_bytes",
                "Resident memory.",
                resident_bytes,
            ),
        ];
        for (name, help, value) in gauges {
            let gauge = Gauge::new(name, help)?;
            gauge.set(value as f64);
            families.extend(gauge.collect());
        }
        TextEncoder::new().encode_to_string(&families)
    }
}
