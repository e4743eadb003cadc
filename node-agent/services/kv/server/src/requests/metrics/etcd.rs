//! The metrics that etcd's alerts and dashboards use, under etcd's names. The client ports, the metrics port and the
//! admin port serve them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kv_core::KvState;
use parking_lot::Mutex;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{
    Gauge, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, Opts, Registry,
    TextEncoder,
};
use replication::{Leadership, Replica};

use super::raft::RaftMetrics;
use crate::requests::Handles;
use crate::requests::cluster::{ETCD_COMMON_VERSION, ETCD_VERSION};

const CALL_LABELS: [&str; 4] = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];
/// The values of the label `client_api_version`. Other versions count as the last, so that clients cannot create series.
const CLIENT_VERSIONS: [&str; 5] = ["3.4", "3.5", "3.6", "3.7", "unknown"];

/// The counters among those metrics. Clones share them.
#[derive(Clone)]
pub struct EtcdMetrics {
    registry: Registry,
    started: IntCounterVec,
    handled: IntCounterVec,
    seconds: HistogramVec,
    /// The series of successful calls by path. Looking them up by their labels would cost more than a read of a key.
    successes: Arc<Mutex<BTreeMap<&'static str, CallSeries>>>,
    /// Unary calls and streams, for each of `CLIENT_VERSIONS`.
    by_client: Arc<[[IntCounter; 2]; CLIENT_VERSIONS.len()]>,
    leader_changes: IntCounter,
    failed_proposals: IntCounter,
    pending_proposals: IntGauge,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
    raft: RaftMetrics,
}

/// The series of one method and status code: started calls, handled calls and their latency.
type CallSeries = (IntCounter, IntCounter, Histogram);

/// Counts a write as pending until it is dropped.
pub struct PendingProposal<'a>(&'a IntGauge);

impl Drop for PendingProposal<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

pub(super) fn registered<M: Collector + Clone + 'static>(
    registry: &Registry,
    metric: prometheus::Result<M>,
) -> prometheus::Result<M> {
    let metric = metric?;
    registry.register(Box::new(metric.clone())).map(|()| metric)
}

/// The labels of a call, whose path is `/SERVICE/METHOD`.
fn labels(kind: &'static str, path: &'static str, code: &'static str) -> [&'static str; 4] {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    [kind, service, method, code]
}

