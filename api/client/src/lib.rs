//! The client of the members' admin API, shared by the agent's commands, the operator and the kubectl plugin.
//!
//! [`endpoints`] declares each route, also for the member that serves it. Callers differ only in their [`Transport`]
//! and their [`Timeouts`]. [`leader::Leader`] adds leader discovery and retries.

mod body;
mod connector;
pub mod endpoints;
pub mod leader;
mod membership;
mod relay;
pub mod route;
mod tls;
mod token_key;
mod transport;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use hyper::http::request::Builder;
use hyper::http::uri::Authority;
use hyper::{Request, StatusCode, header};
use operator_api::AUTHORIZATION_SCHEME;
use operator_api::admin::config::ConfigShown;
use operator_api::admin::{FileInfo, Problem, StoredBatch, StoredFile};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use body::Body;
pub use body::Response;
use route::{LIST_BYTES_MAX, MESSAGE_BYTES_MAX, Method, Output, Route, Timeout};
pub use token_key::TokenKey;
pub use transport::{RequestBody, Tcp, Transport, TransportError};

/// A client of one member's admin API. Cheap to clone; clones share their transport.
#[derive(Clone)]
pub struct AdminClient {
    transport: Arc<dyn Transport>,
    timeouts: Timeouts,
    address: String,
    token: Option<String>,
    /// Whether listings may come from a member without a quorum.
    accepts_stale: bool,
}

/// Omits the admin token from the debug output.
impl std::fmt::Debug for AdminClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AdminClient")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// The timeouts of an [`AdminClient`].
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// Total time for a status request, apart from its round trips.
    pub status: Duration,
    /// Total time for a membership or recovery request.
    pub membership: Duration,
    /// Maximum time without progress, in any request or response.
    pub idle: Duration,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The member was unreachable or the connection broke, so the outcome is unknown.
    #[error("no response from the member at {address}")]
    Unreachable {
        /// The member's admin address.
        address: String,
        /// The transport error.
        #[source]
        source: TransportError,
    },
    /// The member is not the leader.
    #[error("the member at {address} is not the leader")]
    NotLeader {
        /// The member's admin address.
        address: String,
        /// The admin address of the leader, if the member knows one.
        leader: Option<String>,
    },
    /// The member responded with an error.
    #[error("{error}")]
    Refused {
        /// The HTTP status of the response.
        status: StatusCode,
        /// The member's error message.
        error: String,
    },
    /// The request cannot be built.
    #[error("{0}")]
    Invalid(String),
}

impl ClientError {
    /// Whether the error is transient: a retry may succeed, perhaps at another member.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::NotLeader { .. } => true,
            Self::Refused { status, .. } => {
                matches!(
                    *status,
                    StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT
                )
            }
            Self::Invalid(_) => false,
        }
    }

    /// Whether the member responded with status 404.
    pub fn is_not_found(&self) -> bool {
        matches!(
            self,
            Self::Refused {
                status: StatusCode::NOT_FOUND,
                ..
            }
        )
    }
}

impl AdminClient {
    /// A client of the admin port at `address` (`host:port`), over pooled TCP connections and with timeouts that suit
    /// the command line.
    pub fn new(address: impl Into<String>, token: Option<String>) -> Self {
        Self::with_transport(
            Arc::new(Tcp::pooled(CONNECT_TIMEOUT)),
            DEFAULT_TIMEOUTS,
            address,
            token,
        )
    }

    /// A client of the member that `transport` reaches at `address`, which must be valid as the host of a URL.
    pub fn with_transport(
        transport: Arc<dyn Transport>,
        timeouts: Timeouts,
        address: impl Into<String>,
        token: Option<String>,
    ) -> Self {
        Self {
            transport,
            timeouts,
            address: address.into(),
            token,
            accepts_stale: false,
        }
    }

    /// The same client for another member of the group.
    #[must_use]
    pub fn at(&self, address: &str) -> Self {
        Self {
            address: address.to_owned(),
            ..self.clone()
        }
    }

    /// The member's admin address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The configuration in force on this member, or an earlier `version`.
    pub async fn config(&self, version: Option<u64>) -> Result<ConfigShown, ClientError> {
        self.config_version(&endpoints::VersionQuery { version }).await
    }

    /// `GET /v1/files`: lists the files.
    pub async fn files(&self) -> Result<Vec<FileInfo>, ClientError> {
        let request = self.request(endpoints::FILES, &[], "")?;
        let response = self.send(request, Body::new("")).await?;
        // Commit 6086a0ca shortens the list for a caller without a valid token, where later ones refuse.
        if response.headers().contains_key("quorate-filtered") {
            return Err(ClientError::Refused {
                status: StatusCode::UNAUTHORIZED,
                error: "listing the files needs a valid token".to_owned(),
            });
        }
        self.json(response, LIST_BYTES_MAX).await
    }

