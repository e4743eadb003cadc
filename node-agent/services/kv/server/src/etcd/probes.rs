//! etcd's endpoints for monitoring: its version, health checks and metrics. They need no token.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use hyper::{Request, Response, StatusCode, Uri};
use kv_core::AlarmKind;
use replication::Shutdown;
use tonic::Status;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::codegen::Service as _;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::etcd::service::EtcdService;
use crate::etcd::{COMMON_VERSION, VERSION};
use crate::requests::Handles;
use crate::requests::budget::EvictionSignal;
use crate::requests::deadline::Deadline;
use crate::transport::http::{ConnectionSignals, HttpResponse, JSON, complete};

/// Longer than a failover with any `timing`.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a health `Watch` makes a read.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

const CUT_OFF: &str = "this edge cache does not reach its group";

const TEXT: &str = "text/plain; charset=utf-8";

/// Whether a path is one for monitoring, over HTTP or gRPC. Its response holds none of the store's data.
#[must_use]
pub fn is_probe_path(path: &str) -> bool {
    is_path(path) || path.starts_with("/grpc.health.v1.Health/")
}

pub(crate) fn is_path(path: &str) -> bool {
    matches!(path, "/version" | "/metrics" | "/health") || checks_of(path).is_some()
}

/// One check of `/readyz` or `/livez`.
#[derive(Clone, Copy)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    /// Why the check fails.
    async fn fault(self, service: &EtcdService) -> Option<&'static str> {
        match self {
            Self::DataCorruption => {
                let mut alarms = service.handles.writes.alarms().into_iter();
                let is_corrupt = alarms.any(|alarm| alarm.kind == AlarmKind::Corrupt);
                is_corrupt.then_some("alarm activated: CORRUPT")
            }
            // A member without a leader is live, because it still serves local reads.
            Self::SerializableRead => None,
            Self::LinearizableRead => read_fault(service).await.map(|(_, line)| line),
            Self::NonLearner => service
                .handles
                .cluster
                .is_learner()
                .then_some("this member is a learner"),
        }
    }
}

/// The checks of a path. Unlike in etcd, a learner serves all requests, so `/readyz` does not include `non_learner`.
fn checks_of(path: &str) -> Option<&'static [Check]> {
    Some(match path {
        // The read comes first, because it may apply an alarm.
        "/readyz" => &[
            Check::LinearizableRead,
            Check::SerializableRead,
            Check::DataCorruption,
        ],
        "/readyz/linearizable_read" => &[Check::LinearizableRead],
        "/readyz/data_corruption" => &[Check::DataCorruption],
        "/readyz/non_learner" => &[Check::NonLearner],
        "/livez" | "/livez/serializable_read" | "/readyz/serializable_read" => &[Check::SerializableRead],
        _ => return None,
    })
}

/// Serves a request to the port that has only the version, the metrics and the health checks.
pub async fn serve_probe(handles: Arc<Handles>, until: Shutdown, uri: &Uri) -> HttpResponse {
    let eviction = EvictionSignal::default();
    serve(
        &EtcdService::new(handles, ConnectionSignals { until, eviction }),
        uri,
    )
    .await
}

/// Serves the paths that [`is_path`] accepts.
pub(crate) async fn serve(service: &EtcdService, uri: &Uri) -> HttpResponse {
    let query = Query(uri.query().unwrap_or_default());
    match (uri.path(), checks_of(uri.path())) {
        (_, Some(checks)) => run_checks(service, checks, query).await,
        ("/health", _) => health(service, query).await,
        ("/version", _) => {
            let versions = format!(
                r#"{{"etcdserver":"{VERSION}","etcdcluster":"{COMMON_VERSION}","storage":"{COMMON_VERSION}"}}"#
            );
            complete(StatusCode::OK, JSON, versions)
        }
        ("/metrics", _) => match service.handles.etcd_metrics.render(&service.handles) {
            Ok(text) => complete(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text),
            Err(error) => complete(StatusCode::INTERNAL_SERVER_ERROR, TEXT, error.to_string()),
        },
        _ => complete(
            StatusCode::NOT_FOUND,
            TEXT,
            "this port has only /metrics, /health, /livez, /readyz and /version\n",
        ),
    }
}

#[derive(Clone, Copy)]
struct Query<'a>(&'a str);

impl<'a> Query<'a> {
    /// The values of the parameter `name`.
    fn values(self, name: &str) -> impl Iterator<Item = &'a str> {
        let pairs = self
            .0
            .split('&')
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.filter_map(move |(key, value)| (key == name).then_some(value))
    }

    fn has(self, name: &str, value: &str) -> bool {
        self.values(name).any(|given| given == value)
    }
}

