//! The HTTP and HTTPS server, which runs on every member. This module does the I/O; `message.rs` has the protocol
//! semantics.
//!
//! It does not use hyper, because hyper cannot send files with zero-copy `sendfile`.

mod directory;
mod lookup;
mod message;
mod report;
mod template;
mod upload;

use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base::error_chain;
use bytes::{Buf, Bytes, BytesMut};
use futures::FutureExt as _;
use futures::future::{BoxFuture, OptionFuture};
use net::front::{Certificate, ConnectionLimit, Connections, Listener, Port, Serve};
use replication::{Replica, ServeError, Shutdown};
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, FileVersion, TftpState};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, Interest};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::{debug, info, warn};

use crate::content::CHUNK_BYTES;
use crate::files::{Files, GetError, OpenFile};
use crate::http::message::{Body, HttpResponse, Media, Method, Parsed, Part, Request, Status, parse};
use crate::requests::{Backend, Controls, ExplainCacheMiss, LiveSettings, Metrics};
use crate::rules::names::Resolution;
use report::Report;
use upload::UploadSlots;

/// Timeout for receiving a request head, which includes the idle time between two requests on a connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(75);
/// How long a TLS handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The connection is closed when the client accepts no data for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum download rate, in bytes per second, for a rendered template or a listing. The send timeout is
/// [`WRITE_TIMEOUT`] plus the time that the body takes at this rate. The rate is low enough for a slow WAN link.
const FROM_MEMORY_RATE_MIN: u64 = 16 << 10;
/// Maximum bytes of a file that are buffered for a client whose socket is full.
const WAITING_BYTES_MAX: usize = 32 << 10;
/// How long to keep reading from a connection that is being closed, so that the client receives the response.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long running responses may continue at shutdown. It is long because boot firmware does not resume an interrupted
/// download. It equals the maximum `drainSeconds`, after which the member exits anyway.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3600);
/// How many bytes are verified at a time, and then passed to `sendfile`.
const SEND_BYTES_MAX: u64 = 1 << 20;
/// Limit on the unsent bytes that the kernel queues per connection (`tcp_notsent_lowat` in ip-sysctl.rst). Without it,
/// the kernel queues megabytes for each slow client and sends them while it processes ACKs.
const UNSENT_BYTES_MAX: u32 = 16 << 10;

/// Configuration of the HTTP port.
#[derive(Debug)]
pub struct HttpOptions {
    /// The TCP address that every member serves.
    pub listen: SocketAddr,
    /// A listener that is already bound to `listen`, shared by all members on the machine.
    pub socket: Option<std::net::TcpListener>,
    /// PEM files of the certificate chain and its private key; `None` for plain HTTP.
    pub tls: Option<(PathBuf, PathBuf)>,
}

/// Serves the group's files over HTTP or HTTPS.
pub struct HttpServer {
    options: HttpOptions,
    controls: Controls,
    files: Files,
    replica: Replica<TftpState>,
    /// Set on an edge cache, to explain cache misses to clients.
    absent: Option<ExplainCacheMiss>,
    metrics: Metrics,
    uploading: UploadSlots,
}

impl HttpServer {
    /// The name of the server's port in the member's health. It is reported as well once it is open.
    pub const PORT: &str = "HTTP port";

    /// Creates a server on the port in `http`. It serves the same files, under the same rules, as the TFTP server with
    /// these `options`.
    #[must_use]
    pub fn new(http: HttpOptions, options: impl Into<Backend>, replica: Replica<TftpState>) -> Self {
        let backend: Backend = options.into();
        Self {
            controls: backend.controls,
            options: http,
            files: backend.files,
            replica,
            absent: backend.absent,
            metrics: backend.metrics,
            uploading: UploadSlots::default(),
        }
    }

    /// Waits until this member has applied the log, or serves without a quorum. A member that has just started would
    /// otherwise report existing files as missing.
    async fn caught_up(&self) {
        let mut read_only = self.controls.read_only.clone();
        tokio::select! {
            biased;
            () = self.replica.caught_up() => {}
            true = read_only.wait_for(|is_read_only| *is_read_only).map(|waited| waited.is_ok()) => {}
        }
    }

