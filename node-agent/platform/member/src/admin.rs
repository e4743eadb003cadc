//! The admin port: health, readiness, metrics, status, and the membership API for administrators and the
//! operator.
//!
//! [`admin_client::endpoints`] declares each route and who may use it. This module has the handlers that all services
//! share, and a service adds its own to [`Handlers`]. A request that only the leader can serve gets status 421
//! with the leader's admin address.

mod access;
mod archived;
mod backup;
pub mod body;
mod changes;
mod config;
mod keys;
mod login;
mod membership;
mod page;
mod recovery;
mod relay;
mod routes;
pub mod server;
mod tls;
mod tokens;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::config::LiveConfig;
use crate::health::Lacks;
use crate::health::Monitor;
use crate::health::discovery::Discovery;
use crate::telemetry::Metrics;
use admin_client::endpoints;
use axum::Router;
use axum::body::Body;
pub use axum::http::StatusCode;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use futures::future::BoxFuture;
use operator_api::admin::{
    Away, GroupMember, ListedCache, MemberDetail, MemberStatus, Neighbours, Problem, Role, Succession,
};
use operator_api::{AUTHORIZATION_SCHEME, ServiceKind};
use replication::edge::EdgeCacheReport;
use replication::{
    Health, Identity, LogEnd, MembershipError, Node, NodeId, NodeStatus, RecentEntry, TakenBackup,
};
use serde_json::Value;
use tokio::sync::watch;
use uuid::Uuid;

use crate::page::Page;
use access::Reader;
pub use access::{out_of_scope, wrong_token};
pub use archived::Archived;
pub use page::PageParts;
pub use routes::{Call, Handlers};
pub use tls::token_tls;

/// The operations of the member's Raft node that the admin port uses. It is a trait so that tests need no Raft.
pub trait Control: Send + Sync + 'static {
    /// The member's view of itself and its group.
    fn status(&self) -> NodeStatus;
    /// What the service reports about its own health.
    fn health(&self) -> Health;
    /// The edge caches that contacted this member in the last hour, each with the time since its last request.
    fn edge_caches(&self) -> Vec<(EdgeCacheReport, Duration)>;
    /// Bootstraps a new group with this member as its only voter.
    fn initialize(&self, group_id: Uuid) -> Step<'_, Identity>;
    /// Adds a member as a learner, which does not vote.
    fn add_learner(&self, name: String, peer_address: String, admin_address: String) -> Step<'_, Identity>;
    /// Adopts the identity that the leader assigned to this member.
    fn join(&self, identity: Identity) -> Step<'_, ()>;
    /// Makes a learner a voter.
    fn promote(&self, id: NodeId) -> Step<'_, ()>;
    /// Removes a member for good.
    fn remove(&self, id: NodeId) -> Step<'_, ()>;
    /// Transfers leadership. Without `to`, the node chooses the next leader.
    fn transfer(&self, to: Option<NodeId>) -> Step<'_, ()>;
    /// Commits an entry that changes nothing.
    fn probe(&self) -> Step<'_, ()>;
    /// Takes a backup that includes the log at least up to the index `at_least`.
    fn backup(&self, service: ServiceKind, at_least: u64) -> Step<'_, TakenBackup>;
    /// The last entry of the member's log.
    fn log_end(&self) -> LogEnd;
    /// Starts disaster recovery: stops this member of `group_id`, so that it restarts as a new group that keeps its
    /// data.
    fn recover(&self, group_id: Uuid) -> Result<(), MembershipError>;
    /// Descriptions of the latest log entries, newest first.
    fn recent(&self, entries_max: u64) -> BoxFuture<'_, std::io::Result<Vec<RecentEntry>>>;
    /// See [`Node::stretch`].
    fn stretch(&self, timeout: Duration) -> Duration {
        timeout
    }
}

/// A membership change in progress.
pub(crate) type Step<'a, T> = BoxFuture<'a, Result<T, MembershipError>>;

