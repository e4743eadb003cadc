//! A client of the Kubernetes API server that reads, replaces and watches one EndpointSlice.
//!
//! It does not use the `kube` crate, because it needs only four kinds of request, and `kube` speaks HTTP/1. With
//! HTTP/1, a new leader would have to open a connection before it can write. With HTTP/2, the leader writes over the
//! connection that the watch keeps open.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use bytes::{Bytes, BytesMut};
use futures::stream::{BoxStream, StreamExt, unfold};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode, Version, header};
use operator_api::config::KubernetesConfig;
use operator_api::epoch::AGENT_FIELD_MANAGER;
use parking_lot::RwLock;
use serde_json::Value;
use tokio::time::Instant;

use super::https::{self, HttpsClient};

/// The EndpointSlices of one namespace.
pub(crate) struct ApiServer {
    /// `https://host:port/apis/.../endpointslices`.
    slices: String,
    service_account: PathBuf,
    client: RwLock<HttpsClient>,
}

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ApiError {
    #[error("the EndpointSlice does not exist")]
    NotFound,
    /// The EndpointSlice has changed since it was read.
    #[error("the EndpointSlice was changed by another writer")]
    Conflict,
    /// The API server or an admission policy refused.
    #[error("the API server refused: {0}")]
    Refused(String),
    /// No usable response: a timeout, a broken connection, or a server error.
    #[error("no response from the API server: {0}")]
    Unreachable(String),
}

/// A change of the watched EndpointSlice.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Change {
    /// The EndpointSlice after the change.
    Is(Value),
    /// The EndpointSlice does not exist.
    Gone,
}

impl ApiServer {
    /// Creates a client of the configured API server, or of the cluster that the pod runs in.
    pub(crate) fn new(config: &KubernetesConfig) -> anyhow::Result<Self> {
        let url = match &config.api_server {
            Some(url) => url.trim_end_matches('/').to_owned(),
            None => in_cluster().context("field kubernetes.apiServer is not set")?,
        };
        let service_account = config.service_account_dir.clone();
        Ok(Self {
            slices: format!(
                "{url}/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices",
                config.namespace
            ),
            client: RwLock::new(connect(&service_account)?),
            service_account,
        })
    }

    /// Reads an EndpointSlice.
    pub(crate) async fn get(&self, name: &str) -> Result<Value, ApiError> {
        self.body(Method::GET, &format!("/{name}"), Bytes::new()).await
    }

    /// Reads an EndpointSlice, if it exists, and the resource version at which to start watching it. The version is
    /// that of the list response, because the object's own version may already have been compacted.
    pub(crate) async fn list(&self, name: &str) -> Result<(Option<Value>, String), ApiError> {
        let path = format!("?fieldSelector=metadata.name%3D{name}");
        let mut list = self.body(Method::GET, &path, Bytes::new()).await?;
        let version = list["metadata"]["resourceVersion"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        let mut found = list["items"].get_mut(0).map(Value::take);
        if let Some(slice) = &mut found {
            // The API server leaves these fields out of the items of a list.
            (slice["apiVersion"], slice["kind"]) = ("discovery.k8s.io/v1".into(), "EndpointSlice".into());
        }
        Ok((found, version))
    }

    /// Replaces an EndpointSlice. Fails with a conflict if its resource version no longer matches that of `slice`.
    pub(crate) async fn replace(&self, name: &str, slice: &Value) -> Result<Value, ApiError> {
        let path = format!("/{name}?fieldManager={AGENT_FIELD_MANAGER}");
        self.body(Method::PUT, &path, slice.to_string().into()).await
    }

    /// Streams every change of an EndpointSlice after the resource version `version`. The stream ends after `duration`
    /// or earlier, or with an error.
    pub(crate) async fn watch(
        &self,
        name: &str,
        version: &str,
        duration: Duration,
    ) -> Result<BoxStream<'static, Result<Change, ApiError>>, ApiError> {
        let path = format!(
            "?watch=true&fieldSelector=metadata.name%3D{name}&resourceVersion={version}&timeoutSeconds={}",
            duration.as_secs()
        );
        let response = self
            .within(self.request(Method::GET, &path, Bytes::new()))
            .await?;
        // Over HTTP/2, pings detect a dead connection within seconds. HTTP/1 has no such check, so the watch must be
        // short.
        let lasts = match response.version() {
            Version::HTTP_2 => duration + REQUEST_TIMEOUT,
            _ => duration.min(UNPROBED_MAX),
        };
        let lines = Lines {
            body: response.into_body(),
            read: BytesMut::new(),
        };
        Ok(changes(lines, Instant::now() + lasts))
    }