    /// The rules that decide a request, or the response of a member that lacks them.
    async fn settings(&self) -> Result<Arc<LiveSettings>, HttpResponse> {
        self.caught_up().await;
        match self.replica.await_rules().await {
            Ok(_) => Ok(self.controls.settings()),
            Err(why) => Err(HttpResponse::text(Status::SERVICE_UNAVAILABLE, &why.to_string())),
        }
    }

    /// Serves clients until shutdown is requested, then drains the open connections.
    ///
    /// # Errors
    /// When the TLS certificate cannot be loaded at startup.
    pub fn serve(self, until: Shutdown) -> BoxFuture<'static, Result<(), ServeError>> {
        Box::pin(async move {
            let tls = self.options.tls.as_ref();
            let certificate = tls.map(|(chain, key)| Certificate::open(chain, key, &["http/1.1"]));
            let certificate = certificate.transpose().map_err(ServeError)?;
            let following = OptionFuture::from(certificate.as_ref().map(|own| own.follow(log_change)));
            let port = Port::tcp(Self::PORT, self.options.listen, self.replica.health());
            let mut settings = self.controls.settings.clone();
            let limit = ConnectionLimit::new(settings.borrow_and_update().http_connections_max(), 0);
            let resize = async {
                while settings.changed().await.is_ok() {
                    limit.set(settings.borrow_and_update().http_connections_max(), 0);
                }
                std::future::pending().await
            };
            let http = self.controls.settings().declared.http.clone();
            let needs_tls = http.is_none_or(|http| http.passwords_need_tls);
            let web = Arc::new(self);
            let handler = ConnectionHandler {
                refuses_passwords: needs_tls && certificate.is_none(),
                web: web.clone(),
                certificate,
                until: until.clone(),
            };
            let connections = Connections::new(limit.clone(), handler);
            let accepting = async {
                let options = &web.options;
                let listener = port
                    .open(|| Listener::open(options.listen, options.socket.as_ref()))
                    .await;
                info!(address = %options.listen, "serving files over HTTP");
                connections.accept(&listener).await;
            };
            tokio::select! {
                () = accepting => {}
                Some(()) = following => {}
                () = resize => {}
                () = until.requested() => {}
            }
            connections.ended(DRAIN_TIMEOUT).await;
            Ok(())
        })
    }

    /// Handles any request but `PUT`. The templates that have `declined` the request count as missing.
    async fn respond(&self, request: &Request, client: IpAddr, declined: &[FilePath]) -> Found {
        if request.method == Method::Other {
            let takes_uploads = !self.controls.settings().uploads.rules.is_empty();
            return Err(HttpResponse::not_allowed(takes_uploads));
        }
        if let Some(written) = self.files.await_written(&request.name) {
            written.await;
        }
        let naming = self.settings().await?.naming.clone();
        let path = match self.look_up(&naming, request, client, declined)? {
            Resolution::File(path, terms) if terms.tables.is_some() || terms.generated.is_some() => {
                return self.render((request, client), (path, terms), declined).await;
            }
            Resolution::File(path, _) => path,
            Resolution::Refused => {
                let text = "access to this file is denied";
                return Err(HttpResponse::text(Status::FORBIDDEN, text));
            }
            Resolution::Missing(path) => return self.missing(request, client, path.as_ref()),
        };
        let is_upload = self.controls.settings().uploads.covers(&path);
        let media = Media::of([path.as_str(), &request.name], is_upload);
        match self.files.open(&path).await {
            Ok(file) => Ok((
                request.respond(&file.version, media),
                BodySource::File(file, path),
            )),
            Err(GetError::NotFound(path)) => self.missing(request, client, Some(&path)),
            Err(error @ GetError::Fetch(_)) => {
                warn!(
                    path = path.as_str(),
                    error = error_chain(&error),
                    "a file's content cannot be read; the HTTP client is told to try again later"
                );
                let text = "the file cannot be read now: try again later";
                Err(HttpResponse::text(Status::SERVICE_UNAVAILABLE, text))
            }
        }
    }

    /// Builds the response for a name that matches no file: a directory listing, a cache miss, or 404.
    fn missing(&self, request: &Request, client: IpAddr, path: Option<&FilePath>) -> Found {
        if let Some(listed) = self.list(request, client, path) {
            return listed;
        }
        if let Some(why) = path.and_then(|path| self.absent.as_ref()?(path)) {
            return Err(HttpResponse::text(Status::SERVICE_UNAVAILABLE, &why));
        }
        let invalid = tftp_core::path::why_invalid(&request.name).filter(|_| request.name != "/");
        let text = invalid.as_deref().unwrap_or("there is no such file");
        Err(HttpResponse::text(Status::NOT_FOUND, text))
    }
}

