//! The client of the admin API. `status`, `files`, `members`, `local` and others ask members through it.

mod http;
pub mod leader;

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use hyper::http::request::Builder;
use hyper::http::uri::Authority;
use hyper::{Method, Request, StatusCode, header};
use operator_api::admin::hub::{HubDone, HubOrder};
use operator_api::admin::{
    AddLearner, FileInfo, Holdings, Identity, Initialize, MemberRef, NameExplained, Problem, Recover,
};
use operator_api::{AUTHORIZATION_SCHEME, MemberStatus};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use http::{Body, Http};
pub use http::{Broken, Response};

/// One member's admin API. Cheap to clone; clones share their connections.
#[derive(Debug, Clone)]
pub struct AdminClient {
    http: Http,
    address: String,
    token: Option<String>,
}

/// Why a member did not do what it was asked.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// It could not be reached, or the connection broke: whether it acted is unknown.
    #[error("no answer from the member at {address}")]
    Unreachable {
        /// The member's admin address.
        address: String,
        /// The transport error.
        #[source]
        source: Broken,
    },
    /// It does not lead its group.
    #[error("the member at {address} does not lead its group")]
    NotLeader {
        /// The member's admin address.
        address: String,
        /// The admin address of the leader, if the member knows one.
        leader: Option<String>,
    },
    /// The member refused.
    #[error("{error}")]
    Refused {
        /// The HTTP status of the answer.
        status: StatusCode,
        /// The member's reason, for people.
        error: String,
    },
    /// The request cannot be built.
    #[error("{0}")]
    Invalid(String),
}

