//! HTTP to members, over connections that stay open between requests. It follows no redirection and uses no proxy:
//! both would carry the group's token elsewhere.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::{HeaderMap, Request, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use serde::de::DeserializeOwned;

/// Why no answer came, or none that can be read.
pub type Broken = Box<dyn std::error::Error + Send + Sync>;

/// An HTTP client. Clones share their connections.
#[derive(Debug, Clone)]
pub(crate) struct Http {
    client: Client<HttpConnector, UnsyncBoxBody<Bytes, Broken>>,
}

/// The body of a request, and how much of it the connection has taken.
pub(crate) struct Body {
    bytes: UnsyncBoxBody<Bytes, Broken>,
    /// Counts pieces. An upload that goes on is no silence.
    taken: Arc<AtomicU64>,
}

/// An answer whose head has come.
#[derive(Debug)]
pub struct Response(hyper::Response<Incoming>);

impl Http {
    pub(crate) fn new() -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let client = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_timer(TokioTimer::new())
            .build(tcp);
        Self { client }
    }

    /// Sends a request and waits for the head of the answer: at most [`SILENCE_MAX`] after the last piece of the
    /// request was sent.
    pub(crate) async fn send(&self, request: Request<Body>) -> Result<Response, Broken> {
        let (head, Body { bytes, taken }) = request.into_parts();
        let answer = self.client.request(Request::from_parts(head, bytes));
        tokio::pin!(answer);
        let mut seen = taken.load(Ordering::Relaxed);
        loop {
            if let Ok(answer) = tokio::time::timeout(SILENCE_MAX, &mut answer).await {
                return Ok(Response(answer?));
            }
            let now = taken.load(Ordering::Relaxed);
            if now == seen {
                return Err(silent());
            }
            seen = now;
        }
    }
}

impl Body {
    pub(crate) fn new(bytes: impl Into<Bytes>) -> Self {
        let bytes = Full::new(bytes.into()).map_err(|never| match never {});
        Self {
            bytes: bytes.boxed_unsync(),
            taken: Arc::default(),
        }
    }

    pub(crate) fn stream(pieces: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static) -> Self {
        let taken = Arc::<AtomicU64>::default();
        let counter = Arc::clone(&taken);
        let pieces = pieces
            .inspect(move |_| {
                counter.fetch_add(1, Ordering::Relaxed);
            })
            .map_ok(Frame::data)
            .map_err(Broken::from);
        Self {
            bytes: StreamBody::new(pieces).boxed_unsync(),
            taken,
        }
    }
}

impl Response {
    /// The HTTP status.
    pub fn status(&self) -> StatusCode {
        self.0.status()
    }

    /// The response headers.
    pub fn headers(&self) -> &HeaderMap {
        self.0.headers()
    }

    /// Reads the whole answer, of at most [`JSON_BYTES_MAX`].
    pub(crate) async fn json<T: DeserializeOwned>(self) -> Result<T, Broken> {
        let body = Limited::new(self.0.into_body(), JSON_BYTES_MAX);
        let whole = tokio::time::timeout(SILENCE_MAX, body.collect())
            .await
            .map_err(|_| silent())??;
        Ok(serde_json::from_slice(&whole.to_bytes())?)
    }

    /// The answer's body, piece by piece. A silence of [`SILENCE_MAX`] ends it with an error.
    pub fn pieces(self) -> impl Stream<Item = Result<Bytes, Broken>> + Send + Unpin {
        let pieces = stream::try_unfold(self.0.into_body(), |mut body| async {
            loop {
                let frame = tokio::time::timeout(SILENCE_MAX, body.frame())
                    .await
                    .map_err(|_| silent())?;
                let Some(frame) = frame.transpose()? else {
                    return Ok(None);
                };
                if let Ok(piece) = frame.into_data() {
                    return Ok(Some((piece, body)));
                }
            }
        });
        pieces.boxed()
    }
}

fn silent() -> Broken {
    format!("nothing came for {} s", SILENCE_MAX.as_secs()).into()
}

/// A member that takes longer to accept a connection is down or cut off.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time without a byte of a request or an answer. A large file is stored on a majority before the answer
/// begins.
const SILENCE_MAX: Duration = Duration::from_secs(120);

/// The server closes idle connections later than this. So no request is sent on a connection that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// More than the list of a million files.
const JSON_BYTES_MAX: usize = 512 << 20;
