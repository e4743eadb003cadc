//! HTTP/1.1 connections: bounded in number, in what they may send, and in how slow they may be.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use front::{Serve, common_name};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream, Stream};
use http_body_util::{Either, Full, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use hyper::header::{
    ALLOW, CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderValue, WWW_AUTHENTICATE,
};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use kv_api::http::{body_bytes_max, head, is_json, read_body};
use kv_api::{Answer, Operation, Refusal};
use replication::Shutdown;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tracing::debug;

use super::bodies::{Arriving, without_mark};
use super::budget::{Cutoff, Taken};
use super::events::EventStream;
use super::outgoing::{Outgoing, chunks, json};
use super::perform;
use super::{Context, etcd, http2, metrics};
use crate::access;

/// How long the head of a request may take, and the pause between two requests on one connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(75);
/// How long a TLS handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A client that takes nothing for so long is gone.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Fields in the head of a request. Browsers and proxies send thirty.
const HEADERS_MAX: usize = 100;
/// Buffer of each connection, for heads and for pieces of bodies.
const BUFFER_BYTES_MAX: usize = 16 << 10;
/// How long idle connections stay open when the service ends. A request that was under way meanwhile is still
/// answered, and the answer tells the client to go elsewhere.
pub(super) const IDLE_LINGER: Duration = Duration::from_secs(1);
/// How long answers may take that are still under way after that.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The OpenAPI description of the store. It is served without a token.
const DESCRIPTION: &str = include_str!("../../../../../docs/openapi.json");

/// The types of answers: the store's own JSON, and values as they were stored.
const JSON: &str = "application/json";
const BYTES: &str = "application/octet-stream";
/// nginx holds an answer back until its buffer is full, unless this says `no`.
const ACCEL_BUFFERING: &str = "x-accel-buffering";

/// The body of a stream, which goes on until the client or the service ends it.
pub(super) type Events = StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>;

pub(super) type Reply = Response<Either<Full<Bytes>, Events>>;

/// What a connection needs to answer its client.
#[derive(Clone)]
pub(super) struct ConnectionContext {
    pub(super) context: Arc<Context>,
    pub(super) until: Shutdown,
    /// All connection slots are taken: the client is told so, whatever it asks for.
    pub(super) is_full: bool,
    /// The common name of the certificate that the client has shown.
    pub(super) name: Option<Arc<str>>,
    /// Closes the connection when its client holds memory that other requests wait for, and is too slow.
    pub(super) cutoff: Cutoff,
}

impl ConnectionContext {
    pub(super) fn new(context: Arc<Context>, until: Shutdown) -> Self {
        Self {
            context,
            until,
            is_full: false,
            name: None,
            cutoff: Cutoff::default(),
        }
    }

    /// Lets a request carry what its connection says of the client.
    pub(super) fn identify<B>(&self, request: &mut Request<B>) {
        let access = &self.context.access;
        access.identify(self.name.as_deref(), request.headers_mut());
    }
}

impl Serve for ConnectionContext {
    async fn serve(self, stream: TcpStream, is_full: bool) {
        let cutoff = Cutoff::default();
        let shared = Self {
            is_full,
            cutoff: cutoff.clone(),
            ..self
        };
        tokio::select! {
            biased;
            () = connection(stream, shared) => {}
            () = cutoff.evicted() => debug!("a slow client was disconnected: other requests waited for its memory"),
        }
    }
}

async fn connection(stream: TcpStream, shared: ConnectionContext) {
    stream.set_nodelay(true).ok();
    // The kernel counts unacknowledged bytes and closed windows alike (tcp(7), TCP_USER_TIMEOUT).
    socket2::SockRef::from(&stream)
        .set_tcp_user_timeout(Some(WRITE_TIMEOUT))
        .ok();
    let Some(tls) = shared.context.access.tls() else {
        return match tokio::time::timeout(HEADER_TIMEOUT, http2::is_spoken(&stream)).await {
            Ok(Ok(true)) => http2::conversation(stream, shared).await,
            Ok(Ok(false)) => conversation(stream, shared).await,
            // The client is gone, or was silent for too long.
            Ok(Err(_)) | Err(_) => {}
        };
    };
    let handshake = TlsAcceptor::from(tls).accept(stream);
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(stream)) => {
            let session = stream.get_ref().1;
            let own = session.peer_certificates().and_then(<[_]>::first);
            let shared = ConnectionContext {
                name: own.and_then(common_name).map(Into::into),
                ..shared
            };
            match session.alpn_protocol() {
                Some(b"h2") => http2::conversation(stream, shared).await,
                _ => conversation(stream, shared).await,
            }
        }
        Ok(Err(error)) => debug!(%error, "a client did not agree on TLS"),
        Err(_) => debug!("a client did not finish its TLS handshake in time"),
    }
}

