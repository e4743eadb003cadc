//! Sends requests to the leader and other members, and serves theirs.

use std::sync::Arc;
use std::time::Duration;

use adc_core::message::Sid;
use adc_core::peer::{self, Guess, PeerRequest, Proof, Relayed, Reply, Setting};
use adc_core::session::Unproved;
use adc_core::state::{AdcState, Class, Command, Front, LinkId};
use bytes::Bytes;
use net::front::{Leader, Peers};
use replication::{AskError, NodeId, Replica};
use tokio::sync::{mpsc, oneshot};

use super::Configure;

/// Maximum size of another member's response, in bytes.
const REPLY_BYTES_MAX: usize = 1 << 20;
/// Timeout for the leader to apply another member's command. After it, the outcome is unknown.
const ORDER_WAIT: Duration = Duration::from_secs(3);
/// Timeout of a ping.
const PING_WAIT: Duration = Duration::from_millis(1500);
/// Timeout for a peer to deliver relayed lines. It may first have to catch up with the log.
const RELAY_WAIT: Duration = Duration::from_secs(5);
/// Timeout for a peer to validate a second IP address.
const PROOF_WAIT: Duration = Duration::from_secs(3);
/// Timeout for the leader to validate and commit a changed option.
const SET_WAIT: Duration = Duration::from_secs(15);
/// Delay before a changed option is sent again, during an election or while the leader's lease has expired.
const SET_RETRY: Duration = Duration::from_millis(100);
/// Capacity of the queue of address validations from other members.
const PROOFS_MAX: usize = 64;
/// Capacity of the queue of notifications from other members.
const NOTICES_MAX: usize = 64;
/// Capacity of the queue of relayed batches from other members. Each member has at most one in flight.
const INCOMING_MAX: usize = 64;

/// Lines that came from another member.
#[derive(Debug)]
pub(super) struct Incoming {
    pub(super) from: NodeId,
    pub(super) epoch: u64,
    pub(super) first: u64,
    pub(super) seen: u64,
    pub(super) lines: Vec<Relayed>,
    /// Receives the next expected sequence number once these lines are delivered.
    pub(super) done: oneshot::Sender<u64>,
}

/// An address validation that another member requests, and the channel for the response.
pub(super) type ValidationRequest = (Proof, oneshot::Sender<Result<(), Unproved>>);

/// A notification from another member, which needs only an acknowledgement.
pub(super) enum PeerNotice {
    /// This user has reconnected at another member. The id is that of its old connection.
    Released(Sid, LinkId),
    WrongPassword(Guess),
}

/// Channels to the hub task for what comes from other members.
pub(super) struct FromPeers {
    pub(super) lines: mpsc::Receiver<Incoming>,
    pub(super) proofs: mpsc::Receiver<ValidationRequest>,
    pub(super) news: mpsc::Receiver<PeerNotice>,
}

/// Client of the leader and of the other members.
pub(super) struct PeerClient {
    pub(super) replica: Replica<AdcState>,
    peers: Peers<AdcState>,
    incoming: mpsc::Sender<Incoming>,
    proofs: mpsc::Sender<ValidationRequest>,
    news: mpsc::Sender<PeerNotice>,
    configure: Option<Configure>,
}

impl PeerClient {
    /// Creates the client, and the channels for requests from other members.
    pub(super) fn new(replica: Replica<AdcState>, configure: Option<Configure>) -> (Arc<Self>, FromPeers) {
        let (incoming, lines) = mpsc::channel(INCOMING_MAX);
        let (to_prove, proofs) = mpsc::channel(PROOFS_MAX);
        let (to_tell, news) = mpsc::channel(NOTICES_MAX);
        let link = Arc::new(Self {
            peers: Peers::new(replica.clone(), REPLY_BYTES_MAX),
            replica,
            incoming,
            proofs: to_prove,
            news: to_tell,
            configure,
        });
        let answer = async |link: Arc<Self>, request: Bytes| link.answer(&request).await;
        link.peers.answer_for(&link, answer);
        let from_peers = FromPeers { lines, proofs, news };
        (link, from_peers)
    }

    async fn answer(&self, request: &[u8]) -> Result<Bytes, AskError> {
        let request =
            peer::decode(request).map_err(|error| AskError(format!("cannot decode the request: {error}")))?;
        let ended = || AskError("this member's hub is stopping".to_owned());
        let reply = match request {
            PeerRequest::Ping => Reply::Here,
            PeerRequest::Order(command) => match self.order_here(command).await {
                Some(front) => Reply::Ordered(front),
                None => Reply::NotOrdered,
            },
            PeerRequest::Relay {
                epoch,
                first,
                seen,
                from,
                lines,
            } => {
                let (done, answer) = oneshot::channel();
                let incoming = Incoming {
                    from,
                    epoch,
                    first,
                    seen,
                    lines,
                    done,
                };
                self.incoming.send(incoming).await.map_err(|_| ended())?;
                Reply::Relayed {
                    next: answer.await.map_err(|_| ended())?,
                }
            }
            PeerRequest::Prove(proof) => {
                let (done, answer) = oneshot::channel();
                self.proofs.send((proof, done)).await.map_err(|_| ended())?;
                answer.await.map_err(|_| ended())?.into()
            }
            PeerRequest::Release { sid, link } => self.hear(PeerNotice::Released(sid, link)).await?,
            PeerRequest::WrongPassword(guess) => self.hear(PeerNotice::WrongPassword(guess)).await?,
            PeerRequest::Set(sid, setting) => self
                .set_here(sid, setting)
                .await
                .map_or(Reply::NotOrdered, Reply::Text),
        };
        Ok(peer::encode(&reply).into())
    }