    /// `PUT /v1/files/{name}`: stores a file of `length` bytes. `source` names the file source (a synced directory or
    /// URL) that provides the file, if any. Safe to retry: the last write wins.
    pub async fn put_file(
        &self,
        name: &str,
        source: Option<&str>,
        length: u64,
        body: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    ) -> Result<FileInfo, ClientError> {
        Ok(self
            .store_file(name, (source, false, None), length, body)
            .await?
            .file)
    }

    /// Like [`Self::put_file`], and also returns the group's warnings. If the put `is_forced`, the group stores a
    /// template or table that it would refuse. With a `sender`, the file counts as an upload from that address.
    pub async fn store_file(
        &self,
        name: &str,
        (source, is_forced, sender): (Option<&str>, bool, Option<std::net::IpAddr>),
        length: u64,
        body: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    ) -> Result<StoredFile, ClientError> {
        let query = match sender {
            Some(sender) => format!("?sender={sender}"),
            None => change_query(source, is_forced),
        };
        let request = self
            .request(endpoints::PUT_FILE, &file_path(name)?, &query)?
            .header(header::CONTENT_LENGTH, length);
        self.json(self.send(request, Body::stream(body)).await?, MESSAGE_BYTES_MAX)
            .await
    }

    /// `POST /v1/files`: stores all files of a tar archive of up to 4 MiB, or none, and returns the group's warnings.
    /// `source` is as in [`Self::put_file`]. Safe to retry.
    pub async fn put_files(&self, archive: Bytes, source: Option<&str>) -> Result<Vec<String>, ClientError> {
        let request = self
            .request(endpoints::PUT_FILES, &[], &change_query(source, false))?
            .header(header::CONTENT_TYPE, "application/x-tar");
        let response = self.send(request, Body::new(archive)).await?;
        if !response.headers().contains_key(header::CONTENT_TYPE) {
            return Ok(Vec::new());
        }
        let stored: StoredBatch = self.json(response, MESSAGE_BYTES_MAX).await?;
        Ok(stored.warnings)
    }

    /// `GET /v1/files/{name}`: the response body is the file, and its `ETag` is the file's version.
    pub async fn get_file(&self, name: &str) -> Result<Response, ClientError> {
        let request = self.request(endpoints::GET_FILE, &file_path(name)?, "")?;
        self.send(request, Body::new("")).await
    }

    /// `DELETE /v1/files/{name}`: removes a file. `source` names the file source (a synced directory or URL) on whose
    /// behalf the file is removed, if any.
    pub async fn remove_file(&self, name: &str, source: Option<&str>) -> Result<(), ClientError> {
        let request = self.request(
            endpoints::REMOVE_FILE,
            &file_path(name)?,
            &change_query(source, false),
        )?;
        self.send(request, Body::new("")).await.map(drop)
    }

    /// `GET /v1/backup`, to any member: downloads a backup that includes the log up to at least the index `at_least`.
    /// The backup does not include the content of TFTP files; fetch that with [`Self::content`].
    pub async fn backup(&self, at_least: u64) -> Result<Response, ClientError> {
        let query = format!("?atLeast={at_least}&contentApart=true");
        let request = self.request(endpoints::BACKUP, &[], &query)?;
        self.send(request, Body::new("")).await
    }

    /// `PUT /v1/backup`: uploads the backup that the member restores when it bootstraps its group.
    pub async fn upload_backup(&self, backup: Bytes) -> Result<(), ClientError> {
        let request = self
            .request(endpoints::UPLOAD_BACKUP, &[], "")?
            .header(header::CONTENT_TYPE, "application/octet-stream");
        self.send(request, Body::new(backup)).await.map(drop)
    }

    /// `GET /v1/content/{sha256}`, to any member: the response body is the content of a file.
    pub async fn content(&self, sha256: &str) -> Result<Response, ClientError> {
        let request = self.request(endpoints::CONTENT, &[sha256], "")?;
        self.send(request, Body::new("")).await
    }

