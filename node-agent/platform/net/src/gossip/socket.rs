//! The UDP socket below chitchat: encodes and authenticates its messages, and records their senders.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatId, ChitchatMessage, Deserializable as _, Serializable as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::{debug, warn};

use crate::gossip::datagram::{Authenticator, Rejection, Token, Verified};
use crate::gossip::message::{pack, unpack};
use crate::gossip::peers::{Clock, PeerTable};
use crate::gossip::rejected::RejectedSenders;
use crate::gossip::view::Traffic;

/// Observations that the socket records and the driver reads. Both run on one thread, so the lock is never contended.
#[derive(Clone)]
pub(crate) struct SharedObservations(Arc<Mutex<Observations>>);

pub(crate) struct Observations {
    pub(crate) peers: PeerTable,
    pub(crate) strangers: RejectedSenders,
    pub(crate) traffic: Traffic,
    clock: Clock,
}

impl SharedObservations {
    pub(crate) fn new(own: ChitchatId) -> Self {
        Self(Arc::new(Mutex::new(Observations {
            peers: PeerTable::new(own),
            strangers: RejectedSenders::default(),
            traffic: Traffic::default(),
            clock: Clock::new(Instant::now().into_std()),
        })))
    }

    /// Returns the observations and the current time.
    pub(crate) fn lock(&self) -> (MutexGuard<'_, Observations>, Duration) {
        let mut heard = self.0.lock();
        let now = heard.clock.at(Instant::now().into_std());
        (heard, now)
    }
}

/// A chitchat transport that hands out one socket. The socket is bound in advance, because its port is part of the
/// member's address.
pub(crate) struct Network(Mutex<Option<SealedSocket>>);

impl Network {
    pub(crate) fn new(socket: SealedSocket) -> Self {
        Self(Mutex::new(Some(socket)))
    }
}

#[async_trait]
impl Transport for Network {
    async fn open(&self, _: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let socket = self.0.lock().take();
        let socket = socket
            .ok_or_else(|| anyhow::anyhow!("internal error: the gossip socket can be opened only once"))?;
        Ok(Box::new(socket))
    }
}

/// Sends and receives authenticated messages.
pub(crate) struct SealedSocket {
    socket: UdpSocket,
    takes_ipv4_as_ipv6: bool,
    seal: Authenticator,
    observations: SharedObservations,
    /// Notifies the driver of addresses at which a member was just discovered.
    found: mpsc::Sender<SocketAddr>,
    received: Vec<u8>,
    /// Number of messages sent.
    count: u64,
}

impl SealedSocket {
    pub(crate) fn new(
        socket: UdpSocket,
        seal: Authenticator,
        observations: SharedObservations,
        found: mpsc::Sender<SocketAddr>,
    ) -> io::Result<Self> {
        Ok(Self {
            takes_ipv4_as_ipv6: socket.local_addr()?.is_ipv6(),
            socket,
            seal,
            observations,
            found,
            received: vec![0; DATAGRAM_BYTES_MAX],
            count: 0,
        })
    }

    /// Decodes a received datagram. Returns `None` if it is rejected, or only carries the sender's token.
    fn read(&mut self, length: usize, source: SocketAddr) -> Option<ChitchatMessage> {
        let (mut heard, now) = self.observations.lock();
        let Verified { from, body } = match self.seal.open(&self.received[..length]) {
            Ok(opened) => opened,
            Err(refusal) => {
                heard.traffic.refused += 1;
                match refusal {
                    Rejection::Misdirected {
                        from,
                        wants_response: true,
                    } => {
                        drop(heard);
                        self.send_now(from, &[], source);
                    }
                    Rejection::Unauthenticated if heard.strangers.note(source, now) => warn!(
                        %source,
                        "ignoring a gossip datagram: its sender uses another secret or another group name"
                    ),
                    _ => {}
                }
                return None;
            }
        };
        heard.strangers.clear(source);
        heard.peers.hear(from, source, now);
        if body.is_empty() {
            // An empty body only tells this member the sender's token (short id), which an earlier datagram lacked. Ask
            // the gossip loop to contact the sender again.
            self.found.try_send(source).ok();
            return None;
        }
        let peers = &mut heard.peers;
        let message = unpack(body, |mention| peers.mention(from, mention, now));
        // Record the datagram again: if the sender is new, it was added to the table only while this message was
        // decoded.
        peers.hear(from, source, now);
        let message = message.and_then(|message| ChitchatMessage::deserialize(&mut &message[..]).ok());
        if message.is_none() {
            heard.traffic.refused += 1;
            debug!(%source, "cannot decode a gossip datagram: its sender may run a later version");
        }
        message
    }

