//! Opens gRPC channels to other members: timeouts, HTTP/2 windows, keep-alive and mTLS.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio_util::either::Either;
use tonic::Status;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::contract::group::NodeId;
use crate::platform::watch_acknowledgements;
use crate::transport::address_book::AddressBook;
use crate::transport::throughput::{Drains, Metered};
use crate::transport::tls::Certificates;

/// The largest message between peers: one read of the log plus one large entry fits.
pub(crate) const MESSAGE_BYTES_MAX: usize = 128 << 20;
/// The HTTP/2 flow control window of each stream between members, in bytes.
pub(crate) const STREAM_WINDOW: u32 = 1 << 20;
/// A member whose machine takes longer to accept a connection, to finish a handshake or to acknowledge a ping is unreachable.
/// A longer wait would leave connections in TCP's retransmission backoff after a partition has healed.
pub(crate) const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);
/// For how many connect timeouts bytes may stay unacknowledged. A thin link drops packets, and between members this allows
/// for three retransmissions at a round trip of 700 ms.
const UNACKNOWLEDGED_TIMEOUTS_MAX: u32 = 3;
/// Connect timeout over a WAN link, including the TLS handshake. It allows for two lost packets.
const WAN_CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// An edge cache sends an HTTP/2 ping after this much idle time, and waits as long for its acknowledgement.
const WAN_KEEP_ALIVE: Duration = Duration::from_secs(10);
/// The interval of HTTP/2 pings between members.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// A snapshot transfer is aborted after this long without progress. The transfer as a whole has no timeout.
pub(crate) const SNAPSHOT_STALL: Duration = Duration::from_secs(30);

/// Stands for a peer whose node id is unknown. No member has this id, so no address is ever cached for it.
pub(crate) const UNKNOWN_NODE: NodeId = 0;

/// Selects one of the connections to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    Log,
    /// Heartbeats and votes. They are short, so they also pass a link that loses full-sized packets.
    Heartbeat,
    /// Messages and requests of services.
    Bulk,
    Snapshot,
    /// Health reports.
    Report,
}

impl Lane {
    pub(crate) const ALL: [Self; 5] = [
        Self::Log,
        Self::Heartbeat,
        Self::Bulk,
        Self::Snapshot,
        Self::Report,
    ];

    /// The timeout of a keep-alive ping on this connection. On a thin link the ping queues behind the entries or the
    /// snapshot chunks that were sent before it.
    const fn keep_alive_timeout(self) -> Duration {
        match self {
            Self::Log | Self::Snapshot => SNAPSHOT_STALL,
            Self::Heartbeat | Self::Bulk | Self::Report => ROUND_TRIP_MAX,
        }
    }
}

/// The HTTP/2 connection window for streams of small messages. The crate `h2` charges up to 255 bytes for each unread
/// small DATA frame, and closes the connection (GOAWAY) once the charges reach half of this window. The result is so
/// large that a stream's own flow control stops the sender first.
pub(crate) fn connection_window(stream_window: u32) -> u32 {
    // RFC 9113 §6.9.1: no window is larger.
    stream_window.saturating_mul(512).min(i32::MAX.cast_unsigned())
}

/// Creates a channel to a member whose node id is unknown. It connects on the first RPC.
pub(crate) fn dial(address: &str, tls: Option<Certificates>) -> Result<Channel, tonic::transport::Error> {
    channel(address, (Lane::Bulk, None), UNKNOWN_NODE, Arc::default(), tls)
}

/// Creates a channel from an edge cache to a member, over a WAN link that may be slow, lossy or down. It connects on
/// the first RPC. The HTTP/2 windows limit the bytes in flight to the caller.
pub(crate) fn dial_wan(
    address: &str,
    tls: Option<Certificates>,
    (stream_window, connection_window): (u32, u32),
    drains: Drains,
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(WAN_CONNECT_TIMEOUT)
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(connection_window)
        .http2_keep_alive_interval(WAN_KEEP_ALIVE)
        .keep_alive_timeout(WAN_KEEP_ALIVE);
    Ok(lazily(
        endpoint,
        (WAN_CONNECT_TIMEOUT, Some(drains)),
        UNKNOWN_NODE,
        Arc::default(),
        tls,
    ))
}

/// Creates a channel to a member. With `drains`, TCP's acknowledgements decide whether its connection is alive.
pub(crate) fn channel(
    address: &str,
    (lane, drains): (Lane, Option<Drains>),
    to: NodeId,
    address_book: Arc<AddressBook>,
    tls: Option<Certificates>,
) -> Result<Channel, tonic::transport::Error> {
    // Use `http` even with TLS. With `https`, tonic would do the handshake itself, and never reload the certificates.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(2 * ROUND_TRIP_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(connection_window(STREAM_WINDOW))
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(lane.keep_alive_timeout());
    #[cfg(simulation)]
    let endpoint = crate::platform::simulated::adapted(endpoint);
    Ok(lazily(endpoint, (ROUND_TRIP_MAX, drains), to, address_book, tls))
}

/// Creates a channel that connects on the first RPC.
fn lazily(
    endpoint: Endpoint,
    (tcp_timeout, drains): (Duration, Option<Drains>),
    to: NodeId,
    address_book: Arc<AddressBook>,
    tls: Option<Certificates>,
) -> Channel {
    let connector = tower::service_fn(move |uri: Uri| {
        let (address_book, tls, drains) = (address_book.clone(), tls.clone(), drains.clone());
        async move {
            let connect = || async {
                let stream = tokio::time::timeout(tcp_timeout, address_book.connect(to, &uri)).await??;
                if drains.is_some() {
                    // Without the options, which sandboxes may lack, pings find a dead connection later.
                    watch_acknowledgements(&stream, UNACKNOWLEDGED_TIMEOUTS_MAX * tcp_timeout).ok();
                }
                // Below TLS, whose own buffer would hide a full socket.
                io::Result::Ok(Metered::new(stream, drains.clone().unwrap_or_default()))
            };
            let stream = connect().await?;
            let stream = match tls {
                None => Either::Left(stream),
                Some(tls) => match tls.connect(stream).await {
                    Ok(stream) => Either::Right(stream),
                    // TLS is optional and the peer may have no certificate yet: fall back to plaintext.
                    Err(_) if tls.are_optional => Either::Left(connect().await?),
                    Err(refused) => return Err(refused),
                },
            };
            io::Result::Ok(TokioIo::new(stream))
        }
    });
    // hyper takes a connection for idle when its channel is dropped and one response is still streaming. Without pings,
    // that response would wait forever for a peer that has closed its end during an outage.
    endpoint
        .keep_alive_while_idle(true)
        .connect_with_connector_lazy(connector)
}

/// Formats an RPC error with its causes. tonic's own message for a failed connection includes none of them.
pub(crate) fn reason(status: &Status) -> String {
    base::append_causes(status.message().to_owned(), status)
}

/// How an error starts that has the hint of [`with_secret_hint`].
pub(crate) const OTHER_SECRET: &str = "its secret differs from this machine's";

/// Adds a hint to TLS errors. Members with seeds derive their certificates from the group's secret, so an untrusted
/// certificate means that the secrets differ.
pub(crate) fn with_secret_hint(why: String) -> String {
    if why.contains("certificate") || why.contains("fatal alert") {
        return format!("{OTHER_SECRET} ({why})");
    }
    why
}
