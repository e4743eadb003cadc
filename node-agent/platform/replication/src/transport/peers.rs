//! Connections to the other members. Each peer has five, so that no large message delays a heartbeat, and a snapshot
//! never delays a service's request.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tracing::{debug, error, info, warn};

use crate::contract::formats::{FORMAT_FLOOR, below_floor};
use crate::contract::group::{Identity, NodeId, PeerOutage};
use crate::contract::messages::{AskError, ReplyStream};
use crate::transport::address_book::{AddressBook, AddressSource};
use crate::transport::dial::{Lane, MESSAGE_BYTES_MAX, channel};
use crate::transport::exchange::{Exchange, exchange};
use crate::transport::proto::peer_client::PeerClient;
use crate::transport::proto::{self, Message};
use crate::transport::throughput::Drains;
use crate::transport::tls::Certificates;

/// The metadata keys of every RPC: the group's UUID, the sender's node id, and the receiver's node id.
pub(crate) const GROUP: &str = "quorate-group";
pub(crate) const FROM: &str = "quorate-from";
pub(crate) const TO: &str = "quorate-to";
/// A connection is not replaced until it is this old, which limits the rate of reconnects.
pub(crate) const RECONNECT_AFTER: Duration = Duration::from_secs(1);
/// A warning is logged once when RPCs to a peer have failed for this long.
const LOG_TROUBLE_AFTER: Duration = Duration::from_secs(3);
/// After RPCs to a peer have failed for this long, the connection counts as stalled. TCP is then in retransmission
/// backoff (RFC 6298 §5.5), and may wait as long again even if the link is already back.
const STALLED_AFTER: Duration = Duration::from_millis(200);
/// Maximum number of queued service messages for each peer; further ones are dropped.
const TELL_QUEUE_MAX: usize = 256;
/// How many times a starting member tries to announce its address to a peer, and the delay between attempts.
const ANNOUNCEMENTS_MAX: u32 = 60;
const ANNOUNCE_AGAIN: Duration = Duration::from_millis(500);
/// The delay before a broken stream of service messages is reopened.
const TELL_RETRY: Duration = Duration::from_millis(100);
/// A peer counts as having clients for this long after a request of its service.
const CLIENTS_LINGER: Duration = Duration::from_secs(1);

pub(crate) type Client = PeerClient<InterceptedService<Channel, CallMetadata>>;

/// The failure state of a peer whose last RPC failed.
struct PeerFailure {
    since: Instant,
    why: String,
    /// True if the peer was unreachable, false if it responded with an error.
    is_away: bool,
    is_logged: bool,
}

/// Adds the group's UUID and both node ids to the metadata of each RPC.
#[derive(Clone)]
pub(crate) struct CallMetadata {
    group: AsciiMetadataValue,
    from: AsciiMetadataValue,
    to: AsciiMetadataValue,
}

impl Interceptor for CallMetadata {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata: &mut MetadataMap = request.metadata_mut();
        metadata.insert(GROUP, self.group.clone());
        metadata.insert(FROM, self.from.clone());
        metadata.insert(TO, self.to.clone());
        Ok(request)
    }
}

/// A member's connections to its peers. They are opened on first use, and reopened when they break.
pub(crate) struct Peers {
    identity: Identity,
    tls: Option<Certificates>,
    links: Mutex<BTreeMap<NodeId, PeerChannels>>,
    /// The peers whose last call failed.
    failures: Mutex<BTreeMap<NodeId, PeerFailure>>,
    /// The peers that are known to be below [`FORMAT_FLOOR`]. Only `Hello` passes between them and this member.
    older: Mutex<BTreeSet<NodeId>>,
    address_book: Arc<AddressBook>,
    /// Those of each peer's connection for log entries.
    log_drains: Mutex<BTreeMap<NodeId, Drains>>,
    /// Raft's runtime, on which its connections run.
    runtime: Handle,
    tasks: TaskTracker,
    stop: CancellationToken,
}

struct PeerChannels {
    address: String,
    opened: Instant,
    lanes: [Channel; Lane::ALL.len()],
    /// The queue of service messages, the token that cancels their delivery, and the time at which delivery started.
    sender: mpsc::Sender<Message>,
    sending: CancellationToken,
    sending_since: Instant,
    /// When the peer last sent this member's service a request.
    asked_at: Option<Instant>,
    reports: Option<Exchange<proto::Empty, Message>>,
    /// Whether the last fetch of the peer's report has failed.
    is_report_lost: bool,
}

