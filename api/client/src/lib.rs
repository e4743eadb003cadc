//! The client of the members' admin API, shared by the agent's commands, the operator and the kubectl plugin.
//!
//! Routes, encoding, error responses and size limits are defined here once. Callers differ only in their [`Transport`]
//! and their [`Timeouts`]. [`leader::Leader`] adds leader discovery and retries.

mod body;
mod boot;
mod config;
mod connector;
mod devices;
mod hub;
pub mod leader;
mod membership;
mod relay;
mod tls;
mod token_key;
mod transport;
mod trash;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use hyper::http::request::Builder;
use hyper::http::uri::Authority;
use hyper::{Method, Request, StatusCode, header};
use operator_api::admin::{
    AddLearner, FileInfo, Holdings, Identity, Initialize, MemberRef, NameExplained, NamePreview, NameQuery,
    Problem, Recover, StoredBatch, StoredFile,
};
use operator_api::{AUTHORIZATION_SCHEME, MemberStatus};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use body::Body;
pub use body::Response;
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

    /// `GET /v1/status`.
    pub async fn status(&self) -> Result<MemberStatus, ClientError> {
        let response = self.get(&["v1", "status"], MESSAGE_BYTES_MAX);
        self.within(self.timeouts.status, response).await
    }

    /// `POST /v1/membership/initialize`.
    pub async fn initialize(&self, body: &Initialize) -> Result<Identity, ClientError> {
        self.membership("initialize", body).await
    }

    /// `POST /v1/membership/add-learner`, to the leader.
    pub async fn add_learner(&self, body: &AddLearner) -> Result<Identity, ClientError> {
        self.membership("add-learner", body).await
    }

    /// `POST /v1/membership/join`, to the new member.
    pub async fn join(&self, body: &Identity) -> Result<(), ClientError> {
        self.membership("join", body).await.map(|_: IgnoredAny| ())
    }

    /// `POST /v1/membership/promote`, to the leader.
    pub async fn promote(&self, node_id: u64) -> Result<(), ClientError> {
        self.change_member("promote", Some(node_id)).await
    }

    /// `POST /v1/membership/remove`, to the leader.
    pub async fn remove(&self, node_id: u64) -> Result<(), ClientError> {
        self.change_member("remove", Some(node_id)).await
    }

    /// `POST /v1/membership/transfer`, to the leader. Without a node id the leader chooses.
    pub async fn transfer(&self, node_id: Option<u64>) -> Result<(), ClientError> {
        self.change_member("transfer", node_id).await
    }

    /// `GET /v1/recovery`: reports which data the member could contribute to a disaster recovery.
    pub async fn holdings(&self) -> Result<Holdings, ClientError> {
        self.within(
            self.timeouts.membership,
            self.get(&["v1", "recovery"], MESSAGE_BYTES_MAX),
        )
        .await
    }

    /// `POST /v1/recovery`: tells a surviving member to restart as the only voter of a new group.
    pub async fn recover(&self, body: &Recover) -> Result<(), ClientError> {
        let response = self.post(&["v1", "recovery"], body);
        self.within(self.timeouts.membership, response).await.map(drop)
    }

    /// `GET /v1/recovery/archive`: refused if the group's archive has changes that this member lacks, or cannot be read.
    /// An older member does not compare them, and passes.
    pub async fn compare_with_archive(&self) -> Result<(), ClientError> {
        let request = self.request(Method::GET, &["v1", "recovery", "archive"])?;
        let response = self.send(request, Body::new(Vec::new()));
        match self.within(self.timeouts.membership, response).await {
            Err(ClientError::Refused { status, .. }) if status == StatusCode::NOT_FOUND => Ok(()),
            compared => compared.map(drop),
        }
    }

    /// `GET /v1/backup/continuous`: the progress of continuous backup; `None` if it is off. Older members respond with 404.
    pub async fn continuous_backup(
        &self,
    ) -> Result<Option<operator_api::verdict::ContinuousStatus>, ClientError> {
        let request = self.request(Method::GET, &["v1", "backup", "continuous"])?;
        self.json(self.send(request, Body::new("")).await?, MESSAGE_BYTES_MAX)
            .await
    }

    /// `GET /v1/backup/origin`: what the group began from; `None` outside a group. Older members respond with 404.
    pub async fn origin(&self) -> Result<Option<operator_api::verdict::GroupOrigin>, ClientError> {
        let request = self.request(Method::GET, &["v1", "backup", "origin"])?;
        self.json(self.send(request, Body::new("")).await?, MESSAGE_BYTES_MAX)
            .await
    }

    /// `GET /v1/files`: lists the files. The flag is true if the request had no valid token, so that access rules may
    /// have hidden some files.
    pub async fn files(&self) -> Result<(Vec<FileInfo>, bool), ClientError> {
        let request = self.request(Method::GET, &["v1", "files"])?;
        let response = self.send(request, Body::new("")).await?;
        let is_filtered = response
            .headers()
            .contains_key(operator_api::admin::FILTERED_HEADER);
        Ok((self.json(response, LIST_BYTES_MAX).await?, is_filtered))
    }

    /// `GET /v1/names`: which file `client` gets for a name.
    pub async fn explain(&self, name: &str, client: IpAddr) -> Result<NameExplained, ClientError> {
        let asked = NameQuery {
            name: name.to_owned(),
            from: client,
            server: None,
            query: String::new(),
            user_agent: String::new(),
            user: None,
        };
        Ok(self.explain_request(&asked).await?.explained)
    }

    /// Like [`Self::explain`], with all that a template can see of the request.
    pub async fn explain_request(&self, asked: &NameQuery) -> Result<NamePreview, ClientError> {
        let mut query = format!(
            "?name={}&from={}&query={}&userAgent={}",
            encoded(&asked.name),
            asked.from,
            encoded(&asked.query),
            encoded(&asked.user_agent)
        );
        query.extend(asked.user.iter().map(|user| format!("&user={}", encoded(user))));
        query.extend(asked.server.map(|server| format!("&server={server}")));
        let request = self.request_with(Method::GET, &["v1", "names"], &query)?;
        self.json(self.send(request, Body::new("")).await?, MESSAGE_BYTES_MAX)
            .await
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
        Ok(self.store_file(name, (source, false), length, body).await?.file)
    }

    /// Like [`Self::put_file`], and also returns the group's warnings. If the put `is_forced`, the group stores a
    /// template or table that it would refuse.
    pub async fn store_file(
        &self,
        name: &str,
        (source, is_forced): (Option<&str>, bool),
        length: u64,
        body: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    ) -> Result<StoredFile, ClientError> {
        let request = self
            .request_with(Method::PUT, &file_path(name)?, &change_query(source, is_forced))?
            .header(header::CONTENT_LENGTH, length);
        self.json(self.send(request, Body::stream(body)).await?, MESSAGE_BYTES_MAX)
            .await
    }

    /// `POST /v1/files`: stores all files of a tar archive of up to 4 MiB, or none, and returns the group's warnings.
    /// `source` is as in [`Self::put_file`]. Safe to retry.
    pub async fn put_files(&self, archive: Bytes, source: Option<&str>) -> Result<Vec<String>, ClientError> {
        let request = self
            .request_with(Method::POST, &["v1", "files"], &change_query(source, false))?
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
        let request = self.request(Method::GET, &file_path(name)?)?;
        self.send(request, Body::new("")).await
    }

    /// `DELETE /v1/files/{name}`: removes a file. `source` names the file source (a synced directory or URL) on whose
    /// behalf the file is removed, if any.
    pub async fn remove_file(&self, name: &str, source: Option<&str>) -> Result<(), ClientError> {
        let request = self.request_with(Method::DELETE, &file_path(name)?, &change_query(source, false))?;
        self.send(request, Body::new("")).await.map(drop)
    }

    /// `GET /v1/backup`, to any member: downloads a backup that includes the log up to at least the index `at_least`.
    /// The backup does not include the content of TFTP files; fetch that with [`Self::content`].
    pub async fn backup(&self, at_least: u64) -> Result<Response, ClientError> {
        let request = self.request_with(
            Method::GET,
            &["v1", "backup"],
            &format!("?atLeast={at_least}&contentApart=true"),
        )?;
        self.send(request, Body::new("")).await
    }

    /// `PUT /v1/backup`: uploads the backup that the member restores when it bootstraps its group.
    pub async fn upload_backup(&self, backup: Bytes) -> Result<(), ClientError> {
        let request = self
            .request(Method::PUT, &["v1", "backup"])?
            .header(header::CONTENT_TYPE, "application/octet-stream");
        self.send(request, Body::new(backup)).await.map(drop)
    }

    /// `GET /v1/content/{sha256}`, to any member: the response body is the content of a file.
    pub async fn content(&self, sha256: &str) -> Result<Response, ClientError> {
        let request = self.request(Method::GET, &["v1", "content", sha256])?;
        self.send(request, Body::new("")).await
    }

    async fn change_member(&self, step: &str, node_id: Option<u64>) -> Result<(), ClientError> {
        self.membership(step, &MemberRef { node_id })
            .await
            .map(|_: IgnoredAny| ())
    }

    async fn membership<T: DeserializeOwned>(
        &self,
        step: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        let exchange = async {
            let response = self.post(&["v1", "membership", step], body).await?;
            self.json(response, MESSAGE_BYTES_MAX).await
        };
        self.within(self.timeouts.membership, exchange).await
    }

    async fn get<T: DeserializeOwned>(&self, segments: &[&str], bytes_max: usize) -> Result<T, ClientError> {
        let request = self.request(Method::GET, segments)?;
        self.json(self.send(request, Body::new("")).await?, bytes_max)
            .await
    }

    async fn post(&self, segments: &[&str], body: &impl Serialize) -> Result<Response, ClientError> {
        let body = serde_json::to_vec(body).map_err(|error| ClientError::Invalid(error.to_string()))?;
        let request = self
            .request(Method::POST, segments)?
            .header(header::CONTENT_TYPE, "application/json");
        self.send(request, Body::new(body)).await
    }

    fn request(&self, method: Method, segments: &[&str]) -> Result<Builder, ClientError> {
        self.request_with(method, segments, "")
    }

    /// Builds a request for the path of these segments. `query` must already be encoded and start with `?`, or be
    /// empty.
    fn request_with(&self, method: Method, segments: &[&str], query: &str) -> Result<Builder, ClientError> {
        let authority: Authority = self.address.parse().map_err(|_| {
            ClientError::Invalid(format!(
                "`{}` is not the host:port of an admin port",
                self.address
            ))
        })?;
        let path: String = segments
            .iter()
            .map(|segment| format!("/{}", encoded(segment)))
            .collect();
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
    Ok(["v1", "files"].into_iter().chain(name.split('/')).collect())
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

/// Size limit of a JSON response other than a list. A status has a few kilobytes.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Size limit of a JSON list response; enough to list more than a million files.
const LIST_BYTES_MAX: usize = 512 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn url(address: &str, segments: &[&str]) -> String {
        let request = AdminClient::new(address, None).request(Method::GET, segments);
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
