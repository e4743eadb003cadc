//! One download outside the Raft log: a socket, a [`Session`], and content that cannot change.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::error_chain;
use replication::{Leadership, NodeId};
use socket2::{Domain, Socket, Type};
use tftp_core::packet::{self, ErrorCode, Packet};
use tftp_core::refusal::Refusal;
use tftp_core::state::{ContentHash, SessionId, SessionKey, TransferMode};
use tftp_core::transfer::{End, Input, Output, Position, ResumeState, wire_number};
use tokio::net::UdpSocket;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::warn;

use super::handover::Handover;
use crate::content::{CHUNK_BYTES, ContentError};
use crate::tftp::Context;
use crate::tftp::open::ReadRequest;
use crate::tftp::session::Session;

/// How often a download checks who serves clients, while it is not this member.
const ROLE_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Timeout for handing a download over to the leader, and the delay before the next attempt.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// What the request loop and a download know of each other.
#[derive(Default)]
pub(super) struct Progress {
    has_ack: AtomicBool,
    repeated: Notify,
}

impl Progress {
    /// Reports that the client has sent the same request again. Returns false if that starts a new download, because
    /// the client had already acknowledged something.
    pub(super) fn note_repeated_request(&self) -> bool {
        self.repeated.notify_one();
        !self.has_ack.load(Ordering::Relaxed)
    }
}

/// Keeps a file's content in the store until it is dropped.
type Kept = Option<Box<dyn Send + Sync>>;

pub(super) struct Download {
    context: Arc<Context>,
    socket: UdpSocket,
    session: Session,
    _kept: Kept,
    progress: Arc<Progress>,
    /// The transfer's timestamps count from this instant.
    epoch: Instant,
}

impl Download {
    /// Serves a new request to its end.
    pub(super) async fn start(context: Arc<Context>, mut wanted: ReadRequest, progress: Arc<Progress>) {
        let (peer, bound) = (
            wanted.key.peer(),
            bind(SocketAddr::new(wanted.key.local().ip(), 0)),
        );
        let (local, socket) = match bound.and_then(|socket| Ok((socket.local_addr()?, socket))) {
            Ok(bound) => bound,
            Err(error) => return warn!(%peer, %error, "cannot open a port for a download"),
        };
        wanted.key = SessionKey::new(peer, local);
        match prepare(&context, &mut wanted).await {
            Ok((session, kept)) => {
                session.report_start(&context.options.metrics, &wanted.request.path);
                Self::new(context, socket, session, kept, progress).run().await;
            }
            Err(refusal) => {
                let error = context.refuse(wanted.key, &wanted.request.path, &refusal);
                socket.send_to(&error, canonical(peer)).await.ok();
            }
        }
    }

    /// Serves the rest of a download that another member has begun.
    pub(super) async fn resume(context: Arc<Context>, Handover { fixed, acked }: Handover) {
        let opened = async {
            let socket = bind(fixed.key.local()).map_err(|error| error.to_string())?;
            let (kept, _) = keep(&context, (fixed.content, fixed.size), fixed.mode).await?;
            Ok::<_, String>((socket, kept))
        };
        let (socket, kept) = match opened.await {
            Ok(opened) => opened,
            Err(error) => {
                return warn!(peer = %fixed.key.peer(), error, "cannot continue a download; its client must start again");
            }
        };
        let (position, now) = (acked.map_or(Position::Unheard, Position::Acked), Duration::ZERO);
        let known = ResumeState {
            position,
            checkpoint: position,
            exact: true,
            ahead: 0,
            silent_for: Duration::ZERO,
        };
        context.options.metrics.resumed();
        let limits = context.settings().patience();
        let mut session = Session::resume((history_id(fixed.key), fixed), known, now, limits, now);
        session.wake(now);
        Self::new(context, socket, session, kept, Arc::default())
            .run()
            .await;
    }