impl Peers {
    pub(crate) fn new(
        identity: Identity,
        tls: Option<Certificates>,
        runtime: Handle,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            identity,
            tls,
            links: Mutex::default(),
            failures: Mutex::default(),
            older: Mutex::default(),
            address_book: Arc::default(),
            log_drains: Mutex::default(),
            runtime,
            tasks,
            stop,
        })
    }

    /// Records a peer's current IP address.
    pub(crate) fn heard(&self, peer: NodeId, source: AddressSource, address: IpAddr) {
        self.address_book.heard(peer, source, address);
    }

    /// Records whether a peer is below [`FORMAT_FLOOR`].
    pub(crate) fn set_older(&self, peer: NodeId, is_older: bool) {
        if !is_older {
            self.older.lock().remove(&peer);
        } else if self.older.lock().insert(peer) {
            error!(peer, "{}", below_floor(&format!("node {peer}")));
        }
    }

    /// Fails if the peer is known to be below [`FORMAT_FLOOR`]. Most calls state no format, so an unknown peer passes.
    pub(crate) fn admit(&self, peer: NodeId) -> Result<(), String> {
        match self.older.lock().contains(&peer) {
            true => Err(below_floor(&format!("node {peer}"))),
            false => Ok(()),
        }
    }

    /// Like [`Peers::admit`], for a peer that has just stated its `format`.
    pub(crate) fn admit_format(&self, peer: NodeId, format: u32) -> Result<(), Status> {
        self.set_older(peer, format < FORMAT_FLOOR);
        self.admit(peer).map_err(Status::failed_precondition)
    }

    /// Grows while the link to this peer carries a backlog of log entries.
    pub(crate) fn log_drains(&self, peer: NodeId) -> Drains {
        self.log_drains.lock().entry(peer).or_default().clone()
    }

    /// Records that an RPC to this peer succeeded.
    pub(crate) fn note_answer(&self, peer: NodeId) {
        let Some(ended) = self.failures.lock().remove(&peer) else {
            return;
        };
        if ended.is_logged {
            info!(peer, "the member is reachable again");
        }
        if ended.since.elapsed() >= STALLED_AFTER {
            self.reopen_message_stream(peer);
        }
    }

    /// Replaces the connection for service messages. The messages stuck in the old one are stale, and would delay new
    /// ones. A recently opened connection is kept, so that a busy machine does not reconnect all the time.
    fn reopen_message_stream(&self, to: NodeId) {
        let mut links = self.links.lock();
        let Some(link) = links.get_mut(&to) else {
            return;
        };
        if link.sending_since.elapsed() >= RECONNECT_AFTER
            && let Ok(bulk) = self.channel(&link.address, Lane::Bulk, to)
        {
            link.sending.cancel();
            (link.sender, link.sending) = self.sender(bulk.clone(), to);
            link.lanes[Lane::Bulk as usize] = bulk;
            link.sending_since = Instant::now();
        }
    }

    fn channel(&self, address: &str, lane: Lane, to: NodeId) -> Result<Channel, tonic::transport::Error> {
        // A channel runs where it was created. On the thread of its first caller, a busy service could delay heartbeats.
        let _entered = (lane != Lane::Bulk).then(|| self.runtime.enter());
        let drains = (lane == Lane::Log).then(|| self.log_drains(to));
        channel(
            address,
            (lane, drains),
            to,
            self.address_book.clone(),
            self.tls.clone(),
        )
    }

    /// Starts a task that sends service messages on this connection. Returns its queue and the token that cancels it.
    fn sender(&self, bulk: Channel, to: NodeId) -> (mpsc::Sender<Message>, CancellationToken) {
        let (sender, queue) = mpsc::channel(TELL_QUEUE_MAX);
        let sending = self.stop.child_token();
        let client = self.client_on(bulk, to);
        self.tasks.spawn(deliver(client, queue, sending.clone()));
        (sender, sending)
    }

    /// Records that an RPC to this peer failed. `is_away` is true if the peer was unreachable.
    pub(crate) fn note_failure(&self, peer: NodeId, is_away: bool, why: &str) {
        let mut failures = self.failures.lock();
        let failure = failures.entry(peer).or_insert_with(|| PeerFailure {
            since: Instant::now(),
            why: String::new(),
            is_away,
            is_logged: false,
        });
        failure.is_away = is_away;
        if failure.why != why {
            why.clone_into(&mut failure.why);
        }
        // Brief failures, such as a restart of the peer, are not logged.
        if !failure.is_logged && failure.since.elapsed() >= LOG_TROUBLE_AFTER {
            failure.is_logged = true;
            warn!(peer, why, "a member cannot be reached");
        }
    }

    /// Records a request of this peer's service.
    pub(crate) fn note_asked(&self, peer: NodeId) {
        if let Some(link) = self.links.lock().get_mut(&peer) {
            link.asked_at = Some(Instant::now());
        }
    }

    /// Whether this peer forwards the requests of clients, which then wait until it has applied the log.
    pub(crate) fn has_clients(&self, peer: NodeId) -> bool {
        let links = self.links.lock();
        links
            .get(&peer)
            .and_then(|link| link.asked_at)
            .is_some_and(|at| at.elapsed() < CLIENTS_LINGER)
    }

    /// Whether this peer was unreachable at the last RPC.
    pub(crate) fn is_away(&self, peer: NodeId) -> bool {
        self.failures
            .lock()
            .get(&peer)
            .is_some_and(|failure| failure.is_away)
    }

    /// How long RPCs to this peer have been failing, and the last error; `None` if the last RPC succeeded.
    pub(crate) fn away(&self, peer: NodeId) -> Option<PeerOutage> {
        self.failures.lock().get(&peer).map(|failure| PeerOutage {
            lasts: failure.since.elapsed(),
            why: failure.why.clone(),
        })
    }

    fn stamp(&self, to: NodeId) -> CallMetadata {
        let ascii = |text: String| {
            AsciiMetadataValue::try_from(text).expect("a UUID and decimal numbers are valid metadata")
        };
        CallMetadata {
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

    fn with_link<T>(
        &self,
        to: NodeId,
        address: &str,
        with: impl FnOnce(&PeerChannels) -> T,
    ) -> Result<T, AskError> {
        let mut links = self.links.lock();
        if links.get(&to).is_none_or(|link| link.address != address) {
            let open = |lane| {
                self.channel(address, lane, to)
                    .map_err(|error| AskError(format!("peer {to} at {address}: {error}")))
            };
            let [log, heartbeat, bulk, snapshot, report] = Lane::ALL.map(open);
            let lanes = [log?, heartbeat?, bulk?, snapshot?, report?];
            let (sender, sending) = self.sender(lanes[Lane::Bulk as usize].clone(), to);
            links.insert(
                to,
                PeerChannels {
                    address: address.to_owned(),
                    opened: Instant::now(),
                    lanes,
                    sender,
                    sending,
                    sending_since: Instant::now(),
                    asked_at: None,
                    reports: None,
                    is_report_lost: false,
                },
            );
        }
        Ok(with(&links[&to]))
    }

    /// Drops the connections to `to` after a different member has responded at its address, so that the next RPC
    /// resolves the address again. Recently opened connections are kept. Otherwise every heartbeat to a member that has
    /// lost its disk, and so its node id, would cause a reconnect.
    pub(crate) fn reconnect(&self, to: NodeId) {
        let mut links = self.links.lock();
        let is_old = |link: &PeerChannels| link.opened.elapsed() >= RECONNECT_AFTER;
        if links.get(&to).is_some_and(is_old) {
            links.remove(&to);
            self.address_book.retain(|peer| peer != to);
        }
    }

    /// Returns a gRPC client on one of the connections to `to`. It does not wait for the connection: a failure shows in
    /// the RPC.
    pub(crate) fn client(&self, to: NodeId, address: &str, lane: Lane) -> Result<Client, AskError> {
        self.admit(to).map_err(AskError)?;
        self.client_for_hello(to, address, lane)
    }

    /// Like [`Peers::client`], also for an older peer.
    pub(crate) fn client_for_hello(&self, to: NodeId, address: &str, lane: Lane) -> Result<Client, AskError> {
        let channel = self.with_link(to, address, |link| link.lanes[lane as usize].clone())?;
        Ok(self.client_on(channel, to))
    }

    /// A client with a connection of its own, which runs on the caller's runtime.
    pub(crate) fn dedicated(&self, to: NodeId, address: &str) -> Result<Client, tonic::transport::Error> {
        Ok(self.client_on(self.channel(address, Lane::Bulk, to)?, to))
    }

    /// Queues a message for `to`, or drops it when the queue is full.
    pub(crate) fn tell(&self, to: NodeId, address: &str, message: Message) {
        if self.admit(to).is_err() {
            return;
        }
        let told = self.with_link(to, address, |link| link.sender.try_send(message));
        if !matches!(told, Ok(Ok(()))) {
            debug!(to, "dropped a service message: the peer is slow or unreachable");
        }
    }

    /// Calls a peer until one call succeeds, so that it learns this member's address.
    pub(crate) async fn announce(&self, to: NodeId, address: &str) {
        for _ in 0..ANNOUNCEMENTS_MAX {
            let Ok(mut client) = self.client_for_hello(to, address, Lane::Bulk) else {
                return;
            };
            let said = tokio::select! {
                said = client.hello(proto::Empty {}) => said,
                () = self.stop.cancelled() => return,
            };
            let Err(status) = said else { return };
            debug!(to, %status, "cannot announce this member's address to a peer");
            tokio::select! {
                () = tokio::time::sleep(ANNOUNCE_AGAIN) => {}
                () = self.stop.cancelled() => return,
            }
        }
    }

    /// Whether the machine of the member `to` refuses connections to the peer port, which shows that its process has ended.
    pub(crate) async fn is_port_closed(&self, to: NodeId, address: &str) -> bool {
        let Ok(uri) = format!("http://{address}").parse() else {
            return false;
        };
        let connected = self.address_book.connect(to, &uri).await;
        connected.is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
    }

    /// Fetches the health report of the member `to`.
    pub(crate) async fn report(&self, to: NodeId, address: &str) -> Result<Bytes, Status> {
        let mut client = self
            .client(to, address, Lane::Report)
            .map_err(|error| Status::unavailable(error.0))?;
        let swap = |open| {
            let mut links = self.links.lock();
            std::mem::replace(&mut links.get_mut(&to)?.reports, open)
        };
        let (open, report) =
            exchange(swap(None), proto::Empty {}, |requests| client.reports(requests)).await?;
        swap(Some(open));
        Ok(report.bytes)
    }

    /// Records whether a fetch of this peer's report has failed.
    pub(crate) fn note_report(&self, peer: NodeId, is_lost: bool) {
        if let Some(link) = self.links.lock().get_mut(&peer) {
            link.is_report_lost = is_lost;
        }
    }

    /// Whether the last fetch of this peer's report has failed.
    pub(crate) fn is_report_lost(&self, peer: NodeId) -> bool {
        self.links
            .lock()
            .get(&peer)
            .is_some_and(|link| link.is_report_lost)
    }

    /// Sends a request to the service on the member `to`.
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
                    ..Message::default()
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
        self.address_book.retain(&keep);
        self.failures.lock().retain(|id, _| keep(*id));
        self.older.lock().retain(|id| keep(*id));
        self.log_drains.lock().retain(|id, _| keep(*id));
        self.links.lock().retain(|id, _| keep(*id));
    }
}

