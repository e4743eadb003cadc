//! Records gRPC calls in the metrics.

use std::sync::Arc;

use etcd_api::{Error, Method};
use http_body_util::BodyExt as _;
use hyper::Response;
use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::etcd::{range_stream, streams_requests};
use crate::requests::Handles;

/// The known method with this path. Only those get series, so that clients cannot create any.
pub(crate) fn method(path: &str) -> Option<Method> {
    Method::ALL
        .iter()
        .copied()
        .find(|method| method.grpc_path() == path)
}

/// Counts a call under its client's version.
pub(crate) fn start(handles: &Handles, method: Option<Method>, headers: &HeaderMap) {
    let version = headers.get(const { HeaderName::from_static("client-api-version") });
    let version = version.map_or(&[][..], HeaderValue::as_bytes);
    handles
        .etcd_metrics
        .record_client(version, method.is_some_and(Method::streams_responses));
}

/// Counts the bytes of a stream of requests.
pub(crate) fn received(handles: Arc<Handles>, body: Body) -> Body {
    Body::new(body.map_frame(move |frame| {
        handles
            .etcd_metrics
            .record_received(frame.data_ref().map_or(0, bytes::Bytes::len));
        frame
    }))
}

/// Counts the bytes of a response. If `method` streams, also records the stream's start and end.
pub(crate) fn sent(
    handles: Arc<Handles>,
    method: Option<Method>,
    response: Response<Body>,
) -> Response<Body> {
    let path = method
        .filter(|method| method.streams_responses())
        .map(Method::grpc_path);
    let refused = path.and_then(|_| Status::from_header_map(response.headers()));
    let mut meter = ResponseMeter {
        handles,
        path,
        // A client that goes away cancels its stream.
        code: refused.map_or(Code::Cancelled, |status| status.code()),
    };
    meter.record(None);
    // A response without a body must still end with its headers, as "Trailers-Only" of gRPC requires.
    if hyper::body::Body::is_end_stream(response.body()) {
        return response;
    }
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            meter.observe(&frame);
            frame
        }))
    })
}

struct ResponseMeter {
    handles: Arc<Handles>,
    /// The path of a streaming call; `None` for a unary one.
    path: Option<&'static str>,
    code: Code,
}

impl ResponseMeter {
    fn observe(&mut self, frame: &hyper::body::Frame<bytes::Bytes>) {
        self.handles
            .etcd_metrics
            .record_sent(frame.data_ref().map_or(0, bytes::Bytes::len));
        if let Some(status) = self
            .path
            .and(frame.trailers_ref())
            .and_then(Status::from_header_map)
        {
            self.code = status.code();
        }
    }

    fn record(&self, code: Option<Code>) {
        if let Some(path) = self.path {
            let kind = if streams_requests(path) {
                "bidi_stream"
            } else {
                "server_stream"
            };
            self.handles
                .etcd_metrics
                .record_stream(kind, path, code.map(code_name));
        }
    }
}

impl Drop for ResponseMeter {
    fn drop(&mut self) {
        self.record(Some(self.code));
    }
}

/// Records a call whose response has begun.
pub(crate) fn count(handles: &Handles, path: &str, response: &Response<Body>, began: Instant) {
    // An immediate error has its status in the headers; any other response has it in the trailers.
    let refused = Status::from_header_map(response.headers()).filter(|status| status.code() != Code::Ok);
    let outcome = match refused.as_ref().map(Status::message) {
        None => "ok",
        Some(text)
            if [Error::NoLeader, Error::Timeout, Error::NoConnection]
                .map(Error::text)
                .contains(&text) =>
        {
            "timeout"
        }
        Some(text) if text == Error::TimeoutDueToLeaderFail.text() => "unknown",
        Some(_) => "refused",
    };
    let took = began.elapsed();
    handles.metrics.record(operation(path), outcome, took);
    if let Some(method) = method(path).filter(|method| !method.streams_responses()) {
        let code = refused.as_ref().map_or(Code::Ok, Status::code);
        handles
            .etcd_metrics
            .record_call(method.grpc_path(), code_name(code), took);
        let proposes = matches!(
            method,
            Method::Put
                | Method::DeleteRange
                | Method::Txn
                | Method::Compact
                | Method::LeaseGrant
                | Method::LeaseRevoke
        );
        if proposes && matches!(outcome, "timeout" | "unknown") {
            handles.etcd_metrics.record_failed_proposal();
        }
    }
}

/// A gRPC code as Go spells it in the label `grpc_code`.
fn code_name(code: Code) -> &'static str {
    const NAMES: [&str; 17] = [
        "OK",
        "Canceled",
        "Unknown",
        "InvalidArgument",
        "DeadlineExceeded",
        "NotFound",
        "AlreadyExists",
        "PermissionDenied",
        "ResourceExhausted",
        "FailedPrecondition",
        "Aborted",
        "OutOfRange",
        "Unimplemented",
        "Internal",
        "Unavailable",
        "DataLoss",
        "Unauthenticated",
    ];
    NAMES[code as usize]
}

/// The `operation` label of a call in the metrics, shared with the native API.
fn operation(path: &str) -> &'static str {
    match path {
        "/etcdserverpb.KV/Range" | range_stream::PATH => "range",
        "/etcdserverpb.KV/Put" => "set",
        "/etcdserverpb.KV/DeleteRange" => "delete",
        "/etcdserverpb.KV/Txn" => "txn",
        "/etcdserverpb.Watch/Watch" => "watch",
        _ if path.starts_with("/etcdserverpb.Lease/") => "lease",
        _ if path.starts_with("/v3") => "lock",
        _ => "maintenance",
    }
}
