//! Opens gRPC channels to other members: timeouts, HTTP/2 windows, keep-alive and mTLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio_util::either::Either;
use tonic::Status;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::contract::group::NodeId;
use crate::transport::address_book::Whereabouts;
use crate::transport::tls::Certificates;

/// The largest message between peers: one read of the log plus one large entry fits.
pub(crate) const MESSAGE_BYTES_MAX: usize = 128 << 20;
/// Bytes that another member may send on one stream before this one has read them.
pub(crate) const STREAM_WINDOW: u32 = 1 << 20;
/// How long a connection may take to open.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How much longer a connection with TLS may take to open: both sides have to sign.
const HELLO_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a connection from a cache may take to open, handshake included: time for two lost packets.
const FAR_CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// After this much silence an answer that a cache waits for is probed with an HTTP/2 ping, whose answer may take as long.
const FAR_KEEP_ALIVE: Duration = Duration::from_secs(10);
/// How often an open connection is probed with an HTTP/2 ping, and how long the answer may take.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a snapshot may make no progress. There is no limit for the whole snapshot.
pub(crate) const SNAPSHOT_STALL: Duration = Duration::from_secs(30);

/// No member has this id, and nobody calls from an address under it.
pub(crate) const NOBODY: NodeId = 0;

/// Which of a peer's connections a call takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Log entries and votes.
    Log,
    Heartbeat,
    /// Messages and questions of services.
    Bulk,
    Snapshot,
}

impl Lane {
    pub(crate) const ALL: [Self; 4] = [Self::Log, Self::Heartbeat, Self::Bulk, Self::Snapshot];

    /// How long a keep-alive probe of the connection may take. On a slow link, the probe waits behind the
    /// part of a snapshot that was sent before it.
    const fn keep_alive_timeout(self) -> Duration {
        match self {
            Self::Snapshot => SNAPSHOT_STALL,
            Self::Log | Self::Heartbeat | Self::Bulk => KEEP_ALIVE_TIMEOUT,
        }
    }
}

/// The HTTP/2 window of a connection whose streams carry small messages. h2 counts up to 255 bytes for each small DATA frame
/// that is not read yet, and sends GOAWAY once these reach half of this window. With this size, flow control stops a stream first.
pub(crate) fn connection_window(stream_window: u32) -> u32 {
    // RFC 9113 §6.9.1: no window is larger.
    stream_window.saturating_mul(512).min(i32::MAX.cast_unsigned())
}

/// A connection to a member that is known by its address only. It opens with the first call.
pub(crate) fn dial(address: &str, tls: Option<Certificates>) -> Result<Channel, tonic::transport::Error> {
    channel(address, Lane::Bulk, NOBODY, Arc::default(), tls)
}

/// A connection from a cache to a member, over a line that may be slow, lose packets, and break. It opens with the first
/// call. The windows are how many bytes may be under way to the caller.
pub(crate) fn dial_far(
    address: &str,
    tls: Option<Certificates>,
    (stream_window, connection_window): (u32, u32),
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(FAR_CONNECT_TIMEOUT)
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(connection_window)
        .http2_keep_alive_interval(FAR_KEEP_ALIVE)
        .keep_alive_timeout(FAR_KEEP_ALIVE);
    Ok(lazily(&endpoint, NOBODY, Arc::default(), tls))
}

pub(crate) fn channel(
    address: &str,
    lane: Lane,
    to: NodeId,
    whereabouts: Arc<Whereabouts>,
    tls: Option<Certificates>,
) -> Result<Channel, tonic::transport::Error> {
    let connect_timeout = match tls {
        None => CONNECT_TIMEOUT,
        Some(_) => CONNECT_TIMEOUT + HELLO_TIMEOUT,
    };
    // Not `https`: tonic would make the TLS connection itself, with certificates that never change.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(connect_timeout)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(connection_window(STREAM_WINDOW))
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(lane.keep_alive_timeout());
    #[cfg(simulation)]
    let endpoint = crate::platform::simulated::adapted(endpoint);
    Ok(lazily(&endpoint, to, whereabouts, tls))
}

/// A connection that opens with the first call.
fn lazily(
    endpoint: &Endpoint,
    to: NodeId,
    whereabouts: Arc<Whereabouts>,
    tls: Option<Certificates>,
) -> Channel {
    let connector = tower::service_fn(move |uri: Uri| {
        let (whereabouts, tls) = (whereabouts.clone(), tls.clone());
        async move {
            let stream = whereabouts.connect(to, &uri).await?;
            let stream = match tls {
                None => Either::Left(stream),
                Some(tls) => match tls.connect(stream).await {
                    Ok(stream) => Either::Right(stream),
                    // The peer may have no certificate yet.
                    Err(_) if tls.are_optional => Either::Left(whereabouts.connect(to, &uri).await?),
                    Err(refused) => return Err(refused),
                },
            };
            io::Result::Ok(TokioIo::new(stream))
        }
    });
    endpoint.connect_with_connector_lazy(connector)
}

/// What went wrong with a call, with all causes: tonic's own message for a connection that failed names none.
pub(crate) fn reason(status: &Status) -> String {
    base::append_causes(status.message().to_owned(), status)
}

/// TLS knows only that a certificate is not trusted. Here that has one cause.
pub(crate) fn plain(why: String) -> String {
    if why.contains("certificate") || why.contains("fatal alert") {
        return format!("its secret is another one than here ({why})");
    }
    why
}
