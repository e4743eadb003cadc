//! The event bus: delivers a message to all subscribers of an address, or to one of them by round robin. Messages
//! bypass the replicated log, so a message without a subscriber is lost.

pub(crate) mod local;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use hyper::StatusCode;
use kv_api::{ApiResponse, Refusal, Token};
use kv_core::{KvState, Value};
use replication::{NodeId, Replica, Shutdown};
use tokio::time::sleep;

use crate::requests::budget::{Budget, BudgetExhausted};
use crate::requests::consensus::leader::LeaderClient;
use crate::requests::deadline::{Deadline, now, reached};
use crate::requests::events::{EventStream, StreamEvent};
use crate::requests::peer::{BusRequest, PeerRequest, PeerResponse};
use crate::requests::rows::timeout;
pub use local::BusMessage;
use local::{LocalBus, PendingReply, Subscription};

/// How long a stream may be idle before it sends a heartbeat.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// Timeout for another member to confirm a delivery.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a message from another member waits for memory before its delivery fails. This is well below
/// [`PEER_TIMEOUT`], so the sender learns of the failure in time.
const MEMORY_WAIT: Duration = Duration::from_millis(500);
/// Delay before a sender searches for subscribers again.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The result of delivering a message to one subscriber.
enum Delivery {
    Delivered,
    /// The subscriber's member did not respond, and may have delivered the message.
    InDoubt,
    /// The subscriber is gone or did not accept the message.
    Rejected,
}

/// Delivers messages to subscribers on all members.
pub struct Bus {
    replica: Replica<KvState>,
    leader: Arc<LeaderClient>,
    local: Arc<LocalBus>,
}

impl Bus {
    pub(crate) fn new(leader: Arc<LeaderClient>, responses: Budget) -> Self {
        Self {
            replica: leader.replica.clone(),
            leader,
            local: Arc::new(LocalBus::new(responses)),
        }
    }

    pub(crate) fn local(&self) -> Arc<LocalBus> {
        self.local.clone()
    }

    /// Subscribes to an address. The subscriber receives the messages that are sent after this call.
    pub fn subscribe(&self, address: Arc<str>, until: Shutdown) -> EventStream {
        let subscription = self.local.subscribe(address);
        let next = stream::unfold(Some((subscription, until)), |state| async move {
            let (subscription, until) = state?;
            let next = tokio::select! {
                message = subscription.messages.next() => match message {
                    Some(message) => StreamEvent::Message(message),
                    // The subscriber was disconnected: its queue was full, or it held memory that other requests
                    // needed.
                    None => return Some((StreamEvent::Overrun, None)),
                },
                () = sleep(HEARTBEAT) => StreamEvent::Beat,
                () = until.requested() => return None,
            };
            Some((next, Some::<(Subscription, Shutdown)>((subscription, until))))
        });
        stream::once(async { StreamEvent::Subscribed })
            .chain(next)
            .boxed()
    }

    /// Delivers a message to all subscribers of an address, on all members.
    pub async fn publish(
        &self,
        address: Arc<str>,
        message: Value,
        deadline: Deadline,
    ) -> Result<ApiResponse, BudgetExhausted> {
        let local = &self.local;
        let delivered_here = local.publish(
            &address,
            &local
                .message(&address, (message.clone(), None), deadline.at)
                .await?,
        );
        let peers = self.replica.peers();
        let answers = join_all(peers.iter().map(|peer| {
            let request = BusRequest::Publish {
                address: address.clone(),
                message: message.clone(),
            };
            self.request_peer(peer.id, request)
        }))
        .await;
        let unreached = peers.iter().zip(&answers).filter(|(_, answer)| answer.is_none());
        let unreached: Vec<String> = unreached.map(|(peer, _)| peer.name.clone()).collect();
        Ok(ApiResponse {
            valid: unreached.is_empty(),
            delivered: Some(delivered_here + answers.into_iter().flatten().sum::<u64>()),
            unreached: (!unreached.is_empty()).then_some(unreached),
            ..ApiResponse::default()
        })
    }

