//! etcd's JSON gateway under `/v3/`, and its version and health endpoints.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use etcd_api::{Method, gateway, json};
use futures::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, Either, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Request, Response, StatusCode, Uri};
use kv_requests::{Handles, access};
use kv_transport::bodies::IncomingRequest;
use kv_transport::http::{ConnectionSignals, HEAD_BYTES, HttpResponse, JSON, complete};
use replication::Leadership;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::keys::QUEUED;
use crate::service::EtcdService;
use crate::{COMMON_VERSION, VERSION, route};

/// Whether an HTTP path belongs to etcd's API.
#[must_use]
pub fn is_json_path(path: &str) -> bool {
    path.starts_with("/v3/") || matches!(path, "/version" | "/health" | "/readyz" | "/livez" | "/metrics")
}

/// Serves a request to a path that [`is_json_path`] accepts.
pub async fn serve_json(
    handles: &Arc<Handles>,
    signals: &ConnectionSignals,
    request: Request<Incoming>,
) -> HttpResponse {
    let service = EtcdService::new(handles.clone(), signals.clone());
    let path = request.uri().path();
    match path {
        "/version" => {
            return complete(
                StatusCode::OK,
                JSON,
                format!(
                    r#"{{"etcdserver":"{VERSION}","etcdcluster":"{COMMON_VERSION}","storage":"{COMMON_VERSION}"}}"#
                ),
            );
        }
        "/health" | "/readyz" | "/livez" => return health(&service, request.uri()),
        "/metrics" => return text(StatusCode::OK, metrics()),
        _ => {}
    }
    let Some(method) = Method::of_path(path) else {
        return refused(&Status::not_found("Not Found"));
    };
    if request.method() != hyper::Method::POST {
        return refused(&Status::unimplemented("Method Not Allowed"));
    }

    let mut incoming = IncomingRequest::new(request, &handles.limits.bodies);
    match call(service, method, &mut incoming).await {
        Ok(reply) => reply,
        Err(status) => refused(&status),
    }
}

/// Calls the gRPC service in-process, converting the request from JSON and the response to JSON.
async fn call(
    service: EtcdService,
    method: Method,
    incoming: &mut IncomingRequest<'_>,
) -> Result<HttpResponse, Status> {
    let body = service.body(incoming).await?;
    let (mut body, mut messages) = (&body[..], BytesMut::new());
    let bad = |error: serde_json::Error| Status::invalid_argument(error.to_string());
    loop {
        match json::to_protobuf(method.request(), &mut body).map_err(bad)? {
            Some(message) => put(&mut messages, &message),
            None if messages.is_empty() => put(&mut messages, &[]),
            None => break,
        }
        if !method.streams_requests() {
            break;
        }
    }
    let mut request = Request::post(method.grpc_path()).body(Body::new(Full::new(messages.freeze())));
    if let Ok(request) = &mut request {
        *request.headers_mut() = incoming.request.headers().clone();
        request
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    }
    let request = request.map_err(|error| Status::internal(error.to_string()))?;
    let answer = route(service, request).await;
    if let Some(status) = Status::from_header_map(answer.headers())
        && status.code() != Code::Ok
    {
        return Err(status);
    }
    let remembered = answer.headers().get(QUEUED).cloned();
    let mut answers = JsonResponses {
        body: answer.into_body(),
        arrived: BytesMut::new(),
        method,
        writer: None,
    };
    if method.streams_responses() {
        return Ok(streamed(None, answers));
    }
    let Some(answer) = answers.next().await else {
        return Err(Status::internal("internal error: the call returned no response"));
    };
    let mut reply = match answers.writer {
        None => complete(StatusCode::OK, JSON, answer?),
        Some(_) => streamed(Some(answer?), answers),
    };
    if let Some(remembered) = remembered {
        reply.headers_mut().insert(QUEUED, remembered);
    }
    Ok(reply)
}

fn put(messages: &mut BytesMut, message: &[u8]) {
    messages.put_u8(0);
    messages.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    messages.put_slice(message);
}

/// Converts the messages of a gRPC response to JSON as they arrive.
struct JsonResponses {
    body: Body,
    arrived: BytesMut,
    method: Method,
    /// The writer of the message that is partly converted.
    writer: Option<json::Writer>,
}

