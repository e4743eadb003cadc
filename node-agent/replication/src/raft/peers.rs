//! Connections to the other members. Each peer has four, so that bulk data never delays a heartbeat, nor a
//! snapshot a question.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Code;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Uri;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use tracing::{debug, info, warn};

use crate::identity::Identity;
use crate::raft::network::SNAPSHOT_STALL;
use crate::raft::proto;
use crate::raft::proto::Message;
use crate::raft::proto::peer_client::PeerClient;
use crate::raft::whereabouts::{Source, Whereabouts};
use crate::tls::Certificates;
use crate::{AskError, Away, NodeId, ReplyStream};

/// Names of the metadata that every call carries: the group, the caller's node id, and the id of the member
/// that is called.
pub(crate) const GROUP: &str = "quorate-group";
pub(crate) const FROM: &str = "quorate-from";
pub(crate) const TO: &str = "quorate-to";
/// The largest message between peers: one read of the log plus one large entry fits.
pub(crate) const MESSAGE_BYTES_MAX: usize = 128 << 20;
/// Bytes that another member may send on one stream before this one has read them.
pub(crate) const STREAM_WINDOW: u32 = 1 << 20;
/// How long a connection may take to open.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How much longer a connection with TLS may take to open: both sides have to sign.
const HELLO_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a connection from a cache may take to open, handshake included: time for two lost packets.
const FAR_CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// After this much silence an answer that a cache waits for is probed with an HTTP/2 ping, whose answer may take as long.
const FAR_KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Connections that turn out to lead to another member are kept for at least this long.
const RECONNECT_AFTER: Duration = Duration::from_secs(1);
/// How often an open connection is probed with an HTTP/2 ping, and how long the answer may take.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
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

/// Which of a peer's connections a call takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Log entries and votes.
    Log,
    Heartbeat,
    /// Messages and questions of services.
    Bulk,
    Snapshot,
}

impl Lane {
    const ALL: [Self; 4] = [Self::Log, Self::Heartbeat, Self::Bulk, Self::Snapshot];

    /// How long a keep-alive probe of the connection may take. On a slow link, the probe waits behind the
    /// part of a snapshot that was sent before it.
    const fn keep_alive_timeout(self) -> Duration {
        match self {
            Self::Snapshot => SNAPSHOT_STALL,
            Self::Log | Self::Heartbeat | Self::Bulk => KEEP_ALIVE_TIMEOUT,
        }
    }
}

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
        let client = crate::simulation::hold_up(client, &request);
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

/// The HTTP/2 window of a connection whose streams carry small messages. h2 counts up to 255 bytes for each small DATA frame
/// that is not read yet, and sends GOAWAY once these reach half of this window. With this size, flow control stops a stream first.
pub(crate) fn connection_window(stream_window: u32) -> u32 {
    // RFC 9113 §6.9.1: no window is larger.
    stream_window.saturating_mul(512).min(i32::MAX.cast_unsigned())
}

/// A connection to a member that is known by its address only. It opens with the first call.
pub(crate) fn dial(address: &str, tls: Option<Certificates>) -> Result<Channel, tonic::transport::Error> {
    channel(address, Lane::Bulk, NOBODY, Arc::default(), tls)
}

/// A connection from a cache to a member, over a line that may be slow, lose packets, and break. It opens with the first
/// call. The windows are how many bytes may be under way to the caller.
pub(crate) fn dial_far(
    address: &str,
    tls: Option<Certificates>,
    (stream_window, connection_window): (u32, u32),
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(FAR_CONNECT_TIMEOUT)
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(connection_window)
        .http2_keep_alive_interval(FAR_KEEP_ALIVE)
        .keep_alive_timeout(FAR_KEEP_ALIVE);
    Ok(lazily(&endpoint, NOBODY, Arc::default(), tls))
}

/// No member has this id, and nobody calls from an address under it.
pub(crate) const NOBODY: NodeId = 0;

fn channel(
    address: &str,
    lane: Lane,
    to: NodeId,
    whereabouts: Arc<Whereabouts>,
    tls: Option<Certificates>,
) -> Result<Channel, tonic::transport::Error> {
    let connect_timeout = match tls {
        None => CONNECT_TIMEOUT,
        Some(_) => CONNECT_TIMEOUT + HELLO_TIMEOUT,
    };
    // Not `https`: tonic would make the TLS connection itself, with certificates that never change.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(connect_timeout)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(connection_window(STREAM_WINDOW))
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(lane.keep_alive_timeout());
    #[cfg(simulation)]
    let endpoint = crate::simulation::adapted(endpoint);
    Ok(lazily(&endpoint, to, whereabouts, tls))
}

/// A connection that opens with the first call.
fn lazily(
    endpoint: &Endpoint,
    to: NodeId,
    whereabouts: Arc<Whereabouts>,
    tls: Option<Certificates>,
) -> Channel {
    let connector = tower::service_fn(move |uri: Uri| {
        let (whereabouts, tls) = (whereabouts.clone(), tls.clone());
        async move {
            let stream = whereabouts.connect(to, &uri).await?;
            let stream = match tls {
                None => Either::Left(stream),
                Some(tls) => match tls.connect(stream).await {
                    Ok(stream) => Either::Right(stream),
                    // The peer may have no certificate yet.
                    Err(_) if tls.are_optional => Either::Left(whereabouts.connect(to, &uri).await?),
                    Err(refused) => return Err(refused),
                },
            };
            io::Result::Ok(TokioIo::new(stream))
        }
    });
    endpoint.connect_with_connector_lazy(connector)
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
