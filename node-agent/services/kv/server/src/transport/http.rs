//! Types and helpers for HTTP responses and gRPC framing.

use std::convert::Infallible;

use bytes::Bytes;
use futures::stream::BoxStream;
use http_body_util::{Either, Full, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response, StatusCode};
use replication::Shutdown;

use crate::requests::budget::EvictionSignal;

/// Size of the prefix of a gRPC message: the compression flag and the length.
pub const HEAD_BYTES: usize = 5;
/// The content type of JSON responses.
pub const JSON: &str = "application/json";

/// A response body that is produced while it is sent.
pub type StreamedBody = StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>;
/// An HTTP response with a complete or a streamed body.
pub type HttpResponse = Response<Either<Full<Bytes>, StreamedBody>>;

/// The signals that end a client's connection.
#[derive(Clone)]
pub struct ConnectionSignals {
    /// Requested when the service stops.
    pub until: Shutdown,
    /// Closes the connection if its client is slow and holds memory that other requests wait for.
    pub eviction: EvictionSignal,
}

/// Whether a request is a gRPC call.
#[must_use]
pub fn is_grpc(request: &Request<Incoming>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE);
    kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// A response with a complete body of the content type `kind`.
pub fn complete(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> HttpResponse {
    let mut response = Response::new(Either::Left(Full::new(body.into())));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// Turns the response to a GET into the response to a HEAD (RFC 9110 §9.3.2).
#[must_use]
pub fn without_body(response: HttpResponse) -> HttpResponse {
    let (mut head, body) = response.into_parts();
    if let Some(bytes) = body.size_hint().exact() {
        head.headers.insert(CONTENT_LENGTH, bytes.into());
    }
    Response::from_parts(head, Either::Left(Full::default()))
}
