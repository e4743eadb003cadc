//! The group's files over HTTP and HTTPS, at every member: connections and bytes. What requests mean is in
//! [`crate::http`].
//!
//! Not hyper, because Linux can send a file without copying it into this process first, and hyper has no way to ask
//! for that.

mod directory;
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
use front::{Certificate, ConnectionLimit, Connections, Listener, Port, Serve};
use futures::FutureExt as _;
use replication::{Replica, ServeError, Shutdown};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, Interest};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::{debug, info, warn};

use super::templates::RenderError;
use super::{ExplainCacheMiss, Metrics, Naming, Options, Uploads};
use crate::content::CHUNK_BYTES;
use crate::files::{Files, GetError, OpenFile};
use crate::http::{Body, HttpResponse, Method, Parsed, Request, Status, parse};
use crate::names::Resolution;
use crate::names::map_file::NameRequest;
use crate::path::FilePath;
use crate::state::{ContentHash, FileVersion, TftpState};
use upload::UploadSlots;

/// How long the head of a request may take, and the pause between two requests on one connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(75);
/// How long a TLS handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A client that takes nothing for so long is gone.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes a second that the client of a rendered template or a listing must take, after [`WRITE_TIMEOUT`]: a slow WAN link.
const FROM_MEMORY_RATE_MIN: u64 = 16 << 10;
/// Bytes of a file that stay in memory for a client whose socket is full.
const WAITING_BYTES_MAX: usize = 32 << 10;
/// How long what a refused client still sends is read, so that it gets the answer.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long running answers may take when the service ends: the longest `drainSeconds`, after which the member ends them in
/// any case. Boot firmware does not ask again for the rest of a file.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3600);
/// The most that the kernel is asked to send at once: it may have to read that much from the disk meanwhile.
const SEND_BYTES_MAX: u64 = 1 << 20;
/// The kernel takes no more for a connection while so much waits there unsent (`tcp_notsent_lowat` in ip-sysctl.rst). Without a
/// limit it queues megabytes for each slow client, and does the sending while it handles acknowledgements.
const UNSENT_BYTES_MAX: u32 = 16 << 10;

/// Configuration of the HTTP port.
#[derive(Debug)]
pub struct HttpOptions {
    /// The TCP address that every member serves.
    pub listen: SocketAddr,
    /// A socket bound to it already, which all members on a machine share.
    pub socket: Option<std::net::TcpListener>,
    /// The certificate chain and its private key, PEM; without them clients speak plain HTTP.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// Whether the address of a directory answers with a list of its files.
    pub lists_directories: bool,
    /// Connections that are open at a time; at least 1.
    pub connections_max: usize,
}

/// The files over HTTP.
pub struct HttpServer {
    /// The port.
    options: HttpOptions,
    /// The rules for names.
    naming: Arc<Naming>,
    /// The group's files.
    files: Files,
    /// What the member knows of them.
    replica: Replica<TftpState>,
    /// Set on a cache: says why a file is not here that its group has.
    absent: Option<ExplainCacheMiss>,
    /// Which files clients may upload.
    uploads: Uploads,
    /// Where requests are counted.
    metrics: Metrics,
    uploading: UploadSlots,
}

impl HttpServer {
    /// The files of `options`, which also say what clients may do with them, on the port of `http`.
    #[must_use]
    pub fn new(http: HttpOptions, options: &Options, replica: Replica<TftpState>) -> Self {
        Self {
            options: http,
            naming: options.naming.clone(),
            files: options.files.clone(),
            replica,
            absent: options.absent.clone(),
            uploads: options.uploads.clone(),
            metrics: options.metrics.clone(),
            uploading: UploadSlots::default(),
        }
    }

