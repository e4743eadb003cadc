//! Fetches the other members' statuses and the end of the log for the status page. It does so on demand, at most once a
//! second regardless of the number of viewers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_client::AdminClient;
use futures::future::join_all;
use operator_api::MemberStatus;
use operator_api::admin::GroupMember;
use replication::{NodeId, RecentEntry};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::Member;

/// Log entries that are shown.
pub(super) const ENTRIES_SHOWN: u64 = 20;
/// How long fetched statuses are cached.
const CACHED_FOR: Duration = Duration::from_secs(1);
/// Timeout for another member's status. It is short so that a hanging member does not delay the page.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// The result of requesting another member's status.
#[derive(Debug, Clone)]
pub(super) enum PeerStatus {
    /// The member responded.
    Status(Box<MemberStatus>),
    /// The member has not responded since this time. It may have been down before the page first polled it.
    Unreachable(Instant),
}

/// The cached result of the last fetch.
pub(super) struct Fetched {
    at: Instant,
    /// The other members' statuses by node id.
    pub(super) responses: BTreeMap<NodeId, PeerStatus>,
    /// The latest log entries, newest first, or why they cannot be read.
    pub(super) log: Result<Vec<RecentEntry>, String>,
}

/// A cache of the other members' statuses, shared by all viewers of the page.
#[derive(Default)]
pub(super) struct PeerStatusCache(Mutex<Option<(AdminClient, Arc<Fetched>)>>);

impl PeerStatusCache {
    /// Returns the statuses of the other `members`, and the end of this member's log.
    pub(super) async fn look(
        &self,
        shown: &dyn Member,
        own: &MemberStatus,
        members: &[GroupMember],
    ) -> Arc<Fetched> {
        let mut last = self.0.lock().await;
        let (client, before) = match &*last {
            Some((_, looked)) if looked.at.elapsed() < CACHED_FOR => return looked.clone(),
            Some((client, looked)) => (client.clone(), Some(looked.clone())),
            None => (AdminClient::new("", None), None),
        };
        let others = members
            .iter()
            .filter(|member| Some(member.node_id) != own.node_id);
        let responses = others.map(|member| {
            let client = client.at(&member.admin_address);
            async move {
                let status = timeout(shown.stretch(STATUS_TIMEOUT), client.status()).await;
                let status = status.ok().and_then(Result::ok);
                // Another process may have taken the port of a member that is down.
                (
                    member.node_id,
                    status.filter(|status| {
                        status.node_id == Some(member.node_id) && status.service == own.service
                    }),
                )
            }
        });
        let (responses, log) = tokio::join!(join_all(responses), shown.recent(ENTRIES_SHOWN));
        let responses = responses.into_iter().map(|(id, status)| {
            let response = match (
                status,
                before.as_ref().and_then(|before| before.responses.get(&id)),
            ) {
                (Some(status), _) => PeerStatus::Status(Box::new(status)),
                (None, Some(PeerStatus::Unreachable(since))) => PeerStatus::Unreachable(*since),
                (None, _) => PeerStatus::Unreachable(Instant::now()),
            };
            (id, response)
        });
        let looked = Arc::new(Fetched {
            at: Instant::now(),
            responses: responses.collect(),
            log: log.map_err(|error| error.to_string()),
        });
        *last = Some((client, looked.clone()));
        looked
    }
}
