//! Request bodies that are too large for memory.

use std::io;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};

/// Idle timeout of an upload.
const BODY_IDLE_MAX: Duration = Duration::from_secs(30);

/// How long the rest of a refused body is read and thrown away.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The content of a file, in chunks. An error ends the stream.
pub type ByteStream = BoxStream<'static, io::Result<Bytes>>;

/// Streams a request body. It ends with an error if the client sends nothing for [`BODY_IDLE_MAX`].
pub(super) fn timed(body: Body) -> ByteStream {
    let chunks = body.into_data_stream().map_err(io::Error::other);
    let chunks = tokio_stream::StreamExt::timeout(chunks, BODY_IDLE_MAX);
    let chunks = chunks.map(|chunk| match chunk {
        Ok(chunk) => chunk,
        Err(_) => {
            let silence = format!("the client sent nothing for {} s", BODY_IDLE_MAX.as_secs());
            Err(io::Error::new(io::ErrorKind::TimedOut, silence))
        }
    });
    chunks.boxed()
}

/// Reads the rest of a refused request. A client that is still sending would otherwise see a connection reset instead of
/// the response (RFC 9112 §9.6).
pub(super) async fn drain(mut body: ByteStream) {
    let drained = async { while let Some(Ok(_)) = body.next().await {} };
    tokio::time::timeout(DRAIN_TIMEOUT, drained).await.ok();
}
