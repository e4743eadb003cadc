//! Serves the peer requests that have a single response. The module `cache` serves the streamed ones.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_core::{Blob, Change, Command, KvState, OfflineWrite, Outcome, Owner, Request};
use replication::AskError;

use crate::requests::access::Authenticator;
use crate::requests::bus::local::LocalBus;
use crate::requests::consensus::leader::{LeaderClient, NoOutcome};
use crate::requests::peer::{self, NotOrdered, PeerRequest, PeerResponse};
use crate::requests::users::Users;
use crate::requests::{RequestLimits, outbox};

/// How long a member waits for the index of [`PeerRequest::AwaitApplied`].
const APPLY_WAIT_MAX: Duration = Duration::from_secs(1);

/// Serves read-index requests, lease renewals, forwarded proposals, bus messages, and the merges and logins of edge caches.
#[derive(Clone)]
pub struct PeerServer {
    leader: Arc<LeaderClient>,
    bus: Arc<LocalBus>,
    authenticator: Authenticator,
    users: Users,
    limits: RequestLimits,
}

impl PeerServer {
    pub(crate) const fn new(
        leader: Arc<LeaderClient>,
        bus: Arc<LocalBus>,
        authenticator: Authenticator,
        users: Users,
        limits: RequestLimits,
    ) -> Self {
        Self {
            leader,
            bus,
            authenticator,
            users,
            limits,
        }
    }

    /// The connections to the other members, on which the service registers its handlers.
    #[must_use]
    pub fn connections(&self) -> &net::front::Peers<KvState> {
        &self.leader.peers
    }

    /// Serves an encoded request, and returns the encoded response.
    ///
    /// # Errors
    /// When the request cannot be decoded, has a streamed response, or finds no memory.
    pub async fn serve(&self, request: &[u8]) -> Result<Bytes, AskError> {
        let request =
            peer::decode(request).map_err(|error| AskError(format!("cannot decode the request: {error}")))?;
        let reply = match request {
            PeerRequest::ReadIndex => index_reply(self.leader.index_here(Duration::ZERO).await),
            PeerRequest::Confirm => index_reply(
                self.leader
                    .confirm_here()
                    .await
                    .map(|()| self.leader.replica.committed()),
            ),
            PeerRequest::Bus(request) => {
                let delivered = self.bus.answer(request).await;
                PeerResponse::Delivered(delivered.map_err(|busy| AskError(busy.to_string()))?)
            }
            PeerRequest::Order { confirmed, command } => {
                let is_led = match confirmed {
                    true => self.leader.confirm_here().await.map_err(NoOutcome::NotOrdered),
                    false => Ok(()),
                };
                order_reply(match is_led {
                    Ok(()) => self.leader.order_here(command).await,
                    Err(reason) => Err(reason),
                })
                .await
            }
            PeerRequest::Merge { member, remembered } => {
                order_reply(self.merge(member, remembered).await).await
            }
            PeerRequest::Leases(queries) => {
                let statuses = self.leader.query_leases_here(queries).await;
                statuses.map_or_else(PeerResponse::NotOrdered, PeerResponse::Leases)
            }
            PeerRequest::LeaseTimers(term) => PeerResponse::LeaseTimers(self.leader.hand_timers_over(term)),
            PeerRequest::AwaitApplied(index) => {
                let replica = &self.leader.replica;
                tokio::time::timeout(replica.stretch(APPLY_WAIT_MAX), replica.applied_to(index))
                    .await
                    .ok();
                PeerResponse::Index(*replica.applied().borrow())
            }
            PeerRequest::Login(login) => {
                PeerResponse::Login(Box::pin(self.users.login_for_cache(login)).await)
            }
            PeerRequest::Follow(_)
            | PeerRequest::Perform(_)
            | PeerRequest::About
            | PeerRequest::Tokens { .. } => {
                return Err(AskError("this request has a streamed response".to_owned()));
            }
        };
        Ok(peer::encode(&reply))
    }

    async fn merge(
        &self,
        sender: replication::NodeId,
        mut writes: Vec<(Owner, OfflineWrite)>,
    ) -> Result<Vec<Outcome>, NoOutcome> {
        self.leader.await_rights().await.map_err(NoOutcome::NotOrdered)?;
        if !self.has_room_for(&writes) {
            return Err(NoOutcome::NotOrdered(NotOrdered::StorageFull));
        }
        self.authenticator.drop_forbidden(sender, &mut writes);
        let merge = Request {
            session: 0,
            seq: 0,
            floor: 0,
            change: Change::merge(sender, writes),
        };
        self.leader.order(Command::Batch(vec![merge]), false).await
    }

    /// An edge cache has acknowledged its writes without knowing the quota, so the store may exceed that by one full outbox.
    /// Further writes wait in the outbox, which then refuses the cache's clients.
    fn has_room_for(&self, writes: &[(Owner, OfflineWrite)]) -> bool {
        let usage = self
            .leader
            .replica
            .local(|state| self.limits.quota().usage(state));
        usage.used <= usage.limit.saturating_add(outbox::queue::BYTES_MAX as u64)
            || writes.iter().all(|(_, write)| write.value.is_none())
    }
}

async fn order_reply(ordered: Result<Vec<Outcome>, NoOutcome>) -> PeerResponse {
    match ordered {
        Ok(mut outcomes) => {
            Blob::load_all(Vec::from_iter(outcomes.iter_mut().flat_map(Outcome::values_mut))).await;
            PeerResponse::Ordered(outcomes)
        }
        Err(NoOutcome::NotOrdered(why)) => PeerResponse::NotOrdered(why),
        Err(_) => PeerResponse::InDoubt,
    }
}

fn index_reply(index: Result<u64, NotOrdered>) -> PeerResponse {
    match index {
        Ok(index) => PeerResponse::Index(index),
        Err(why) => PeerResponse::NotOrdered(why),
    }
}
