//! The peer port's connections: bounded in number, and closed when nothing is heard from them.
//! Members answer HTTP/2 pings, so only strangers and the dead are silent; they must not use up the
//! process's file descriptors.

use std::io;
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
use tonic::transport::server::{Connected, TcpConnectInfo};

use crate::platform::{TcpListener, TcpStream};
use crate::transport::tls::Certificates;

/// A member holds a handful of connections to each other one; further ones wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 256;
/// A connection is closed after this much silence: three of the server's pings ([`PING_EVERY`]) were not
/// answered, or the caller said nothing after it had connected.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// How often a quiet connection is pinged.
pub(crate) const PING_EVERY: Duration = Duration::from_secs(5);
/// The pause after a failed accept, for example one for want of file descriptors.
const ACCEPT_RETRY_AFTER: Duration = Duration::from_millis(100);

/// How long a caller may take to show its certificate.
const HELLO_MAX: Duration = Duration::from_secs(5);

/// One accepted connection.
pub(crate) struct Connection {
    stream: Either<TcpStream, Box<TlsStream<TcpStream>>>,
    from: TcpConnectInfo,
    silence: Pin<Box<Sleep>>,
    _slot: OwnedSemaphorePermit,
}

/// Accepts connections for ever. TLS handshakes run side by side, so no caller waits for another one's.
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
                    tracing::warn!(%error, "accepting a peer's connection");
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
                tracing::debug!(%error, "a caller at the peer port is no member");
                None
            }
        })
}

/// Makes the TLS handshake on an accepted stream, unless the group does without TLS.
async fn open(
    mut stream: TcpStream,
    slot: OwnedSemaphorePermit,
    certificates: Option<Certificates>,
) -> io::Result<Connection> {
    let from = TcpConnectInfo {
        local_addr: stream.local_addr().ok(),
        remote_addr: stream.peer_addr().ok(),
    };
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
            tokio::time::timeout(HELLO_MAX, hello).await??
        }
    };
    Ok(Connection {
        stream,
        from,
        silence: Box::pin(tokio::time::sleep(SILENCE_MAX)),
        _slot: slot,
    })
}

impl Connected for Connection {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.from.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if read.is_ready() {
            let deadline = Instant::now() + SILENCE_MAX;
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
