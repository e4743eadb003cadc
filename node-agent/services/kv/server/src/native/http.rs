//! The native API over HTTP/1.1 and HTTP/2.

use std::convert::Infallible;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::{self, Stream};
use http_body_util::{Either, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{
    ALLOW, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderValue, WWW_AUTHENTICATE,
};
use hyper::{Method, Request, Response, StatusCode};
use kv_api::http::{body_bytes_max, head, is_json, read_body};
use kv_api::{ApiResponse, Operation, Refusal};

use crate::native::results::LargeResults;
use crate::native::{NativeApi, NativeResponse, sse};
use crate::requests::budget::{EvictionSignal, Reserved};
use crate::requests::deadline::now;
use crate::requests::events::EventStream;
use crate::requests::{access, metrics};
use crate::transport::bodies::{IncomingRequest, without_bom};
use crate::transport::http::{ConnectionSignals, HttpResponse, JSON, complete};
use crate::transport::outgoing::{Outgoing, chunks, json};

/// The OpenAPI description of the API. It is served without a token.
const DESCRIPTION: &str = include_str!("../../../../../../docs/openapi.json");
/// The content type of a raw value.
const BYTES: &str = "application/octet-stream";
/// nginx buffers a response unless this header is `no`.
const ACCEL_BUFFERING: &str = "x-accel-buffering";

/// Decodes a request, executes its operation, and encodes the response.
pub fn serve<'a>(
    api: &'a NativeApi,
    signals: &'a ConnectionSignals,
    request: Request<Incoming>,
) -> BoxFuture<'a, HttpResponse> {
    Box::pin(async move {
        let is_head = request.method() == Method::HEAD;
        if request.uri().path() == "/v1/openapi.json" && (is_head || request.method() == Method::GET) {
            return complete(StatusCode::OK, JSON, DESCRIPTION.as_bytes());
        }
        let limits = &api.handles.limits;
        let (started, mut label, mut is_raw) = (now(), metrics::REFUSED, false);
        let mut incoming = IncomingRequest::new(request, &limits.bodies);
        let executing = async {
            let request = &incoming.request;
            let head = head(request.method(), request.uri().path(), request.uri().query())?;
            let (mut operation, terms) = (head.operation, head.terms);
            let grant = api.admit(&operation, request.headers())?;
            (label, is_raw) = (metrics::operation(&operation), head.raw);
            match &mut operation {
                // A HEAD request must not subscribe: it would receive messages and drop them.
                Operation::Subscribe { .. } if is_head => {
                    return Ok((NativeResponse::Events(stream::empty().boxed()), None));
                }
                Operation::Watch { from, .. } => {
                    *from =
                        last_event_id(request.headers())?.map_or(*from, |seen| Some(seen.saturating_add(1)));
                }
                _ => {}
            }
            if let Some(bytes_max) = body_bytes_max(&operation, limits.value_bytes_max()) {
                let body = incoming.body(bytes_max, |_| Ok(())).await?;
                let body = if is_json(&operation) {
                    without_bom(body)
                } else {
                    body
                };
                read_body(&mut operation, &body, limits.value_bytes_max())?;
            }
            let key = incoming.request.headers().get(kv_api::IDEMPOTENCY_KEY);
            let terms = terms.keyed(key.map(HeaderValue::as_bytes), &operation)?;
            if matches!(operation, Operation::Send { .. }) {
                incoming.make_evictable(&signals.eviction);
            }
            api.respond(operation, &terms, &grant, &signals.until).await
        };
        let executed = executing.await;
        api.record(label, &executed, started.elapsed());
        encode(executed, is_raw, &signals.eviction)
    })
}

/// Encodes a response; with `is_raw`, only its value.
fn encode(
    executed: Result<(NativeResponse, Reserved), Refusal>,
    is_raw: bool,
    eviction: &EvictionSignal,
) -> HttpResponse {
    let (executed, hold) = match executed {
        Ok((executed, reserved)) => (executed, reserved.map(|reserved| eviction.hold(reserved))),
        Err(refusal) => return refused(&refusal),
    };
    let (status, kind, body) = match executed {
        NativeResponse::Events(stream) => return events(stream, eviction),
        NativeResponse::Results(LargeResults { outline, values }) => {
            // The length of a value's JSON is unknown until the value is read.
            let mut response = streamed(stream::iter([json::results(&outline, values).holding(hold)]));
            response
                .headers_mut()
                .insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
            return response;
        }
        NativeResponse::Outbox(outbox) => (StatusCode::OK, JSON, Outgoing::from(outbox.to_json())),
        NativeResponse::Answer(answer) => match status(&answer) {
            StatusCode::OK if is_raw && answer.valid && hold.is_none() => {
                return complete(StatusCode::OK, BYTES, answer.value);
            }
            StatusCode::OK if is_raw && answer.valid => {
                let mut value = Outgoing::default();
                value.share(answer.value);
                (StatusCode::OK, BYTES, value)
            }
            // A raw response has no `valid` field, so only the status can report a missing value.
            StatusCode::OK if is_raw => return complete(StatusCode::NOT_FOUND, JSON, answer.to_json()),
            status if hold.is_none() => return complete(status, JSON, answer.to_json()),
            status => (status, JSON, json::answer(answer)),
        },
    };
    let length = body.len();
    let mut response = streamed(stream::iter([body.holding(hold)]));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CONTENT_LENGTH, length.into());
    response
}

/// A response whose body is encoded while it is sent.
fn streamed(messages: impl Stream<Item = Outgoing> + Send + 'static) -> HttpResponse {
    let frames = chunks(messages.map(Ok::<_, Infallible>)).map(|chunk| chunk.map(Frame::data));
    Response::new(Either::Right(StreamBody::new(frames.boxed())))
}

const fn status(answer: &ApiResponse) -> StatusCode {
    if answer.remembered && answer.timeout {
        StatusCode::ACCEPTED
    } else if answer.timeout && answer.outcome.is_none() || answer.unknown {
        StatusCode::GATEWAY_TIMEOUT
    } else {
        StatusCode::OK
    }
}

/// The response for a refusal.
#[must_use]
pub fn refused(refusal: &Refusal) -> HttpResponse {
    let mut response = complete(refusal.status, JSON, ApiResponse::from(refusal).to_json());
    let headers = response.headers_mut();
    if refusal.status == StatusCode::UNAUTHORIZED {
        // RFC 9110 §11.6.1: a 401 response names the authentication scheme.
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(access::SCHEME));
    }
    if let Some(allow) = refusal.allow {
        // RFC 9110 §15.5.6: a 405 response lists the allowed methods.
        headers.insert(ALLOW, HeaderValue::from_static(allow));
    }
    response
}

/// A response of server-sent events. It continues until the client or the service ends it.
fn events(stream: EventStream, eviction: &EvictionSignal) -> HttpResponse {
    let transfer = eviction.transfer();
    let messages = stream.map(move |event| {
        let hold = event.reserved().map(|reserved| transfer.hold(reserved));
        sse::encode(event).holding(hold)
    });
    let mut response = streamed(messages);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, no-store"));
    headers.insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
    response
}

/// The ID of the last event that the client received on an earlier connection (HTML Living Standard, 9.2.4).
fn last_event_id(headers: &HeaderMap) -> Result<Option<u64>, Refusal> {
    let Some(id) = headers.get("last-event-id") else {
        return Ok(None);
    };
    let revision = id.to_str().ok().and_then(|id| id.parse().ok());
    revision
        .map(Some)
        .ok_or_else(|| Refusal::bad("`Last-Event-ID` must be a revision number"))
}