impl EtcdMetrics {
    pub(crate) fn new(replica: &Replica<KvState>) -> prometheus::Result<Self> {
        let registry = Registry::new();
        let counter = |name, help| registered(&registry, IntCounter::new(name, help));
        let calls =
            |name, help, labels| registered(&registry, IntCounterVec::new(Opts::new(name, help), labels));
        let seconds = HistogramOpts::new(
            "grpc_server_handling_seconds",
            "Latency of unary calls, in seconds.",
        );
        let requests = calls(
            "etcd_server_client_requests_total",
            "Calls, by the client's version.",
            &["type", "client_api_version"],
        )?;
        let by_client = CLIENT_VERSIONS
            .map(|version| ["unary", "stream"].map(|kind| requests.with_label_values(&[kind, version])));
        let raft = RaftMetrics::register(&registry)?;
        let observer = raft.clone();
        replica.set_observer(Box::new(move |observation| observer.record(observation)));
        Ok(Self {
            started: calls("grpc_server_started_total", "Started calls.", &CALL_LABELS[..3])?,
            handled: calls(
                "grpc_server_handled_total",
                "Ended calls, by status code.",
                &CALL_LABELS[..],
            )?,
            seconds: registered(&registry, HistogramVec::new(seconds, &CALL_LABELS[..3]))?,
            successes: Arc::default(),
            by_client: Arc::new(by_client),
            leader_changes: counter(
                "etcd_server_leader_changes_seen_total",
                "Leaders that this member has seen.",
            )?,
            failed_proposals: counter("etcd_server_proposals_failed_total", "Writes that timed out.")?,
            pending_proposals: registered(
                &registry,
                IntGauge::new(
                    "etcd_server_proposals_pending",
                    "Writes that wait for their outcome.",
                ),
            )?,
            received_bytes: counter(
                "etcd_network_client_grpc_received_bytes_total",
                "Bytes of gRPC requests.",
            )?,
            sent_bytes: counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "Bytes of gRPC responses.",
            )?,
            raft,
            registry,
        })
    }

    /// Records a finished unary call. `path` is `/SERVICE/METHOD`.
    pub fn record_call(&self, path: &'static str, code: &'static str, took: Duration) {
        let series = || {
            let labels = labels("unary", path, code);
            (
                self.started.with_label_values(&labels[..3]),
                self.handled.with_label_values(&labels),
                self.seconds.with_label_values(&labels[..3]),
            )
        };
        let record = |(started, handled, seconds): &CallSeries| {
            started.inc();
            handled.inc();
            seconds.observe(took.as_secs_f64());
        };
        match code {
            "OK" => record(self.successes.lock().entry(path).or_insert_with(series)),
            _ => record(&series()),
        }
    }

    /// Records the start of a stream, or with a status code its end. `kind` is the label `grpc_type`.
    pub fn record_stream(&self, kind: &'static str, path: &'static str, code: Option<&'static str>) {
        let labels = labels(kind, path, code.unwrap_or("OK"));
        // Dashboards subtract ended streams from started ones, which needs both series.
        self.handled
            .with_label_values(&labels)
            .inc_by(code.is_some().into());
        // `rate` misses the first increase of a series that did not exist before it.
        for usual in ["Canceled", "Unavailable"] {
            self.handled
                .with_label_values(&[labels[0], labels[1], labels[2], usual]);
        }
        self.started
            .with_label_values(&labels[..3])
            .inc_by(code.is_none().into());
    }

    /// Records the start of a call. `version` is its metadata `client-api-version`, or empty.
    pub fn record_client(&self, version: &[u8], is_stream: bool) {
        let known = CLIENT_VERSIONS
            .iter()
            .position(|known| known.as_bytes() == version);
        self.by_client[known.unwrap_or(CLIENT_VERSIONS.len() - 1)][usize::from(is_stream)].inc();
    }

    /// Records bytes of a client's request.
    pub fn record_received(&self, bytes: usize) {
        self.received_bytes.inc_by(bytes as u64);
    }

    /// Records bytes of a response to a client.
    pub fn record_sent(&self, bytes: usize) {
        self.sent_bytes.inc_by(bytes as u64);
    }

    /// Counts a write as pending.
    #[must_use]
    pub fn pending_proposal(&self) -> PendingProposal<'_> {
        self.pending_proposals.inc();
        PendingProposal(&self.pending_proposals)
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

    /// All metrics in Prometheus's text format, with those of the process.
    ///
    /// # Errors
    /// Only if a metric's name is invalid, which is a bug.
    pub fn render(&self, handles: &Handles) -> prometheus::Result<String> {
        let mut families = self.gather(handles)?;
        families.extend(super::process::gather()?);
        TextEncoder::new().encode_to_string(&families)
    }

    /// The counters, and the values that are read from the member now.
    pub(super) fn gather(&self, handles: &Handles) -> prometheus::Result<Vec<MetricFamily>> {
        let replica = handles.cluster.replica();
        self.raft.retain(&replica.members());
        let mut families = self.registry.gather();
        for (name, help, value) in gauges(handles) {
            families.extend(gauge_of(Opts::new(name, help), value)?);
        }
        let id = format!("{:x}", replica.id());
        for (name, help, label, value) in [
            (
                "etcd_server_version",
                "The reported version.",
                "server_version",
                ETCD_VERSION,
            ),
            (
                "etcd_cluster_version",
                "The reported cluster version.",
                "cluster_version",
                ETCD_COMMON_VERSION.trim_end_matches(".0"),
            ),
            (
                "etcd_server_id",
                "The member's ID, in hexadecimal.",
                "server_id",
                &id,
            ),
        ] {
            families.extend(gauge_of(Opts::new(name, help).const_label(label, value), 1)?);
        }
        let counts = replica.glance(KvState::write_counts).unwrap_or_default();
        for (name, help, count) in [
            ("etcd_mvcc_put_total", "Applied puts.", counts.puts),
            ("etcd_mvcc_delete_total", "Deleted keys.", counts.deletes),
        ] {
            let counter = IntCounter::new(name, help)?;
            counter.inc_by(count);
            families.extend(counter.collect());
        }
        Ok(families)
    }
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus has only floats")]
fn gauge_of(options: Opts, value: u64) -> prometheus::Result<Vec<MetricFamily>> {
    let gauge = Gauge::with_opts(options)?;
    gauge.set(value as f64);
    Ok(gauge.collect())
}

/// The name, help text and current value of each gauge without labels.
fn gauges(handles: &Handles) -> [(&'static str, &'static str, u64); 11] {
    let (replica, leader) = (handles.cluster.replica(), handles.cluster.leader());
    let read = |state: &KvState| (state.used(), state.keys() as u64, state.revision());
    let (used, keys, revision) = replica.glance(read).unwrap_or_default();
    let applied = *replica.applied().borrow();
    [
        (
            "etcd_server_has_leader",
            "1 if the member has a leader.",
            (leader.is_some() && !handles.cluster.is_cut_off()).into(),
        ),
        (
            "etcd_server_is_leader",
            "1 if the member leads.",
            (leader == Some(replica.id()) && !handles.cluster.is_edge_cache()).into(),
        ),
        (
            "etcd_server_is_learner",
            "1 if the member is a learner.",
            handles.cluster.is_learner().into(),
        ),
        (
            "etcd_server_proposals_committed_total",
            "The last committed log index.",
            replica.committed(),
        ),
        (
            "etcd_server_proposals_applied_total",
            "The last applied log index.",
            applied,
        ),
        (
            "etcd_server_quota_backend_bytes",
            "The storage quota.",
            handles.limits.quota().bytes,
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
            "etcd_debugging_mvcc_watcher_total",
            "Open watches.",
            handles.watches.count() as u64,
        ),
    ]
}