/// A response with the source of its body, or one that refuses or redirects the request.
type Found = Result<(HttpResponse, BodySource), HttpResponse>;

/// Where the body of a response comes from.
enum BodySource {
    File(OpenFile, FilePath),
    /// A rendered template with its name, or a directory listing.
    Memory(Bytes, Option<FilePath>),
}

/// Builds the metadata of a rendered template, from which its `ETag` and `Last-Modified` are derived.
fn version_of(bytes: &Bytes) -> FileVersion {
    let now = now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    FileVersion {
        content: ContentHash::of(bytes),
        size: bytes.len() as u64,
        version: 0,
        modified_unix_ms: u64::try_from(now.as_millis()).unwrap_or(u64::MAX),
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "this is the HTTP driver, and responses need the current date"
)]
fn now() -> SystemTime {
    SystemTime::now()
}

fn log_change(alarm: Option<&str>) {
    match alarm {
        None => info!("reloaded the TLS certificate"),
        Some(alarm) => warn!(
            alarm,
            "could not load the changed TLS certificate; still using the previous one"
        ),
    }
}

/// Serves one connection.
#[derive(Clone)]
struct ConnectionHandler {
    web: Arc<HttpServer>,
    certificate: Option<Certificate>,
    /// Whether passwords count only on loopback.
    refuses_passwords: bool,
    until: Shutdown,
}

/// A client connection, plain or TLS.
trait HttpStream: AsyncRead + AsyncWrite + Unpin + Send {
    /// The underlying socket, if it is unencrypted and can therefore be used with `sendfile`.
    fn socket(&mut self) -> Option<&mut TcpStream>;
}

impl HttpStream for TcpStream {
    fn socket(&mut self) -> Option<&mut TcpStream> {
        Some(self)
    }
}

impl HttpStream for TlsStream<TcpStream> {
    fn socket(&mut self) -> Option<&mut TcpStream> {
        None
    }
}

impl Serve for ConnectionHandler {
    const CLIENT_TIMEOUT: Duration = WRITE_TIMEOUT;

    async fn serve(self, stream: TcpStream, is_full: bool) {
        let (Ok(client), Ok(server)) = (stream.peer_addr(), stream.local_addr()) else {
            return;
        };
        let client = SocketAddr::new(client.ip().to_canonical(), client.port());
        let server = SocketAddr::new(server.ip().to_canonical(), server.port());
        socket2::SockRef::from(&stream)
            .set_tcp_notsent_lowat(UNSENT_BYTES_MAX)
            .ok();
        let ended = match &self.certificate {
            None => self.serve_requests(stream, client, server, is_full).await,
            Some(certificate) => {
                let handshake = TlsAcceptor::from(certificate.config()).accept(stream);
                match timeout(HANDSHAKE_TIMEOUT, handshake).await {
                    Ok(Ok(stream)) => self.serve_requests(stream, client, server, is_full).await,
                    Ok(Err(error)) => Err(error),
                    Err(_) => Err(io::ErrorKind::TimedOut.into()),
                }
            }
        };
        if let Err(error) = ended {
            debug!(%client, %error, "HTTP connection failed");
        }
    }
}

