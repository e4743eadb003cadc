//! Accepts connections on the peer port, limits their number, and closes idle ones. Members acknowledge HTTP/2 pings,
//! so only dead peers and unrelated clients are idle. They must not exhaust the process's file descriptors.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep};
use tokio_rustls::TlsStream;
use tokio_util::either::Either;
use tonic::transport::server::Connected;

use crate::platform::{TcpListener, TcpStream, segment_bytes};
use crate::transport::tls::Certificates;

/// Maximum number of open connections; further ones wait in the listen backlog. Each peer needs only a handful.
const CONNECTIONS_MAX: usize = 256;
/// A connection is closed after this long without incoming data: the client has missed three pings ([`PING_EVERY`]), or
/// has sent nothing since it connected.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// How often a quiet connection is pinged.
pub(crate) const PING_EVERY: Duration = Duration::from_secs(5);
/// The delay after a failed accept, for example when the process is out of file descriptors.
const ACCEPT_RETRY_AFTER: Duration = Duration::from_millis(100);

/// Timeout of the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The MTU of the largest jumbo frames. Only virtual links such as loopback have more, and they lose no packet for its size.
const MTU_MAX: u32 = 9216;

/// The other end of a connection.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Caller {
    pub(crate) address: Option<SocketAddr>,
    /// How many bytes fill a packet to it; 0 if that is unknown or the link is virtual.
    pub(crate) segment_bytes: usize,
}

impl Caller {
    /// Who has sent `request`.
    pub(crate) fn of<T>(request: &tonic::Request<T>) -> Self {
        request.extensions().get().copied().unwrap_or_default()
    }
}

/// One accepted connection.
pub(crate) struct Connection {
    stream: Either<TcpStream, Box<TlsStream<TcpStream>>>,
    from: Caller,
    silence: Pin<Box<Sleep>>,
    /// The certificates that authenticated the peer, and their generation at that time.
    trusted_by: Option<(u64, Certificates)>,
    _slot: OwnedSemaphorePermit,
}

/// Returns an endless stream of connections. TLS handshakes run concurrently, so a slow client delays no other.
pub(crate) fn accept(
    listener: TcpListener,
    certificates: Option<Certificates>,
) -> impl Stream<Item = io::Result<Connection>> {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let accepted = stream::unfold((listener, slots), async |(listener, slots)| {
        let slot = slots.clone().acquire_owned().await.ok()?;
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    // An error is ignored: without the option only latency suffers.
                    stream.set_nodelay(true).ok();
                    return Some(((stream, slot), (listener, slots)));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a peer connection");
                    tokio::time::sleep(ACCEPT_RETRY_AFTER).await;
                }
            }
        }
    });
    accepted
        .map(move |(stream, slot)| open(stream, slot, certificates.clone()))
        .buffer_unordered(CONNECTIONS_MAX)
        .filter_map(async |opened| match opened {
            Ok(connection) => Some(Ok(connection)),
            Err(error) => {
                tracing::debug!(%error, "the TLS handshake on the peer port failed");
                None
            }
        })
}

/// Performs the TLS handshake on an accepted stream, if the group uses TLS.
async fn open(
    mut stream: TcpStream,
    slot: OwnedSemaphorePermit,
    certificates: Option<Certificates>,
) -> io::Result<Connection> {
    let from = Caller {
        address: stream.peer_addr().ok(),
        segment_bytes: segment_bytes(&stream)
            .filter(|bytes| *bytes <= MTU_MAX)
            .unwrap_or(0) as usize,
    };
    let trusted_by = certificates
        .clone()
        .map(|certificates| (certificates.generation(), certificates));
    let stream = match certificates {
        None => Either::Left(stream),
        Some(certificates) => {
            let hello = async {
                if certificates.may_pass(&mut stream).await? {
                    return Ok(Either::Left(stream));
                }
                let stream = certificates.accept(stream).await?;
                io::Result::Ok(Either::Right(Box::new(stream)))
            };
            tokio::time::timeout(HANDSHAKE_TIMEOUT, hello).await??
        }
    };
    Ok(Connection {
        stream,
        from,
        silence: Box::pin(tokio::time::sleep(IDLE_TIMEOUT)),
        trusted_by,
        _slot: slot,
    })
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.from
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self
            .trusted_by
            .as_ref()
            .is_some_and(|(generation, certificates)| *generation != certificates.generation())
        {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if read.is_ready() {
            let deadline = Instant::now() + IDLE_TIMEOUT;
            self.silence.as_mut().reset(deadline);
            return read;
        }
        match self.silence.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::TimedOut.into())),
            Poll::Pending => Poll::Pending,
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