    fn new(
        context: Arc<Context>,
        socket: UdpSocket,
        session: Session,
        kept: Kept,
        progress: Arc<Progress>,
    ) -> Self {
        Self {
            context,
            socket,
            session,
            _kept: kept,
            progress,
            epoch: Instant::now(),
        }
    }

    async fn run(mut self) {
        let end = loop {
            if !self.await_turn().await {
                return;
            }
            match self.drain_outputs().await {
                Ok(Some(end)) => break end,
                Ok(None) => {}
                Err(error) => return self.abort(&error_chain(&error)).await,
            }
            if let Some(input) = self.next_input().await {
                self.handle(input);
            }
        };
        let metrics = &self.context.options.metrics;
        self.session.report_end(metrics, end, self.epoch.elapsed());
    }

    fn handle(&mut self, input: Input) {
        self.session.transfer.handle(input, self.epoch.elapsed());
    }

    /// Waits until this member may send. Returns false if the download has moved to the leader, or has been given up.
    async fn await_turn(&self) -> bool {
        let (context, began) = (&self.context, Instant::now());
        while !*context.options.controls.read_only.borrow() && !context.replica.lease().is_valid() {
            if began.elapsed() > context.settings().patience().idle_max {
                return false;
            }
            let role = *context.replica.leadership().borrow();
            match role {
                Leadership::Follower { leader: Some(leader) } if leader != context.replica.id() => {
                    if self.hand_over(leader).await {
                        return false;
                    }
                    sleep(HANDOVER_TIMEOUT).await;
                }
                _ => sleep(ROLE_CHECK_INTERVAL).await,
            }
        }
        true
    }

    /// Returns whether this member is rid of the download.
    async fn hand_over(&self, leader: NodeId) -> bool {
        // No other member has the bytes of a rendered template.
        if self.session.inline.is_some() {
            self.abort("the download cannot move to the leader").await;
            return true;
        }
        let handover = Handover {
            fixed: self.session.fixed.clone(),
            acked: self.session.acked(),
        };
        let replica = &self.context.replica;
        let sent = timeout(replica.stretch(HANDOVER_TIMEOUT), handover.send(replica, leader)).await;
        matches!(sent, Ok(Ok(())))
    }

    /// Tells the client to start again.
    async fn abort(&self, reason: &str) {
        warn!(peer = %self.session.fixed.key.peer(), file = self.session.fixed.path.as_str(), reason, "a download is aborted");
        let message = "the download was interrupted: start it again";
        let error = packet::encode_error(ErrorCode::NotDefined, message);
        self.send(&error).await;
    }

    async fn next_input(&self) -> Option<Input> {
        let mut buffer = [0; packet::REQUEST_BYTES_MAX];
        let (length, from) = tokio::select! {
            biased;
            received = self.socket.recv_from(&mut buffer) => received.ok()?,
            () = self.progress.repeated.notified() => return Some(Input::RepeatedRequest),
            () = sleep_until(self.epoch + self.session.transfer.deadline()) => return Some(Input::Deadline),
            () = self.yielded() => return None,
        };
        let peer = canonical(self.session.fixed.key.peer());
        match Packet::decode(&buffer[..length]).ok()? {
            _ if (from.ip(), from.port()) != (peer.ip(), peer.port()) => None,
            Packet::Ack(block) => {
                self.progress.has_ack.store(true, Ordering::Relaxed);
                Some(Input::Ack(block))
            }
            Packet::Error { code, .. } => Some(Input::PeerError { code }),
            _ => None,
        }
    }

    /// Resolves when this member may have stopped serving clients.
    async fn yielded(&self) {
        let mut read_only = self.context.options.controls.read_only.clone();
        let mut leadership = self.context.replica.leadership();
        let was_read_only = *read_only.borrow_and_update();
        tokio::select! {
            Ok(()) = read_only.changed(), if was_read_only => {}
            Ok(()) = leadership.changed() => {}
            else => std::future::pending().await,
        }
    }