impl Control for Node {
    fn status(&self) -> NodeStatus {
        Self::status(self)
    }
    fn health(&self) -> Health {
        Self::health(self)
    }
    fn edge_caches(&self) -> Vec<(EdgeCacheReport, Duration)> {
        Self::edge_caches(self)
    }
    fn initialize(&self, group_id: Uuid) -> Step<'_, Identity> {
        Box::pin(Self::initialize(self, group_id))
    }
    fn add_learner(&self, name: String, peer_address: String, admin_address: String) -> Step<'_, Identity> {
        Box::pin(Self::add_learner(self, name, peer_address, admin_address))
    }
    fn join(&self, identity: Identity) -> Step<'_, ()> {
        Box::pin(Self::join(self, identity))
    }
    fn promote(&self, id: NodeId) -> Step<'_, ()> {
        Box::pin(Self::promote(self, id))
    }
    fn remove(&self, id: NodeId) -> Step<'_, ()> {
        Box::pin(Self::remove(self, id))
    }
    fn transfer(&self, to: Option<NodeId>) -> Step<'_, ()> {
        Box::pin(Self::transfer(self, to))
    }
    fn probe(&self) -> Step<'_, ()> {
        Box::pin(Self::probe(self))
    }
    fn backup(&self, service: ServiceKind, at_least: u64) -> Step<'_, TakenBackup> {
        Box::pin(Self::backup(self, service.name(), at_least))
    }
    fn log_end(&self) -> LogEnd {
        Self::log_end(self)
    }
    fn recover(&self, group_id: Uuid) -> Result<(), MembershipError> {
        Self::recover(self, group_id)
    }
    fn recent(&self, entries_max: u64) -> BoxFuture<'_, std::io::Result<Vec<RecentEntry>>> {
        Box::pin(Self::recent(self, entries_max))
    }

    fn stretch(&self, timeout: Duration) -> Duration {
        Self::stretch(self, timeout)
    }
}

/// Lifecycle phase of the member's process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    /// The member runs.
    Running,
    /// The member is shutting down gracefully.
    Stopping,
    /// The member has failed, for this reason.
    Failed(String),
}

/// Returns the service's part of the status: an object or a list of objects, empty when nothing runs.
pub type Detail = Arc<dyn Fn() -> Value + Send + Sync>;

/// Returns the paths of the files whose content is not on this member's disk, sorted.
pub type MissingFiles = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// Everything that the admin port shows or changes.
pub struct Admin {
    /// The service that the member runs.
    pub service: ServiceKind,
    /// The member's name.
    pub name: String,
    /// The commit that the binary was built from.
    pub commit: &'static str,
    /// The text of `--version`.
    pub version: &'static str,
    /// Where clients reach the leader, unless the configuration names an address.
    pub client_address: String,
    /// Where others reach this admin port.
    pub admin_address: String,
    /// Whether this member is a witness, which never serves clients.
    pub is_witness: bool,
    /// Whether it runs under `quorate-agent local`, whose status page needs no login.
    pub is_local: bool,
    /// Its Raft node.
    pub control: Arc<dyn Control>,
    /// See [`Started::detail`](crate::service::Started::detail).
    pub detail: Detail,
    /// See [`Started::content`](crate::service::Started::content).
    pub content: Detail,
    /// Why the service is not ready.
    pub lacks: Lacks,
    /// `None` when the service has no files.
    pub missing_files: Option<MissingFiles>,
    /// The service's plots and events on the status page.
    pub section: &'static crate::page::Section,
    /// What else the service adds to that page.
    pub page_parts: Option<PageParts>,
    /// The handlers of the service's own routes.
    pub handlers: Handlers,
    /// The archived backup from which this member restores its group at bootstrap, if any.
    pub archived: Option<Arc<Archived>>,
    /// The file that receives an uploaded backup before the group is bootstrapped. `None` if the member accepts no
    /// upload.
    pub sent_backup: Option<PathBuf>,
    /// What gossip knows.
    pub discovery: Discovery,
    /// `None` in tests that have no Raft node.
    pub config: Option<LiveConfig>,
    /// `None` on an edge cache.
    pub monitor: Option<Monitor>,
    /// What `/metrics` shows.
    pub metrics: Arc<Metrics>,
    /// Returns the valid admin tokens: several during a rotation. Without any, all changes are refused.
    pub tokens: Box<dyn Fn() -> Vec<String> + Send + Sync>,
    /// Decides the probes' responses.
    pub phase: watch::Receiver<Phase>,
}

