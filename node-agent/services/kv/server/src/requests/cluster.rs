//! This member and its peers: their addresses, and the requests that they send each other.

mod peer_server;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use kv_core::KvState;
use parking_lot::Mutex;
use replication::{Leadership, NodeId, Peer, Replica};
use tokio::time::timeout;

use crate::requests::access::Authenticator;
use crate::requests::peer::{self, PeerRequest, PeerResponse};
use crate::requests::upstream::Upstream;
pub use peer_server::PeerServer;

/// The etcd version that members report. Kubernetes uses it to detect features.
pub const ETCD_VERSION: &str = "3.6.7";
/// The cluster and storage version that etcd reports at that version.
pub const ETCD_COMMON_VERSION: &str = "3.6.0";
/// How long a member may take to report its client endpoint.
const ENDPOINT_TIMEOUT: Duration = Duration::from_millis(500);

/// This member's view of its group.
pub struct Cluster {
    replica: Replica<KvState>,
    authenticator: Authenticator,
    client_port: u16,
    /// Only an edge cache has one.
    upstream: Option<Arc<dyn Upstream>>,
    /// The endpoint that each current member has reported last.
    known: Mutex<BTreeMap<NodeId, ClientEndpoint>>,
}

/// Where a member serves clients.
#[derive(Debug, Clone, Copy)]
pub struct ClientEndpoint {
    /// The member's own port, which it serves whether or not it is the leader.
    pub port: u16,
    /// Whether clients must use TLS.
    pub tls: bool,
}

impl Cluster {
    pub(crate) const fn new(
        replica: Replica<KvState>,
        authenticator: Authenticator,
        client_port: u16,
        upstream: Option<Arc<dyn Upstream>>,
    ) -> Self {
        Self {
            replica,
            authenticator,
            client_port,
            upstream,
            known: Mutex::new(BTreeMap::new()),
        }
    }

    /// This member's replica, for IDs, terms and membership.
    #[must_use]
    pub const fn replica(&self) -> &Replica<KvState> {
        &self.replica
    }

    /// Whether this process is an edge cache and not a member.
    #[must_use]
    pub const fn is_edge_cache(&self) -> bool {
        self.upstream.is_some()
    }

    /// Whether this process is an edge cache that does not reach its group.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.upstream
            .as_ref()
            .is_some_and(|upstream| !upstream.is_connected())
    }

    /// The leader, if this member leads or is in contact with the one that does.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        match *self.replica.office().borrow() {
            Leadership::Leader { .. } => Some(self.replica.id()),
            Leadership::Follower { leader } => leader.filter(|_| self.replica.is_current()),
        }
    }

    /// Whether this member is in its group without a vote.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        let (members, own) = (self.replica.members(), self.replica.id());
        members.iter().any(|member| member.id == own && !member.voter)
    }

    /// This member's client endpoint.
    #[must_use]
    pub fn own_endpoint(&self) -> ClientEndpoint {
        ClientEndpoint {
            port: self.client_port,
            tls: self.authenticator.tls().is_some(),
        }
    }

    /// The client endpoint of a member, even of an unreachable one: health checks must find that one, and fail.
    pub async fn listed_endpoint(&self, member: &Peer) -> ClientEndpoint {
        let (reported, members) = (self.endpoint(member).await, self.replica.members());
        let mut known = self.known.lock();
        known.extend(reported.map(|reported| (member.id, reported)));
        known.retain(|id, _| members.iter().any(|member| member.id == *id));
        known.get(&member.id).copied().unwrap_or_else(|| {
            // Members on different machines use the same ports. On one machine, all their ports differ by the same step.
            let port = |peer: &Peer| peer.address.rsplit(':').next()?.parse::<u16>().ok();
            let own = members.iter().find(|member| member.id == self.replica.id());
            let step = port(member)
                .zip(own.and_then(port))
                .map_or(0, |(other, own)| other.wrapping_sub(own));
            ClientEndpoint {
                port: self.client_port.wrapping_add(step),
                ..self.own_endpoint()
            }
        })
    }

    /// The client endpoint of a member; `None` if that member is unreachable.
    pub async fn endpoint(&self, member: &Peer) -> Option<ClientEndpoint> {
        if member.id == self.replica.id() {
            return Some(self.own_endpoint());
        }
        let response = async {
            let request = peer::encode(&PeerRequest::About);
            let mut parts = self.replica.ask(member.id, request).await.ok()?;
            peer::decode(&parts.next().await?.ok()?).ok()
        };
        match timeout(self.replica.stretch(ENDPOINT_TIMEOUT), response).await {
            Ok(Some(PeerResponse::About { port, tls })) => Some(ClientEndpoint { port, tls }),
            _ => None,
        }
    }
}
