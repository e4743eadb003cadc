//! The HTTP client for servers outside the group: buckets, their credential services, and web sources.
//!
//! It is made for slow and distant links. No timeout limits a whole request: each one measures the time without
//! progress. No error of this module shows a password or the query of a URL.
//!
//! | file | what it adds |
//! |---|---|
//! | `connect.rs` | TCP to the first of a name's addresses that responds, directly or through a proxy |
//! | `proxy.rs` | which proxy the environment names for a URL |
//! | `trust.rs` | which certificates are accepted |
//! | `body.rs` | bodies whose progress is watched |
//! | `retry.rs` | which failures are retried, and when |
//! | `download.rs` | downloads that resume |
//! | `userinfo.rs` | credentials in URLs |

mod body;
mod connect;
mod download;
mod proxy;
mod retry;
#[cfg(any(test, feature = "testing"))]
pub mod scripted;
#[cfg(test)]
mod tests;
mod trust;
pub mod userinfo;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::header::{self, HeaderValue};
use hyper::{Request, Response};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::rt::{TokioExecutor, TokioTimer};

pub use body::Body;
use body::Upload;
use connect::Connector;
pub use download::resuming;
pub use proxy::Proxies;
pub use retry::{Backoff, Failure, is_transient};
pub use trust::{Trust, read_roots};

/// Looks up an environment variable. Tests pass their own.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The [`Environment`] of this process.
#[expect(
    clippy::disallowed_methods,
    reason = "proxies and cloud credentials are configured through the environment"
)]
pub fn process_environment(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// An HTTP/1.1 and HTTP/2 client. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Client {
    http: legacy::Client<HttpsConnector<Connector>, Upload>,
    proxies: Arc<Proxies>,
    ca_setting: &'static str,
    timing: Timing,
    /// Whether any request has succeeded. Until then, a wrong address is more likely than an outage.
    has_succeeded: Arc<AtomicBool>,
}

/// The timeout and the retry delay of a client.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// A request fails if it sends and receives nothing for this long.
    pub stall: Duration,
    /// The delay before the first retry. It doubles with each further retry.
    pub first_pause: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            stall: Duration::from_secs(60),
            first_pause: Duration::from_millis(500),
        }
    }
}

/// A request extension that allows the server this much extra processing time before it responds.
#[derive(Debug, Clone, Copy)]
pub struct WorkTime(pub Duration);

impl Client {
    /// Creates a client. It connects on the first request.
    pub fn new(trust: &Trust, proxies: Proxies, timing: Timing) -> anyhow::Result<Self> {
        let (tls, proxies) = (trust.tls()?, Arc::new(proxies));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls.clone())
            .https_or_http()
            .enable_all_versions()
            .wrap_connector(Connector::new(proxies.clone(), tls));
        // No HTTP/2 pings: on a slow link they queue behind an upload, and time out while its bytes flow.
        let http = legacy::Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .http1_max_buf_size(BUFFER_BYTES)
            .http2_max_send_buf_size(BUFFER_BYTES)
            .build(connector);
        Ok(Self {
            http,
            proxies,
            ca_setting: trust.setting,
            timing,
            has_succeeded: Arc::default(),
        })
    }

    /// Sends a request once, and returns the response whatever its status is. The URI must hold no credentials.
    ///
    /// # Errors
    /// Permanent for an untrusted certificate and an unusable proxy setting. Transient when the connection fails, or
    /// makes no progress for [`Timing::stall`].
    pub fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Failure>> {
        Box::pin(async move {
            let (mut head, content) = request.into_parts();
            head.headers.insert(header::USER_AGENT, USER_AGENT);
            // Add the proxy's credentials only for plain http. An https request is tunnelled, so the header would reach the
            // server instead of the proxy.
            if let Some(proxy) = self.proxies.for_uri(&head.uri)?
                && let Some(authorization) = &proxy.authorization
                && head.uri.scheme_str() == Some("http")
            {
                head.headers
                    .insert(header::PROXY_AUTHORIZATION, authorization.clone());
            }
            let work = head.extensions.get::<WorkTime>();
            let after_upload = work.map_or(Duration::ZERO, |work| work.0)
                + Duration::from_secs(content.len() as u64 / DRAINED_BYTES_PER_SECOND);
            let (upload, mut unsent) = Upload::new(content);
            let mut request = Request::from_parts(head, upload);
            let connection = capture_connection(&mut request);
            let mut response = pin!(self.http.request(request));
            let response = loop {
                let limit = match *unsent.borrow_and_update() {
                    0 => self.timing.stall + after_upload,
                    _ => self.timing.stall,
                };
                tokio::select! {
                    biased;
                    response = &mut response => break response.map_err(|error| self.failure(error))?,
                    Ok(()) = unsent.changed() => {}
                    () = tokio::time::sleep(limit) => return Err(body::stalled(&connection, limit)),
                }
            };
            if response.status().is_success() {
                self.has_succeeded.store(true, Ordering::Relaxed);
            }
            Ok(response.map(|incoming| Body::new(incoming, connection, self.timing.stall)))
        })
    }

    /// Creates the retry state for one request.
    pub fn backoff(&self) -> Backoff {
        Backoff::new(
            self.timing.first_pause,
            self.has_succeeded.load(Ordering::Relaxed),
        )
    }

    fn failure(&self, error: legacy::Error) -> Failure {
        if let Some(refusal) = trust::refusal(&error, self.ca_setting) {
            return Failure::Permanent(refusal);
        }
        let what = match error.is_connect() {
            true => "cannot connect",
            false => "the connection broke",
        };
        // Skip hyper's outermost error, which says the same as `what`.
        let causes = anyhow::Chain::new(&error).skip(1);
        let causes: String = causes.map(|cause| format!(": {cause}")).collect();
        Failure::Transient(anyhow!("{what}{causes}"))
    }
}

const USER_AGENT: HeaderValue =
    HeaderValue::from_static(concat!("quorate-agent/", env!("CARGO_PKG_VERSION")));

/// How long an unused connection is kept. Amazon S3 closes one after about 20 s, and NAT routers forget it silently.
const IDLE_MAX: Duration = Duration::from_secs(15);

/// Limit for the upload bytes that hyper buffers. With more, a slow link would look stalled. It also limits the head of
/// an HTTP/1.1 response.
const BUFFER_BYTES: usize = 64 << 10;

/// The slowest rate at which a proxy is assumed to forward an upload that it has buffered. The response timeout is
/// extended accordingly.
const DRAINED_BYTES_PER_SECOND: u64 = 32 << 10;