    /// Delivers a message to one subscriber of an address, chosen by round robin, and returns its reply.
    pub async fn send(
        &self,
        address: Arc<str>,
        message: Value,
        deadline: Deadline,
    ) -> Result<ApiResponse, Refusal> {
        let Some(mut wait) = self.local.wait(self.replica.id()) else {
            return Err(Refusal::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "too many senders are waiting for replies on this member: retry later, or use another member",
            ));
        };
        tokio::select! {
            () = self.deliver(&address, &message, &wait) => {}
            () = reached(deadline.at) => return Ok(timeout()),
        }
        tokio::select! {
            reply = &mut wait.reply => Ok(ApiResponse {
                valid: true,
                value: reply.unwrap_or_default(),
                ..ApiResponse::default()
            }),
            () = reached(deadline.at) => Ok(ApiResponse {
                unknown: true,
                error: Some("a subscriber received the message but did not reply in time".to_owned()),
                ..ApiResponse::default()
            }),
        }
    }

    /// Delivers a message to one subscriber. Retries until a subscriber has received the message or may have received
    /// it.
    async fn deliver(&self, address: &Arc<str>, message: &Value, wait: &PendingReply) {
        let own = self.replica.id();
        loop {
            let subscribers = self.subscribers(address, own).await;
            let total = subscribers.len() as u64;
            for _ in 0..total {
                let turn = self.local.turn(address) % total;
                let Some((member, place)) = usize::try_from(turn).ok().and_then(|turn| subscribers.get(turn))
                else {
                    break;
                };
                match self.deliver_to(*member, *place, address, message, wait).await {
                    Delivery::Delivered | Delivery::InDoubt => return,
                    Delivery::Rejected => {}
                }
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// All subscribers of an address, each as its member's node ID and its index in that member's list.
    async fn subscribers(&self, address: &Arc<str>, own: NodeId) -> Vec<(NodeId, u64)> {
        let peers = self.replica.peers();
        let counts = join_all(peers.iter().map(|peer| async {
            let request = BusRequest::Count {
                address: address.clone(),
            };
            (
                peer.id,
                self.request_peer(peer.id, request).await.unwrap_or_default(),
            )
        }));
        let mut counts = counts.await;
        counts.push((own, self.local.count(address)));
        counts.sort_unstable();
        counts
            .into_iter()
            .flat_map(|(member, count)| (0..count).map(move |place| (member, place)))
            .collect()
    }

    async fn deliver_to(
        &self,
        member: NodeId,
        place: u64,
        address: &Arc<str>,
        message: &Value,
        wait: &PendingReply,
    ) -> Delivery {
        let request = BusRequest::Send {
            address: address.clone(),
            place,
            message: message.clone(),
            number: wait.token.number,
            secret: wait.token.secret,
            sender: wait.token.member,
        };
        let delivered = match member == self.replica.id() {
            true => self.local.answer(request).await.ok(),
            false => self.request_peer(member, request).await,
        };
        match delivered {
            Some(0) => Delivery::Rejected,
            Some(_) => Delivery::Delivered,
            None => Delivery::InDoubt,
        }
    }

    /// Delivers a subscriber's reply to the sender.
    pub async fn reply(&self, token: Token, reply: Value) -> Result<ApiResponse, Refusal> {
        let taken = if token.member == self.replica.id() {
            Some(u64::from(self.local.reply(token, reply)))
        } else {
            let request = BusRequest::Reply {
                number: token.number,
                secret: token.secret,
                reply,
            };
            self.request_peer(token.member, request).await
        };
        match taken {
            Some(0) => Err(Refusal::new(
                StatusCode::GONE,
                "no sender is waiting for this reply: it has timed out or already received one",
            )),
            Some(_) => Ok(ApiResponse {
                valid: true,
                ..ApiResponse::default()
            }),
            None => Err(Refusal::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "the sender's member did not respond: the reply may have been lost",
            )),
        }
    }

    async fn request_peer(&self, peer: NodeId, request: BusRequest) -> Option<u64> {
        let request = PeerRequest::Bus(request);
        let asked = self.leader.ask_member(peer, &request);
        match tokio::time::timeout(self.replica.stretch(PEER_TIMEOUT), asked).await {
            Ok(Some(PeerResponse::Delivered(count))) => Some(count),
            _ => None,
        }
    }
}

impl LocalBus {
    /// Serves another member's request. Returns the number of subscribers, or the number of recipients that accepted
    /// the message.
    pub(crate) async fn answer(&self, request: BusRequest) -> Result<u64, BudgetExhausted> {
        let deadline = Some(now() + MEMORY_WAIT);
        Ok(match request {
            BusRequest::Publish { address, message } => self.publish(
                &address,
                &self.message(&address, (message, None), deadline).await?,
            ),
            BusRequest::Count { address } => self.count(&address),
            BusRequest::Send {
                address,
                place,
                message,
                sender,
                number,
                secret,
            } => {
                let token = Token {
                    member: sender,
                    number,
                    secret,
                };
                // Without memory the message is not delivered, and the sender retries.
                let message = self.message(&address, (message, Some(token)), deadline).await;
                message
                    .is_ok_and(|message| self.send(&address, place, message))
                    .into()
            }
            BusRequest::Reply {
                number,
                secret,
                reply,
            } => {
                let token = Token {
                    member: 0,
                    number,
                    secret,
                };
                self.reply(token, reply).into()
            }
        })
    }
}