/// Sends the queued messages in one streaming RPC, and reopens it after a delay when it breaks. Ends when the link is
/// dropped.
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
                debug!(?ended, "the stream of service messages ended");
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

    /// One request in this many is delayed, while its caller sees a broken connection.
    const HELD_UP: u64 = 8;
    /// Maximum delay of such a request, in milliseconds.
    const LATER_MAX: u64 = 400;

    /// Delays some requests to a peer. They arrive although their callers got an error, possibly after a retry of the
    /// same request.
    pub(super) fn hold_up(client: Result<Client, AskError>, request: &Bytes) -> Result<Client, AskError> {
        static ASKED: AtomicU64 = AtomicU64::new(0);
        // Derive the randomness from the request counter alone, so that runs are reproducible.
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
            ..Message::default()
        };
        tokio::spawn(async move {
            tokio::time::sleep(later).await;
            // The caller is gone, but the response is still read to its end.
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
    async fn messages_use_a_new_connection_after_an_outage() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let identity = Identity {
            group_id: Uuid::from_u128(1),
            node_id: 1,
        };
        let peers = Peers::new(
            identity,
            None,
            Handle::current(),
            TaskTracker::new(),
            CancellationToken::new(),
        );
        let sending = || peers.links.lock()[&PEER].sending.clone();
        let breaks = || {
            peers.note_failure(PEER, true, "no answer");
            peers.failures.lock().get_mut(&PEER).unwrap().since = Instant::now() - STALLED_AFTER;
            peers.note_answer(PEER);
        };

        peers.tell(PEER, &address, Message::default());
        let young = sending();
        breaks();
        assert!(!young.is_cancelled());
        peers.links.lock().get_mut(&PEER).unwrap().sending_since -= RECONNECT_AFTER;
        breaks();
        assert!(young.is_cancelled() && !sending().is_cancelled());
        peers.tell(PEER, &address, Message::default());
    }

    #[tokio::test]
    async fn connection_that_another_thread_first_used_does_not_depend_on_that_thread() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let identity = Identity {
            group_id: Uuid::nil(),
            node_id: 1,
        };
        let peers = Peers::new(
            identity,
            None,
            Handle::current(),
            TaskTracker::new(),
            CancellationToken::new(),
        );
        let service = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut client = {
            let _entered = service.enter();
            peers.client(2, &address, Lane::Heartbeat).unwrap()
        };
        service.shutdown_background();
        tokio::select! {
            accepted = listener.accept() => drop(accepted.unwrap()),
            failed = client.hello(proto::Empty {}) => panic!("the call did not connect: {failed:?}"),
        }
    }
}
