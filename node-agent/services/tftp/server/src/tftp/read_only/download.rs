//! One download outside the Raft log: a socket, a [`Transfer`], and content that cannot change.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use replication::{Leadership, NodeId};
use socket2::{Domain, Socket, Type};
use tftp_core::packet::{self, ErrorCode, Packet, Request};
use tftp_core::refusal::Refusal;
use tftp_core::state::{ContentHash, NewSession, SessionKey, TransferMode};
use tftp_core::transfer::{End, Input, Output, Position, ResumeState, Transfer, wire_number};
use tokio::net::UdpSocket;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::warn;

use super::handover::Handover;
use crate::content::{BlobKey, CHUNK_BYTES, ContentError};
use crate::requests::request_log::EndedDownload;
use crate::tftp::Context;
use crate::tftp::open::{self, ReadRequest};
use crate::tftp::session::terms;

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

enum Content {
    /// A file in the content store. The second field keeps it there.
    Stored(
        BlobKey,
        #[expect(dead_code, reason = "only dropped")] Box<dyn Send + Sync>,
    ),
    /// A rendered template. No other member has these bytes, so the download cannot be handed over.
    Rendered(Bytes),
}

pub(super) struct Download {
    context: Arc<Context>,
    socket: UdpSocket,
    fixed: NewSession,
    content: Content,
    transfer: Transfer,
    progress: Arc<Progress>,
    /// Blocks sent by this member.
    sent: u64,
    /// The transfer's timestamps count from this instant.
    epoch: Instant,
}

impl Download {
    /// Serves a new request to its end.
    pub(super) async fn start(
        context: Arc<Context>,
        key: SessionKey,
        request: Request,
        wanted: ReadRequest,
        progress: Arc<Progress>,
    ) {
        let bound =
            bind(SocketAddr::new(key.local().ip(), 0)).and_then(|socket| Ok((socket.local_addr()?, socket)));
        let (local, socket) = match bound {
            Ok(bound) => bound,
            Err(error) => return warn!(peer = %key.peer(), %error, "cannot open a port for a download"),
        };
        let key = SessionKey::new(key.peer(), local);
        let (fixed, content) = match prepare(&context, key, &request, &wanted).await {
            Ok(prepared) => prepared,
            Err(refusal) => {
                let error = super::refuse(&context, key, &request.path, &refusal);
                return drop(socket.send_to(&error, canonical(key.peer())).await);
            }
        };
        context.options.metrics.request("opened");
        context
            .options
            .metrics
            .request_log()
            .download_started(history_id(key), &request.path, &fixed);
        let download = Self {
            transfer: Transfer::open(terms(&fixed), context.settings().patience(), Duration::ZERO),
            context,
            socket,
            fixed,
            content,
            progress,
            sent: 0,
            epoch: Instant::now(),
        };
        download.run().await;
    }