impl ClientError {
    /// Whether the same request may succeed a little later, perhaps at another member.
    pub fn is_passing(&self) -> bool {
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

    /// Whether the member answered that the named thing does not exist.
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
    /// A client of the member whose admin port is at `address` (`host:port`).
    pub fn new(address: impl Into<String>, token: Option<String>) -> Self {
        Self {
            http: Http::new(),
            address: address.into(),
            token,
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
        let request = self.request(Method::GET, &["v1", "status"])?;
        let answer = async { self.json(self.send(request, Body::new("")).await?).await };
        self.within(STATUS_TIMEOUT, answer).await
    }

    /// `POST /v1/membership/initialize`.
    pub async fn initialize(&self, body: &Initialize) -> Result<Identity, ClientError> {
        self.json(self.membership("initialize", body).await?).await
    }

    /// `POST /v1/membership/add-learner`, to the leader.
    pub async fn add_learner(&self, body: &AddLearner) -> Result<Identity, ClientError> {
        self.json(self.membership("add-learner", body).await?).await
    }

    /// `POST /v1/membership/join`, to the new member.
    pub async fn join(&self, body: &Identity) -> Result<(), ClientError> {
        self.membership("join", body).await.map(drop)
    }

    /// `POST /v1/membership/promote`, to the leader.
    pub async fn promote(&self, node_id: u64) -> Result<(), ClientError> {
        self.membership(
            "promote",
            &MemberRef {
                node_id: Some(node_id),
            },
        )
        .await
        .map(drop)
    }

    /// `POST /v1/membership/remove`, to the leader.
    pub async fn remove(&self, node_id: u64) -> Result<(), ClientError> {
        self.membership(
            "remove",
            &MemberRef {
                node_id: Some(node_id),
            },
        )
        .await
        .map(drop)
    }

    /// `POST /v1/membership/transfer`, to the leader. Without a node id the leader chooses.
    pub async fn transfer(&self, node_id: Option<u64>) -> Result<(), ClientError> {
        self.membership("transfer", &MemberRef { node_id })
            .await
            .map(drop)
    }

    /// `GET /v1/recovery`.
    pub async fn holdings(&self) -> Result<Holdings, ClientError> {
        self.within(MEMBERSHIP_TIMEOUT, self.get(&["v1", "recovery"]))
            .await
    }

    /// `POST /v1/recovery`, to the survivor.
    pub async fn recover(&self, body: &Recover) -> Result<(), ClientError> {
        let answer = self.post(&["v1", "recovery"], body);
        self.within(MEMBERSHIP_TIMEOUT, answer).await.map(drop)
    }

    /// `GET /v1/files`: the files, and whether some may be left out because the request had no valid token.
    pub async fn files(&self) -> Result<(Vec<FileInfo>, bool), ClientError> {
        let request = self.request(Method::GET, &["v1", "files"])?;
        let response = self.send(request, Body::new("")).await?;
        let is_filtered = response
            .headers()
            .contains_key(operator_api::admin::FILTERED_HEADER);
        Ok((self.json(response).await?, is_filtered))
    }

    /// `GET /v1/names`: which file `client` gets for a name.
    pub async fn explain(&self, name: &str, client: IpAddr) -> Result<NameExplained, ClientError> {
        let query = format!("?name={}&from={client}", encoded(name));
        let request = self.request_with(Method::GET, &["v1", "names"], &query)?;
        self.json(self.send(request, Body::new("")).await?).await
    }

    /// `PUT /v1/files/{name}` with a body of `length` bytes, by hand or for a source of files. Safe to
    /// repeat: the last body wins.
    pub async fn put_file(
        &self,
        name: &str,
        source: Option<&str>,
        length: u64,
        body: impl Stream<Item = std::io::Result<Bytes>> + Send + 'static,
    ) -> Result<FileInfo, ClientError> {
        let request = self
            .file_request(Method::PUT, name, source)?
            .header(header::CONTENT_LENGTH, length);
        self.json(self.send(request, Body::stream(body)).await?).await
    }

    /// `GET /v1/files/{name}`: the answer's body is the file, its `ETag` the file's version.
    pub async fn get_file(&self, name: &str) -> Result<Response, ClientError> {
        let request = self.request(Method::GET, &file_path(name)?)?;
        self.send(request, Body::new("")).await
    }

    /// `DELETE /v1/files/{name}`, by hand or for a source of files.
    pub async fn remove_file(&self, name: &str, source: Option<&str>) -> Result<(), ClientError> {
        let request = self.file_request(Method::DELETE, name, source)?;
        self.send(request, Body::new("")).await.map(drop)
    }

    /// `GET /v1/backup`, to any member: the answer's body is the file.
    pub async fn backup(&self, at_least: u64) -> Result<Response, ClientError> {
        let request = self.request_with(
            Method::GET,
            &["v1", "backup"],
            &format!("?atLeast={at_least}&contentApart=true"),
        )?;
        self.send(request, Body::new("")).await
    }

    /// `GET /v1/content/{sha256}`, to any member: the answer's body is the content of a file.
    pub async fn content(&self, sha256: &str) -> Result<Response, ClientError> {
        let request = self.request(Method::GET, &["v1", "content", sha256])?;
        self.send(request, Body::new("")).await
    }

    /// `GET /v1/adc/{what}`: users, bans, accounts or audit.
    pub async fn hub_list<T: DeserializeOwned>(&self, what: &str) -> Result<Vec<T>, ClientError> {
        self.get(&["v1", "adc", what]).await
    }

    /// `POST /v1/adc/orders`, to the leader. Safe to repeat: at worst an order finds its work done.
    pub async fn hub_order(&self, order: &HubOrder) -> Result<HubDone, ClientError> {
        self.json(self.post(&["v1", "adc", "orders"], order).await?).await
    }

    async fn membership(&self, step: &str, body: &impl Serialize) -> Result<Response, ClientError> {
        let segments = ["v1", "membership", step];
        let answer = self.post(&segments, body);
        self.within(MEMBERSHIP_TIMEOUT, answer).await
    }

    async fn get<T: DeserializeOwned>(&self, segments: &[&str]) -> Result<T, ClientError> {
        let request = self.request(Method::GET, segments)?;
        self.json(self.send(request, Body::new("")).await?).await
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

    fn file_request(&self, method: Method, name: &str, source: Option<&str>) -> Result<Builder, ClientError> {
        let query = source.map_or_else(String::new, |source| format!("?source={}", encoded(source)));
        self.request_with(method, &file_path(name)?, &query)
    }

    /// A request for the path of these segments; the query is encoded already, with its question mark.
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
        let request = Request::builder()
            .method(method)
            .uri(format!("http://{authority}{path}{query}"));
        Ok(match &self.token {
            Some(token) => request.header(header::AUTHORIZATION, format!("{AUTHORIZATION_SCHEME} {token}")),
            None => request,
        })
    }

    async fn send(&self, request: Builder, body: Body) -> Result<Response, ClientError> {
        let request = request
            .body(body)
            .map_err(|error| ClientError::Invalid(format!("the request to {}: {error}", self.address)))?;
        let response = self.http.send(request).await;
        let response = response.map_err(|source| self.unreachable(source))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let problem = response.json::<Problem>().await.ok();
        if status == StatusCode::MISDIRECTED_REQUEST {
            let leader = problem.and_then(|problem| problem.leader_admin_address);
            return Err(ClientError::NotLeader {
                address: self.address.clone(),
                leader,
            });
        }
        let error = problem.map_or_else(
            || format!("the member at {} answered {status}", self.address),
            |problem| problem.error,
        );
        Err(ClientError::Refused { status, error })
    }

    async fn within<T>(
        &self,
        limit: Duration,
        answer: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        tokio::time::timeout(limit, answer).await.unwrap_or_else(|_| {
            let silence = format!("no answer within {} s", limit.as_secs());
            Err(self.unreachable(silence.into()))
        })
    }

    async fn json<T: DeserializeOwned>(&self, response: Response) -> Result<T, ClientError> {
        response.json().await.map_err(|source| self.unreachable(source))
    }

    fn unreachable(&self, source: Broken) -> ClientError {
        ClientError::Unreachable {
            address: self.address.clone(),
            source,
        }
    }
}

/// Splits a file's name into segments of a URL's path. `.` and `..` are refused, because they have a meaning
/// in URLs. So are control characters: tabs and line breaks vanish from URLs, which would then name another
/// file.
fn file_path(name: &str) -> Result<Vec<&str>, ClientError> {
    if let Some(control) = name.chars().find(|character| character.is_control()) {
        return Err(ClientError::Invalid(format!(
            "`{}` cannot be the name of a file: it holds the control character U+{:04X}",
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

/// What cannot stand in a segment of a path or a value of a query as it is (RFC 3986 §3.3, §3.4).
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

/// A status is computed at once; a member that takes longer hangs or is paused.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Longer than the server's own limit for a membership step, so that the server's error arrives.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(70);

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
    fn only_passing_errors_are_repeated() {
        let refused = |status| ClientError::Refused {
            status,
            error: String::new(),
        };
        assert!(refused(StatusCode::SERVICE_UNAVAILABLE).is_passing());
        assert!(!refused(StatusCode::UNAUTHORIZED).is_passing());
        assert!(
            ClientError::NotLeader {
                address: String::new(),
                leader: None
            }
            .is_passing()
        );
        assert!(refused(StatusCode::NOT_FOUND).is_not_found());
    }
}
