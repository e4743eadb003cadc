//! Connections to the other members. Each peer has four, so that bulk data never delays a heartbeat, nor a
//! snapshot a question.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};
use tracing::{debug, info, warn};

use crate::contract::group::{Away, Identity, NodeId};
use crate::contract::messages::{AskError, ReplyStream};
use crate::transport::address_book::{Source, Whereabouts};
use crate::transport::dial::{Lane, MESSAGE_BYTES_MAX, channel};
use crate::transport::proto::peer_client::PeerClient;
use crate::transport::proto::{self, Message};
use crate::transport::tls::Certificates;

/// Names of the metadata that every call carries: the group, the caller's node id, and the id of the member
/// that is called.
pub(crate) const GROUP: &str = "quorate-group";
pub(crate) const FROM: &str = "quorate-from";
pub(crate) const TO: &str = "quorate-to";
/// Connections that turn out to lead to another member are kept for at least this long.
const RECONNECT_AFTER: Duration = Duration::from_secs(1);
/// When calls to a peer have failed for this long, it is named in the log, once.
const LOG_TROUBLE_AFTER: Duration = Duration::from_secs(3);
/// When calls to a peer have failed for this long, TCP has begun to wait (RFC 6298 §5.5): it repeats what was under way only
/// when as much time has gone by again, however early the line works again.
const STALLED_AFTER: Duration = Duration::from_millis(200);
/// Messages outside the log that wait for one slow peer; further ones are dropped.
const TELL_QUEUE_MAX: usize = 256;
/// How many times a started member tries to tell a peer its address, and the pause in between.
const ANNOUNCEMENTS_MAX: u32 = 60;
const ANNOUNCE_AGAIN: Duration = Duration::from_millis(500);
/// The pause before a broken call for messages outside the log is opened again.
const TELL_RETRY: Duration = Duration::from_millis(100);

pub(crate) type Client = PeerClient<InterceptedService<Channel, Stamp>>;

/// A peer whose last call failed.
struct Trouble {
    since: Instant,
    why: String,
    /// Whether the peer could not be reached at all, rather than answered with an error.
    is_away: bool,
    is_logged: bool,
}

/// Marks each call with its group, caller and target.
#[derive(Clone)]
pub(crate) struct Stamp {
    group: AsciiMetadataValue,
    from: AsciiMetadataValue,
    to: AsciiMetadataValue,
}

impl Interceptor for Stamp {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata: &mut MetadataMap = request.metadata_mut();
        metadata.insert(GROUP, self.group.clone());
        metadata.insert(FROM, self.from.clone());
        metadata.insert(TO, self.to.clone());
        Ok(request)
    }
}

