//! The Prometheus metrics of the TFTP service.

use prometheus::core::Collector;
use prometheus::{Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, Opts, Registry};
use tftp_core::state::SessionId;
use tftp_core::transfer::End;

use crate::boot::history::History;
use crate::files::UploadSpec;
use crate::requests::positions::PositionTable;
use crate::requests::request_log::{RequestLog, end_name};

/// The values of the label `result` of requests.
const REQUESTS: [&str; 16] = [
    "bad_mode",
    "busy",
    "disk_full",
    "exists",
    "ignored",
    "late",
    "malformed",
    "not_found",
    "not_made",
    "opened",
    "refused",
    "too_large",
    "unknown",
    "unreadable",
    "upload_opened",
    "write_refused",
];
/// The values of the label `end` of transfers; see [`end_name`].
const ENDS: [&str; 5] = [
    "complete",
    "client_finished_early",
    "client_error",
    "gave_up",
    "idle",
];
/// The values of the label `end` of uploads.
const UPLOADS: [&str; 7] = [
    "complete",
    "client_error",
    "idle",
    "malformed",
    "not_stored",
    "too_large",
    "too_slow",
];

/// The values of the label `result` of ProxyDHCP requests.
const DHCP_REQUESTS: [&str; 7] = [
    "answered",
    "failed",
    "local",
    "no_loader",
    "other_network",
    "unknown",
    "unsupported",
];

/// The values of the label `status` that are exported from the start. Others appear when first used.
const HTTP_STATUSES: [&str; 9] = ["200", "201", "204", "206", "304", "403", "404", "503", "507"];

/// The service's metrics. Clones share them.
#[derive(Clone)]
pub struct Metrics {
    requests: IntCounterVec,
    transfers: IntCounterVec,
    uploads: IntCounterVec,
    uploaded_bytes: IntCounter,
    bytes: IntCounter,
    packets: IntCounter,
    received: IntCounter,
    relayed: IntCounter,
    resumed: IntCounter,
    sessions: IntGauge,
    leading: IntGauge,
    http_requests: IntCounterVec,
    http_bytes: IntCounter,
    dhcp_requests: IntCounterVec,
    open_seconds: Histogram,
    position_table: PositionTable,
    request_log: RequestLog,
}

