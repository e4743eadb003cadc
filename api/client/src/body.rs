//! Request and response bodies, with their idle timeouts and size limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::{HeaderMap, Request, StatusCode};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::transport::{RequestBody, Transport, TransportError};

/// A request body that tracks its upload progress.
pub(crate) struct Body {
    bytes: RequestBody,
    /// Number of chunks that the transport has consumed. An upload that makes progress does not time out.
    chunks_sent: Arc<AtomicU64>,
}

/// A response whose headers have arrived.
#[derive(Debug)]
pub struct Response {
    inner: hyper::Response<Incoming>,
    idle_timeout: Duration,
}

/// Sends a request and waits for the response headers. Fails after a whole `idle_timeout` in which the upload made no
/// progress.
pub(crate) async fn send(
    transport: &dyn Transport,
    request: Request<Body>,
    idle_timeout: Duration,
) -> Result<Response, TransportError> {
    let (head, Body { bytes, chunks_sent }) = request.into_parts();
    let mut response = transport.send(Request::from_parts(head, bytes));
    let mut sent_before = chunks_sent.load(Ordering::Relaxed);
    loop {
        if let Ok(inner) = timeout(idle_timeout, &mut response).await {
            return inner.map(|inner| Response { inner, idle_timeout });
        }
        let sent = chunks_sent.load(Ordering::Relaxed);
        if sent == sent_before {
            return Err(timed_out(idle_timeout));
        }
        sent_before = sent;
    }
}

impl Body {
    pub(crate) fn new(bytes: impl Into<Bytes>) -> Self {
        let bytes = Full::new(bytes.into()).map_err(|never| match never {});
        Self {
            bytes: bytes.boxed_unsync(),
            chunks_sent: Arc::default(),
        }
    }

    pub(crate) fn stream(chunks: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static) -> Self {
        let chunks_sent = Arc::<AtomicU64>::default();
        let counter = Arc::clone(&chunks_sent);
        let frames = chunks
            .inspect(move |_| {
                counter.fetch_add(1, Ordering::Relaxed);
            })
            .map_ok(Frame::data)
            .map_err(TransportError::from);
        Self {
            bytes: StreamBody::new(frames).boxed_unsync(),
            chunks_sent,
        }
    }
}

impl Response {
    /// The HTTP status.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        self.inner.status()
    }

    /// The response headers.
    #[must_use]
    pub fn headers(&self) -> &HeaderMap {
        self.inner.headers()
    }

    /// Reads the whole body into memory.
    ///
    /// # Errors
    /// If the body exceeds `bytes_max`, or does not arrive completely within [`Timeouts::idle`](crate::Timeouts::idle).
    pub async fn bytes(self, bytes_max: usize) -> Result<Bytes, TransportError> {
        let body = Limited::new(self.inner.into_body(), bytes_max).collect();
        let body = timeout(self.idle_timeout, body).await;
        Ok(body.map_err(|_| timed_out(self.idle_timeout))??.to_bytes())
    }

    pub(crate) async fn json<T: DeserializeOwned>(self, bytes_max: usize) -> Result<T, TransportError> {
        Ok(serde_json::from_slice(&self.bytes(bytes_max).await?)?)
    }

    /// Streams the body. The stream fails if no data arrives for [`Timeouts::idle`](crate::Timeouts::idle).
    pub fn chunks(self) -> impl Stream<Item = Result<Bytes, TransportError>> + Send + Unpin {
        let idle_timeout = self.idle_timeout;
        let chunks = stream::try_unfold(self.inner.into_body(), move |mut body| async move {
            loop {
                let frame = timeout(idle_timeout, body.frame()).await;
                let Some(frame) = frame.map_err(|_| timed_out(idle_timeout))?.transpose()? else {
                    return Ok(None);
                };
                if let Ok(chunk) = frame.into_data() {
                    return Ok(Some((chunk, body)));
                }
            }
        });
        chunks.boxed()
    }
}

pub(crate) fn timed_out(after: Duration) -> TransportError {
    format!("timed out after {} s", after.as_secs()).into()
}