/// The connections of one member to its peers: opened when first used, and again when broken.
pub(crate) struct Peers {
    identity: Identity,
    tls: Option<Certificates>,
    links: Mutex<BTreeMap<NodeId, Link>>,
    /// The peers whose last call failed.
    troubles: Mutex<BTreeMap<NodeId, Trouble>>,
    whereabouts: Arc<Whereabouts>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

struct Link {
    address: String,
    opened: Instant,
    lanes: [Channel; Lane::ALL.len()],
    /// Where messages outside the log go in, what ends their delivery, and when it began.
    teller: mpsc::Sender<Message>,
    telling: CancellationToken,
    told_since: Instant,
}

impl Peers {
    pub(crate) fn new(
        identity: Identity,
        tls: Option<Certificates>,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            identity,
            tls,
            links: Mutex::default(),
            troubles: Mutex::default(),
            whereabouts: Arc::default(),
            tasks,
            stop,
        })
    }

    /// Notes that a peer is at this address now.
    pub(crate) fn heard(&self, peer: NodeId, source: Source, address: IpAddr) {
        self.whereabouts.heard(peer, source, address);
    }

    fn troubles(&self) -> MutexGuard<'_, BTreeMap<NodeId, Trouble>> {
        self.troubles.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a call to this peer was answered.
    pub(crate) fn note_answer(&self, peer: NodeId) {
        let Some(ended) = self.troubles().remove(&peer) else {
            return;
        };
        if ended.is_logged {
            info!(peer, "the member answers again");
        }
        if ended.since.elapsed() >= STALLED_AFTER {
            self.tell_anew(peer);
        }
    }

    /// Opens another connection for messages outside the log. Those that wait in the old one are old by now, and new ones
    /// would wait behind them. Young connections are kept, so that a busy machine does not open them all the time.
    fn tell_anew(&self, to: NodeId) {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(link) = links.get_mut(&to) else {
            return;
        };
        if link.told_since.elapsed() >= RECONNECT_AFTER
            && let Ok(bulk) = self.channel(&link.address, Lane::Bulk, to)
        {
            link.telling.cancel();
            (link.teller, link.telling) = self.teller(bulk.clone(), to);
            link.lanes[Lane::Bulk as usize] = bulk;
            link.told_since = Instant::now();
        }
    }

    fn channel(&self, address: &str, lane: Lane, to: NodeId) -> Result<Channel, tonic::transport::Error> {
        channel(address, lane, to, self.whereabouts.clone(), self.tls.clone())
    }

    /// Begins to send messages outside the log on this connection, until the token is cancelled.
    fn teller(&self, bulk: Channel, to: NodeId) -> (mpsc::Sender<Message>, CancellationToken) {
        let (teller, queue) = mpsc::channel(TELL_QUEUE_MAX);
        let telling = self.stop.child_token();
        let client = self.client_on(bulk, to);
        self.tasks.spawn(deliver(client, queue, telling.clone()));
        (teller, telling)
    }

    /// Notes that a call to this peer failed. `is_away` says that it could not be reached.
    pub(crate) fn note_failure(&self, peer: NodeId, is_away: bool, why: &str) {
        let mut troubles = self.troubles();
        let trouble = troubles.entry(peer).or_insert_with(|| Trouble {
            since: Instant::now(),
            why: String::new(),
            is_away,
            is_logged: false,
        });
        trouble.is_away = is_away;
        if trouble.why != why {
            why.clone_into(&mut trouble.why);
        }
        // Short failures are not logged: a restarted member is back before that.
        if !trouble.is_logged && trouble.since.elapsed() >= LOG_TROUBLE_AFTER {
            trouble.is_logged = true;
            warn!(peer, why, "a member cannot be reached");
        }
    }

    /// Whether this peer could not be reached when it was last called.
    pub(crate) fn is_away(&self, peer: NodeId) -> bool {
        self.troubles().get(&peer).is_some_and(|trouble| trouble.is_away)
    }

    /// For how long all calls to this peer have failed, and why the last one did; none when it answers.
    pub(crate) fn away(&self, peer: NodeId) -> Option<Away> {
        self.troubles().get(&peer).map(|trouble| Away {
            lasts: trouble.since.elapsed(),
            why: trouble.why.clone(),
        })
    }

    fn stamp(&self, to: NodeId) -> Stamp {
        let ascii = |text: String| {
            AsciiMetadataValue::try_from(text).expect("a UUID and decimal numbers are valid metadata")
        };
        Stamp {
            group: ascii(self.identity.group_id.to_string()),
            from: ascii(self.identity.node_id.to_string()),
            to: ascii(to.to_string()),
        }
    }

    fn client_on(&self, channel: Channel, to: NodeId) -> Client {
        PeerClient::with_interceptor(channel, self.stamp(to))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn with_link<T>(&self, to: NodeId, address: &str, with: impl FnOnce(&Link) -> T) -> Result<T, AskError> {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        if links.get(&to).is_none_or(|link| link.address != address) {
            let open = |lane| {
                self.channel(address, lane, to)
                    .map_err(|error| AskError(format!("peer {to} at {address}: {error}")))
            };
            let [log, heartbeat, bulk, snapshot] = Lane::ALL.map(open);
            let lanes = [log?, heartbeat?, bulk?, snapshot?];
            let (teller, telling) = self.teller(lanes[Lane::Bulk as usize].clone(), to);
            links.insert(
                to,
                Link {
                    address: address.to_owned(),
                    opened: Instant::now(),
                    lanes,
                    teller,
                    telling,
                    told_since: Instant::now(),
                },
            );
        }
        Ok(with(&links[&to]))
    }

    /// Drops the connections to `to`, because another member answered there: the address was given to
    /// somebody else. The next call looks the address up again. Young connections are kept, so that not every
    /// heartbeat to a member that lost its disk and its id opens new ones.
    pub(crate) fn reconnect(&self, to: NodeId) {
        let mut links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        let is_old = |link: &Link| link.opened.elapsed() >= RECONNECT_AFTER;
        if links.get(&to).is_some_and(is_old) {
            links.remove(&to);
            self.whereabouts.retain(|peer| peer != to);
        }
    }

    /// A client for calls to `to` on one of its connections. It does not wait: a broken connection shows in
    /// the call.
    pub(crate) fn client(&self, to: NodeId, address: &str, lane: Lane) -> Result<Client, AskError> {
        let channel = self.with_link(to, address, |link| link.lanes[lane as usize].clone())?;
        Ok(self.client_on(channel, to))
    }

    /// Queues a message for `to`, or drops it when the queue is full.
    pub(crate) fn tell(&self, to: NodeId, address: &str, message: Message) {
        let told = self.with_link(to, address, |link| link.teller.try_send(message));
        if !matches!(told, Ok(Ok(()))) {
            debug!(to, "message outside the log dropped: the peer is slow or away");
        }
    }

    /// Calls a peer until one call succeeds, so that it learns this member's address.
    pub(crate) async fn announce(&self, to: NodeId, address: &str) {
        for _ in 0..ANNOUNCEMENTS_MAX {
            let Ok(mut client) = self.client(to, address, Lane::Bulk) else {
                return;
            };
            let said = tokio::select! {
                said = client.hello(proto::Empty {}) => said,
                () = self.stop.cancelled() => return,
            };
            match said {
                Err(status) if status.code() != Code::Unimplemented => {
                    debug!(to, %status, "a peer has not heard where this member is");
                }
                // The peer has heard it, or runs an older version that does not know this call.
                Ok(_) | Err(_) => return,
            }
            tokio::select! {
                () = tokio::time::sleep(ANNOUNCE_AGAIN) => {}
                () = self.stop.cancelled() => return,
            }
        }
    }

    /// Sends a question to the service of `to`.
    pub(crate) fn ask(
        &self,
        to: NodeId,
        address: &str,
        request: Bytes,
    ) -> impl Future<Output = Result<ReplyStream, AskError>> + Send + use<> {
        let client = self.client(to, address, Lane::Bulk);
        #[cfg(simulation)]
        let client = simulated::hold_up(client, &request);
        async move {
            let failed = move |status: Status| AskError(format!("peer {to}: {}", status.message()));
            let answer = client?
                .ask(Message {
                    term: 0,
                    bytes: request,
                })
                .await
                .map_err(failed)?;
            let stream: ReplyStream = Box::pin(
                answer
                    .into_inner()
                    .map(move |part| part.map(|part| part.bytes).map_err(failed)),
            );
            Ok(stream)
        }
    }

    /// Forgets the connections of members that left.
    pub(crate) fn retain(&self, keep: impl Fn(NodeId) -> bool) {
        self.whereabouts.retain(&keep);
        self.troubles().retain(|id, _| keep(*id));
        self.links
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .retain(|id, _| keep(*id));
    }
}