    /// Reconnects, reloading the CA certificates.
    pub(crate) fn reconnect(&self) {
        match connect(&self.service_account) {
            Ok(client) => *self.client.write() = client,
            Err(error) => tracing::warn!(
                error = format!("{error:#}"),
                "cannot reload the API server's CA certificates; keeping the previous ones"
            ),
        }
    }

    async fn body(&self, method: Method, path: &str, body: Bytes) -> Result<Value, ApiError> {
        self.within(async {
            let response = self.request(method, path, body).await?;
            read_json(response.into_body()).await
        })
        .await
    }

    /// Applies [`REQUEST_TIMEOUT`] to a request. Without a usable response, the next request gets a new connection.
    async fn within<T>(&self, request: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
        let answer = answer.unwrap_or_else(|_| {
            Err(ApiError::Unreachable(format!(
                "timed out after {REQUEST_TIMEOUT:?}"
            )))
        });
        if matches!(answer, Err(ApiError::Unreachable(_))) {
            self.reconnect();
        }
        answer
    }

    /// Repeats the request for as long as the API server throttles it.
    async fn request(&self, method: Method, path: &str, body: Bytes) -> Result<Response<Incoming>, ApiError> {
        let response = loop {
            let response = self.send(method.clone(), path, body.clone()).await?;
            if response.status() != StatusCode::TOO_MANY_REQUESTS {
                break response;
            }
            let seconds = response
                .headers()
                .get(header::RETRY_AFTER)
                .and_then(|seconds| seconds.to_str().ok()?.parse().ok());
            tokio::time::sleep(Duration::from_secs(
                seconds.unwrap_or(1).clamp(1, THROTTLED_SECONDS_MAX),
            ))
            .await;
        };
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let reason = match read_json(response.into_body()).await {
            Ok(answer) => answer["message"].as_str().unwrap_or_default().to_owned(),
            Err(_) => String::new(),
        };
        Err(match status {
            StatusCode::NOT_FOUND => ApiError::NotFound,
            StatusCode::CONFLICT => ApiError::Conflict,
            status if status.is_server_error() => ApiError::Unreachable(format!("{status}: {reason}")),
            status => ApiError::Refused(format!("{status}: {reason}")),
        })
    }

    async fn send(&self, method: Method, path: &str, body: Bytes) -> Result<Response<Incoming>, ApiError> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.slices))
            .header(header::AUTHORIZATION, format!("Bearer {}", self.token()?))
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json")
            .body(Full::new(body))
            .map_err(|error| ApiError::Refused(format!("the request cannot be built: {error}")))?;
        let client = self.client.read().clone();
        let response = client.request(request).await;
        response.map_err(|error| ApiError::Unreachable(format!("{:#}", anyhow::Error::new(error))))
    }

    /// The token of the service account. It is read for each request, because the kubelet replaces the file
    /// long before its token expires. The file is in memory, so that reading it does not block.
    fn token(&self) -> Result<String, ApiError> {
        let file = self.service_account.join(TOKEN_FILE);
        std::fs::read_to_string(&file)
            .map(|token| token.trim().to_owned())
            .map_err(|error| ApiError::Refused(format!("reading {}: {error}", file.display())))
    }
}

fn connect(service_account: &std::path::Path) -> anyhow::Result<HttpsClient> {
    https::client(net::outbound::read_roots(&service_account.join(CA_FILE))?)
}

#[expect(
    clippy::disallowed_methods,
    reason = "Kubernetes tells every pod where its API server is in the environment"
)]
fn in_cluster() -> anyhow::Result<String> {
    let variable = |name: &str| {
        std::env::var(name).with_context(|| format!("{name} is not set: this process does not run in a pod"))
    };
    let (host, port) = (
        variable("KUBERNETES_SERVICE_HOST")?,
        variable("KUBERNETES_SERVICE_PORT")?,
    );
    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host
    };
    Ok(format!("https://{host}:{port}"))
}

async fn read_json(body: Incoming) -> Result<Value, ApiError> {
    let broken =
        |error: &dyn std::fmt::Display| ApiError::Unreachable(format!("its response was truncated: {error}"));
    let bytes = Limited::new(body, OBJECT_BYTES_MAX)
        .collect()
        .await
        .map_err(|error| broken(&error))?
        .to_bytes();
    serde_json::from_slice(&bytes).map_err(|error| broken(&error))
}