async fn health(service: &EtcdService, query: Query<'_>) -> HttpResponse {
    // Liveness probes that were written before etcd had `/livez` use this instead. A restart ends no alarm.
    let fault = if query.has("serializable", "true") {
        None
    } else {
        let unreadable = read_fault(service).await.map(|(reason, _)| reason.to_owned());
        let mut alarms = service
            .handles
            .writes
            .alarms()
            .into_iter()
            .map(|alarm| alarm.kind.name());
        let alarm = alarms.find(|name| !query.has("exclude", name));
        alarm.map(|name| format!("ALARM {name}")).or(unreadable)
    };
    let (is_healthy, reason) = (fault.is_none(), fault.unwrap_or_default());
    complete(
        status_of(is_healthy),
        TEXT,
        format!(r#"{{"health":"{is_healthy}","reason":"{reason}"}}"#),
    )
}

/// As in etcd, the response lists the checks if one fails, or with `?verbose`.
async fn run_checks(service: &EtcdService, checks: &[Check], query: Query<'_>) -> HttpResponse {
    let (mut list, mut all_pass) = (String::new(), true);
    for check in checks {
        let name = check.name();
        if query.has("exclude", name) {
            continue;
        }
        // An edge cache exists to serve while it is cut off, so its own probe and its load balancer exclude that.
        let fault = check.fault(service).await;
        let fault = fault.filter(|why| *why != CUT_OFF || !query.has("exclude", "group"));
        all_pass &= fault.is_none();
        list += &fault.map_or_else(
            || format!("[+]{name} ok\n"),
            |why| format!("[-]{name} failed: {why}\n"),
        );
    }
    let body = match (all_pass, query.values("verbose").next()) {
        (true, None) => "ok\n".to_owned(),
        (true, Some(_)) => list + "ok\n",
        (false, _) => list,
    };
    complete(status_of(all_pass), TEXT, body)
}

const fn status_of(is_healthy: bool) -> StatusCode {
    match is_healthy {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Makes a linearizable read. Returns why it fails, as `/health` and as `/readyz` say it.
async fn read_fault(service: &EtcdService) -> Option<(&'static str, &'static str)> {
    if service.handles.cluster.leader().is_none() {
        return Some(("RAFT NO LEADER", "no leader"));
    }
    if service.replica().await_rules().await.is_err() {
        return Some(("NO ACCESS RULES", "no access rules"));
    }
    if service.handles.cluster.is_edge_cache() {
        return service
            .handles
            .cluster
            .is_cut_off()
            .then_some(("RAFT NO LEADER", CUT_OFF));
    }
    let read = service.handles.reads.barrier().current(
        Deadline::new(service.replica().stretch(READ_TIMEOUT), Duration::ZERO),
        |_| (),
    );
    read.await
        .err()
        .map(|_| ("RANGE ERROR:context deadline exceeded", "the read timed out"))
}

/// Serves `grpc.health.v1.Health`, which agrees with `/readyz/linearizable_read`.
pub(crate) async fn grpc_health(
    service: EtcdService,
    request: Request<Body>,
) -> Result<Response<Body>, Infallible> {
    HealthServer::new(service)
        .accept_compressed(CompressionEncoding::Gzip)
        .call(request)
        .await
}

async fn serving_status(service: &EtcdService) -> HealthCheckResponse {
    let is_serving = !service.until.is_requested() && read_fault(service).await.is_none();
    let status = if is_serving {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    };
    HealthCheckResponse {
        status: status.into(),
    }
}

/// As in etcd, only the whole server has a status.
fn check_name(request: &tonic::Request<HealthCheckRequest>) -> Result<(), Status> {
    request
        .get_ref()
        .service
        .is_empty()
        .then_some(())
        .ok_or_else(|| Status::not_found("service not registered"))
}

#[tonic::async_trait]
impl Health for EtcdService {
    async fn check(
        &self,
        request: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<HealthCheckResponse>, Status> {
        check_name(&request)?;
        Ok(serving_status(self).await.into())
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        request: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<Self::WatchStream>, Status> {
        check_name(&request)?;
        let changes = stream::unfold((self.clone(), None), |(service, sent)| async move {
            loop {
                let (is_stopping, status) = (service.until.is_requested(), serving_status(&service).await);
                if sent != Some(status) {
                    return Some((Ok(status), (service, Some(status))));
                }
                if is_stopping {
                    return None;
                }
                tokio::time::timeout(WATCH_INTERVAL, service.until.requested())
                    .await
                    .ok();
            }
        });
        Ok(tonic::Response::new(Box::pin(changes)))
    }
}
