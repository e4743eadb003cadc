//! Request and response bodies that detect a stalled transfer.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::anyhow;
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper_util::client::legacy::connect::CaptureConnection;
use tokio::sync::watch;

use super::Failure;

/// The body of a response.
#[derive(Debug)]
pub struct Body {
    incoming: Incoming,
    connection: CaptureConnection,
    stall: Duration,
}

impl Body {
    pub(crate) const fn new(incoming: Incoming, connection: CaptureConnection, stall: Duration) -> Self {
        Self {
            incoming,
            connection,
            stall,
        }
    }

    /// The next bytes, or `None` at the end. Every error is transient.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            let frame = tokio::time::timeout(self.stall, self.incoming.frame()).await;
            let frame = frame.map_err(|_| stalled(&self.connection, self.stall))?;
            let broken =
                |error| Failure::Transient(anyhow::Error::new(error).context("the connection broke"));
            let Some(frame) = frame.transpose().map_err(broken)? else {
                return Ok(None);
            };
            if let Ok(chunk) = frame.into_data() {
                return Ok(Some(chunk));
            }
        }
    }

    /// The whole body as text. More than `bytes_max` bytes are a permanent failure.
    pub async fn text(mut self, bytes_max: usize) -> Result<String, Failure> {
        let mut all = BytesMut::new();
        while let Some(chunk) = self.chunk().await? {
            if all.len() + chunk.len() > bytes_max {
                return Err(anyhow!("the response has more than {bytes_max} bytes").into());
            }
            all.extend_from_slice(&chunk);
        }
        Ok(String::from_utf8_lossy(&all).into_owned())
    }
}

/// Builds the error for a request that made no progress. It also removes the connection from the pool, since an HTTP/2
/// retry would reuse it.
pub(crate) fn stalled(connection: &CaptureConnection, waited: Duration) -> Failure {
    if let Some(connection) = &*connection.connection_metadata() {
        connection.poison();
    }
    Failure::Transient(anyhow!("timed out: no progress for {waited:?}"))
}

/// The body of a request. It is handed to the connection in small chunks, so that each request for the next chunk shows
/// that the upload is making progress.
pub(crate) struct Upload {
    rest: Bytes,
    unsent: watch::Sender<usize>,
}

impl Upload {
    /// Creates the body, and a watch on the number of bytes that the connection has not consumed yet.
    pub(crate) fn new(content: Bytes) -> (Self, watch::Receiver<usize>) {
        let (unsent, receiver) = watch::channel(content.len());
        (
            Self {
                rest: content,
                unsent,
            },
            receiver,
        )
    }
}

impl hyper::body::Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.rest.is_empty() {
            return Poll::Ready(None);
        }
        let length = self.rest.len().min(CHUNK_BYTES);
        let chunk = self.rest.split_to(length);
        self.unsent.send_replace(self.rest.len());
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}

/// Size of an upload chunk: the payload of one TLS record, and of one HTTP/2 frame.
const CHUNK_BYTES: usize = 16 << 10;
