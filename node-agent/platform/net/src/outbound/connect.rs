//! Opens connections to a server, directly or through a proxy.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use anyhow::Context as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hyper::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tower::{Service, ServiceExt, service_fn};

use super::Proxies;

#[derive(Clone)]
pub(crate) struct Connector {
    proxies: Arc<Proxies>,
    /// The TLS configuration for a proxy with an `https` URL. It does not offer HTTP/2.
    tls: Arc<ClientConfig>,
}

impl Connector {
    pub(crate) fn new(proxies: Arc<Proxies>, tls: ClientConfig) -> Self {
        Self {
            proxies,
            tls: Arc::new(tls),
        }
    }

    async fn connect(self, server: Uri) -> anyhow::Result<ServerStream> {
        let Some(proxy) = self.proxies.for_uri(&server)? else {
            return Ok(ServerStream::new(tcp(server).await?, false));
        };
        let to_proxy = HttpsConnector::from((service_fn(tcp), self.tls.clone()));
        let link = if server.scheme_str() == Some("https") {
            // An HTTP CONNECT tunnel (RFC 9110 §9.3.6).
            let mut tunnel = Tunnel::new(proxy.uri.clone(), to_proxy);
            if let Some(authorization) = &proxy.authorization {
                tunnel = tunnel.with_auth(authorization.clone());
            }
            let io = tunnel.call(server).await;
            io.map(|io| ServerStream::new(io, false))
                .map_err(anyhow::Error::new)
        } else {
            let io = to_proxy.oneshot(proxy.uri.clone()).await;
            io.map(|io| ServerStream::new(io, true))
                .map_err(anyhow::Error::from_boxed)
        };
        link.with_context(|| format!("through the proxy {}", proxy.uri))
    }
}

impl Service<Uri> for Connector {
    type Response = ServerStream;
    type Error = anyhow::Error;
    type Future = BoxFuture<'static, anyhow::Result<ServerStream>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<anyhow::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        self.clone().connect(server).boxed()
    }
}

fn tcp(server: Uri) -> BoxFuture<'static, io::Result<TokioIo<TcpStream>>> {
    Box::pin(async move {
        let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
        let default_port = if server.scheme_str() == Some("https") {
            443
        } else {
            80
        };
        let addresses = tokio::net::lookup_host((host, server.port_u16().unwrap_or(default_port))).await?;
        let stream = first_to_accept(alternating(addresses.collect())).await?;
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)?;
        socket.set_tcp_keepalive(&KEEPALIVE)?;
        Ok(TokioIo::new(stream))
    })
}

/// Interleaves IPv4 and IPv6 addresses (RFC 8305 §4), and keeps the first [`ADDRESSES_MAX`].
fn alternating(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let preferred = addresses.first().map(SocketAddr::is_ipv6);
    let (first, second): (Vec<_>, Vec<_>) = addresses
        .into_iter()
        .partition(|address| Some(address.is_ipv6()) == preferred);
    let turns = (0..ADDRESSES_MAX).flat_map(|turn| [first.get(turn), second.get(turn)]);
    turns.flatten().copied().take(ADDRESSES_MAX).collect()
}

/// Tries the addresses in order, each for the whole [`CONNECT_TIMEOUT`]. The next attempt begins after
/// [`ATTEMPT_DELAY`] while earlier ones continue (RFC 8305 §5). hyper's connector would divide the timeout among them.
pub(crate) async fn first_to_accept(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let attempt = |address: SocketAddr| async move {
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let stream = stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        stream.map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}")))
    };
    let (mut waiting, mut attempts) = (addresses.into_iter(), FuturesUnordered::new());
    let mut last_error = io::Error::other("the host name resolves to no IP address");
    loop {
        attempts.extend(waiting.next().map(attempt));
        tokio::select! {
            ended = attempts.next() => match ended {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => last_error = error,
                None => return Err(last_error),
            },
            () = tokio::time::sleep(ATTEMPT_DELAY), if waiting.len() > 0 => {}
        }
    }
}

/// A byte stream to the server, or to a proxy that forwards plain requests.
pub(crate) struct ServerStream {
    io: Box<dyn Io>,
    /// Whether requests carry an absolute URL, as a proxy requires (RFC 9112 §3.2.2).
    is_to_proxy: bool,
}

trait Io: Read + Write + Send + Unpin {}

impl<T: Read + Write + Send + Unpin> Io for T {}

impl ServerStream {
    fn new(io: impl Io + 'static, is_to_proxy: bool) -> Self {
        Self {
            io: Box::new(io),
            is_to_proxy,
        }
    }
}

impl Connection for ServerStream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_to_proxy)
    }
}

impl Read for ServerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl Write for ServerStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// The connect timeout for one address. Linux sends at least four SYNs in this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Delay before the next address is tried in parallel, as RFC 8305 §5 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Maximum number of addresses tried: twice as many as Amazon S3 has for a name.
const ADDRESSES_MAX: usize = 16;

/// Limit for unsent bytes in the kernel's buffer. Without it the kernel buffers megabytes, which hides a slow link's
/// progress.
const UNSENT_BYTES_MAX: u32 = 64 << 10;

/// Detects a dead link within a minute, and keeps NAT entries alive while a server works on a request for minutes.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(20))
    .with_interval(Duration::from_secs(10))
    .with_retries(4);
