//! Opens TCP connections, and times them. A kernel accepts connections even for a stalled process, so the time tells a slow
//! link from a stalled member.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tower::{Service, ServiceExt as _};

use crate::transport::TransportError;

/// How long a connection's round trip counts. It outlasts the longest status request.
const REMEMBERED_FOR: Duration = Duration::from_secs(15);

/// Clones share their measurement.
#[derive(Debug, Clone)]
pub(crate) struct Connector {
    tcp: HttpConnector,
    /// The slowest recent connection: when it was opened, and how long that took.
    slowest: Arc<Mutex<Option<(Instant, Duration)>>>,
}

impl Connector {
    pub(crate) fn new(connect_timeout: Duration) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(connect_timeout));
        Self {
            tcp,
            slowest: Arc::default(),
        }
    }

    /// The longest recent round trip to any member.
    pub(crate) fn round_trip(&self) -> Duration {
        let slowest = *self.slowest.lock();
        let recent = slowest.filter(|(at, _)| at.elapsed() < REMEMBERED_FOR);
        recent.map_or(Duration::ZERO, |(_, took)| took)
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = TransportError;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let began = Instant::now();
            let stream = connector.tcp.clone().oneshot(uri).await?;
            let took = began.elapsed();
            // Half is enough, so that the measurement of a link that stays slow never expires.
            if took * 2 >= connector.round_trip() {
                *connector.slowest.lock() = Some((Instant::now(), took));
            }
            Ok(stream)
        })
    }
}