/// Builds the routes of the admin port. It starts the status page's sampling task, so it needs a Tokio runtime.
pub fn router(mut admin: Admin) -> Router {
    let mut handlers = std::mem::take(&mut admin.handlers);
    let admin = Arc::new(admin);
    let page = Arc::new(Page::new(admin.section, admin.version, admin.clone()));
    handlers.add_raw(endpoints::PAGE, move |call, _| root(call, page.clone()));
    handlers.add_raw(endpoints::HEALTHZ, healthz);
    handlers.add_raw(endpoints::READYZ, readyz);
    handlers.add_raw(endpoints::METRICS, metrics);
    handlers.add(endpoints::STATUS, status);
    handlers.add(endpoints::PROBE, probe);
    handlers.add_raw(endpoints::RELAY, relay::relay);
    login::register(&mut handlers);
    membership::register(&mut handlers);
    backup::register(&mut handlers);
    recovery::register(&mut handlers);
    config::register(&mut handlers);
    keys::register(&mut handlers);
    tokens::register(&mut handlers);
    handlers.into_router(admin)
}

async fn root(call: Call, page: Arc<Page>) -> Outcome<Response> {
    Ok(if wants_json(&call.parts.headers) {
        axum::Json(call.admin.status_for(call.reader)).into_response()
    } else {
        page::response(&page, &call.admin, call.reader).await
    })
}

/// Whether the `Accept` header names JSON before HTML. Browsers name HTML first. curl names neither, and gets
/// HTML.
fn wants_json(headers: &HeaderMap) -> bool {
    let accept = headers
        .get(header::ACCEPT)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    let place = |kind: &str| accept.find(kind).unwrap_or(usize::MAX);
    place("application/json") < place("text/html")
}

