//! Reads request bodies, within limits of size and time.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::StatusCode;
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use serde::de::DeserializeOwned;

use super::{ErrorResponse, Outcome};

/// How long a JSON body may take to arrive. This is generous, since most fit into one packet.
const JSON_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Idle timeout of an upload.
const BODY_IDLE_MAX: Duration = Duration::from_secs(30);

/// How long the rest of a refused body is read and thrown away.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The content of a file, in chunks. An error ends the stream.
pub type ByteStream = BoxStream<'static, io::Result<Bytes>>;

/// Reads a JSON body into memory.
pub(super) async fn read(body: Body, bytes_max: usize) -> Outcome<Bytes> {
    match tokio::time::timeout(JSON_READ_TIMEOUT, axum::body::to_bytes(body, bytes_max)).await {
        Ok(Ok(bytes)) => Ok(bytes),
        Ok(Err(_)) => Err(ErrorResponse::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the request body is truncated or larger than {bytes_max} bytes"),
        )),
        Err(_) => Err(ErrorResponse::new(
            StatusCode::REQUEST_TIMEOUT,
            "the request body did not arrive in time",
        )),
    }
}

/// Parses a JSON body. No body at all reads as `{}`.
pub(super) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Outcome<T> {
    let bytes: &[u8] = if bytes.is_empty() { b"{}" } else { bytes };
    serde_json::from_slice(bytes).map_err(|error| {
        ErrorResponse::new(
            StatusCode::BAD_REQUEST,
            format!("the JSON request body is not as expected: {error}"),
        )
    })
}

/// Streams a request body. It ends with an error if the client sends nothing for `BODY_IDLE_MAX`.
pub fn timed(body: Body) -> ByteStream {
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
pub async fn drain(mut body: ByteStream) {
    let drained = async { while let Some(Ok(_)) = body.next().await {} };
    tokio::time::timeout(DRAIN_TIMEOUT, drained).await.ok();
}