    /// Sends a request to a JSON route. `names` are the parameters in its path.
    async fn call<T: DeserializeOwned>(
        &self,
        route: Route,
        names: &[&str],
        input: &(impl Serialize + ?Sized),
    ) -> Result<T, ClientError> {
        let invalid = |error: serde_json::Error| ClientError::Invalid(error.to_string());
        let (request, body) = if !route.has_input {
            (self.request(route, names, "")?, Vec::new())
        } else if route.method == Method::Get {
            let query = query_of(&serde_json::to_value(input).map_err(invalid)?);
            (self.request(route, names, &query)?, Vec::new())
        } else {
            let request = self.request(route, names, "")?;
            let body = serde_json::to_vec(input).map_err(invalid)?;
            (request.header(header::CONTENT_TYPE, "application/json"), body)
        };
        let response = self.exchange(route, request, body).await?;
        let json: &[u8] = if route.output == Output::Json {
            &response
        } else {
            b"null"
        };
        serde_json::from_slice(json).map_err(|error| self.unreachable(error.into()))
    }

    /// Sends a request and reads the whole response, within the route's limits.
    async fn exchange(&self, route: Route, request: Builder, body: Vec<u8>) -> Result<Bytes, ClientError> {
        let response = async {
            let response = self.send(request, Body::new(body)).await?;
            let bytes = response.bytes(route.response_bytes_max).await;
            bytes.map_err(|source| self.unreachable(source))
        };
        match route.timeout {
            Timeout::Idle => response.await,
            Timeout::Status => self.within(self.timeouts.status, response).await,
            Timeout::Membership => self.within(self.timeouts.membership, response).await,
        }
    }

    /// Builds a request whose path has the segments `names` as its parameters. `query` must already be encoded and
    /// start with `?`, or be empty.
    fn request(&self, route: Route, names: &[&str], query: &str) -> Result<Builder, ClientError> {
        let authority: Authority = self.address.parse().map_err(|_| {
            ClientError::Invalid(format!(
                "`{}` is not the host:port of an admin port",
                self.address
            ))
        })?;
        let method = match route.method {
            Method::Get | Method::Any => hyper::Method::GET,
            Method::Post => hyper::Method::POST,
            Method::Put => hyper::Method::PUT,
            Method::Delete => hyper::Method::DELETE,
        };
        let path = path_of(route, names);
        let mut request = Request::builder()
            .method(method)
            .uri(format!("http://{authority}{path}{query}"));
        if self.accepts_stale {
            request = request.header(operator_api::admin::STALE_HEADER, "true");
        }
        Ok(match &self.token {
            Some(token) => request.header(header::AUTHORIZATION, format!("{AUTHORIZATION_SCHEME} {token}")),
            None => request,
        })
    }

    async fn send(&self, request: Builder, body: Body) -> Result<Response, ClientError> {
        let request = request
            .body(body)
            .map_err(|error| ClientError::Invalid(format!("the request to {}: {error}", self.address)))?;
        let response = body::send(&*self.transport, request, self.timeouts.idle).await;
        let response = response.map_err(|source| self.unreachable(source))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let problem = response.json::<Problem>(MESSAGE_BYTES_MAX).await.ok();
        if status == StatusCode::MISDIRECTED_REQUEST {
            let leader = problem.and_then(|problem| problem.leader_admin_address);
            return Err(ClientError::NotLeader {
                address: self.address.clone(),
                leader,
            });
        }
        let error = problem.map_or_else(
            || format!("the member at {} responded with {status}", self.address),
            |problem| problem.error,
        );
        Err(ClientError::Refused { status, error })
    }

    async fn within<T>(
        &self,
        limit: Duration,
        response: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let mut response = std::pin::pin!(response);
        if let Ok(result) = tokio::time::timeout(limit, &mut response).await {
            return result;
        }
        let slack = self.transport.round_trip() * ROUND_TRIPS;
        let result = tokio::time::timeout(slack, response).await;
        result.unwrap_or_else(|_| Err(self.unreachable(body::timed_out(limit + slack))))
    }

    async fn json<T: DeserializeOwned>(
        &self,
        response: Response,
        bytes_max: usize,
    ) -> Result<T, ClientError> {
        response
            .json(bytes_max)
            .await
            .map_err(|source| self.unreachable(source))
    }

    fn unreachable(&self, source: TransportError) -> ClientError {
        ClientError::Unreachable {
            address: self.address.clone(),
            source,
        }
    }
}

fn path_of(route: Route, names: &[&str]) -> String {
    let (mut names, mut segments) = (names.iter().copied(), Vec::new());
    for segment in route.path.split('/') {
        if segment.starts_with("{*") {
            segments.extend(names.by_ref());
        } else if segment.starts_with('{') {
            segments.extend(names.next());
        } else {
            segments.push(segment);
        }
    }
    Vec::from_iter(segments.into_iter().map(|segment| encoded(segment).to_string())).join("/")
}

