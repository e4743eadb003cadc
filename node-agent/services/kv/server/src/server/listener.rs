//! Client connections: the TLS handshake, HTTP/1.1, and the choice of front end for each request.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue, ORIGIN};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use kv_api::Refusal;
use net::front::{Serve, common_name, handshake_refusal, is_valid_for_any};
use parking_lot::Mutex;
use replication::Shutdown;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::{LazyConfigAcceptor, rustls};
use tracing::debug;

use super::http2;
use super::layers::Layers;
use crate::etcd::WebSocketSession;
use crate::native::NativeApi;
use crate::requests::Handles;
use crate::requests::access::{CLIENT_ADDRESS, Channel};
use crate::requests::budget::EvictionSignal;
use crate::transport::http::{ConnectionSignals, HttpResponse, complete, without_body};

/// Where anyone gets the certificate of the CA that a closed store has made.
pub const CA_PATH: &str = "/ca.pem";
/// The first byte of a TLS connection (RFC 8446 §5.1).
const TLS_HANDSHAKE: u8 = 22;

/// Timeout for a request's headers, and for the idle time between two requests on a connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(75);
/// Timeout for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of request headers. Browsers and proxies send about thirty.
const HEADERS_MAX: usize = 100;
/// Size of each connection's buffer for headers and body chunks.
const BUFFER_BYTES_MAX: usize = 16 << 10;
/// How long idle connections stay open at shutdown. A request that arrives meanwhile is still served, with
/// `Connection: close`.
pub(super) const IDLE_LINGER: Duration = Duration::from_secs(1);
/// At shutdown, how long in-flight responses may still take after `IDLE_LINGER` has passed.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A request that has passed [`ClientConnection::admit`].
pub(super) struct Admitted(Request<Incoming>);

/// The state of one client connection.
#[derive(Clone)]
pub(super) struct ClientConnection {
    pub(super) handles: Arc<Handles>,
    pub(super) native: Arc<NativeApi>,
    pub(super) signals: ConnectionSignals,
    /// Whether the connection exceeds the connection limit. All its requests are then refused.
    pub(super) is_full: bool,
    /// The common name of the client's certificate; empty if it has none, and `None` without a certificate.
    name: Option<Arc<str>>,
    certificate: Option<Arc<CertificateDer<'static>>>,
    early_chain: Option<Arc<EarlyChain>>,
    channel: Channel,
    /// The client's IP address, for the audit log.
    address: HeaderValue,
}

impl ClientConnection {
    /// Creates the initial connection state, which is cloned for each accepted connection.
    pub(super) fn new(layers: &Layers, until: Shutdown) -> Self {
        Self {
            handles: layers.handles.clone(),
            native: layers.native.clone(),
            signals: ConnectionSignals {
                until,
                eviction: EvictionSignal::default(),
            },
            is_full: false,
            name: None,
            certificate: None,
            channel: Channel::Plain,
            early_chain: None,
            address: HeaderValue::from_static(""),
        }
    }

