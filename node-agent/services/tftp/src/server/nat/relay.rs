//! Datagrams that reach a member that does not lead are passed on to the leader. Its answers come back and
//! leave from this member.
//!
//! Behind a Service the clients' packets reach the old leader until every node has learned of the new one:
//! kube-proxy writes changes down once a second. The nodes' address translation lets answers back to a client
//! only from the member that the client's packets went to, so the leader cannot answer these clients itself.
//!
//! ```text
//! request | version u8 = 2 | postcard Request |
//! answer  to Open: for each packet a message, postcard Answer; to Pass: nothing
//! ```
//! A request with another first byte is about content; see [`crate::files`].

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use replication::{Answerer, AskError, NodeId, Replica, ReplyStream};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tracing::debug;

use crate::files::Files;
use crate::packet::{ErrorCode, Packet};
use crate::server::metrics::Metrics;
use crate::server::nat::pause::PauseDetector;
use crate::server::socket::{Batch, Datagram, ServerSocket, is_broadcast_or_multicast, unspecified};
use crate::state::TftpState;

/// The first byte of a request.
const REQUEST_VERSION: u8 = 2;
/// Batches of datagrams that wait for the leader's loop; what comes beyond is lost, as on any network.
const WAITING_MAX: usize = 256;
/// Answers that wait to go back to one member: some full windows. What comes beyond is lost, too.
const RESPONSES_MAX: usize = 256;
/// Members whose datagrams one leader takes at a time.
const OPEN_MAX: usize = 16;
/// How long the leader may take to accept a request.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(1);
/// An answer that comes this long after the last datagram is not sent: this process was paused, or the client
/// is routed to the leader by now.
const RESPONSE_AGE_MAX: Duration = Duration::from_secs(1);

/// A wire format between members of different versions: variants are only appended.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Request<'a> {
    /// Send the answers to what this member passes on from now on.
    Open { from: NodeId },
    /// Datagrams that this member received: the client's address and the payload of each.
    Pass {
        from: NodeId,
        #[serde(borrow)]
        datagrams: Vec<(SocketAddr, &'a [u8])>,
    },
}

/// A packet on its way back: the client's address and the payload.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RelayedPacket<'a>(SocketAddr, &'a [u8]);

/// The channel for answers that go back to one member.
pub(in crate::server) type ReturnChannel = mpsc::Sender<Bytes>;

/// Datagrams that another member received.
#[derive(Debug)]
pub(in crate::server) struct Relayed {
    pub(in crate::server) datagrams: Vec<(SocketAddr, Vec<u8>)>,
    /// The channel for the answers.
    pub(in crate::server) back: ReturnChannel,
}

fn encode(request: &Request<'_>) -> Bytes {
    postcard::to_extend(request, vec![REQUEST_VERSION])
        .expect("a vector takes any bytes")
        .into()
}

/// Encodes a packet for the member that will send it to the client.
pub(super) fn encode_response(client: SocketAddr, packet: &[u8]) -> Bytes {
    postcard::to_stdvec(&RelayedPacket(client, packet))
        .expect("a vector takes any bytes")
        .into()
}

/// Returns the handler of the other members' requests, and the channel with the datagrams that they pass on.
pub(in crate::server) fn answerer(files: &Files) -> (Answerer, mpsc::Receiver<Relayed>) {
    let of_files = files.answerer();
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    let endpoint = RelayEndpoint {
        open: Mutex::default(),
        relayed: sender,
    };
    let answerer: Answerer = Arc::new(move |request: Bytes| match request.split_first() {
        Some((&REQUEST_VERSION, body)) => match endpoint.handle(body) {
            Ok(responses) => responses,
            Err(reason) => stream::iter([Err(AskError(reason))]).boxed(),
        },
        _ => of_files(request),
    });
    (answerer, receiver)
}

/// Takes the datagrams that other members pass on.
struct RelayEndpoint {
    open: Mutex<BTreeMap<NodeId, ReturnChannel>>,
    relayed: mpsc::Sender<Relayed>,
}