/// The fields of a flat object as a query, without those that are `null`.
fn query_of(object: &Value) -> String {
    let mut query = String::new();
    for (name, value) in object.as_object().into_iter().flatten() {
        let text = match value {
            Value::Null => continue,
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let separator = if query.is_empty() { '?' } else { '&' };
        query += &format!("{separator}{name}={}", encoded(&text));
    }
    query
}

/// The query of a request that changes files. A source cannot force a change.
fn change_query(source: Option<&str>, is_forced: bool) -> String {
    match source {
        Some(source) => format!("?source={}", encoded(source)),
        None if is_forced => "?force=true".to_owned(),
        None => String::new(),
    }
}

/// Splits a file name into URL path segments.
///
/// Rejects the segments `.` and `..`, which have a special meaning in URLs. Also rejects control characters: URL
/// parsers strip tabs and line breaks, so the URL would name a different file.
fn file_path(name: &str) -> Result<Vec<&str>, ClientError> {
    if let Some(control) = name.chars().find(|character| character.is_control()) {
        return Err(ClientError::Invalid(format!(
            "`{}` cannot be the name of a file: it contains the control character U+{:04X}",
            name.escape_debug(),
            u32::from(control)
        )));
    }
    let name = name.strip_prefix('/').unwrap_or(name);
    if name.is_empty() || name.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
        return Err(ClientError::Invalid(format!(
            "`{}` cannot be the name of a file: no part of it may be empty, `.` or `..`",
            name.escape_debug()
        )));
    }
    Ok(name.split('/').collect())
}

fn encoded(segment: &str) -> impl std::fmt::Display {
    utf8_percent_encode(segment, ENCODED)
}

/// Characters to percent-encode in a path segment or a query value (RFC 3986 §3.3, §3.4).
const ENCODED: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'&')
    .add(b'+')
    .add(b'/')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// Timeout for opening a connection. A member that takes longer is down or partitioned.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A timeout grows by this many round trips: those of TCP, TLS and the request, and one for a large response.
const ROUND_TRIPS: u32 = 4;

const DEFAULT_TIMEOUTS: Timeouts = Timeouts {
    // A healthy member returns its status immediately, so a slow response means that the member is stalled.
    status: Duration::from_secs(2),
    // Longer than the member's own timeout for a membership step, so that the caller gets the member's error message.
    membership: Duration::from_secs(70),
    // Long, because the leader replicates an uploaded file to a majority before it starts to respond.
    idle: Duration::from_secs(120),
};

#[cfg(test)]
mod tests {
    use super::*;

    fn url(address: &str, segments: &[&str]) -> String {
        let request = AdminClient::new(address, None).request(endpoints::GET_FILE, segments, "");
        request.unwrap().body(()).unwrap().uri().to_string()
    }

    #[test]
    fn names_are_encoded_into_the_path() {
        assert_eq!(
            url("[::1]:9401", &file_path("boot/a b?#%.bin").unwrap()),
            "http://[::1]:9401/v1/files/boot/a%20b%3F%23%25.bin"
        );
    }

    #[test]
    fn parameter_with_a_slash_stays_one_segment() {
        assert_eq!(
            path_of(endpoints::KEEP_SOURCE.route, &["a/b"]),
            "/v1/sources/a%2Fb/keep"
        );
    }

    #[test]
    fn query_encodes_its_values_and_omits_unset_ones() {
        let fields = serde_json::json!({"after": 7, "limit": null, "prefix": "a&b c"});
        assert_eq!(query_of(&fields), "?after=7&prefix=a%26b%20c");
        assert_eq!(query_of(&serde_json::json!({"version": null})), "");
    }

    #[test]
    fn names_that_urls_would_change_are_refused() {
        for name in [
            "",
            "/",
            "..",
            "a/../b",
            "a//b",
            "./a",
            "tab\tx",
            "new\nname",
            "a\r",
        ] {
            assert!(matches!(file_path(name), Err(ClientError::Invalid(_))), "{name}");
        }
    }

    #[test]
    fn only_transient_errors_are_retried() {
        let refused = |status| ClientError::Refused {
            status,
            error: String::new(),
        };
        assert!(refused(StatusCode::SERVICE_UNAVAILABLE).is_transient());
        assert!(!refused(StatusCode::UNAUTHORIZED).is_transient());
        assert!(
            ClientError::NotLeader {
                address: String::new(),
                leader: None
            }
            .is_transient()
        );
        assert!(refused(StatusCode::NOT_FOUND).is_not_found());
    }
}
