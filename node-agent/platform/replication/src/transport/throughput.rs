//! Tells a thin link from a dead one. A large entry may take minutes on the former, and no timeout may end its transfer.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Counts how often a full socket has taken more bytes, which shows that the peer has acknowledged earlier ones. Other
/// writes show nothing: a new socket also takes bytes that never arrive.
#[derive(Debug, Clone, Default)]
pub(crate) struct Drains(Arc<AtomicU64>);

impl Drains {
    pub(crate) fn count(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// A connection that counts its [`Drains`].
pub(crate) struct Metered<S> {
    stream: S,
    drains: Drains,
    is_full: bool,
}

impl<S: Unpin> Metered<S> {
    pub(crate) const fn new(stream: S, drains: Drains) -> Self {
        Self {
            stream,
            drains,
            is_full: false,
        }
    }

    fn record(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if std::mem::replace(&mut self.is_full, written.is_pending()) && matches!(written, Poll::Ready(Ok(_)))
        {
            self.drains.0.fetch_add(1, Relaxed);
        }
        written
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.record(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, pieces);
        self.record(written)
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