    /// Serves clients until it is told to stop.
    ///
    /// # Errors
    /// When the certificate cannot be used at the start.
    pub async fn serve(self, until: Shutdown) -> Result<(), ServeError> {
        let tls = self.options.tls.as_ref();
        let certificate = tls.map(|(chain, key)| Certificate::open(chain, key, &["http/1.1"]));
        let certificate = certificate.transpose().map_err(ServeError)?;
        let following = certificate
            .as_ref()
            .map(|certificate| certificate.follow(log_change));
        let following = async {
            match following {
                Some(following) => following.await,
                None => std::future::pending().await,
            }
        };
        let port = Port::tcp("HTTP port", self.options.listen, self.replica.health());
        let limit = ConnectionLimit::new(self.options.connections_max, 0);
        let web = Arc::new(self);
        let handler = ConnectionHandler {
            web: web.clone(),
            certificate,
            until: until.clone(),
        };
        let connections = Connections::new(limit, handler);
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
            () = following => {}
            () = until.requested() => {}
        }
        connections.ended(DRAIN_TIMEOUT).await;
        Ok(())
    }

    /// Decides on a request, and finds the bytes that are to be sent.
    async fn respond(&self, request: &Request, client: IpAddr) -> (HttpResponse, Option<BodySource>) {
        if request.method == Method::Other {
            return (HttpResponse::not_allowed(!self.uploads.rules.is_empty()), None);
        }
        let asked = NameRequest {
            name: &request.name,
            client,
            writes: false,
        };
        // A member that was just started would deny files that clients have seen.
        self.replica.caught_up().await;
        let resolve = |state: &TftpState| self.naming.resolve(state, asked, &mut |_| {});
        let path = match self.replica.local(resolve) {
            Resolution::File(path, terms) if terms.tables.is_some() => {
                return match self.naming.render(&self.files, &path, &terms, client).await {
                    Ok(bytes) => (
                        request.respond(&version_of(&bytes)),
                        Some(BodySource::Memory(bytes)),
                    ),
                    Err(error) => {
                        let reason = error.to_string();
                        warn!(%client, %path, reason, "a file cannot be made from its template");
                        let status = match error {
                            RenderError::Busy => Status::Unavailable,
                            RenderError::Failed(_) => Status::ServerError,
                        };
                        (HttpResponse::text(status, &reason), None)
                    }
                };
            }
            Resolution::File(path, _) => path,
            Resolution::Refused => {
                return (
                    HttpResponse::text(Status::Forbidden, "you may not have this file"),
                    None,
                );
            }
            Resolution::Missing(path) => return self.missing(request, client, path.as_ref()),
        };
        match self.files.open(&path).await {
            Ok(file) => (request.respond(&file.version), Some(BodySource::File(file))),
            Err(GetError::NotFound(path)) => self.missing(request, client, Some(&path)),
            Err(error @ GetError::Fetch(_)) => {
                warn!(%path, error = error_chain(&error), "content cannot be read");
                let text = "the file cannot be read now: try again later";
                (HttpResponse::text(Status::Unavailable, text), None)
            }
        }
    }

    /// The answer where no file has this name: perhaps a directory has it.
    fn missing(
        &self,
        request: &Request,
        client: IpAddr,
        path: Option<&FilePath>,
    ) -> (HttpResponse, Option<BodySource>) {
        if let Some(listed) = self.list(request, client, path) {
            return listed;
        }
        let why = self
            .absent
            .as_ref()
            .zip(path)
            .and_then(|(absent, path)| absent(path));
        match why {
            Some(why) => (HttpResponse::text(Status::Unavailable, &why), None),
            None => (
                HttpResponse::text(Status::NotFound, "there is no such file"),
                None,
            ),
        }
    }
}

/// Where the bytes of an answer come from.
enum BodySource {
    File(OpenFile),
    /// They were made for this client.
    Memory(Bytes),
}

/// A file that is made anew for each request, as clients know it.
fn version_of(bytes: &Bytes) -> FileVersion {
    let now = now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    FileVersion {
        content: ContentHash(Sha256::digest(bytes).into()),
        size: bytes.len() as u64,
        version: 0,
        modified_unix_ms: u64::try_from(now.as_millis()).unwrap_or(u64::MAX),
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the driver of the connections: their heads carry the date"
)]
fn now() -> SystemTime {
    SystemTime::now()
}

fn log_change(alarm: Option<&str>) {
    match alarm {
        None => info!("the changed certificate is in force"),
        Some(alarm) => warn!(
            alarm,
            "a changed certificate is not used; the former one stays in force"
        ),
    }
}

/// Serves one connection.
#[derive(Clone)]
struct ConnectionHandler {
    web: Arc<HttpServer>,
    certificate: Option<Certificate>,
    until: Shutdown,
}

/// A connection that may let the kernel send files by itself.
trait HttpStream: AsyncRead + AsyncWrite + Unpin + Send {
    /// The socket, if what is written to it arrives as it is.
    fn socket(&self) -> Option<&TcpStream>;
}

