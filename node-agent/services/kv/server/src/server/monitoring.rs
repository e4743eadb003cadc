//! The plain HTTP port for etcd's metrics and probes. It serves nothing else, so its clients need no certificate.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use net::front::{ConnectionLimit, Connections, Listener, Serve};
use replication::{ServeError, Shutdown};
use tokio::net::TcpStream;
use tracing::debug;

use crate::requests::Handles;

/// Scrapers and probes need a few connections each. They do not count towards `connectionsMax`, so that a full member
/// can still be monitored.
const CONNECTIONS_MAX: usize = 64;
/// So that one client cannot take all of them.
const CONNECTIONS_PER_ADDRESS_MAX: u32 = 16;
/// Each connection serves one request, and ends after this time at the latest.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Size of each connection's buffer for headers.
const BUFFER_BYTES_MAX: usize = 16 << 10;

/// Binds `address`, and returns the future that serves it. That never completes, and does nothing without an address.
pub(super) fn open(
    address: Option<SocketAddr>,
    handles: Arc<Handles>,
    until: Shutdown,
) -> Result<impl Future<Output = ()>, ServeError> {
    let bind = |address| {
        Listener::bind(address)
            .map_err(|error| ServeError(format!("binding metricsListen {address}: {error}")))
    };
    let listener = address.map(bind).transpose()?;
    Ok(async move {
        let Some(listener) = listener else {
            return std::future::pending().await;
        };
        let limit = ConnectionLimit::new(CONNECTIONS_MAX, CONNECTIONS_PER_ADDRESS_MAX);
        let connections = Connections::new(limit, MonitoringConnection { handles, until });
        connections.accept(&listener).await;
    })
}

#[derive(Clone)]
struct MonitoringConnection {
    handles: Arc<Handles>,
    until: Shutdown,
}

impl Serve for MonitoringConnection {
    async fn serve(self, stream: TcpStream, is_full: bool) {
        if is_full {
            return;
        }
        let service = service_fn(move |request| {
            let Self { handles, until } = self.clone();
            async move {
                let (head, _) = request.into_parts();
                Ok::<_, Infallible>(crate::etcd::serve_probe(handles, until, &head.uri).await)
            }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .keep_alive(false)
            .max_buf_size(BUFFER_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service);
        if let Ok(Err(error)) = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await {
            debug!(%error, "a connection to the metrics port failed");
        }
    }
}
