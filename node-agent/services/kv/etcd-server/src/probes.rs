//! etcd's endpoints for monitoring: its version, health checks and metrics. They need no token.

use std::convert::Infallible;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use hyper::{Request, Response, StatusCode, Uri};
use kv_requests::deadline::Deadline;
use kv_transport::http::{HttpResponse, JSON, complete};
use tonic::Status;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::codegen::Service as _;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::service::EtcdService;
use crate::{COMMON_VERSION, VERSION};

/// Longer than a failover with any `timing`.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a health `Watch` makes a read.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

const TEXT: &str = "text/plain; charset=utf-8";

/// Whether a path is one for monitoring, over HTTP or gRPC. Its response holds none of the store's data.
#[must_use]
pub fn is_probe_path(path: &str) -> bool {
    is_path(path) || path.starts_with("/grpc.health.v1.Health/")
}

pub(crate) fn is_path(path: &str) -> bool {
    matches!(
        path,
        "/version"
            | "/metrics"
            | "/health"
            | "/readyz"
            | "/livez"
            | "/readyz/linearizable_read"
            | "/readyz/serializable_read"
            | "/livez/serializable_read"
    )
}

/// Serves a path that [`is_path`] accepts. A member without a leader is not healthy, but it is live, because it still serves
/// local reads.
pub(crate) async fn serve(service: &EtcdService, uri: &Uri) -> HttpResponse {
    let (path, has) = (uri.path(), |pair| {
        uri.query().unwrap_or_default().split('&').any(|one| one == pair)
    });
    let fault = match path {
        "/version" => {
            let versions = format!(
                r#"{{"etcdserver":"{VERSION}","etcdcluster":"{COMMON_VERSION}","storage":"{COMMON_VERSION}"}}"#
            );
            return complete(StatusCode::OK, JSON, versions);
        }
        "/metrics" => {
            return match service
                .handles
                .etcd_metrics
                .render(&service.handles, resident_bytes())
            {
                Ok(text) => complete(StatusCode::OK, "text/plain; version=0.0.4; charset=utf-8", text),
                Err(error) => complete(StatusCode::INTERNAL_SERVER_ERROR, TEXT, error.to_string()),
            };
        }
        // Liveness probes that were written before etcd had `/livez` use this instead. A restart frees no space.
        "/health" if has("serializable=true") => None,
        "/health" if !has("exclude=NOSPACE") && service.handles.writes.is_out_of_space() => {
            Some(("ALARM NOSPACE", ""))
        }
        "/health" | "/readyz" | "/readyz/linearizable_read" => read_fault(service).await,
        _ => None,
    };
    let (status, (reason, line)) = fault.map_or((StatusCode::OK, ("", "ok")), |fault| {
        (StatusCode::SERVICE_UNAVAILABLE, fault)
    });
    let body = match path {
        "/health" => format!(r#"{{"health":"{}","reason":"{reason}"}}"#, fault.is_none()),
        _ => format!("{line}\n"),
    };
    complete(status, TEXT, body)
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
        return None;
    }
    let read = service
        .handles
        .reads
        .barrier()
        .current(Deadline::new(READ_TIMEOUT, Duration::ZERO), |_| ());
    read.await
        .err()
        .map(|_| ("RANGE ERROR:context deadline exceeded", "the read timed out"))
}

/// Serves `grpc.health.v1.Health`, which agrees with `/readyz`.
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

fn resident_bytes() -> u64 {
    // proc(5): `VmRSS:     1234 kB`.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = resident.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or_default() * 1024
}