impl RelayEndpoint {
    fn handle(&self, request: &[u8]) -> Result<ReplyStream, String> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        match postcard::from_bytes(request).map_err(|error| format!("request does not decode: {error}"))? {
            Request::Open { from } => {
                open.retain(|_, back| !back.is_closed());
                if open.len() >= OPEN_MAX {
                    return Err(format!("{OPEN_MAX} members pass datagrams on already"));
                }
                let (back, responses) = mpsc::channel(RESPONSES_MAX);
                open.insert(from, back);
                Ok(tokio_stream::wrappers::ReceiverStream::new(responses)
                    .map(Ok)
                    .boxed())
            }
            Request::Pass { from, datagrams } => {
                let back = open.get(&from).cloned().ok_or("nobody waits for the answers")?;
                let datagrams = datagrams.into_iter();
                let relayed = Relayed {
                    datagrams: datagrams.map(|(peer, bytes)| (peer, bytes.to_vec())).collect(),
                    back,
                };
                if self.relayed.try_send(relayed).is_err() {
                    debug!(
                        "datagrams from another member dropped: this one does not keep up, or does not lead"
                    );
                }
                Ok(stream::empty().boxed())
            }
        }
    }
}

/// Why datagrams cannot be passed on to the leader.
#[derive(Debug, thiserror::Error)]
pub(super) enum RelayError {
    #[error("the client port failed")]
    Port(#[from] io::Error),
    #[error("the leader does not take it: {0}")]
    Leader(String),
}

impl From<AskError> for RelayError {
    fn from(error: AskError) -> Self {
        Self::Leader(error.to_string())
    }
}

/// What must be true before datagrams are passed on and answers are sent.
pub(super) struct Conditions<'a> {
    /// Detects pauses of this process. Datagrams that waited through one are dropped: their clients have
    /// asked again, or are gone.
    pub(super) pauses: &'a PauseDetector,
    /// Whether answers still get back to the clients. Once the nodes have forgotten the flows to this member,
    /// an answer would reach its client from an address and a port that it does not know. Some clients end
    /// the transfer then, and some (tftp-hpa) send all further packets there.
    pub(super) gets_back: &'a (dyn Fn() -> bool + Send + Sync),
}

/// Passes datagrams on to `leader` and sends its answers to the clients, until that fails. Datagrams that
/// came a moment before wait in the socket, and are passed on, too.
pub(super) async fn run(
    replica: &Replica<TftpState>,
    leader: NodeId,
    (socket, batch): (&mut ServerSocket, &mut Batch),
    Conditions { pauses, gets_back }: &Conditions<'_>,
    metrics: &Metrics,
) -> Result<Infallible, RelayError> {
    let from = replica.id();
    let open = encode(&Request::Open { from });
    let mut responses = with_timeout(replica.ask(leader, open)).await?;
    let mut passed_at = Instant::now();
    loop {
        tokio::select! {
            readable = socket.readable() => {
                readable?;
                socket.try_receive(batch)?;
                if pauses.was_just_paused() {
                    continue;
                }
                let datagrams = batch.datagrams(socket.bound()).filter(should_relay);
                let datagrams: Vec<_> = datagrams.map(|datagram| (datagram.peer, datagram.bytes)).collect();
                if !datagrams.is_empty() && gets_back() {
                    metrics.relayed(datagrams.len() as u64);
                    passed_at = Instant::now();
                    let pass = Request::Pass { from, datagrams };
                    with_timeout(async {
                        // The end of the answer says that the leader has the datagrams.
                        let mut taken = replica.ask(leader, encode(&pass)).await?;
                        taken.next().await.transpose()
                    })
                    .await?;
                }
            }
            response = responses.next() => {
                let response = response.ok_or_else(|| RelayError::Leader("its answers ended".to_owned()))??;
                let RelayedPacket(client, packet) = postcard::from_bytes(&response)
                    .map_err(|error| RelayError::Leader(format!("an answer does not decode: {error}")))?;
                if passed_at.elapsed() < RESPONSE_AGE_MAX && gets_back() {
                    socket.send(client, unspecified(socket.bound()), packet, packet.len());
                }
            }
        }
    }
}

/// Waits for the leader's answer, at most [`ACCEPTED_WITHIN`].
async fn with_timeout<T>(asked: impl Future<Output = Result<T, AskError>>) -> Result<T, RelayError> {
    match timeout(ACCEPT_TIMEOUT, asked).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(RelayError::Leader("it is silent".to_owned())),
    }
}

/// Whether a datagram is passed on to the leader. Broadcasts and multicasts are not. ERROR 5 is not either: a
/// client sends it when a packet came from an address that it does not expect. That is about this member's
/// way to the client, and no reason to end the transfer.
fn should_relay(datagram: &Datagram<'_>) -> bool {
    let unknown_transfer = matches!(
        Packet::decode(datagram.bytes),
        Ok(Packet::Error { code, .. }) if code == ErrorCode::UnknownTransferId as u16
    );
    !is_broadcast_or_multicast(datagram.local.ip()) && !unknown_transfer
}