    /// Serves the rest of a download that another member has begun.
    pub(super) async fn resume(context: Arc<Context>, Handover { fixed, acked }: Handover) {
        let opened = async {
            let socket = bind(fixed.key.local()).map_err(|error| error.to_string())?;
            let (content, _) = stored(&context, &fixed).await?;
            Ok::<_, String>((socket, content))
        };
        let (socket, content) = match opened.await {
            Ok(opened) => opened,
            Err(error) => {
                return warn!(peer = %fixed.key.peer(), error, "cannot continue a download; its client must start again");
            }
        };
        let position = acked.map_or(Position::Unheard, Position::Acked);
        let known = ResumeState {
            position,
            checkpoint: position,
            exact: true,
            ahead: 0,
            silent_for: Duration::ZERO,
        };
        context.options.metrics.resumed();
        let download = Self {
            transfer: Transfer::resume(
                terms(&fixed),
                context.settings().patience(),
                known,
                Duration::ZERO,
            ),
            context,
            socket,
            fixed,
            content,
            progress: Arc::default(),
            sent: 0,
            epoch: Instant::now(),
        };
        download.run().await;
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
                self.transfer.handle(input, self.epoch.elapsed());
            }
        };
        self.context.options.metrics.ended(end);
        self.context
            .options
            .metrics
            .request_log()
            .download_ended(&EndedDownload {
                id: history_id(self.fixed.key),
                fixed: &self.fixed,
                acked: self.acked(),
                blocks_sent: self.sent,
                time: self.epoch.elapsed(),
                end,
            });
    }

    fn acked(&self) -> Option<u64> {
        match self.transfer.position() {
            Position::Unheard => None,
            Position::Acked(block) => Some(block),
        }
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
        if matches!(self.content, Content::Rendered(_)) {
            self.abort("the download cannot move to the leader").await;
            return true;
        }
        let handover = Handover {
            fixed: self.fixed.clone(),
            acked: self.acked(),
        };
        let replica = &self.context.replica;
        let sent = timeout(replica.stretch(HANDOVER_TIMEOUT), handover.send(replica, leader)).await;
        matches!(sent, Ok(Ok(())))
    }

    /// Tells the client to start again.
    async fn abort(&self, reason: &str) {
        warn!(peer = %self.fixed.key.peer(), file = self.fixed.path.as_str(), reason, "a download is aborted");
        let error = packet::encode_error(
            ErrorCode::NotDefined,
            "the download was interrupted: start it again",
        );
        self.send(&error).await;
    }

    async fn next_input(&self) -> Option<Input> {
        let mut buffer = [0; packet::REQUEST_BYTES_MAX];
        let (length, from) = tokio::select! {
            biased;
            received = self.socket.recv_from(&mut buffer) => received.ok()?,
            () = self.progress.repeated.notified() => return Some(Input::RepeatedRequest),
            () = sleep_until(self.epoch + self.transfer.deadline()) => return Some(Input::Deadline),
            () = self.yielded() => return None,
        };
        let peer = canonical(self.fixed.key.peer());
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
        while let Some(output) = self.transfer.poll_output() {
            match output {
                Output::SendOack => self.send(&self.fixed.oack).await,
                Output::SendData { first, count } => {
                    for block in first..first + u64::from(count) {
                        let data = self.data(block).await?;
                        self.send(&data).await;
                        self.sent += 1;
                        self.context
                            .options
                            .metrics
                            .sent(1, (data.len() - packet::DATA_HEADER_BYTES) as u64);
                    }
                }
                // A handover carries the exact position, so checkpoints need no commit.
                Output::Checkpoint(block) => self
                    .transfer
                    .handle(Input::CheckpointCommitted(block), self.epoch.elapsed()),
                Output::Closed(end) => return Ok(Some(end)),
            }
        }
        Ok(None)
    }

    /// Builds the DATA packet of `block`.
    async fn data(&self, block: u64) -> Result<Vec<u8>, ContentError> {
        let mut offset = (block - 1) * u64::from(self.fixed.block_size);
        let end = self.fixed.size.min(offset + u64::from(self.fixed.block_size));
        let mut data = packet::data_header(wire_number(block)).to_vec();
        while offset < end {
            let (bytes, from) = match &self.content {
                Content::Stored(blob, _) => {
                    let chunk = self
                        .context
                        .options
                        .store
                        .load(blob, offset / CHUNK_BYTES)
                        .await?;
                    (chunk, offset % CHUNK_BYTES)
                }
                Content::Rendered(bytes) => (bytes.clone(), offset),
            };
            let index = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
            let part = &bytes[index(from)..index(from + end - offset)];
            if part.is_empty() {
                return Err(ContentError::Missing(self.fixed.content));
            }
            data.extend_from_slice(part);
            offset += part.len() as u64;
        }
        Ok(data)
    }

    async fn send(&self, packet: &[u8]) {
        // Sending fails while the virtual IP has not arrived on this machine yet. The transfer retransmits.
        self.socket
            .send_to(packet, canonical(self.fixed.key.peer()))
            .await
            .ok();
    }
}

/// Opens or renders the requested file, and negotiates the options.
async fn prepare(
    context: &Context,
    key: SessionKey,
    request: &Request,
    wanted: &ReadRequest,
) -> Result<(NewSession, Content), Refusal> {
    let (wanted, rendered) = open::render(context, key, request, wanted).await?;
    let ReadRequest { path, mode, .. } = &wanted;
    let session = |content, size| open::new_session(context, key, request, &wanted, (content, size));
    let Some(mut bytes) = rendered else {
        let file = context.replica.local(|state| state.lookup(path));
        let file = file.ok_or_else(|| open::missing(context, path))?;
        let opened = stored(context, &session(file.content, file.size)).await;
        let (content, size) = opened.map_err(|error| open::unreadable(path, &error))?;
        return Ok((session(file.content, size), content));
    };
    if *mode == TransferMode::Netascii {
        let mut text = Vec::new();
        tftp_core::netascii::encode(&bytes, &mut text);
        bytes = text.into();
    }
    Ok((
        session(ContentHash::of(&bytes), bytes.len() as u64),
        Content::Rendered(bytes),
    ))
}

/// Opens a session's content in the store. Also returns its length on the wire, in bytes.
async fn stored(context: &Context, fixed: &NewSession) -> Result<(Content, u64), String> {
    let kept = context.options.files.keep(fixed.content).await;
    let kept = Box::new(kept.map_err(|error| error_chain(&error))?);
    if fixed.mode == TransferMode::Octet {
        return Ok((Content::Stored(BlobKey::Raw(fixed.content), kept), fixed.size));
    }
    let size = context.options.store.netascii(fixed.content).await;
    Ok((
        Content::Stored(BlobKey::Netascii(fixed.content), kept),
        size.map_err(|error| error_chain(&error))?,
    ))
}

/// Identifies a download in the history, also after a handover. The top bit keeps it apart from the IDs of sessions.
fn history_id(key: SessionKey) -> u64 {
    1 << 63 | u64::from(key.peer().port()) << 16 | u64::from(key.local().port())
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
