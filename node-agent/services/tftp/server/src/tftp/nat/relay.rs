//! Relays datagrams from a follower to the leader, and sends the leader's responses from the follower's port.
//!
//! Behind a Service, client packets keep reaching the old leader until every node has switched, and kube-proxy syncs
//! its rules once a second. The node's NAT accepts responses only from the member that the client's packets went to, so
//! the leader cannot respond to these clients directly.
//!
//! ```text
//! request  | version u8 = 2 | postcard Request |
//! response to Open: one message per packet, postcard RelayedPacket; to Pass: empty
//! ```
//! Requests with a different first byte belong to [`crate::files`].

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use replication::{AskError, NodeId, Replica, ReplyStream, RequestHandler};
use serde::{Deserialize, Serialize};
use tftp_core::packet::{ErrorCode, Packet};
use tftp_core::state::TftpState;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tracing::debug;

use crate::files::Files;
use crate::requests::metrics::Metrics;
use crate::tftp::nat::MovingAddress;
use crate::tftp::nat::pause::PauseDetector;
use crate::tftp::socket::{Batch, Datagram, ServerSocket, is_broadcast_or_multicast, unspecified};

/// The first byte of a request, which distinguishes it from the other peer protocols.
const REQUEST_VERSION: u8 = 2;
/// Maximum number of relayed batches queued for the leader's loop. Further ones are dropped, like any UDP packet.
const WAITING_MAX: usize = 256;
/// Maximum number of response packets queued for one follower: a few full windows. Further ones are dropped.
const RESPONSES_MAX: usize = 256;
/// Maximum number of members that may relay to the leader at once.
const OPEN_MAX: usize = 16;
/// Timeout for the leader to accept a request.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(1);
/// A response that arrives this long after the last relayed datagram is dropped. Either this process was paused, or the
/// client is now routed to the leader.
const RESPONSE_AGE_MAX: Duration = Duration::from_secs(1);

/// A relay request. Members of different versions exchange it, so only append variants.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Request<'a> {
    /// Opens the stream on which the leader returns the responses to this member's relayed datagrams.
    Open { from: NodeId },
    /// Datagrams that this member received: the client's address and the payload of each.
    Pass {
        from: NodeId,
        #[serde(borrow)]
        datagrams: Vec<(SocketAddr, &'a [u8])>,
    },
}

/// A response packet from the leader: the client's address and the payload.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RelayedPacket<'a>(SocketAddr, &'a [u8]);

/// The channel that returns response packets to one follower.
pub(crate) type ReturnChannel = mpsc::Sender<Bytes>;

/// A batch of datagrams that a follower has relayed.
#[derive(Debug)]
pub(crate) struct Relayed {
    pub(crate) datagrams: Vec<(SocketAddr, Vec<u8>)>,
    /// The channel for the responses.
    pub(crate) back: ReturnChannel,
}

fn encode(request: &Request<'_>) -> Bytes {
    postcard::to_extend(request, vec![REQUEST_VERSION])
        .expect("serializing into a Vec cannot fail")
        .into()
}

/// Encodes a packet for the member that will send it to the client.
pub(super) fn encode_response(client: SocketAddr, packet: &[u8]) -> Bytes {
    postcard::to_stdvec(&RelayedPacket(client, packet))
        .expect("serializing into a Vec cannot fail")
        .into()
}

/// Returns the handler for all peer requests, and the channel that receives relayed datagrams.
pub(crate) fn answerer(files: &Files) -> (RequestHandler, mpsc::Receiver<Relayed>) {
    let of_files = files.answerer();
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    let endpoint = RelayEndpoint {
        open: Mutex::default(),
        relayed: sender,
    };
    let answerer: RequestHandler = Arc::new(move |request: Bytes| match request.split_first() {
        Some((&REQUEST_VERSION, body)) => match endpoint.handle(body) {
            Ok(responses) => responses,
            Err(reason) => stream::iter([Err(AskError(reason))]).boxed(),
        },
        _ => of_files(request),
    });
    (answerer, receiver)
}

/// The leader's end of the relay protocol.
struct RelayEndpoint {
    open: Mutex<BTreeMap<NodeId, ReturnChannel>>,
    relayed: mpsc::Sender<Relayed>,
}