/// Sends the queued messages in one long call, and opens it again after a pause when it breaks. Ends when the
/// link is dropped.
async fn deliver(mut client: Client, mut queue: mpsc::Receiver<Message>, stop: CancellationToken) {
    while !queue.is_closed() || !queue.is_empty() {
        let (forward, outgoing) = mpsc::channel(1);
        let pump = async {
            while let Some(message) = queue.recv().await {
                if forward.send(message).await.is_err() {
                    break;
                }
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            () = pump => {}
            ended = client.tell(ReceiverStream::new(outgoing)) => {
                debug!(?ended, "a call for messages outside the log ended");
                tokio::time::sleep(TELL_RETRY).await;
            }
        }
    }
}

/// Fault injection for requests to peers.
#[cfg(simulation)]
mod simulated {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use bytes::Bytes;

    use crate::contract::messages::AskError;
    use crate::transport::peers::Client;
    use crate::transport::proto::Message;

    /// One question in this many is held up, and its caller hears that the connection broke.
    const HELD_UP: u64 = 8;
    /// Such a question arrives up to this many milliseconds later.
    const LATER_MAX: u64 = 400;

    /// Holds some questions to a peer up: they arrive although their callers have been told that nobody answers, and perhaps
    /// after the same request on a second try.
    pub(super) fn hold_up(client: Result<Client, AskError>, request: &Bytes) -> Result<Client, AskError> {
        static ASKED: AtomicU64 = AtomicU64::new(0);
        // Random bits from the question's number alone, so that a run can be repeated.
        let mut chance = ASKED.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        chance = (chance ^ (chance >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        chance = (chance ^ (chance >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        chance ^= chance >> 31;
        if !chance.is_multiple_of(HELD_UP) {
            return client;
        }
        let mut client = client?;
        let later = Duration::from_millis(chance / HELD_UP % LATER_MAX);
        let message = Message {
            term: 0,
            bytes: request.clone(),
        };
        tokio::spawn(async move {
            tokio::time::sleep(later).await;
            // Nobody waits for this answer; it is read to its end all the same.
            if let Ok(answer) = client.ask(message).await {
                let mut parts = answer.into_inner();
                while let Ok(Some(_)) = parts.message().await {}
            }
        });
        Err(AskError("the connection broke".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use uuid::Uuid;

    use super::*;

    const PEER: NodeId = 2;

    #[tokio::test]
    async fn after_a_break_in_the_line_messages_take_a_new_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let identity = Identity {
            group_id: Uuid::from_u128(1),
            node_id: 1,
        };
        let peers = Peers::new(identity, None, TaskTracker::new(), CancellationToken::new());
        let telling = || peers.links.lock().unwrap()[&PEER].telling.clone();
        let breaks = || {
            peers.note_failure(PEER, true, "no answer");
            peers.troubles().get_mut(&PEER).unwrap().since = Instant::now() - STALLED_AFTER;
            peers.note_answer(PEER);
        };

        peers.tell(PEER, &address, Message::default());
        let young = telling();
        breaks();
        assert!(!young.is_cancelled());
        peers.links.lock().unwrap().get_mut(&PEER).unwrap().told_since -= RECONNECT_AFTER;
        breaks();
        assert!(young.is_cancelled() && !telling().is_cancelled());
        peers.tell(PEER, &address, Message::default());
    }
}
