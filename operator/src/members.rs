//! Requests to the members' admin ports: statuses and membership steps. Does I/O.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use admin_client::{AdminClient, ClientError, Tcp, Timeouts, Transport, TransportError};
use axum::http::StatusCode;
use futures::StreamExt;
use operator_api::MemberStatus;
use operator_api::admin::config::{ApplyConfig, ConfigApplied};
use operator_api::membership::{Offer, Step};
use tokio::time::{Instant, timeout_at};

/// Sends requests to the members of all groups.
#[derive(Clone)]
pub(crate) struct Members {
    transport: Arc<dyn Transport>,
}

/// The current address of a member's admin port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AdminEndpoint {
    /// The member's name, which is its pod's name.
    pub name: String,
    /// The pod's `ip:port`. The DNS name is not used, because a new pod's name takes seconds to resolve, and DNS may be
    /// down.
    pub address: String,
}

/// Why a membership step failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    /// The member was unreachable or the connection broke, so the outcome is unknown.
    #[error("no response from {member}")]
    Unreachable {
        member: String,
        #[source]
        source: TransportError,
    },
    #[error("{member} is not the leader")]
    NotLeader { member: String },
    #[error("{member} refused: {reason}")]
    Refused { member: String, reason: String },
    /// The member is still working on the request, which should be retried.
    #[error("{member} is busy: {reason}")]
    Busy { member: String, reason: String },
    #[error("the member {member} has no running pod")]
    NoPod { member: String },
}

impl StepError {
    pub(crate) fn new(member: &str, error: ClientError) -> Self {
        let member = member.to_owned();
        match error {
            ClientError::Unreachable { source, .. } => Self::Unreachable { member, source },
            ClientError::NotLeader { .. } => Self::NotLeader { member },
            ClientError::Refused {
                status: StatusCode::SERVICE_UNAVAILABLE,
                error: reason,
            } => Self::Busy { member, reason },
            ClientError::Refused { error: reason, .. } | ClientError::Invalid(reason) => {
                Self::Refused { member, reason }
            }
        }
    }
}

impl Members {
    pub(crate) fn new() -> Self {
        // No connection pool: each member gets only one request every ten seconds, and with a thousand groups the idle
        // connections would dominate memory use.
        Self {
            transport: Arc::new(Tcp::unpooled(CONNECT_TIMEOUT)),
        }
    }

    /// Requests all statuses concurrently. A member maps to `None` if it is unreachable or responds under another name.
    /// Members that the others report as unreachable get a much shorter timeout.
    pub(crate) async fn statuses(
        &self,
        endpoints: Vec<AdminEndpoint>,
    ) -> Vec<(String, Option<MemberStatus>)> {
        let mut pending: BTreeSet<String> = endpoints.iter().map(|endpoint| endpoint.name.clone()).collect();
        let mut responses = futures::stream::iter(endpoints)
            .map(|endpoint| async move {
                let status = self.client(&endpoint, None).status().await.ok();
                let status = status.filter(|status| status.name == endpoint.name);
                (endpoint.name, status)
            })
            .buffer_unordered(CONCURRENT_REQUESTS_MAX);
        let (mut all, mut suspected) = (Vec::new(), BTreeSet::new());
        let mut deadline = Instant::now() + TIMEOUTS.status * 2;
        while let Ok(Some((name, status))) = timeout_at(deadline, responses.next()).await {
            pending.remove(&name);
            suspected.extend(status.iter().flat_map(suspected_by));
            all.push((name, status));
            if pending.is_subset(&suspected) {
                deadline = deadline.min(Instant::now() + SUSPECTED_TIMEOUT);
            }
        }
        all.extend(pending.into_iter().map(|name| (name, None)));
        all
    }

    /// Sends the request of a membership step, if it has one; see [`AdminClient::execute`].
    pub(crate) async fn execute(
        &self,
        step: &Step,
        endpoints: &[AdminEndpoint],
        group_id: &str,
        token: &str,
    ) -> Result<Option<Offer>, StepError> {
        let Some(member) = step.recipient() else {
            return Ok(None);
        };
        let endpoint = endpoints.iter().find(|endpoint| endpoint.name == member);
        let endpoint = endpoint.ok_or_else(|| StepError::NoPod {
            member: member.to_owned(),
        })?;
        let client = self.client(endpoint, Some(token.to_owned()));
        let offer = client.execute(step, group_id).await;
        offer.map_err(|error| StepError::new(member, error))
    }

    /// Sends a configuration to the leader.
    pub(crate) async fn apply_config(
        &self,
        leader: &AdminEndpoint,
        request: &ApplyConfig,
        token: &str,
    ) -> Result<ConfigApplied, StepError> {
        let applied = self
            .client(leader, Some(token.to_owned()))
            .apply_config(request)
            .await;
        applied.map_err(|error| StepError::new(&leader.name, error))
    }

    /// A client of one member's admin port.
    pub(crate) fn client(&self, endpoint: &AdminEndpoint, token: Option<String>) -> AdminClient {
        AdminClient::with_transport(Arc::clone(&self.transport), TIMEOUTS, &endpoint.address, token)
    }
}

/// Names of the members that this member's failure detector considers unreachable.
fn suspected_by(status: &MemberStatus) -> impl Iterator<Item = String> {
    let detail = status.detail.iter();
    let neighbours = detail.flat_map(|detail| &detail.neighbours);
    let suspected = neighbours.flat_map(|seen| seen.members.iter().filter(|member| member.is_silent()));
    suspected.map(|member| member.name.clone())
}

/// Maximum concurrent status requests per group; more than a group has members.
const CONCURRENT_REQUESTS_MAX: usize = 16;

/// Timeout for connecting to a member. It can be short, because members are on the same network as the operator.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Short timeouts, because the reconcile waits for these requests.
const TIMEOUTS: Timeouts = Timeouts {
    // A healthy member returns its status immediately, so a slow response means that the member is stalled or
    // partitioned.
    status: Duration::from_secs(1),
    // A promotion waits for the member to catch up. A step that times out is retried.
    membership: Duration::from_secs(10),
    idle: Duration::from_secs(10),
};

/// How long to keep waiting for the status of members that the others consider unreachable.
const SUSPECTED_TIMEOUT: Duration = Duration::from_millis(150);
