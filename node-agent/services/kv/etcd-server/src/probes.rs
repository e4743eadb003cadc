//! etcd's endpoints for monitoring: its version, health checks and metrics. They need no token.

use std::convert::Infallible;
use std::sync::LazyLock;

use hyper::{Request, Response, StatusCode, Uri};
use kv_transport::http::{HttpResponse, JSON, complete};
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::codegen::Service as _;
use tonic::metadata::MetadataMap;
use tonic_health::pb::health_server::HealthServer;
use tonic_health::server::{HealthReporter, HealthService};

use crate::service::EtcdService;
use crate::{COMMON_VERSION, VERSION};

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
    let (path, mut query) = (uri.path(), uri.query().unwrap_or_default().split('&'));
    let is_well = match path {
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
        "/readyz/linearizable_read" => match service.anonymous(&MetadataMap::new()) {
            Ok(caller) => service
                .handles
                .reads
                .barrier()
                .current(caller.deadline, |_| ())
                .await
                .is_ok(),
            Err(_) => false,
        },
        // Liveness probes that were written before etcd had `/livez` use this instead.
        "/health" if query.any(|pair| pair == "serializable=true") => true,
        "/health" | "/readyz" => service.handles.cluster.leader().is_some(),
        _ => true,
    };
    let body = match (path, is_well) {
        ("/health", true) => r#"{"health":"true","reason":""}"#,
        ("/health", false) => r#"{"health":"false","reason":"RAFT NO LEADER"}"#,
        (_, true) => "ok\n",
        (_, false) => "no leader\n",
    };
    complete(
        if is_well {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        },
        TEXT,
        body,
    )
}

/// Serves `grpc.health.v1.Health`. As in etcd, a running member is `SERVING`, with or without a leader.
pub(crate) async fn grpc_health(request: Request<Body>) -> Result<Response<Body>, Infallible> {
    // A `Watch` call ends when its reporter is dropped.
    static REPORTER: LazyLock<HealthReporter> = LazyLock::new(HealthReporter::new);
    let server = HealthServer::new(HealthService::from_health_reporter(REPORTER.clone()));
    server
        .accept_compressed(CompressionEncoding::Gzip)
        .call(request)
        .await
}

fn resident_bytes() -> u64 {
    // proc(5): `VmRSS:     1234 kB`.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = resident.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or_default() * 1024
}
