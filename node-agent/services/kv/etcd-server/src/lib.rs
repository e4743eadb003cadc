//! etcd's API, version 3, on the ports of the store. Both APIs read and write the same keys.
//!
//! - `calls`: what every call needs: the caller's rights, its deadline, the head of its answer
//! - `requests`, `messages`: etcd's messages as requests of the store, and its outcomes as messages
//! - `responses`, `large`: room in the memory budget, and messages that are written while they are sent
//! - `keys`, `watch`, `leases`, `election`: what clients do with keys
//! - `auth`, `cluster`, `maintenance`: what they ask of the group
//! - `unary`: a short way for the calls that carry the load
//! - `gateway`: the same calls in JSON

mod auth;

mod cluster;
mod errors;
mod gateway;
mod keys;
mod large;
mod leases;
mod locks;
mod maintenance;
mod messages;
mod requests;
mod service;
mod unary;
mod watch;

use std::sync::Arc;

use etcd_api::Error;
use etcd_api::etcdserverpb::auth_server::AuthServer;
use etcd_api::etcdserverpb::cluster_server::ClusterServer;
use etcd_api::etcdserverpb::kv_server::KvServer;
use etcd_api::etcdserverpb::lease_server::LeaseServer;
use etcd_api::etcdserverpb::maintenance_server::MaintenanceServer;
use etcd_api::etcdserverpb::watch_server::WatchServer;
use etcd_api::v3electionpb::election_server::ElectionServer;
use etcd_api::v3lockpb::lock_server::LockServer;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use kv_requests::Handles;
use kv_requests::deadline::now;
use kv_requests::metrics::Metrics;
use kv_transport::bodies::Arriving;
use kv_transport::http::ConnectionSignals;
use kv_transport::outgoing::protobuf::with_streamed_body;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::{Code, Status};

pub use gateway::{is_json_path, serve_json};
use service::EtcdService;

/// Bytes of a message on a stream of requests, which takes no room in the budget. None of them carries a value.
const STREAMED_BYTES_MAX: usize = kv_requests::budget::FREE_BODY_BYTES;
/// The version of etcd whose API this is. Kubernetes asks for it, to know what it can use.
const VERSION: &str = "3.6.7";
/// The version that all members of an etcd of this version agree on, and that of its files.
const COMMON_VERSION: &str = "3.6.0";

/// Whether gRPC calls one of etcd's services.
#[must_use]
pub fn is_grpc_path(path: &str) -> bool {
    ["/etcdserverpb.", "/v3lockpb.", "/v3electionpb."]
        .iter()
        .any(|service| path.starts_with(service))
}

/// Whether a call sends several messages, each when it is needed.
fn streams_requests(path: &str) -> bool {
    matches!(
        path,
        "/etcdserverpb.Watch/Watch" | "/etcdserverpb.Lease/LeaseKeepAlive"
    )
}

/// Answers a gRPC call.
pub async fn serve_grpc(
    handles: Arc<Handles>,
    signals: ConnectionSignals,
    request: Request<Incoming>,
) -> Response<Body> {
    let service = EtcdService::new(handles.clone(), signals);
    if streams_requests(request.uri().path()) {
        return Box::pin(route(service, request.map(Body::new))).await;
    }
    let mut arriving = Arriving::new(request, &handles.limits.bodies);
    match service.body(&mut arriving).await {
        Ok(message) => {
            let (mut request, began) = (arriving.request.map(|_| message), now());
            if let Some(response) = unary::answer(&service, &mut request).await {
                count(
                    &handles.metrics,
                    operation(request.uri().path()),
                    &response,
                    began,
                );
                return response;
            }
            Box::pin(route(
                service,
                request.map(|message| Body::new(Full::new(message))),
            ))
            .await
        }
        Err(status) => status.into_http(),
    }
}

/// Answers a gRPC call that no socket has brought.
#[cfg(simulation)]
pub async fn serve_in_process(handles: Arc<Handles>, request: Request<Body>) -> Response<Body> {
    let signals = ConnectionSignals {
        until: replication::Shutdown::new(),
        cutoff: kv_requests::budget::Cutoff::default(),
    };
    route(EtcdService::new(handles, signals), request).await
}

/// Has the service answer that the path names, and counts the call.
async fn route(service: EtcdService, request: Request<Body>) -> Response<Body> {
    let (metrics, began) = (service.handles.metrics.clone(), now());
    let operation = operation(request.uri().path());
    let response = served(service, request).await;
    count(&metrics, operation, &response, began);
    response
}

fn count(metrics: &Metrics, operation: &str, response: &Response<Body>, began: Instant) {
    // A refusal has its status in the head, any other answer at its end.
    let refused = Status::from_header_map(response.headers()).filter(|status| status.code() != Code::Ok);
    let outcome = match refused.as_ref().map(Status::message) {
        None => "ok",
        Some(text) if text == Error::NoLeader.text() => "timeout",
        Some(text) if text == Error::TimeoutDueToLeaderFail.text() => "unknown",
        Some(_) => "refused",
    };
    metrics.record(operation, outcome, began.elapsed());
}

/// The label of a call among those of the store's own operations.
fn operation(path: &str) -> &'static str {
    match path {
        "/etcdserverpb.KV/Range" => "range",
        "/etcdserverpb.KV/Put" => "set",
        "/etcdserverpb.KV/DeleteRange" => "delete",
        "/etcdserverpb.KV/Txn" => "txn",
        "/etcdserverpb.Watch/Watch" => "watch",
        _ if path.starts_with("/etcdserverpb.Lease/") => "lease",
        _ if path.starts_with("/v3") => "lock",
        _ => "maintenance",
    }
}

async fn served(service: EtcdService, request: Request<Body>) -> Response<Body> {
    let bytes_max = match streams_requests(request.uri().path()) {
        true => STREAMED_BYTES_MAX,
        false => service.request_bytes_max(),
    };
    macro_rules! serve {
        ($server:ident) => {
            $server::new(service)
                .max_decoding_message_size(bytes_max)
                .call(request)
                .await
        };
    }
    let name = request.uri().path().split('/').nth(1).unwrap_or_default();
    let answered = match name {
        "etcdserverpb.KV" => serve!(KvServer),
        "etcdserverpb.Watch" => serve!(WatchServer),
        "etcdserverpb.Lease" => serve!(LeaseServer),
        "etcdserverpb.Cluster" => serve!(ClusterServer),
        "etcdserverpb.Maintenance" => serve!(MaintenanceServer),
        "etcdserverpb.Auth" => serve!(AuthServer),
        "v3lockpb.Lock" => serve!(LockServer),
        "v3electionpb.Election" => serve!(ElectionServer),
        other => return Status::unimplemented(format!("unknown service {other}")).into_http(),
    };
    match answered {
        Ok(response) => with_streamed_body(response),
        Err(never) => match never {},
    }
}