/// Streams the changes from a watch response, until it ends or `until` has passed.
fn changes(lines: Lines, until: Instant) -> BoxStream<'static, Result<Change, ApiError>> {
    let changes = unfold(Some(lines), move |lines| async move {
        let mut lines = lines?;
        match tokio::time::timeout_at(until, lines.next_change()).await {
            Ok(Ok(Some(change))) => Some((Ok(change), Some(lines))),
            Ok(Ok(None)) | Err(_) => None,
            Ok(Err(error)) => Some((Err(error), None)),
        }
    });
    changes.boxed()
}

/// The response to a watch: one JSON object per line.
struct Lines {
    body: Incoming,
    read: BytesMut,
}

impl Lines {
    async fn next_change(&mut self) -> Result<Option<Change>, ApiError> {
        loop {
            while let Some(end) = self.read.iter().position(|byte| *byte == b'\n') {
                let line = self.read.split_to(end + 1);
                if let Some(change) = change(&line)? {
                    return Ok(Some(change));
                }
            }
            if self.read.len() > OBJECT_BYTES_MAX {
                return Err(ApiError::Unreachable(
                    "an event of the EndpointSlice watch exceeds the size limit".to_owned(),
                ));
            }
            match self.body.frame().await {
                None => return Ok(None),
                Some(Err(error)) => {
                    return Err(ApiError::Unreachable(format!(
                        "the connection of the EndpointSlice watch failed: {error}"
                    )));
                }
                Some(Ok(frame)) => {
                    if let Some(data) = frame.data_ref() {
                        self.read.extend_from_slice(data);
                    }
                }
            }
        }
    }
}

fn change(line: &[u8]) -> Result<Option<Change>, ApiError> {
    let mut event: Value = serde_json::from_slice(line).map_err(|error| {
        ApiError::Unreachable(format!(
            "an event of the EndpointSlice watch cannot be parsed: {error}"
        ))
    })?;
    match event["type"].as_str() {
        Some("ADDED" | "MODIFIED") => Ok(Some(Change::Is(event["object"].take()))),
        Some("DELETED") => Ok(Some(Change::Gone)),
        Some("ERROR") => Err(ApiError::Unreachable(format!(
            "the API server ended the EndpointSlice watch: {}",
            event["object"]["message"].as_str().unwrap_or_default()
        ))),
        _ => Ok(None),
    }
}

const TOKEN_FILE: &str = "token";
const CA_FILE: &str = "ca.crt";

/// Timeout of a request. The API server itself gives a write and its webhooks 34 s, and drops one whose client has gone.
/// Pings find a dead connection sooner.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
/// The longest `Retry-After` that is obeyed.
const THROTTLED_SECONDS_MAX: u64 = 10;

/// Duration of a watch on a connection without keep-alive pings.
const UNPROBED_MAX: Duration = Duration::from_secs(25);

/// Maximum size of a response, and of a line of a watch. etcd stores no object beyond 1.5 MiB.
const OBJECT_BYTES_MAX: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use rustls::RootCertStore;
    use serde_json::json;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn watch_ends_in_time_where_no_ping_finds_a_dead_connection() {
        let routing = tempfile::tempdir().unwrap();
        std::fs::write(routing.path().join(TOKEN_FILE), "t").unwrap();
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = ApiServer {
            slices: format!("http://{}", port.local_addr().unwrap()),
            service_account: routing.path().to_owned(),
            client: RwLock::new(https::client(RootCertStore::empty()).unwrap()),
        };
        let server = async {
            let (mut connection, _) = port.accept().await.unwrap();
            connection.read_u8().await.unwrap();
            let head = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
            connection.write_all(head).await.unwrap();
            connection
        };
        let watch = api.watch("boot", "1", Duration::from_millis(50));
        let (_silent, changes) = tokio::join!(server, watch);
        let mut seen = changes.unwrap();
        let next = tokio::time::timeout(Duration::from_secs(30), seen.next());
        assert_eq!(next.await.expect("the watch has no end"), None);
    }

    #[test]
    fn lines_of_a_watch_are_changes() {
        let read = |line: &str| change(line.as_bytes());
        assert_eq!(
            read(r#"{"type":"ADDED","object":{"a":1}}"#),
            Ok(Some(Change::Is(json!({"a":1}))))
        );
        assert_eq!(
            read(r#"{"type":"MODIFIED","object":{}}"#),
            Ok(Some(Change::Is(json!({}))))
        );
        assert_eq!(read(r#"{"type":"DELETED","object":{}}"#), Ok(Some(Change::Gone)));
        assert_eq!(read(r#"{"type":"BOOKMARK","object":{}}"#), Ok(None));
        let gone = read(r#"{"type":"ERROR","object":{"code":410,"message":"too old"}}"#).unwrap_err();
        assert!(gone.to_string().contains("too old"), "{gone}");
        assert!(read("{").is_err());
    }
}
