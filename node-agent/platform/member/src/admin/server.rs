//! The admin port's HTTP server, with a connection limit and timeouts for slow clients.
//!
//! `axum::serve` has neither, and a bad client must not block the kubelet's probes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use axum::Router;
use axum::extract::ConnectInfo;
use base::port_refused;
use futures::future::BoxFuture;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use replication::Shutdown;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::either::Either;

use crate::admin::tls;
pub use crate::admin::tls::Credentials;

/// Binds the admin port.
pub fn bind(address: SocketAddr) -> anyhow::Result<TcpListener> {
    let opened = std::net::TcpListener::bind(address).and_then(|listener| {
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    });
    opened.map_err(|error| anyhow!("admin.listen {address}: {}", port_refused("TCP", address, &error)))
}

/// Serves until shutdown is requested, then gives running requests `DRAIN_TIMEOUT` to finish. The port
/// speaks TLS as well as plain HTTP.
pub fn serve(
    listener: TcpListener,
    routes: Router,
    credentials: impl Credentials,
    until: Shutdown,
) -> BoxFuture<'static, ()> {
    let credentials: Arc<dyn Credentials> = Arc::new(credentials);
    Box::pin(async move {
        let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let mut connections = JoinSet::new();
        loop {
            while connections.try_join_next().is_some() {}
            let accept = async {
                // Waiting clients stay in the listener's backlog until a slot is free.
                let slot = Arc::clone(&slots).acquire_owned().await;
                (slot, listener.accept().await)
            };
            let (slot, accepted) = tokio::select! {
                () = until.requested() => break,
                accepted = accept => accepted,
            };
            match accepted {
                Ok((stream, peer)) => {
                    let (routes, credentials, until) =
                        (routes.clone(), Arc::clone(&credentials), until.clone());
                    connections.spawn(async move {
                        connection(stream, peer, routes, credentials, until).await;
                        drop(slot);
                    });
                }
                Err(error) => {
                    // The process is out of file descriptors, or the client has already disconnected. Neither is fatal.
                    tracing::warn!(%error, "cannot accept a connection on the admin port; retrying");
                    tokio::time::sleep(ACCEPT_RETRY_AFTER).await;
                }
            }
        }
        drop(listener);
        let ended = async { while connections.join_next().await.is_some() {} };
        if tokio::time::timeout(DRAIN_TIMEOUT, ended).await.is_err() {
            tracing::debug!("closed the remaining admin connections at shutdown");
        }
    })
}

async fn connection(
    stream: TcpStream,
    peer: SocketAddr,
    routes: Router,
    credentials: Arc<dyn Credentials>,
    until: Shutdown,
) {
    net::front::prepare_connection(&stream, CLIENT_TIMEOUT).ok();
    let negotiated = tokio::time::timeout(HEADER_TIMEOUT, async {
        let mut first = [0];
        stream.peek(&mut first).await?;
        anyhow::Ok(match first {
            [TLS_HANDSHAKE] => Either::Left(Box::pin(tls::accept(stream, credentials)).await?),
            _ => Either::Right(stream),
        })
    });
    let stream = match negotiated.await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::debug!(%error, "a TLS handshake on the admin port failed"),
        Err(_) => return,
    };
    let is_encrypted = matches!(stream, Either::Left(_));
    let routes = TowerToHyperService::new(routes);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(ConnectInfo(peer));
        if is_encrypted {
            request.extensions_mut().insert(tls::Encrypted);
        }
        routes.call(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_headers(HEADERS_MAX)
        .max_buf_size(BUFFER_BYTES_MAX)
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
        tracing::debug!(%error, "a connection to the admin port ended with an error");
    }
}

/// The first byte of a TLS connection (RFC 8446 §5.1).
const TLS_HANDSHAKE: u8 = 22;

/// Maximum number of connections: ample for probes, scrapes, the operator and administrators.
const CONNECTIONS_MAX: usize = 256;

/// Timeout for a request's headers, and for an idle keep-alive connection. If idle clients hold all connections, a
/// probe waits at most this long.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a client that is unreachable, or reads nothing of its response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of request headers. Our clients send at most ten.
const HEADERS_MAX: usize = 64;

/// Size of each connection's buffer for headers and body chunks.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// The pause after a failed accept.
const ACCEPT_RETRY_AFTER: Duration = Duration::from_millis(100);

/// How long running requests may still take at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn garbage_does_not_end_the_server_and_shutdown_does() {
        let listener = bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap();
        let until = Shutdown::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(
            listener,
            Router::new().route("/", get(async || "hello")),
            crate::admin::fake::OneToken,
            until.clone(),
        ));

        let mut bad = TcpStream::connect(address).await.unwrap();
        bad.write_all(b"\x00\xff garbage\r\n\r\n").await.unwrap();
        let mut response = Vec::new();
        bad.read_to_end(&mut response).await.ok();

        let mut good = TcpStream::connect(address).await.unwrap();
        good.write_all(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            .await
            .unwrap();
        let mut response = String::new();
        good.read_to_string(&mut response).await.unwrap();
        assert!(
            response.starts_with("HTTP/1.1 200 OK") && response.ends_with("hello"),
            "{response}"
        );

        let idle = TcpStream::connect(address).await.unwrap();
        until.request();
        tasks.join_next().await.unwrap().unwrap();
        drop(idle);
    }

    #[tokio::test]
    async fn port_that_is_taken_is_named() {
        let first = bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = first.local_addr().unwrap();
        let error = bind(address).unwrap_err();
        assert!(error.to_string().contains(&address.to_string()), "{error}");
    }
}