    /// Sends without blocking. A failed send is treated as packet loss, which the next gossip round repairs.
    fn send_now(&mut self, to: Token, body: &[u8], target: SocketAddr) {
        let datagram = self.seal.seal(to, body);
        match self.socket.try_send_to(&datagram, self.reachable(target)) {
            Ok(bytes) => {
                let (mut heard, _) = self.observations.lock();
                heard.traffic.sent += 1;
                heard.traffic.sent_bytes += bytes as u64;
            }
            Err(error) => debug!(%target, %error, "cannot send a gossip datagram"),
        }
    }

    /// Converts an address for this socket: an IPv6 socket needs IPv4 addresses in their IPv4-mapped form.
    fn reachable(&self, address: SocketAddr) -> SocketAddr {
        match address.ip() {
            IpAddr::V4(ip) if self.takes_ipv4_as_ipv6 => (ip.to_ipv6_mapped(), address.port()).into(),
            _ => address,
        }
    }
}

#[async_trait]
impl Socket for SealedSocket {
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let is_ack = matches!(message, ChitchatMessage::Ack { .. });
        let message = message.serialize_to_vec();
        if is_ack && message.len() <= EMPTY_ACK_BYTES {
            return Ok(());
        }
        // tokio treats a new socket as not writable until its readiness has been polled once.
        self.socket.writable().await.ok();
        let (heard, now) = self.observations.lock();
        let peers = &heard.peers;
        let token = peers.token(to);
        if token == Token::UNKNOWN {
            drop(heard);
            // The target rejects messages that lack its token (short id). Send an empty datagram to request the token;
            // the response triggers a retry through `found`.
            self.send_now(token, &[], to);
            return Ok(());
        }
        self.count += 1;
        let is_settled = peers
            .id(token)
            .and_then(|target| peers.settled(target, now))
            .is_some();
        let is_full = !is_settled || self.count.is_multiple_of(FULL_EVERY);
        let body = pack(&message, |id| peers.settled(id, now).filter(|_| !is_full));
        drop(heard);
        if let Some(body) = body {
            self.send_now(token, &body, to);
        }
        Ok(())
    }

    /// Cancel-safe: it only waits for the socket.
    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            match self.socket.recv_from(&mut self.received).await {
                Ok((length, source)) => {
                    let source = SocketAddr::new(source.ip().to_canonical(), source.port());
                    if let Some(message) = self.read(length, source) {
                        return Ok((source, message));
                    }
                }
                Err(error) => {
                    debug!(%error, "receiving failed; retrying");
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
        }
    }
}

/// Size of the receive buffer: larger than any UDP datagram.
const DATAGRAM_BYTES_MAX: usize = 65_535;

/// Size of an ACK without updates: a 4-byte header and the end marker. Such ACKs are not sent, which saves a third of
/// all datagrams.
const EMPTY_ACK_BYTES: usize = 5;

/// One message in this many carries the full ids of all members instead of their short tokens, for receivers that
/// missed an id. In a group of 50, each member gets such a message every few seconds.
const FULL_EVERY: u64 = 64;

const RETRY_AFTER: Duration = Duration::from_millis(100);
