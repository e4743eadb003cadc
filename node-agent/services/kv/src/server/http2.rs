//! HTTP/2 on the ports of HTTP/1.1: gRPC, and the same requests as there.
//!
//! A client that speaks it without TLS begins with a preface (RFC 9113 §3.4); with TLS it says so by ALPN.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use futures::FutureExt as _;
use http_body_util::Either;
use hyper::Response;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kv_transport::http::is_grpc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tracing::debug;

use super::listener::ClientConnection;

/// How the preface begins; no method of HTTP/1.1 does.
const PREFACE: &[u8; 4] = b"PRI ";
/// How long to wait before looking again when a client has sent only a part of the preface.
const DRIBBLE: Duration = Duration::from_millis(10);
/// Requests of one connection that are under way at a time; further ones wait in the client. A program has one connection
/// for all its watches and all the locks that it waits for, and needs one more request to give a lock up.
const STREAMS_MAX: u32 = 2048;
/// Bytes that a client may send on one stream before this member has read them: the default of RFC 9113 §6.9.2. Further
/// requests of the stream wait in the client.
const STREAM_WINDOW: u32 = 65_535;
/// The same for all streams of a connection. h2 counts up to 255 bytes for each small DATA frame that is not read yet, and
/// sends GOAWAY once these reach half of this window. At 512 times a stream's window, flow control stops a stream before
/// that, even if each of its frames has one byte. Seven streams full of lease renewals fit.
const CONNECTION_WINDOW: u32 = 512 * STREAM_WINDOW;
/// Bytes of one response that wait in the connection. The rest is not encoded yet.
const SEND_BUFFER_BYTES_MAX: usize = 64 << 10;
/// Bytes in the head of a request.
const HEADER_LIST_BYTES_MAX: u32 = 16 << 10;
/// How often a client is asked whether it is still there, and how long it may take to say so.
const PING_EVERY: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the client begins with the preface. Nothing is taken from the stream.
pub(super) async fn is_spoken(stream: &TcpStream) -> io::Result<bool> {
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
    let until = client.signals.until.clone();
    let service = service_fn(move |mut request| {
        let client = client.clone();
        client.identify(&mut request);
        // Boxed one by one: a future for all three would be as large as the largest, and is copied several times on its way
        // into a task. If all connection slots are taken, `http::answer` says so also to clients of gRPC: they understand
        // the status code of HTTP.
        let as_grpc = |answer: Response<_>| Ok::<_, Infallible>(answer.map(Either::Right));
        if !is_grpc(&request) || client.is_full {
            async move { Ok(client.serve_http(request).await.map(Either::Left)) }.boxed()
        } else if kv_etcd_server::is_grpc_path(request.uri().path()) {
            kv_etcd_server::serve_grpc(client.handles, client.signals, request)
                .map(as_grpc)
                .boxed()
        } else {
            kv_native::grpc::serve(client.native, client.signals, request)
                .map(as_grpc)
                .boxed()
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
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let outcome = tokio::select! {
        outcome = &mut connection => outcome,
        () = until.requested() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = outcome {
        debug!(%error, "a client's connection broke");
    }
}