impl ConnectionHandler {
    /// Serves the requests of one connection in order.
    async fn serve_requests(
        &self,
        mut connection: impl HttpStream,
        client: SocketAddr,
        server: SocketAddr,
        is_full: bool,
    ) -> io::Result<()> {
        let mut bytes = BytesMut::new();
        loop {
            let parsed = tokio::select! {
                parsed = timeout(HEAD_TIMEOUT, next(&mut connection, &mut bytes)) => parsed,
                () = self.until.requested() => return Ok(()),
            };
            let mut request = match parsed {
                Ok(Ok(Parsed::Request(request, length))) => {
                    bytes.advance(length);
                    request
                }
                Ok(Ok(Parsed::Refused(status, why))) => {
                    let response = HttpResponse::text(status, why);
                    self.send(&mut connection, client, None, &response, None).await?;
                    return close_lingering(connection).await;
                }
                Ok(Ok(Parsed::Partial)) | Err(_) => return Ok(()),
                Ok(Err(error)) => return Err(error),
            };
            request.server = Some(server);
            // Members probe the port with `OPTIONS *` (RFC 9110 §9.3.7), so it is neither logged nor counted.
            if request.method == Method::Other && request.target == "*" && !is_full {
                let status = self
                    .web
                    .settings()
                    .await
                    .map_or_else(|refusal| refusal.status, |_| Status::OK);
                let head = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
                connection.write_all(head.as_bytes()).await?;
                return close_lingering(connection).await;
            }
            let refuses_password = self.refuses_passwords && !client.ip().is_loopback();
            request.credentials.take_if(|_| refuses_password);
            let (mut response, file, is_read) = if is_full {
                let text =
                    "this member has reached its connection limit (http.connectionsMax): try another member";
                (HttpResponse::text(Status::SERVICE_UNAVAILABLE, text), None, false)
            } else if request.method == Method::Put {
                let taking = self.web.take(&mut connection, &mut bytes, &request, client.ip());
                let (response, is_read) = taking.await?;
                (response, None, is_read)
            } else {
                match self.web.respond(&request, client.ip(), &[]).await {
                    Ok((response, file)) => (response, Some(file), !request.has_body()),
                    Err(response) => (response, None, !request.has_body()),
                }
            };
            // A challenge would make the client send its password.
            if refuses_password && response.status == Status::UNAUTHORIZED {
                let why = "this file needs a password, which needs HTTPS: set http.tls, or http.passwordsNeedTls to false";
                response = HttpResponse::text(Status::FORBIDDEN, why);
            }
            if let (Status::UNAUTHORIZED, Some(sent)) = (response.status, &request.credentials) {
                base::audit::failed_login(&sent.user, &client.ip().to_canonical().to_string());
            }
            request.keeps_alive &= is_read && !self.until.is_requested();
            self.send(&mut connection, client, Some(&request), &response, file)
                .await?;
            if !request.keeps_alive {
                return close_lingering(connection).await;
            }
        }
    }

    async fn send(
        &self,
        connection: &mut impl HttpStream,
        client: SocketAddr,
        request: Option<&Request>,
        response: &HttpResponse,
        source: Option<BodySource>,
    ) -> io::Result<()> {
        let head = response.head(request, now());
        let is_head = request.is_some_and(|request| request.method == Method::Head);
        let mut report = Report::new(&self.web.metrics, client, request, response, source.as_ref());
        match (&response.body, source) {
            (Body::File(parts), Some(source)) if !is_head => {
                let bytes = response.length();
                let sending = send_parts(connection, head, parts, &source, report.start_body(bytes));
                match source {
                    BodySource::File(..) => sending.await?,
                    BodySource::Memory(..) => timeout(from_memory_timeout(bytes), sending).await??,
                }
            }
            (Body::Text(text), _) => {
                let body = if is_head { "" } else { text };
                let mut both = Buf::chain(head.as_slice(), body.as_bytes());
                timeout(WRITE_TIMEOUT, connection.write_all_buf(&mut both)).await??;
            }
            _ => connection.write_all(&head).await?,
        }
        connection.flush().await?;
        report.complete();
        Ok(())
    }
}

/// Reads until a request head is complete. Returns `Partial` if the client closed the connection first.
async fn next(connection: &mut impl HttpStream, bytes: &mut BytesMut) -> io::Result<Parsed> {
    loop {
        let parsed = if bytes.is_empty() {
            Parsed::Partial
        } else {
            parse(bytes)
        };
        if parsed != Parsed::Partial || connection.read_buf(bytes).await? == 0 {
            return Ok(parsed);
        }
    }
}