    /// Decides whether a request may reach a front end, and adds the identity from the client's certificate to it.
    pub(super) async fn admit(&self, mut request: Request<Incoming>) -> Result<Admitted, Refusal> {
        if self.is_full {
            let why = "this member has reached its connection limit (connectionsMax): use another member";
            return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why));
        }
        if request.headers().contains_key(ORIGIN)
            && crate::etcd::has_foreign_origin(&request, &self.handles.limits.settings().limits.cors_origins)
        {
            return Err(Refusal::new(
                StatusCode::FORBIDDEN,
                "the page's origin is not in corsOrigins",
            ));
        }
        if !crate::etcd::is_probe_path(request.uri().path()) {
            if let Err(why) = self.handles.cluster.replica().await_rules().await {
                return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why.to_string()));
            }
            self.handles
                .authenticator
                .enter(self.channel, self.certificate.is_some(), request.headers())?;
            self.check_early_chain()?;
        }
        // The handshake may be older than the rules, for example on a member that was still joining.
        if let Err(why) = self.check_hostname() {
            return Err(Refusal::new(StatusCode::FORBIDDEN, why));
        }
        self.handles
            .authenticator
            .identify(self.name.as_deref(), request.headers_mut());
        request.headers_mut().insert(CLIENT_ADDRESS, self.address.clone());
        Ok(Admitted(request))
    }

    /// Checks a certificate that was presented before the group's CAs and revocation lists were in force here.
    fn check_early_chain(&self) -> Result<(), Refusal> {
        let Some(early) = &self.early_chain else {
            return Ok(());
        };
        let checked = early.checked.get_or_init(|| {
            let cas = self.handles.authenticator.client_cas();
            cas.map_or(Ok(()), |cas| {
                cas.check(&early.chain).map_err(|error| handshake_refusal(&error))
            })
        });
        checked
            .clone()
            .map_err(|why| Refusal::new(StatusCode::UNAUTHORIZED, why))
    }

    /// Checks the client's certificate against `allowedClientHostnames`.
    fn check_hostname(&self) -> Result<(), String> {
        let settings = self.handles.limits.settings();
        let allowed = &settings.limits.allowed_client_hostnames;
        if allowed.is_empty()
            || self.channel == Channel::AdminTls
            || self
                .certificate
                .as_ref()
                .is_some_and(|own| is_valid_for_any(own, allowed))
        {
            return Ok(());
        }
        let name = self.name.as_deref().unwrap_or_default();
        Err(format!(
            "the certificate of `{name}` is valid for none of allowedClientHostnames"
        ))
    }

    /// Logs why a TLS client is refused, with its address. The client itself often reports only a timeout.
    fn log_refusal(&self, why: &str) {
        let from = self.address.to_str().unwrap_or_default();
        base::audit::failed_login(&format!("a client whose TLS handshake failed: {why}"), from);
    }

    /// Passes a gRPC request to etcd's API or to the native one. Each future is boxed on its own: a combined one would
    /// be as large as the larger, and would be copied several times on its way into a task.
    pub(super) fn serve_grpc(
        self,
        Admitted(request): Admitted,
    ) -> BoxFuture<'static, hyper::Response<tonic::body::Body>> {
        if crate::etcd::is_grpc_path(request.uri().path()) {
            crate::etcd::serve_grpc(self.handles, self.signals, request)
        } else {
            crate::native::grpc::serve(self.native, self.signals, request)
        }
    }

    /// Refuses a request that is not gRPC, or passes it to the native API or to etcd's JSON gateway.
    pub(super) async fn serve_http(&self, request: Request<Incoming>) -> HttpResponse {
        let is_head = request.method() == Method::HEAD;
        let response = match self.admit(request).await {
            Err(refusal) => crate::native::http::refused(&refusal),
            Ok(Admitted(request))
                if request.uri().path() == CA_PATH
                    && let Some(ca) = self.handles.authenticator.ca() =>
            {
                complete(StatusCode::OK, "application/x-pem-file", ca.to_string())
            }
            Ok(Admitted(request)) if crate::etcd::is_json_path(request.uri().path()) => {
                crate::etcd::serve_json(&self.handles, &self.signals, request).await
            }
            Ok(Admitted(request)) => crate::native::http::serve(&self.native, &self.signals, request).await,
        };
        if is_head { without_body(response) } else { response }
    }
}

/// A client's certificates from a handshake that is older than the rules, and the result of their second check.
struct EarlyChain {
    chain: Vec<CertificateDer<'static>>,
    checked: std::sync::OnceLock<Result<(), String>>,
}

impl Serve for ClientConnection {
    async fn serve(mut self, stream: TcpStream, is_full: bool) {
        let eviction = EvictionSignal::default();
        (self.is_full, self.signals.eviction) = (is_full, eviction.clone());
        let peer = stream.peer_addr().ok().map(|peer| peer.ip().to_canonical());
        if peer.is_some_and(|peer| peer.is_loopback()) {
            self.channel = Channel::Loopback;
        }
        let address = peer.and_then(|peer| peer.to_string().try_into().ok());
        self.address = address.unwrap_or(self.address);
        let replica = self.handles.cluster.replica().clone();
        tokio::select! {
            biased;
            () = negotiate(stream, self) => {}
            () = replica.rules_lost() => {}
            () = eviction.evicted() => debug!("a slow client was disconnected: other requests waited for its memory"),
        }
    }
}