impl Metrics {
    /// Creates the metrics and registers them.
    ///
    /// # Errors
    /// When they are already registered.
    pub fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let metrics = Self::new(registry)?;
        // Export each counter from 0. If it only appeared with its first event, Prometheus' `increase` would miss that
        // event.
        for (counter, labels) in [
            (&metrics.requests, &REQUESTS[..]),
            (&metrics.transfers, &ENDS),
            (&metrics.uploads, &UPLOADS),
            (&metrics.http_requests, &HTTP_STATUSES),
            (&metrics.dhcp_requests, &DHCP_REQUESTS),
        ] {
            for label in labels {
                counter.with_label_values(&[label]);
            }
        }
        Ok(metrics)
    }

    fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let options = |name: &str, help: &str| Opts::new(format!("quorate_tftp_{name}"), help);
        let counter = |name, help| registered(registry, IntCounter::with_opts(options(name, help))?);
        let by = |name, help, label| registered(registry, IntCounterVec::new(options(name, help), &[label])?);
        let gauge = |name, help| registered(registry, IntGauge::with_opts(options(name, help))?);
        let open_seconds = HistogramOpts::new(
            "quorate_tftp_open_seconds",
            "Time from a TFTP read request to the commit of its session, in seconds.",
        )
        .buckets(prometheus::exponential_buckets(0.000_25, 2.0, 14)?);
        Ok(Self {
            requests: by(
                "requests_total",
                "TFTP read and write requests, by result.",
                "result",
            )?,
            transfers: by("transfers_total", "Finished TFTP downloads, by outcome.", "end")?,
            uploads: by(
                "uploads_total",
                "Finished uploads over TFTP and HTTP, by outcome.",
                "end",
            )?,
            uploaded_bytes: counter("uploaded_bytes_total", "File bytes received in uploads.")?,
            bytes: counter(
                "sent_bytes_total",
                "File bytes sent over TFTP, including retransmissions.",
            )?,
            packets: counter(
                "sent_packets_total",
                "TFTP DATA and OACK packets sent for downloads.",
            )?,
            received: counter("received_packets_total", "TFTP packets received by the leader.")?,
            relayed: counter(
                "relayed_packets_total",
                "TFTP packets that this member relayed to the leader.",
            )?,
            resumed: counter("resumed_transfers_total", "Transfers resumed after a failover.")?,
            sessions: gauge(
                "sessions",
                "TFTP downloads that this member is currently serving.",
            )?,
            leading: gauge(
                "leading",
                "1 if this member is the leader and serves the TFTP port, otherwise 0.",
            )?,
            http_requests: by(
                "http_requests_total",
                "HTTP file requests, by response status.",
                "status",
            )?,
            http_bytes: counter("http_sent_bytes_total", "File bytes sent over HTTP.")?,
            dhcp_requests: by("dhcp_requests_total", "ProxyDHCP requests, by result.", "result")?,
            open_seconds: registered(registry, Histogram::with_opts(open_seconds)?)?,
            position_table: PositionTable::default(),
            request_log: RequestLog::default(),
        })
    }

    /// Counts a TFTP request.
    pub fn request(&self, result: &str) {
        self.requests.with_label_values(&[result]).inc();
    }

    /// Counts an HTTP response.
    pub fn http_request(&self, status: u16) {
        self.http_requests.with_label_values(&[&status.to_string()]).inc();
    }

    /// Counts a ProxyDHCP request.
    pub fn dhcp_request(&self, result: &str) {
        self.dhcp_requests.with_label_values(&[result]).inc();
    }

    /// Counts file bytes sent over HTTP.
    pub fn http_sent(&self, bytes: u64) {
        self.http_bytes.inc_by(bytes);
    }

    /// Counts a finished TFTP download.
    pub fn ended(&self, end: End) {
        self.transfers.with_label_values(&[end_name(end)]).inc();
    }

    /// Counts a finished upload.
    pub fn uploaded(&self, end: &str) {
        self.uploads.with_label_values(&[end]).inc();
    }

    /// Counts a TFTP upload that has ended after `bytes` bytes, and adds it to the history.
    pub fn tftp_uploaded(&self, spec: &UploadSpec, bytes: u64, end: &str) {
        self.uploaded(end);
        self.request_log
            .upload_ended(spec.key.peer(), spec.path.as_str(), bytes, end);
    }

    /// Counts file bytes received in uploads.
    pub fn uploaded_bytes(&self, bytes: u64) {
        self.uploaded_bytes.inc_by(bytes);
    }

    /// Counts sent TFTP packets, and the file bytes in them.
    pub fn sent(&self, packets: u64, bytes: u64) {
        self.packets.inc_by(packets);
        self.bytes.inc_by(bytes);
    }

    /// Counts TFTP packets that the leader has received.
    pub fn received(&self, packets: u64) {
        self.received.inc_by(packets);
    }

    /// Counts TFTP packets relayed to the leader.
    pub fn relayed(&self, packets: u64) {
        self.relayed.inc_by(packets);
    }

    /// Counts a transfer that has resumed after a failover.
    pub fn resumed(&self) {
        self.resumed.inc();
    }

    /// Sets the number of running downloads.
    pub fn sessions(&self, sessions: usize) {
        self.sessions.set(i64::try_from(sessions).unwrap_or(i64::MAX));
    }

    /// Sets whether this member serves the TFTP port.
    pub fn leading(&self, leading: bool) {
        self.leading.set(i64::from(leading));
    }

    /// Records the time from a read request to the commit of its session.
    pub fn opened_after(&self, seconds: f64) {
        self.open_seconds.observe(seconds);
    }

    /// A copy of the recent requests that this member knows of, including those that other members served.
    #[must_use]
    pub fn history(&self) -> History {
        self.request_log.history()
    }

    /// The log that [`Self::history`] reads.
    pub const fn request_log(&self) -> &RequestLog {
        &self.request_log
    }

    /// The table of client positions. It is kept here so that the status page can read it.
    pub fn position_table(&self) -> PositionTable {
        self.position_table.clone()
    }

    /// The last block that a session's client is known to have acknowledged.
    pub fn position(&self, id: SessionId) -> u64 {
        self.position_table.get(id).map_or(0, |position| position.acked)
    }
}

fn registered<M: Collector + Clone + 'static>(registry: &Registry, metric: M) -> prometheus::Result<M> {
    registry.register(Box::new(metric.clone())).map(|()| metric)
}
