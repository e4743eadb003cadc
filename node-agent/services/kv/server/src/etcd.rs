//! etcd's v3 API on the ports of the key-value service. This module only translates: the request logic is in
//! `kv-requests`, and both APIs read and write the same keys.
//!
//! - `service`, `errors`: authentication, deadlines, headers and error codes for all calls
//! - `requests`, `messages`, `large`: conversion from and to etcd's messages
//! - `keys`, `watch`, `leases`, `locks`, `auth`, `cluster`, `maintenance`, `alarms`: the gRPC services
//! - `unary`: the fast path for calls of the `KV` service
//! - `range_stream`: the one call that etcd 3.7 adds
//! - `gateway`, `websocket`, `cors`: the same calls in JSON, also for browsers
//! - `snapshot`: the store as an etcd snapshot file
//! - `probes`, `metering`: the version, health checks and metrics

mod alarms;
mod auth;
mod cluster;
mod cors;
mod errors;
mod gateway;
mod keys;
mod large;
mod leases;
mod locks;
mod maintenance;
mod messages;
mod metering;
mod probes;
mod range_stream;
mod requests;
mod service;
mod snapshot;
mod unary;
mod watch;
mod websocket;

use std::sync::Arc;

use etcd_api::etcdserverpb::auth_server::AuthServer;
use etcd_api::etcdserverpb::cluster_server::ClusterServer;
use etcd_api::etcdserverpb::kv_server::KvServer;
use etcd_api::etcdserverpb::lease_server::LeaseServer;
use etcd_api::etcdserverpb::maintenance_server::MaintenanceServer;
use etcd_api::etcdserverpb::watch_server::WatchServer;
use etcd_api::v3electionpb::election_server::ElectionServer;
use etcd_api::v3lockpb::lock_server::LockServer;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::codec::CompressionEncoding;
use tonic::codegen::Service as _;

use crate::requests::Handles;
use crate::requests::cluster::{ETCD_COMMON_VERSION as COMMON_VERSION, ETCD_VERSION as VERSION};
use crate::requests::deadline::now;
use crate::transport::bodies::IncomingRequest;
use crate::transport::http::ConnectionSignals;
use crate::transport::outgoing::protobuf::with_streamed_body;

pub use cors::has_foreign_origin;
pub use gateway::{is_json_path, serve_json};
use metering::count;
pub use probes::{is_probe_path, serve_probe};
use service::EtcdService;
pub use websocket::WebSocketSession;

/// Maximum size of a message on a request stream. Such messages carry no values, and reserve no memory.
const STREAMED_BYTES_MAX: usize = crate::requests::budget::FREE_BODY_BYTES;

/// Whether a gRPC path belongs to one of etcd's services.
#[must_use]
pub fn is_grpc_path(path: &str) -> bool {
    [
        "/etcdserverpb.",
        "/v3lockpb.",
        "/v3electionpb.",
        "/grpc.health.v1.",
    ]
    .iter()
    .any(|service| path.starts_with(service))
}

/// Whether a call is client-streaming.
fn streams_requests(path: &str) -> bool {
    matches!(
        path,
        "/etcdserverpb.Watch/Watch" | "/etcdserverpb.Lease/LeaseKeepAlive"
    )
}

/// Serves a gRPC call. The future is boxed, because each crate that awaits an `async fn` compiles it again.
pub fn serve_grpc(
    handles: Arc<Handles>,
    signals: ConnectionSignals,
    request: Request<Incoming>,
) -> BoxFuture<'static, Response<Body>> {
    Box::pin(async move {
        let (service, method) = (
            EtcdService::new(handles.clone(), signals),
            metering::method(request.uri().path()),
        );
        metering::start(&handles, method, request.headers());
        if streams_requests(request.uri().path()) {
            let request = request.map(|body| metering::received(handles.clone(), Body::new(body)));
            return metering::sent(handles, method, Box::pin(route(service, request)).await);
        }
        let mut incoming = IncomingRequest::new(request, &handles.limits.bodies);
        let response = match service.body(&mut incoming).await {
            Ok(message) => {
                handles.etcd_metrics.record_received(message.len());
                let (mut request, began) = (incoming.request.map(|_| message), now());
                match unary::answer(&service, &mut request).await {
                    Some(response) => {
                        count(&handles, request.uri().path(), &response, began);
                        response
                    }
                    None => {
                        Box::pin(route(
                            service,
                            request.map(|message| Body::new(Full::new(message))),
                        ))
                        .await
                    }
                }
            }
            Err(status) => status.into_http(),
        };
        metering::sent(handles.clone(), method, response)
    })
}

/// Serves a gRPC call without a connection, for the simulation.
#[cfg(simulation)]
pub async fn serve_in_process(handles: Arc<Handles>, request: Request<Body>) -> Response<Body> {
    let signals = ConnectionSignals {
        until: replication::Shutdown::new(),
        eviction: crate::requests::budget::EvictionSignal::default(),
    };
    route(EtcdService::new(handles, signals), request).await
}

/// Passes a call to the service that its path names, and records it in the metrics.
async fn route(service: EtcdService, request: Request<Body>) -> Response<Body> {
    let (handles, uri, began) = (service.handles.clone(), request.uri().clone(), now());
    let response = served(service, request).await;
    count(&handles, uri.path(), &response, began);
    response
}

async fn served(service: EtcdService, mut request: Request<Body>) -> Response<Body> {
    let bytes_max = match streams_requests(request.uri().path()) {
        true => STREAMED_BYTES_MAX,
        false => service.request_bytes_max(),
    };
    macro_rules! serve {
        ($server:ident) => {
            $server::new(service)
                .accept_compressed(CompressionEncoding::Gzip)
                .max_decoding_message_size(bytes_max)
                .call(request)
                .await
        };
    }
    cluster::note_authority(&mut request);
    let name = request.uri().path().split('/').nth(1).unwrap_or_default();
    let answered = match name {
        _ if request.uri().path() == range_stream::PATH => range_stream::serve(service, request).await,
        "grpc.health.v1.Health" => probes::grpc_health(service, request).await,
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