    async fn hear(&self, news: PeerNotice) -> Result<Reply, AskError> {
        let ended = |_| AskError("this member's hub is stopping".to_owned());
        self.news.send(news).await.map_err(ended)?;
        Ok(Reply::Here)
    }

    /// Proposes a command at the leader, and returns the new state of the front (a member's client-facing part) that
    /// sent it. The outer `None` means that the command was not applied, or that the outcome is unknown. Retrying is
    /// safe, because a front's commands are idempotent.
    pub(super) async fn order(&self, command: Command) -> Option<Option<Front>> {
        match self.peers.leader() {
            Leader::Here => self.order_here(command).await,
            Leader::There(peer) => {
                let request = PeerRequest::Order(command);
                let asked = self.peers.ask_leader(peer, peer::encode(&request).into());
                let reply = tokio::time::timeout(self.replica.stretch(ORDER_WAIT), asked)
                    .await
                    .ok()??;
                match peer::decode(&reply) {
                    Ok(Reply::Ordered(front)) => Some(front),
                    _ => None,
                }
            }
            Leader::Unknown => None,
        }
    }

    async fn order_here(&self, mut command: Command) -> Option<Option<Front>> {
        if let Command::Batch { events, .. } = &mut command {
            self.replica.local(|state| state.refuse_the_dismissed(events));
        }
        let front = match &command {
            Command::Open { front, .. } | Command::Batch { front, .. } => Some(*front),
            _ => None,
        };
        self.replica.propose(command).await.ok()?;
        Some(front.and_then(|front| self.replica.local(|state| state.front(front))))
    }

    /// Has the leader show or change an option for a user, and returns the response for that user.
    pub(super) async fn set(&self, sid: Sid, setting: Setting) -> String {
        let asked = async {
            loop {
                let response = match self.peers.leader() {
                    Leader::Here => self.set_here(sid, setting.clone()).await,
                    Leader::There(peer) => match self
                        .ask_once(peer, &PeerRequest::Set(sid, setting.clone()))
                        .await?
                    {
                        Reply::Text(text) => Some(text),
                        _ => None,
                    },
                    Leader::Unknown => None,
                };
                if response.is_some() {
                    return response;
                }
                tokio::time::sleep(SET_RETRY).await;
            }
        };
        let text = tokio::time::timeout(SET_WAIT, asked).await.ok().flatten();
        text.unwrap_or_else(|| {
            "The hub's leader did not respond. +set shows whether anything has changed.".to_owned()
        })
    }

    /// `None` if this member cannot act as the leader now, and has changed nothing.
    async fn set_here(&self, sid: Sid, setting: Setting) -> Option<String> {
        // The user's own member may not know yet that the user was dismissed.
        let owner = self.replica.local(|state| {
            let user = state.user(sid).filter(|_| state.class_now(sid) == Class::Owner);
            user.map(|user| user.nick.to_string())
        });
        match owner.zip(self.configure.as_ref()) {
            Some((nick, configure)) => configure(nick, setting).await,
            None => Some("You may not do this.".to_owned()),
        }
    }

    /// Whether another member's hub responds.
    pub(super) async fn ping(&self, peer: NodeId) -> bool {
        let answer = async { self.ask_once(peer, &PeerRequest::Ping).await };
        matches!(
            tokio::time::timeout(self.replica.stretch(PING_WAIT), answer).await,
            Ok(Some(Reply::Here))
        )
    }

    /// Sends a best-effort notification.
    pub(super) async fn tell(&self, peer: NodeId, request: &PeerRequest) {
        tokio::time::timeout(self.replica.stretch(PING_WAIT), self.ask_once(peer, request))
            .await
            .ok();
    }

    /// Relays lines to another member. Returns the next sequence number that it expects.
    pub(super) async fn relay(&self, peer: NodeId, request: &PeerRequest) -> Option<u64> {
        match tokio::time::timeout(self.replica.stretch(RELAY_WAIT), self.ask_once(peer, request)).await {
            Ok(Some(Reply::Relayed { next })) => Some(next),
            _ => None,
        }
    }

    /// Asks another member to validate the second IP address of one of its users.
    pub(super) async fn prove(&self, peer: NodeId, proof: Proof) -> Result<(), Unproved> {
        let request = PeerRequest::Prove(proof);
        let answer = self.ask_once(peer, &request);
        match tokio::time::timeout(self.replica.stretch(PROOF_WAIT), answer).await {
            Ok(Some(Reply::Proved(true))) => Ok(()),
            Ok(Some(Reply::Banned { reason, left_s })) => Err(Unproved::Banned { reason, left_s }),
            _ => Err(Unproved::Unknown),
        }
    }

    async fn ask_once(&self, peer: NodeId, request: &PeerRequest) -> Option<Reply> {
        let reply = self.peers.ask(peer, peer::encode(request).into()).await?;
        peer::decode(&reply).ok()
    }

    /// Whether this member is the leader, even if its leader lease has expired.
    pub(super) fn leads(&self) -> bool {
        self.peers.leader() == Leader::Here
    }
}