/// The liveness probe. It depends on neither the role nor other members, because a restart would fix neither.
async fn healthz(Call { admin, .. }: Call, _: Body) -> Outcome<Response> {
    Ok(match &*admin.phase.borrow() {
        Phase::Running | Phase::Stopping => "ok\n".into_response(),
        Phase::Failed(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    })
}

/// The readiness probe. A key-value member stays ready without a quorum, because it can still serve requests that need
/// none. If it reported not ready, Kubernetes would remove it from the Service that selects all members.
async fn readyz(Call { admin, .. }: Call, _: Body) -> Outcome<Response> {
    let seen = admin.look();
    let answers_alone = admin.service.answers_alone() && seen.status.cut_off;
    Ok(match seen.not_ready {
        None => "ok\n".into_response(),
        Some(_) if answers_alone && admin.hindrance().is_none() => {
            "cut off: serves only requests that need no quorum\n".into_response()
        }
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    })
}

async fn probe(Call { admin, .. }: Call, (): ()) -> Outcome<()> {
    let limit = admin.control.stretch(PROBE_TIMEOUT);
    let stalled = |_| {
        ErrorResponse::new(
            StatusCode::CONFLICT,
            format!("the group has not stored a write within {} s", limit.as_secs()),
        )
    };
    Ok(tokio::time::timeout(limit, admin.control.probe())
        .await
        .map_err(stalled)??)
}

/// Long enough for the verdict to name a stalled disk.
const PROBE_TIMEOUT: Duration = Duration::from_secs(7);

async fn metrics(Call { admin, .. }: Call, _: Body) -> Outcome<Response> {
    let seen = admin.look();
    match admin.metrics.render(&seen.status, seen.not_ready.is_none()) {
        Ok(text) => Ok(([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response()),
        Err(error) => Err(ErrorResponse::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("metrics unreadable: {error}"),
        )),
    }
}

async fn status(call: Call, (): ()) -> Outcome<MemberStatus> {
    Ok(call.admin.status_for(call.reader))
}

/// The node's status, combined with the health that the service reports.
struct CombinedStatus {
    /// The node's status. `serving` is false while the service cannot serve, and `alarm` includes the service's alarms.
    status: NodeStatus,
    /// Whether the node leads with a quorum, regardless of the service's health.
    leading: bool,
    /// Why the member is not ready; `None` when it is.
    not_ready: Option<String>,
}

impl Admin {
    fn look(&self) -> CombinedStatus {
        let (mut status, health) = (self.control.status(), self.control.health());
        let leading = status.serving;
        let not_ready = self.not_ready(&status);
        status.serving &= health.can_serve_as_leader() && !self.is_witness;
        status.alarm = match (status.alarm, health.alarm()) {
            (Some(node), Some(service)) => Some(format!("{node}; {service}")),
            (node, service) => node.or(service),
        };
        CombinedStatus {
            status,
            leading,
            not_ready,
        }
    }

    /// Returns why this process cannot serve clients, regardless of its group's state; `None` if nothing prevents it.
    fn hindrance(&self) -> Option<String> {
        match &*self.phase.borrow() {
            Phase::Running => {}
            Phase::Stopping => return Some("stopping".to_owned()),
            Phase::Failed(reason) => return Some(reason.clone()),
        }
        let health = self.control.health();
        let down = health.is_down().then(|| health.alarm()).flatten();
        down.or_else(|| (self.lacks)())
    }

    fn not_ready(&self, status: &NodeStatus) -> Option<String> {
        if status.ready || !matches!(*self.phase.borrow(), Phase::Running) {
            return self.hindrance();
        }
        let mut reason = if status.node_id.is_none() {
            "has not joined a group yet".to_owned()
        } else if status.leader.is_none() {
            "knows no leader".to_owned()
        } else {
            format!(
                "catching up: applied {} of {} entries",
                status.applied_index, status.commit_index
            )
        };
        if let Some(alarm) = &status.alarm {
            reason.push_str(": ");
            reason.push_str(alarm);
        }
        Some(reason)
    }

    /// The body of `GET /v1/status`.
    fn status_for(&self, reader: Reader) -> MemberStatus {
        let mut status = self.status();
        if let (Some(detail), Reader::Authorized) = (&mut status.detail, reader) {
            match (&mut detail.service_detail, (self.content)()) {
                (Value::Object(fields), Value::Object(content)) => fields.extend(content),
                (detail, content) => *detail = content,
            }
        }
        status
    }

    fn status(&self) -> MemberStatus {
        let CombinedStatus {
            status,
            leading,
            not_ready,
        } = self.look();
        let succession = status.succession.map(|succession| Succession {
            former: succession
                .former
                .and_then(|id| status.members.iter().find(|member| member.id == id))
                .map(|member| member.name.clone()),
            handed_over: succession.handed_over,
            pause_ms: milliseconds(succession.pause),
        });
        let configured = self
            .config
            .as_ref()
            .and_then(|live| live.effective().config.client_address.clone());
        MemberStatus {
            service: self.service,
            name: self.name.clone(),
            node_id: status.node_id,
            pid: Some(std::process::id()),
            role: role(status.role),
            term: status.term,
            commit_index: status.commit_index,
            applied_index: status.applied_index,
            client_address: configured.unwrap_or_else(|| self.client_address.clone()),
            admin_address: self.admin_address.clone(),
            detail: Some(MemberDetail {
                version: env!("CARGO_PKG_VERSION").to_owned(),
                commit: Some(self.commit.to_owned()),
                group_id: status.group_id.map(|id| id.to_string()),
                leader_id: status.leader.or_else(|| self.discovery.leader()),
                serving: status.serving,
                leading: Some(leading),
                witness: self.is_witness,
                ready: not_ready.is_none(),
                first_log_index: status.first_log_index,
                last_log_index: status.last_log_index,
                snapshot_index: status.snapshot_index,
                members: members(status.members),
                alarm: status.alarm,
                peer_certificates: status.peer_certificates,
                succession,
                process: Some(self.metrics.process()),
                neighbours: Some(Neighbours {
                    caches: caches(self.control.edge_caches()),
                    ..self.discovery.shown(&self.name)
                }),
                verdict: self.monitor.as_ref().map(Monitor::verdict),
                config: self.config.as_ref().map(LiveConfig::status),
                service_detail: (self.detail)(),
            }),
        }
    }

    fn response_of(&self, error: ErrorResponse) -> Response {
        let (status, problem) = match error {
            ErrorResponse::Problem(status, problem) => (status, problem),
            ErrorResponse::NotLeader(leader) => {
                let leader = leader.or_else(|| self.discovery.leader());
                let members = self.control.status().members;
                let leader = members.into_iter().find(|member| Some(member.id) == leader);
                return self.response_of(ErrorResponse::misdirected(
                    leader.map(|member| member.admin_address),
                ));
            }
        };
        let mut response = (status, axum::Json(problem)).into_response();
        if status == StatusCode::UNAUTHORIZED {
            // RFC 9110 §11.6.1: a 401 response names the accepted authentication scheme.
            response.headers_mut().insert(
                header::WWW_AUTHENTICATE,
                HeaderValue::from_static(AUTHORIZATION_SCHEME),
            );
        }
        response
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn caches(edge_caches: Vec<(EdgeCacheReport, Duration)>) -> Vec<ListedCache> {
    let listed = edge_caches.into_iter().map(|(report, silent_for)| ListedCache {
        name: report.name,
        admin_address: report.admin_address,
        client_address: report.client_address,
        lacks_bytes: report.lacks,
        silent_ms: milliseconds(silent_for),
    });
    listed.collect()
}

fn members(members: Vec<replication::MemberInfo>) -> Vec<GroupMember> {
    let mut members: Vec<GroupMember> = members
        .into_iter()
        .map(|member| GroupMember {
            node_id: member.id,
            name: member.name,
            peer_address: member.peer_address,
            admin_address: member.admin_address,
            voter: member.voter,
            matched_index: member.matched_index,
            away: member.away.and_then(away),
        })
        .collect();
    members.sort_by_key(|member| member.node_id);
    members
}

/// Converts a peer's outage for the status. Returns `None` during the first second, so that a quick restart is not
/// reported as unreachable.
fn away(away: replication::PeerOutage) -> Option<Away> {
    let seconds = away.lasts.as_secs();
    (seconds > 0).then_some(Away {
        seconds,
        reason: away.why,
    })
}

fn role(role: replication::Role) -> Role {
    match role {
        replication::Role::Leader => Role::Leader,
        replication::Role::Follower => Role::Follower,
        replication::Role::Learner => Role::Learner,
        replication::Role::Candidate => Role::Candidate,
        replication::Role::Cache => Role::Cache,
    }
}

/// The result of a route's handler.
pub type Outcome<T> = Result<T, ErrorResponse>;

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub enum ErrorResponse {
    /// Only the leader can serve the request. The response has status 421, with the admin address of this node, or else
    /// of the leader that gossip knows.
    #[error("not the leader")]
    NotLeader(Option<NodeId>),
    /// The response has this status and body.
    #[error("{}", .1.error)]
    Problem(StatusCode, Problem),
}

impl ErrorResponse {
    /// A response with this status, and a sentence that says what went wrong.
    pub fn new(status: StatusCode, error: impl Into<String>) -> Self {
        let problem = Problem {
            error: error.into(),
            leader_admin_address: None,
        };
        Self::Problem(status, problem)
    }

    /// Builds a 421 response (RFC 9110 §15.5.20), which tells the client to send the request to the leader. It includes
    /// the leader's admin address if that is known.
    fn misdirected(leader_admin_address: Option<String>) -> Self {
        let error = match &leader_admin_address {
            Some(address) => format!("this member does not lead its group; send the request to {address}"),
            None => "this member does not lead its group and knows no leader; try again soon".to_owned(),
        };
        let problem = Problem {
            error,
            leader_admin_address,
        };
        Self::Problem(StatusCode::MISDIRECTED_REQUEST, problem)
    }
}

#[cfg(any(test, feature = "testing"))]
pub mod fake;
#[cfg(test)]
mod tests;