    /// Executes the transfer's outputs. Returns how it ended, if it has.
    async fn drain_outputs(&mut self) -> Result<Option<End>, ContentError> {
        while let Some(output) = self.session.transfer.poll_output() {
            match output {
                Output::SendOack => self.send(&self.session.fixed.oack).await,
                Output::SendData { first, count } => {
                    for block in first..first + u64::from(count) {
                        let data = self.data(block).await?;
                        self.send(&data).await;
                        self.session.sent += 1;
                        let bytes = data.len() - packet::DATA_HEADER_BYTES;
                        self.context.options.metrics.sent(1, bytes as u64);
                    }
                }
                // A handover carries the exact position, so checkpoints need no commit.
                Output::Checkpoint(block) => self.handle(Input::CheckpointCommitted(block)),
                Output::Closed(end) => return Ok(Some(end)),
            }
        }
        Ok(None)
    }

    /// Builds the DATA packet of `block`.
    async fn data(&self, block: u64) -> Result<Vec<u8>, ContentError> {
        let (mut offset, length) = self.session.extent(block);
        let (end, store) = (offset + length as u64, &self.context.options.store);
        let mut data = packet::data_header(wire_number(block)).to_vec();
        while offset < end {
            let (bytes, from) = match &self.session.inline {
                Some(bytes) => (bytes.clone(), offset),
                None => {
                    let chunk = store.load(&self.session.blob, offset / CHUNK_BYTES).await?;
                    (chunk, offset % CHUNK_BYTES)
                }
            };
            let index = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
            let part = &bytes[index(from)..index(from + end - offset)];
            if part.is_empty() {
                return Err(ContentError::Missing(self.session.fixed.content));
            }
            data.extend_from_slice(part);
            offset += part.len() as u64;
        }
        Ok(data)
    }

    async fn send(&self, packet: &[u8]) {
        // Sending fails while the virtual IP has not arrived on this machine yet. The transfer retransmits.
        let peer = canonical(self.session.fixed.key.peer());
        self.socket.send_to(packet, peer).await.ok();
    }
}

/// Opens or renders the requested file, and negotiates the options.
async fn prepare(context: &Context, wanted: &mut ReadRequest) -> Result<(Session, Kept), Refusal> {
    let (id, limits) = (history_id(wanted.key), context.settings().patience());
    if let Some(bytes) = wanted.render(context).await? {
        let (fixed, bytes) = wanted.inline_session(context, bytes);
        let mut session = Session::open(id, fixed, limits, Duration::ZERO);
        session.inline = Some(bytes);
        return Ok((session, None));
    }
    let (content, size) = wanted.stored(context)?;
    let kept = keep(context, (content, size), wanted.mode).await;
    let (kept, size) = kept.map_err(|error| wanted.unreadable(error))?;
    let fixed = wanted.session(context, content, size);
    Ok((Session::open(id, fixed, limits, Duration::ZERO), kept))
}

/// Opens content of `size` bytes in the store. Also returns its length on the wire, in bytes.
async fn keep(
    context: &Context,
    (content, mut size): (ContentHash, u64),
    mode: TransferMode,
) -> Result<(Kept, u64), String> {
    let kept = context.options.files.keep(content).await;
    let kept: Kept = Some(Box::new(kept.map_err(|error| error_chain(&error))?));
    if mode == TransferMode::Netascii {
        let converted = context.options.store.netascii(content).await;
        size = converted.map_err(|error| error_chain(&error))?;
    }
    Ok((kept, size))
}

/// Identifies a download in the history, also after a handover. The top bit keeps it apart from the IDs of sessions.
fn history_id(key: SessionKey) -> SessionId {
    SessionId(1 << 63 | u64::from(key.peer().port()) << 16 | u64::from(key.local().port()))
}

/// Converts an IPv4-mapped IPv6 address, as a dual-stack socket reports it, to IPv4.
fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Binds a port at a virtual IP, which need not be on this machine yet.
fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let address = canonical(address);
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    match address {
        SocketAddr::V4(_) => socket.set_freebind_v4(true)?,
        SocketAddr::V6(_) => socket.set_freebind_v6(true)?,
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    UdpSocket::from_std(socket.into())
}