impl RelayEndpoint {
    fn handle(&self, request: &[u8]) -> Result<ReplyStream, String> {
        let mut open = self.open.lock();
        match postcard::from_bytes(request).map_err(|error| format!("request does not decode: {error}"))? {
            Request::Open { from } => {
                open.retain(|_, back| !back.is_closed());
                if open.len() >= OPEN_MAX {
                    return Err(format!("{OPEN_MAX} members are already relaying datagrams"));
                }
                let (back, responses) = mpsc::channel(RESPONSES_MAX);
                open.insert(from, back);
                Ok(tokio_stream::wrappers::ReceiverStream::new(responses)
                    .map(Ok)
                    .boxed())
            }
            Request::Pass { from, datagrams } => {
                let back = open
                    .get(&from)
                    .cloned()
                    .ok_or("the relaying member has no open response stream")?;
                let datagrams = datagrams.into_iter();
                let relayed = Relayed {
                    datagrams: datagrams.map(|(peer, bytes)| (peer, bytes.to_vec())).collect(),
                    back,
                };
                if self.relayed.try_send(relayed).is_err() {
                    debug!("dropped relayed datagrams: this member is overloaded or is not the leader");
                }
                Ok(stream::empty().boxed())
            }
        }
    }
}

/// Why relaying to the leader failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum RelayError {
    #[error("the TFTP socket failed")]
    Port(#[from] io::Error),
    #[error("could not relay to the leader: {0}")]
    Leader(String),
}

impl From<AskError> for RelayError {
    fn from(error: AskError) -> Self {
        Self::Leader(error.to_string())
    }
}

/// Relays datagrams to `leader` and sends its responses to the clients, until an error occurs. Datagrams already queued
/// in the socket are relayed too, unless they were queued during one of the `pauses` of this process: their clients have
/// retransmitted or are gone.
///
/// Nothing is relayed or sent unless responses still reach clients through NAT. Once the node has deleted the conntrack
/// entries for this member, a response would arrive from an unknown address and port. Some clients then abort the
/// transfer, and some (tftp-hpa) send all further packets there.
pub(super) async fn run(
    replica: &Replica<TftpState>,
    leader: NodeId,
    (socket, batch): (&mut ServerSocket, &mut Batch),
    (pauses, MovingAddress { gets_back, .. }): (&PauseDetector, &MovingAddress),
    metrics: &Metrics,
) -> Result<Infallible, RelayError> {
    let from = replica.id();
    let open = encode(&Request::Open { from });
    let mut responses = with_timeout(replica, replica.ask(leader, open)).await?;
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
                    with_timeout(replica, async {
                        // The end of the response stream confirms that the leader has received the datagrams.
                        let mut taken = replica.ask(leader, encode(&pass)).await?;
                        taken.next().await.transpose()
                    })
                    .await?;
                }
            }
            response = responses.next() => {
                let response = response.ok_or_else(|| RelayError::Leader("the response stream ended".to_owned()))??;
                let RelayedPacket(client, packet) = postcard::from_bytes(&response)
                    .map_err(|error| RelayError::Leader(format!("response does not decode: {error}")))?;
                if passed_at.elapsed() < replica.stretch(RESPONSE_AGE_MAX) && gets_back() {
                    socket.send(client, unspecified(socket.bound()), packet, packet.len());
                }
            }
        }
    }
}

/// Waits at most [`ACCEPT_TIMEOUT`] for the leader's response.
async fn with_timeout<T>(
    replica: &Replica<TftpState>,
    asked: impl Future<Output = Result<T, AskError>>,
) -> Result<T, RelayError> {
    match timeout(replica.stretch(ACCEPT_TIMEOUT), asked).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(RelayError::Leader("the request timed out".to_owned())),
    }
}

/// Whether to relay a datagram. Broadcasts, multicasts and ERROR 5 are dropped. A client sends ERROR 5 after a packet
/// from an unexpected address, which concerns only this member's path and must not abort the transfer.
fn should_relay(datagram: &Datagram<'_>) -> bool {
    let unknown_transfer = matches!(
        Packet::decode(datagram.bytes),
        Ok(Packet::Error { code, .. }) if code == ErrorCode::UnknownTransferId as u16
    );
    !is_broadcast_or_multicast(datagram.local.ip()) && !unknown_transfer
}