impl HttpStream for TcpStream {
    fn socket(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl HttpStream for TlsStream<TcpStream> {
    fn socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl Serve for ConnectionHandler {
    async fn serve(self, stream: TcpStream, is_full: bool) {
        let Ok(client) = stream.peer_addr() else {
            return;
        };
        let client = SocketAddr::new(client.ip().to_canonical(), client.port());
        stream.set_nodelay(true).ok();
        // The kernel counts unacknowledged bytes and closed windows alike (tcp(7), TCP_USER_TIMEOUT).
        socket2::SockRef::from(&stream)
            .set_tcp_user_timeout(Some(WRITE_TIMEOUT))
            .ok();
        socket2::SockRef::from(&stream)
            .set_tcp_notsent_lowat(UNSENT_BYTES_MAX)
            .ok();
        let ended = match &self.certificate {
            None => self.serve_requests(stream, client, is_full).await,
            Some(certificate) => {
                let handshake = TlsAcceptor::from(certificate.config()).accept(stream);
                match timeout(HANDSHAKE_TIMEOUT, handshake).await {
                    Ok(Ok(stream)) => self.serve_requests(stream, client, is_full).await,
                    Ok(Err(error)) => Err(error),
                    Err(_) => Err(io::ErrorKind::TimedOut.into()),
                }
            }
        };
        if let Err(error) = ended {
            debug!(%client, %error, "a client's connection broke");
        }
    }
}

impl ConnectionHandler {
    /// Answers the requests of a connection, one after the other.
    async fn serve_requests(
        &self,
        mut connection: impl HttpStream,
        client: SocketAddr,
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
            let (response, file, is_read) = if is_full {
                let text =
                    "this member has as many clients as it may have (http.connectionsMax): ask another one";
                (HttpResponse::text(Status::Unavailable, text), None, false)
            } else if request.method == Method::Put {
                let taking = self.web.take(&mut connection, &mut bytes, &request, client.ip());
                let (response, is_read) = taking.await?;
                (response, None, is_read)
            } else {
                let (response, file) = self.web.respond(&request, client.ip()).await;
                (response, file, !request.has_body())
            };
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
        let began = tokio::time::Instant::now();
        let head = response.head(request, now());
        let is_head = request.is_some_and(|request| request.method == Method::Head);
        let name = request
            .map_or("", |request| &request.name)
            .escape_debug()
            .to_string();
        let status = response.status.code();
        self.web.metrics.http_request(status);
        match (&response.body, source) {
            (Body::File(range), Some(source)) if !is_head => {
                match source {
                    BodySource::File(file) => send_file(connection, head, &file, range.clone()).await?,
                    BodySource::Memory(bytes) => {
                        let within = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX);
                        let part = &bytes[within(range.start)..within(range.end)];
                        send_from_memory(connection, &head, part).await?;
                    }
                }
                let bytes = range.end - range.start;
                self.web.metrics.http_sent(bytes);
                let seconds = began.elapsed().as_secs_f64();
                info!(%client, file = name, status, bytes, seconds, "file sent over HTTP");
            }
            (Body::Text(text), _) => {
                if status >= 400 {
                    info!(%client, file = name, status, reason = text.trim_end(), "HTTP request refused");
                }
                let body = if is_head { "" } else { text };
                send_from_memory(connection, &head, body.as_bytes()).await?;
            }
            _ => connection.write_all(&head).await?,
        }
        connection.flush().await
    }
}

/// Reads until the head of a request is there. `Partial` means that the client has closed the connection.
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

/// Sends a response that holds memory until it is sent. A client that trickles it is cut off, so that others get that memory.
async fn send_from_memory(connection: &mut impl HttpStream, head: &[u8], body: &[u8]) -> io::Result<()> {
    let time = WRITE_TIMEOUT + Duration::from_secs(body.len() as u64 / FROM_MEMORY_RATE_MIN);
    timeout(time, connection.write_all_buf(&mut Buf::chain(head, body))).await?
}

/// Sends a part of a file behind the head of its answer.
async fn send_file(
    connection: &mut impl HttpStream,
    head: Vec<u8>,
    file: &OpenFile,
    range: Range<u64>,
) -> io::Result<()> {
    let Range {
        start: mut offset,
        end,
    } = range;
    let mut waiting = head;
    // Small files travel in one packet with their heads, from memory.
    let opened = if end - offset > CHUNK_BYTES && connection.socket().is_some() {
        Some(file.file().map_err(io::Error::other)?)
    } else {
        None
    };
    if let (Some(socket), Some(opened)) = (connection.socket(), &opened) {
        let mut rest = waiting.as_slice();
        while !rest.is_empty() {
            socket.writable().await?;
            match socket.try_write(rest) {
                Ok(sent) => rest = &rest[sent..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
        return sendfile_range(socket, opened, offset..end).await;
    }
    while offset < end {
        let chunk = file.piece(offset..end).await.map_err(io::Error::other)?;
        offset += chunk.len() as u64;
        let mut unsent = Buf::chain(waiting.as_slice(), chunk);
        connection.write_all_buf(&mut unsent).now_or_never().transpose()?;
        // A slow client must not keep a whole chunk of the cache alive: copy a little, and load the rest again later.
        let (head, chunk) = unsent.into_inner();
        let kept = chunk.len().min(WAITING_BYTES_MAX);
        offset -= (chunk.len() - kept) as u64;
        let copy = [head, &chunk[..kept]].concat();
        drop(chunk);
        waiting = Vec::new();
        connection.write_all(&copy).await?;
    }
    // An empty file has a head all the same.
    connection.write_all(&waiting).await
}

async fn sendfile_range(socket: &TcpStream, file: &File, range: Range<u64>) -> io::Result<()> {
    let mut offset = range.start;
    while offset < range.end {
        socket.writable().await?;
        let count = usize::try_from((range.end - offset).min(SEND_BYTES_MAX)).unwrap_or(usize::MAX);
        let sent = socket.try_io(Interest::WRITABLE, || {
            rustix::fs::sendfile(socket, file, Some(&mut offset), count).map_err(io::Error::from)
        });
        match sent {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Closes a connection whose client may still be sending. Otherwise the kernel would tell it that the connection broke,
/// and it might never see the answer (RFC 9112 §9.6).
async fn close_lingering(mut connection: impl HttpStream) -> io::Result<()> {
    connection.shutdown().await?;
    let mut rest = [0; 4096];
    let drain = async { while connection.read(&mut rest).await.is_ok_and(|read| read > 0) {} };
    timeout(LINGER_TIMEOUT, drain).await.ok();
    Ok(())
}
