//! etcd's JSON gateway under `/v3/`.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use etcd_api::{Method, gateway, json};
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, Either, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Request, Response, StatusCode};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::etcd::cors::Origin;
use crate::etcd::keys::QUEUED;
use crate::etcd::service::EtcdService;
use crate::etcd::{probes, route, websocket};
use crate::requests::{Handles, access};
use crate::transport::bodies::IncomingRequest;
use crate::transport::http::{ConnectionSignals, HEAD_BYTES, HttpResponse, JSON, complete};

/// Whether an HTTP path belongs to etcd's API.
#[must_use]
pub fn is_json_path(path: &str) -> bool {
    path.starts_with("/v3/") || path.starts_with("/v3beta/") || probes::is_path(path)
}

/// Serves a request to a path that [`is_json_path`] accepts. If the response has the extension
/// [`WebSocketSession`](crate::etcd::WebSocketSession), the caller must run that.
pub fn serve_json<'a>(
    handles: &'a Arc<Handles>,
    signals: &'a ConnectionSignals,
    request: Request<Incoming>,
) -> BoxFuture<'a, HttpResponse> {
    Box::pin(async move {
        let origin = Origin::of(&request, &handles.limits.settings().limits.cors_origins);
        let mut response = match &origin {
            Origin::Allowed(_) if request.method() == hyper::Method::OPTIONS => {
                complete(StatusCode::OK, JSON, "")
            }
            _ => respond(handles, signals, request).await,
        };
        origin.permit(response.headers_mut());
        response
    })
}

async fn respond(
    handles: &Arc<Handles>,
    signals: &ConnectionSignals,
    request: Request<Incoming>,
) -> HttpResponse {
    let service = EtcdService::new(handles.clone(), signals.clone());
    let path = request.uri().path();
    if probes::is_path(path) {
        return probes::serve(&service, request.uri()).await;
    }
    let method = match path.strip_prefix("/v3beta/") {
        Some(rest) => Method::of_path(&format!("/v3/{rest}")),
        None => Method::of_path(path),
    };
    let Some(method) = method else {
        return refused(&Status::not_found("Not Found"));
    };
    if method.streams_requests() && websocket::is_upgrade(&request) {
        return websocket::accept(service, method, request).unwrap_or_else(|status| refused(&status));
    }
    if request.method() != hyper::Method::POST {
        return refused(&Status::unimplemented("Method Not Allowed"));
    }
    let mut incoming = IncomingRequest::new(request, &handles.limits.bodies);
    match call(service, method, &mut incoming).await {
        Ok(reply) => reply,
        Err(status) => refused(&status),
    }
}

/// Converts one or more JSON requests to gRPC messages.
pub(crate) fn to_messages(method: Method, mut body: &[u8]) -> Result<Bytes, Status> {
    let mut messages = BytesMut::new();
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
    Ok(messages.freeze())
}

/// Calls the gRPC service in-process. Returns the response's headers, and its messages.
pub(crate) async fn call_grpc(
    service: EtcdService,
    method: Method,
    mut headers: HeaderMap,
    messages: Body,
) -> Result<(HeaderMap, JsonResponses), Status> {
    let mut request = Request::post(method.grpc_path())
        .body(messages)
        .map_err(|error| Status::internal(error.to_string()))?;
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    *request.headers_mut() = headers;
    let (head, body) = route(service, request).await.into_parts();
    if let Some(status) = Status::from_header_map(&head.headers).filter(|status| status.code() != Code::Ok) {
        return Err(status);
    }
    Ok((
        head.headers,
        JsonResponses {
            body,
            arrived: BytesMut::new(),
            method,
            writer: None,
        },
    ))
}

/// Serves a POST: converts the request from JSON, and the response to JSON.
async fn call(
    service: EtcdService,
    method: Method,
    incoming: &mut IncomingRequest<'_>,
) -> Result<HttpResponse, Status> {
    let body = service.body(incoming).await?;
    let messages = Body::new(Full::new(to_messages(method, &body)?));
    let (headers, mut answers) =
        call_grpc(service, method, incoming.request.headers().clone(), messages).await?;
    let remembered = headers.get(QUEUED).cloned();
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
pub(crate) struct JsonResponses {
    body: Body,
    arrived: BytesMut,
    method: Method,
    /// The writer of the message that is partly converted.
    writer: Option<json::Writer>,
}

impl JsonResponses {
    /// The JSON for the next bytes of the gRPC response.
    pub(crate) async fn next(&mut self) -> Option<Result<String, Status>> {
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
