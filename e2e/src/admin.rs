//! A client for a member's admin port.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use operator_api::MemberStatus;
use tokio::runtime::Runtime;

use crate::curl::{Curl, curl};

/// Request timeout. A paused member accepts the connection and never responds.
static TIMEOUT_MS: AtomicU64 = AtomicU64::new(500);
/// The same for slow members: the timeout of `quorate-agent status`.
const SLOW_TIMEOUT_MS: u64 = 2000;

/// Makes this process's new clients wait for members that are slow on purpose.
pub(crate) fn expect_slow_members() {
    TIMEOUT_MS.store(SLOW_TIMEOUT_MS, Ordering::Relaxed);
}

/// An HTTP client for admin ports.
#[derive(Debug)]
pub struct Admin {
    runtime: Runtime,
    client: reqwest::Client,
}

/// An HTTP response.
#[derive(Debug, Clone)]
pub struct Reply {
    /// The HTTP status.
    pub status: u16,
    /// The `Content-Type`; empty for a request with a token.
    pub content_type: String,
    /// The body.
    pub body: String,
}

impl Admin {
    /// A new client.
    pub fn new() -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("starting a runtime for HTTP")?;
        let client = reqwest::Client::builder()
            .timeout(Duration::from_millis(TIMEOUT_MS.load(Ordering::Relaxed)))
            .no_proxy()
            // Do not reuse connections: a member may close an idle one just as the next request is sent.
            .pool_max_idle_per_host(0)
            .build()
            .context("creating an HTTP client")?;
        Ok(Self { runtime, client })
    }

    /// `GET path` from the admin port of loopback, with an `Accept` header.
    pub fn get(&self, port: u16, path: &str, accept: &str) -> anyhow::Result<Reply> {
        self.request(reqwest::Method::GET, port, path, accept)
    }

    /// A request without a body and without a token.
    pub fn request(
        &self,
        method: reqwest::Method,
        port: u16,
        path: &str,
        accept: &str,
    ) -> anyhow::Result<Reply> {
        let url = format!("http://127.0.0.1:{port}{path}");
        self.send(self.client.request(method, url).header("accept", accept))
    }

    /// `POST path` with a token, to a `host:port` address. Waits up to [`crate::clock::DEADLINE`], since a change may be slow.
    pub fn change(&self, address: &str, path: &str, token: &str, body: &str) -> anyhow::Result<Reply> {
        let request = with_token(address, path, token).args(["-H", "Content-Type: application/json"]);
        reply(&request.post(body))
    }

    /// `GET path` with a token, from a `host:port` address.
    pub fn get_as(&self, address: &str, path: &str, token: &str) -> anyhow::Result<Reply> {
        let timeout = Duration::from_millis(SLOW_TIMEOUT_MS).as_secs().to_string();
        reply(&with_token(address, path, token).args(["-H", "Accept: application/json", "-m", &timeout]))
    }

    fn send(&self, request: reqwest::RequestBuilder) -> anyhow::Result<Reply> {
        self.runtime.block_on(async {
            let (client, request) = request.build_split();
            let request = request.context("creating a request")?;
            let url = request.url().clone();
            let response = client
                .execute(request)
                .await
                .with_context(|| format!("asking {url}"))?;
            let status = response.status().as_u16();
            let header = response
                .headers()
                .get("content-type")
                .and_then(|value| value.to_str().ok());
            let content_type = header.unwrap_or_default().to_owned();
            let body = response
                .text()
                .await
                .with_context(|| format!("reading the response from {url}"))?;
            Ok(Reply {
                status,
                content_type,
                body,
            })
        })
    }

    /// `GET /v1/status`.
    pub fn status(&self, port: u16) -> anyhow::Result<MemberStatus> {
        self.status_at(&format!("127.0.0.1:{port}"))
    }

    /// `GET /v1/status` from a `host:port` address.
    pub fn status_at(&self, address: &str) -> anyhow::Result<MemberStatus> {
        let url = format!("http://{address}/v1/status");
        let reply = self.send(self.client.get(url).header("accept", "application/json"))?;
        ensure!(
            reply.status == 200,
            "/v1/status of {address} returned {}: {}",
            reply.status,
            reply.body
        );
        serde_json::from_str(&reply.body)
            .with_context(|| format!("reading /v1/status of {address}: {}", reply.body))
    }
}

/// Members take a token only over TLS.
fn with_token(address: &str, path: &str, token: &str) -> Curl {
    curl(format!("https://{address}{path}"))
        .args(["--insecure"])
        .token(token)
}

fn reply(request: &Curl) -> anyhow::Result<Reply> {
    let (status, body) = request.response()?;
    Ok(Reply {
        status,
        content_type: String::new(),
        body,
    })
}
