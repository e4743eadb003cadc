//! The operator's own port: metrics and probes. Does I/O.

mod conditions;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use kube::runtime::reflector::Store;
use prometheus::{
    HistogramOpts, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder,
};
use tokio::net::TcpListener;

use crate::decoded::Decoded;
use crate::kinds::Group;
use conditions::Conditions;

/// The operator's Prometheus metrics. Cheap to clone; clones share the counters.
#[derive(Debug, Clone)]
pub(crate) struct Metrics {
    registry: Registry,
    reconciles: IntCounterVec,
    durations: HistogramVec,
    requests: IntCounterVec,
    watch_errors: IntCounterVec,
    leader: IntGauge,
    resources: IntGaugeVec,
    conditions: Conditions,
    is_ready: Arc<AtomicBool>,
}

impl Metrics {
    pub(crate) fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new();
        let reconciles = IntCounterVec::new(
            Opts::new(
                "quorate_operator_reconciles_total",
                "Reconciles of custom resources, by kind and result (ok, error).",
            ),
            &["kind", "result"],
        )?;
        let durations = HistogramVec::new(
            HistogramOpts::new(
                "quorate_operator_reconcile_seconds",
                "Duration of a reconcile of a custom resource, in seconds.",
            )
            .buckets(vec![
                0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
            ]),
            &["kind"],
        )?;
        let requests = IntCounterVec::new(
            Opts::new(
                "quorate_operator_api_requests_total",
                "Requests to the API server, by purpose (work, lease) and method. Every method but GET is a write.",
            ),
            &["purpose", "method"],
        )?;
        for (purpose, method) in PURPOSES
            .iter()
            .flat_map(|purpose| METHODS.map(|method| (purpose, method)))
        {
            requests.with_label_values(&[purpose, method]);
        }
        let leader = IntGauge::new(
            "quorate_operator_leader",
            "Whether this operator holds the leader election lease (1) or stands by (0).",
        )?;
        let resources = IntGaugeVec::new(
            Opts::new(
                "quorate_operator_resources",
                "Custom resources that are watched, by kind.",
            ),
            &["kind"],
        )?;
        registry.register(Box::new(build_info()?))?;
        registry.register(Box::new(reconciles.clone()))?;
        registry.register(Box::new(durations.clone()))?;
        registry.register(Box::new(requests.clone()))?;
        let watch_errors = watch_errors()?;
        registry.register(Box::new(watch_errors.clone()))?;
        registry.register(Box::new(leader.clone()))?;
        registry.register(Box::new(resources.clone()))?;
        Ok(Self {
            registry,
            reconciles,
            durations,
            requests,
            watch_errors,
            leader,
            resources,
            conditions: Conditions::default(),
            is_ready: Arc::new(AtomicBool::new(false)),
        })
    }

    /// Exports the conditions of a kind's resources, read at each scrape, and initializes the kind's reconcile counters
    /// to 0.
    pub(crate) fn show<K: Group>(&self, resources: Store<Decoded<K>>) {
        self.watch_errors.with_label_values(&[&*K::kind(&())]);
        for result in ["ok", "error"] {
            self.reconciles.with_label_values(&[&*K::kind(&()), result]);
        }
        self.conditions.show(resources);
    }

    /// Exports the states of a kind of record. At each scrape, `each` passes the namespace, group and state of each resource.
    pub(crate) fn show_records(
        &self,
        kind: String,
        each: impl Fn(&mut dyn FnMut(&str, &str, &str)) + Send + Sync + 'static,
    ) {
        self.conditions.show_records(kind, each);
    }

    /// Records one reconcile.
    pub(crate) fn reconciled(&self, kind: &str, took: Duration, is_ok: bool) {
        let result = if is_ok { "ok" } else { "error" };
        self.reconciles.with_label_values(&[kind, result]).inc();
        self.durations
            .with_label_values(&[kind])
            .observe(took.as_secs_f64());
    }

    /// Counts a failed attempt to list or watch a kind. Until one succeeds, the operator misses its changes.
    pub(crate) fn watch_failed(&self, kind: &str) {
        self.watch_errors.with_label_values(&[kind]).inc();
    }

    /// Counts one request to the API server.
    pub(crate) fn requested(&self, purpose: &str, method: &str) {
        self.requests.with_label_values(&[purpose, method]).inc();
    }

    /// Records that this operator holds the lease.
    pub(crate) fn set_active(&self) {
        self.leader.set(1);
    }

    /// Records that this operator has lost the lease. It watches no resources now, so it exports nothing about them.
    pub(crate) fn set_standby(&self) {
        self.resources.reset();
        self.conditions.clear();
        self.leader.set(0);
    }

    /// Sets how many resources of a kind are watched.
    pub(crate) fn set_resources(&self, kind: &str, count: usize) {
        self.resources
            .with_label_values(&[kind])
            .set(i64::try_from(count).unwrap_or(i64::MAX));
    }

    /// Makes `/readyz` return 200.
    pub(crate) fn set_ready(&self) {
        self.is_ready.store(true, Ordering::Relaxed);
    }
}

/// Values of the `purpose` label on the API request counter, one for each API client. `work` reconciles resources.
/// `lease` renews the leader election Lease, and is the only client that writes continuously.
pub(crate) const PURPOSES: [&str; 2] = ["work", "lease"];

/// Methods whose counters exist from the start, at 0, so that rates include the first request.
const METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];

/// Serves metrics and probes until the process exits.
pub(crate) async fn serve(address: SocketAddr, metrics: Metrics) -> anyhow::Result<()> {
    let listener = bind(address)
        .await
        .with_context(|| format!("binding {address} for metrics and probes (--listen)"))?;
    let routes = Router::new()
        .route("/healthz", get(async || "ok\n"))
        .route("/readyz", get(readyz))
        .route("/metrics", get(render))
        .with_state(metrics);
    axum::serve(listener, routes)
        .await
        .context("serving metrics and probes")
}

/// Binds the port. `[::]` accepts both IP families, and falls back to IPv4 on nodes without IPv6.
async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()));
    match TcpListener::bind(address).await {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != io::ErrorKind::AddrInUse => {
            TcpListener::bind(any).await
        }
        other => other,
    }
}

fn watch_errors() -> Result<IntCounterVec, prometheus::Error> {
    let help = "Failed attempts to list or watch custom resources, by kind.";
    IntCounterVec::new(Opts::new("quorate_operator_watch_errors_total", help), &["kind"])
}

fn build_info() -> Result<IntGauge, prometheus::Error> {
    let options = Opts::new(
        "quorate_operator_build_info",
        "Version and commit of the operator; always 1.",
    )
    .const_label("version", env!("CARGO_PKG_VERSION"))
    .const_label("commit", env!("BUILD_COMMIT"));
    let gauge = IntGauge::with_opts(options)?;
    gauge.set(1);
    Ok(gauge)
}

/// Readiness probe. A replica is ready once it has reached the API server and found the CRDs, even if it is on standby.
async fn readyz(State(metrics): State<Metrics>) -> Response {
    if metrics.is_ready.load(Ordering::Relaxed) {
        "ok\n".into_response()
    } else {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "the API server was not reached yet\n",
        )
            .into_response()
    }
}

async fn render(State(metrics): State<Metrics>) -> Response {
    let mut families = metrics.registry.gather();
    families.extend(metrics.conditions.collect());
    match TextEncoder::new().encode_to_string(&families) {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}