impl JsonResponses {
    /// The JSON for the next bytes of the gRPC response.
    async fn next(&mut self) -> Option<Result<String, Status>> {
        loop {
            match self.translate() {
                None => {
                    return Some(Err(Status::internal(
                        "internal error: the response cannot be converted to JSON",
                    )));
                }
                Some(text) if text.is_empty() => {}
                Some(text) => return Some(Ok(text)),
            }
            match self.body.frame().await? {
                Ok(frame) => match frame.into_data() {
                    Ok(data) => self.arrived.extend_from_slice(&data),
                    Err(frame) => {
                        let trailers = frame.into_trailers().unwrap_or_default();
                        let status = Status::from_header_map(&trailers)?;
                        return (status.code() != Code::Ok).then_some(Err(status));
                    }
                },
                Err(status) => return Some(Err(status)),
            }
        }
    }

    /// Converts all bytes that have arrived; `None` if they are not a valid response of the method. In a stream, each
    /// message gets its own line.
    fn translate(&mut self) -> Option<String> {
        let (before, after) = match self.method.streams_responses() {
            true => (gateway::RESULT_BEGIN, gateway::RESULT_END),
            false => ("", ""),
        };
        let mut text = String::new();
        loop {
            let writer = match &mut self.writer {
                Some(writer) => writer,
                None if self.arrived.len() < HEAD_BYTES => return Some(text),
                none => {
                    self.arrived.advance(1);
                    text.push_str(before);
                    let bytes = self.arrived.get_u32() as usize;
                    none.insert(json::Writer::begin(self.method.response(), bytes, &mut text))
                }
            };
            let mut unread = &self.arrived[..];
            writer.write(&mut unread, &mut text)?;
            let used = self.arrived.len() - unread.len();
            self.arrived.advance(used);
            if !writer.is_done() {
                return Some(text);
            }
            text.push_str(after);
            self.writer = None;
        }
    }
}

/// A response that starts with `first`, and whose remainder is converted while it is sent.
fn streamed(first: Option<String>, answers: JsonResponses) -> HttpResponse {
    let rest = stream::unfold(Some(answers), |answers| async move {
        let mut answers = answers?;
        Some(match answers.next().await? {
            Ok(text) => (text, Some(answers)),
            Err(status) => (gateway::error_line(&status), None),
        })
    });
    let lines = stream::iter(first)
        .chain(rest)
        .map(|text| Ok::<_, Infallible>(Frame::data(Bytes::from(text))));
    let mut response = Response::new(Either::Right(StreamBody::new(lines.boxed())));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    response
}

fn text(status: StatusCode, body: impl Into<Bytes>) -> HttpResponse {
    complete(status, "text/plain; charset=utf-8", body)
}

/// The one metric that `etcdctl check datascale` reads. All others are on the admin port.
fn metrics() -> String {
    // proc(5): `VmRSS:     1234 kB`.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = resident.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    format!(
        "# TYPE process_resident_memory_bytes gauge\nprocess_resident_memory_bytes {}\n\
         # All other metrics are on the admin port.\n",
        kib.unwrap_or_default() * 1024
    )
}

fn refused(status: &Status) -> HttpResponse {
    let code = StatusCode::from_u16(gateway::http_status(status.code()));
    let mut reply = complete(
        code.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        JSON,
        gateway::refusal(status),
    );
    if status.code() == Code::Unauthenticated {
        // RFC 9110 §11.6.1: a 401 response names the authentication scheme.
        reply
            .headers_mut()
            .insert(WWW_AUTHENTICATE, HeaderValue::from_static(access::SCHEME));
    }
    reply
}

/// The health endpoints. A member without a leader is not healthy, but it is live, because it still serves local reads.
fn health(service: &EtcdService, uri: &Uri) -> HttpResponse {
    let (path, mut query) = (uri.path(), uri.query().unwrap_or_default().split('&'));
    // Liveness probes that were written before etcd had `/livez` use `/health?serializable=true` instead.
    let asks_for_life =
        path == "/livez" || path == "/health" && query.any(|pair| pair == "serializable=true");
    let replica = service.replica();
    let has_leader = match *replica.leadership().borrow() {
        Leadership::Leader { .. } => true,
        Leadership::Follower { leader } => leader.is_some() && replica.is_current(),
    };
    let is_well = has_leader || asks_for_life;
    let status = match is_well {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    };
    let body = match (path, is_well) {
        ("/health", true) => r#"{"health":"true","reason":""}"#,
        ("/health", false) => r#"{"health":"false","reason":"RAFT NO LEADER"}"#,
        (_, true) => "ok\n",
        (_, false) => "no leader\n",
    };
    text(status, body)
}
