//! HTTP/2 on the same ports as HTTP/1.1, for gRPC and for plain HTTP requests.
//!
//! Without TLS, a client selects HTTP/2 by sending the connection preface (RFC 9113 §3.4); with TLS, by ALPN.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use futures::FutureExt as _;
use http_body_util::Either;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tracing::debug;

use super::authority::AnyAuthority;
use super::listener::ClientConnection;
use crate::transport::http::is_grpc;

/// The start of the connection preface. No HTTP/1.1 method starts like this.
const PREFACE: &[u8; 4] = b"PRI ";
/// Delay before peeking again when a client has sent only part of the preface.
const DRIBBLE: Duration = Duration::from_millis(10);
/// Maximum number of concurrent requests on one connection; further ones wait in the client. A client uses one
/// connection for all its watches and lock waits, and needs one more request to release a lock.
const STREAMS_MAX: u32 = 2048;
/// The flow-control window of one stream, in bytes: the default of RFC 9113 §6.9.2.
const STREAM_WINDOW: u32 = 65_535;
/// The flow-control window of a connection. It is large to avoid a GOAWAY from the `h2` crate, which charges up to 255
/// bytes for each small unread DATA frame and closes the connection once these charges reach half of this window.
///
/// At 512 times the stream window, flow control stops a stream before that point, even if each of its frames has one
/// byte. Seven streams full of lease renewals also fit.
const CONNECTION_WINDOW: u32 = 512 * STREAM_WINDOW;
/// Maximum bytes of one response that the connection buffers. The rest is not encoded yet.
const SEND_BUFFER_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a request's headers.
const HEADER_LIST_BYTES_MAX: u32 = 16 << 10;
/// Interval and timeout of keepalive pings.
const PING_EVERY: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Peeks whether the client starts with the HTTP/2 preface. Consumes no bytes.
pub(super) async fn has_preface(stream: &TcpStream) -> io::Result<bool> {
    let mut begin = [0; PREFACE.len()];
    loop {
        let length = stream.peek(&mut begin).await?;
        if length == 0 || begin[..length] != PREFACE[..length] {
            return Ok(false);
        }
        if length == PREFACE.len() {
            return Ok(true);
        }
        tokio::time::sleep(DRIBBLE).await;
    }
}

/// Serves the requests of one connection.
pub(super) async fn serve(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    client: ClientConnection,
) {
    // A gRPC client keeps using every endpoint that completes the handshake.
    if client
        .handles
        .cluster
        .replica()
        .rules()
        .is_err_and(replication::NoRules::is_lasting)
    {
        return;
    }
    let until = client.signals.until.clone();
    let service = service_fn(move |request| {
        let (client, is_grpc) = (client.clone(), is_grpc(&request));
        async move {
            if !is_grpc {
                return Ok::<_, Infallible>(client.serve_http(request).boxed().await.map(Either::Left));
            }
            let response = match client.admit(request).await {
                Ok(admitted) => client.serve_grpc(admitted).await,
                Err(refusal) => crate::native::grpc::refuse(refusal),
            };
            Ok(response.map(Either::Right))
        }
    });
    let connection = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BUFFER_BYTES_MAX)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        .keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT)
        .serve_connection(TokioIo::new(AnyAuthority::new(stream)), service);
    tokio::pin!(connection);
    let outcome = tokio::select! {
        outcome = &mut connection => outcome,
        () = until.requested() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = outcome {
        debug!(%error, "a client connection failed");
    }
}