/// The time for sending a body of `bytes` from memory. It disconnects very slow clients, so that they cannot hold the
/// memory budget.
fn from_memory_timeout(bytes: u64) -> Duration {
    WRITE_TIMEOUT + Duration::from_secs(bytes / FROM_MEMORY_RATE_MIN)
}

/// Sends the response head, followed by the `parts` of the body. There is at least one. Adds the body's bytes to `sent`
/// as the kernel accepts them.
async fn send_parts(
    connection: &mut impl HttpStream,
    mut head: Vec<u8>,
    parts: &[Part],
    source: &BodySource,
    sent: &mut u64,
) -> io::Result<()> {
    for Part { text, bytes } in parts {
        let mut before = std::mem::take(&mut head);
        before.extend_from_slice(text.as_bytes());
        match source {
            BodySource::File(file, _) => send_file(connection, before, file, bytes.clone(), sent).await?,
            BodySource::Memory(all, _) => {
                let within = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX);
                let mut both = Buf::chain(before.as_slice(), &all[within(bytes.start)..within(bytes.end)]);
                connection.write_all_buf(&mut both).await?;
                *sent += bytes.end - bytes.start;
            }
        }
        *sent += text.len() as u64;
    }
    Ok(())
}

/// Sends `head`, followed by `range` of the file.
async fn send_file(
    connection: &mut impl HttpStream,
    head: Vec<u8>,
    file: &OpenFile,
    range: Range<u64>,
    sent: &mut u64,
) -> io::Result<()> {
    let (mut offset, end) = (range.start, range.end);
    let mut waiting = head;
    // Small files are sent from memory, in the same write as the response head.
    if end - offset > CHUNK_BYTES
        && let Some(socket) = connection.socket()
    {
        socket.write_all(&waiting).await?;
        while offset < end {
            let part = offset..end.min((offset + 1).next_multiple_of(SEND_BYTES_MAX));
            let verified = file.verified_file(part.clone()).await.map_err(io::Error::other)?;
            offset = part.end;
            sendfile_range(socket, &verified, part, sent).await?;
        }
        return Ok(());
    }
    while offset < end {
        let chunk = file.piece(offset..end).await.map_err(io::Error::other)?;
        let first = offset;
        offset += chunk.len() as u64;
        let mut unsent = Buf::chain(waiting.as_slice(), chunk);
        connection.write_all_buf(&mut unsent).now_or_never().transpose()?;
        // A slow client must not keep a whole cache chunk alive. Copy a small part, and load the rest again later.
        let (head, chunk) = unsent.into_inner();
        let kept = chunk.len().min(WAITING_BYTES_MAX);
        offset -= (chunk.len() - kept) as u64;
        let copy = [head, &chunk[..kept]].concat();
        drop(chunk);
        waiting = Vec::new();
        connection.write_all(&copy).await?;
        *sent += offset - first;
    }
    // For an empty file, the head has not been sent yet.
    connection.write_all(&waiting).await
}

async fn sendfile_range(
    socket: &TcpStream,
    file: &File,
    range: Range<u64>,
    sent: &mut u64,
) -> io::Result<()> {
    let mut offset = range.start;
    while offset < range.end {
        let count = usize::try_from(range.end - offset).unwrap_or(usize::MAX);
        let send = || Ok(rustix::fs::sendfile(socket, file, Some(&mut offset), count)?);
        match socket.async_io(Interest::WRITABLE, send).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            written => *sent += written as u64,
        }
    }
    Ok(())
}

/// Closes a connection whose client may still be sending. An immediate close would make the kernel send a reset, and
/// the client might never see the response (RFC 9112 §9.6).
async fn close_lingering(mut connection: impl HttpStream) -> io::Result<()> {
    connection.shutdown().await?;
    let mut rest = [0; 4096];
    let drain = async { while connection.read(&mut rest).await.is_ok_and(|read| read > 0) {} };
    timeout(LINGER_TIMEOUT, drain).await.ok();
    Ok(())
}