/// The requests of one connection of HTTP/1.1, one after the other.
async fn conversation(stream: impl AsyncRead + AsyncWrite + Send + Unpin, shared: ConnectionContext) {
    let until = shared.until.clone();
    let service = service_fn(move |mut request| {
        let shared = shared.clone();
        async move {
            shared.identify(&mut request);
            let mut reply = answer(&shared, request).await;
            if shared.is_full || shared.until.is_requested() {
                // RFC 9112 §9.6: so no client loses a request on a connection that is being closed.
                let headers = reply.headers_mut();
                headers.insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(reply)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_headers(HEADERS_MAX)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let silent = async {
        until.requested().await;
        tokio::time::sleep(IDLE_LINGER).await;
    };
    let outcome = tokio::select! {
        outcome = &mut connection => outcome,
        () = silent => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = outcome {
        debug!(%error, "a client's connection broke");
    }
}

/// Answers a request: reads it, has the operation carried out, and writes the answer.
pub(super) async fn answer(shared: &ConnectionContext, request: Request<Incoming>) -> Reply {
    let (context, until) = (&shared.context, &shared.until);
    let is_head = request.method() == Method::HEAD;
    let reply = if shared.is_full {
        refused(&Refusal::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "this member has as many clients as it may have (connectionsMax): ask another one",
        ))
    } else if request.uri().path() == "/v1/openapi.json" && (is_head || request.method() == Method::GET) {
        reply(StatusCode::OK, JSON, DESCRIPTION.as_bytes())
    } else if etcd::is_json_path(request.uri().path()) {
        etcd::answer_json(shared, request).await
    } else {
        let (began, mut label, mut is_raw) = (Instant::now(), metrics::REFUSED, false);
        let mut arriving = Arriving::new(request, &context.bodies);
        let performing = async {
            let request = &arriving.request;
            let head = head(request.method(), request.uri().path(), request.uri().query())?;
            let (mut operation, terms) = (head.operation, head.terms);
            let grant = context.admit(&operation, request.headers())?;
            (label, is_raw) = (metrics::operation(&operation), head.raw);
            match &mut operation {
                // A subscriber that leaves at once would be given messages, and lose them.
                Operation::Subscribe { .. } if is_head => {
                    return Ok((perform::Reply::Events(stream::empty().boxed()), None));
                }
                Operation::Watch { from, .. } => {
                    *from =
                        last_event_id(request.headers())?.map_or(*from, |seen| Some(seen.saturating_add(1)));
                }
                _ => {}
            }
            if let Some(bytes_max) = body_bytes_max(&operation, context.value_bytes_max) {
                let body = arriving.body(bytes_max, |_| Ok(())).await?;
                let body = if is_json(&operation) {
                    without_mark(body)
                } else {
                    body
                };
                read_body(&mut operation, &body, context.value_bytes_max)?;
            }
            if matches!(operation, Operation::Send { .. }) {
                arriving.yield_room(&shared.cutoff);
            }
            context.respond(operation, &terms, &grant, until).await
        };
        let performed = performing.await;
        context.metrics.answered(label, &performed, began.elapsed());
        written(performed, is_raw, &shared.cutoff)
    };
    if is_head { without_body(reply) } else { reply }
}

/// The answer as HTTP; with `is_raw` the value alone.
fn written(performed: Result<(perform::Reply, Taken), Refusal>, is_raw: bool, cutoff: &Cutoff) -> Reply {
    let (performed, hold) = match performed {
        Ok((performed, room)) => (performed, room.map(|room| cutoff.hold(room))),
        Err(refusal) => return refused(&refusal),
    };
    let (status, kind, body) = match performed {
        perform::Reply::Events(stream) => return events(stream, cutoff),
        perform::Reply::Outbox(outbox) => (StatusCode::OK, JSON, Outgoing::from(outbox.to_json())),
        perform::Reply::Answer(answer) => match status(&answer) {
            StatusCode::OK if is_raw && answer.valid && hold.is_none() => {
                return reply(StatusCode::OK, BYTES, answer.value);
            }
            StatusCode::OK if is_raw && answer.valid => {
                let mut value = Outgoing::default();
                value.share(answer.value);
                (StatusCode::OK, BYTES, value)
            }
            // Without the JSON only the status can say that there is no value.
            StatusCode::OK if is_raw => return reply(StatusCode::NOT_FOUND, JSON, answer.to_json()),
            status if hold.is_none() => return reply(status, JSON, answer.to_json()),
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
fn streamed(messages: impl Stream<Item = Outgoing> + Send + 'static) -> Reply {
    let frames = chunks(messages.map(Ok::<_, Infallible>)).map(|chunk| chunk.map(Frame::data));
    Response::new(Either::Right(StreamBody::new(frames.boxed())))
}

const fn status(answer: &Answer) -> StatusCode {
    if answer.remembered && answer.timeout {
        StatusCode::ACCEPTED
    } else if answer.timeout && answer.outcome.is_none() || answer.unknown {
        StatusCode::GATEWAY_TIMEOUT
    } else {
        StatusCode::OK
    }
}

fn reply(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Reply {
    let mut response = Response::new(Either::Left(Full::new(body.into())));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

fn refused(refusal: &Refusal) -> Reply {
    let mut response = reply(refusal.status, JSON, Answer::from(refusal).to_json());
    let headers = response.headers_mut();
    if refusal.status == StatusCode::UNAUTHORIZED {
        // RFC 9110 §11.6.1: a 401 names the scheme that would do.
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(access::SCHEME));
    }
    if let Some(allow) = refusal.allow {
        // RFC 9110 §15.5.6: a 405 lists what the path takes.
        headers.insert(ALLOW, HeaderValue::from_static(allow));
    }
    response
}

/// An answer of server-sent events, which goes on until the client or the service ends it.
fn events(stream: EventStream, cutoff: &Cutoff) -> Reply {
    let transfer = cutoff.transfer();
    let messages = stream.map(move |event| {
        let hold = event.room().map(|room| transfer.hold(room));
        event.into_events().holding(hold)
    });
    let mut response = streamed(messages);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, no-store"));
    headers.insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
    response
}

/// What is answered to HEAD: all that GET would be, but the body (RFC 9110 §9.3.2).
fn without_body(reply: Reply) -> Reply {
    let (mut head, body) = reply.into_parts();
    if let Some(bytes) = body.size_hint().exact() {
        head.headers.insert(CONTENT_LENGTH, bytes.into());
    }
    Response::from_parts(head, Either::Left(Full::default()))
}

/// The last event that a client got on an earlier connection (HTML Living Standard, 9.2.4).
fn last_event_id(headers: &HeaderMap) -> Result<Option<u64>, Refusal> {
    let Some(id) = headers.get("last-event-id") else {
        return Ok(None);
    };
    let revision = id.to_str().ok().and_then(|id| id.parse().ok());
    revision
        .map(Some)
        .ok_or_else(|| Refusal::bad("`Last-Event-ID` is no revision"))
}