/// Serves a connection with or without TLS, as the client and the option `tls` ask.
async fn negotiate(stream: TcpStream, client: ClientConnection) {
    if client.handles.authenticator.has_own_certificate() {
        return serve_tls(stream, client).await;
    }
    let opening = async {
        let mut first = [0];
        stream.peek(&mut first).await?;
        std::io::Result::Ok((first == [TLS_HANDSHAKE], http2::has_preface(&stream).await?))
    };
    match tokio::time::timeout(HEADER_TIMEOUT, opening).await {
        Ok(Ok((true, _))) => serve_tls(stream, client).await,
        Ok(Ok((_, true))) => http2::serve(stream, client).await,
        Ok(Ok(_)) => serve_http1(stream, client).await,
        // The client has disconnected, or sent nothing before the timeout.
        Ok(Err(_)) | Err(_) => {}
    }
}

/// Performs the TLS handshake, and serves the HTTP version that the client chose.
async fn serve_tls(stream: TcpStream, client: ClientConnection) {
    let is_own_machine =
        stream.peer_addr().ok().map(|peer| peer.ip()) == stream.local_addr().ok().map(|own| own.ip());
    let authenticator = &client.handles.authenticator;
    let is_early = client.handles.cluster.replica().rules().is_err();
    let handshake = async {
        let started = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        let of_admin = started
            .client_hello()
            .server_name()
            .and_then(|name| authenticator.admin_tls(name));
        let (channel, tls) = match (of_admin, authenticator.tls()) {
            (Some(tls), _) => (Channel::AdminTls, Arc::new(tls)),
            (None, Some(tls)) => (Channel::Tls, tls),
            (None, None) => return Err(std::io::Error::other("the store has no certificate")),
        };
        Ok((started.into_stream(tls).await?, channel))
    };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok((stream, channel))) => {
            let session = stream.get_ref().1;
            let own = session.peer_certificates().and_then(<[_]>::first);
            let name = own.map(|own| Arc::<str>::from(common_name(own).unwrap_or_default()));
            let early_chain = session
                .peer_certificates()
                .filter(|_| is_early)
                .map(|chain| EarlyChain {
                    chain: chain.to_vec(),
                    checked: std::sync::OnceLock::new(),
                });
            let client = ClientConnection {
                name,
                early_chain: early_chain.map(Arc::new),
                channel,
                certificate: own.cloned().map(Arc::new),
                ..client
            };
            if let Err(why) = client.check_hostname() {
                return client.log_refusal(&why);
            }
            match session.alpn_protocol() {
                Some(b"h2") => http2::serve(stream, client).await,
                _ => serve_http1(stream, client).await,
            }
        }
        Ok(Err(error)) => match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            // The member's own health probe has no certificate.
            Some(rustls::Error::NoCertificatesPresented) if is_own_machine => {}
            Some(cause) => client.log_refusal(&handshake_refusal(cause)),
            // Health checks of load balancers only connect.
            None => debug!(%error, "a client disconnected during its TLS handshake"),
        },
        Err(_) => debug!("a client did not finish its TLS handshake in time"),
    }
}

/// Serves the requests of an HTTP/1.1 connection, one at a time.
async fn serve_http1(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, client: ClientConnection) {
    let (until, upgraded) = (client.signals.until.clone(), Mutex::new(None::<WebSocketSession>));
    let upgraded = || upgraded.lock();
    let service = service_fn(move |request| {
        let client = client.clone();
        async move {
            let mut reply = client.serve_http(request).await;
            if let Some(session) = reply.extensions_mut().remove() {
                *upgraded() = Some(session);
            } else if client.is_full || client.signals.until.is_requested() {
                // RFC 9112 §9.6: announce the close, so that the client sends no further request on this connection.
                let headers = reply.headers_mut();
                headers.insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(reply)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_headers(HEADERS_MAX)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    tokio::pin!(connection);
    let lingered = async {
        until.requested().await;
        tokio::time::sleep(IDLE_LINGER).await;
    };
    let outcome = tokio::select! {
        outcome = &mut connection => outcome,
        () = lingered => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = outcome {
        debug!(%error, "a client connection failed");
    }
    let session = upgraded().take();
    if let Some(session) = session {
        session.run().await;
    }
}
