//! Uploads by HTTP `PUT`, which any member accepts.

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream;
use tftp_core::path::FilePath;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::lookup::{authenticate, check_login};
use super::{HttpServer, HttpStream, Metrics};
use crate::files::{DeclineKind, Declined};
use crate::http::message::{Decoder, Framing, HttpResponse, Request, Status};
use crate::rules::upload_rate::{TOO_SLOW, UploadRate};

/// Maximum number of concurrent HTTP uploads on a member; further uploads wait.
const UPLOADS_MAX: usize = 16;
/// How long an upload waits for a slot before it gets 503. It is long enough for a very slow upload to be evicted.
const SLOT_WAIT_MAX: Duration = Duration::from_secs(15);
/// How often a stalled upload checks whether other uploads are waiting for its slot.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// An upload is aborted when its client sends nothing for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Size of the read buffer.
const READ_AT_ONCE: usize = 64 << 10;

/// Limits the number of concurrent uploads.
pub(super) struct UploadSlots {
    free: Semaphore,
    /// Number of uploads waiting for a slot. While any wait, running uploads that are too slow are evicted.
    waiting: AtomicUsize,
}

impl Default for UploadSlots {
    fn default() -> Self {
        Self {
            free: Semaphore::new(UPLOADS_MAX),
            waiting: AtomicUsize::new(0),
        }
    }
}

impl UploadSlots {
    /// Waits for a free slot. Not cancel safe, which is acceptable because connections are only cancelled at shutdown.
    async fn take(&self) -> Option<SemaphorePermit<'_>> {
        if let Ok(slot) = self.free.try_acquire() {
            return Some(slot);
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let slot = timeout(SLOT_WAIT_MAX, self.free.acquire()).await;
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        slot.ok()?.ok()
    }
}

/// Reads the body of an upload from its connection.
struct UploadBody<'a, L> {
    connection: &'a mut L,
    /// Bytes received on the connection but not yet decoded.
    bytes: &'a mut BytesMut,
    decoder: Decoder,
    received: u64,
    bytes_max: u64,
    metrics: &'a Metrics,
    slots: &'a UploadSlots,
    rate: UploadRate,
    /// Whether the upload was evicted to free its slot.
    is_displaced: bool,
}

impl<L: HttpStream> UploadBody<'_, L> {
    /// Returns the next part of the body, or `None` at its end.
    async fn next(&mut self) -> Option<io::Result<Bytes>> {
        loop {
            match self.decoder.take(self.bytes) {
                Ok(Some(part)) => {
                    self.received += part.len() as u64;
                    self.metrics.uploaded_bytes(part.len() as u64);
                    if self.is_too_large() {
                        return Some(Err(io::ErrorKind::FileTooLarge.into()));
                    }
                    return Some(Ok(part));
                }
                Ok(None) if self.decoder.is_over() => return None,
                Ok(None) => {}
                Err(why) => return Some(Err(io::Error::new(io::ErrorKind::InvalidData, why))),
            }
            if let Err(error) = self.read().await {
                return Some(Err(error));
            }
        }
    }

    async fn read(&mut self) -> io::Result<()> {
        self.bytes.reserve(READ_AT_ONCE);
        let since = Instant::now();
        loop {
            let is_wanted = self.slots.waiting.load(Ordering::Relaxed) > 0;
            self.is_displaced = is_wanted && self.rate.is_too_slow(since.elapsed());
            if self.is_displaced || since.elapsed() > IDLE_TIMEOUT {
                return Err(io::ErrorKind::TimedOut.into());
            }
            match timeout(CHECK_EVERY, self.connection.read_buf(self.bytes)).await {
                Ok(Ok(0)) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => return read.map(|bytes| self.rate.record(since.elapsed(), bytes as u64)),
                Err(_) => {}
            }
        }
    }

    fn is_too_large(&self) -> bool {
        self.received > self.bytes_max
    }
}

impl HttpServer {
    /// Handles a `PUT` request. Returns the response, and whether the whole request body was read.
    pub(super) async fn take(
        &self,
        connection: &mut impl HttpStream,
        bytes: &mut BytesMut,
        request: &Request,
        client: IpAddr,
    ) -> io::Result<(HttpResponse, bool)> {
        let (path, framing, overwrite) = match self.permit(request, client).await {
            Ok(permitted) => permitted,
            Err(refused) => return Ok((refused, !request.has_body())),
        };
        let Some(_slot) = self.uploading.take().await else {
            let text = "too many uploads on this server: try again later";
            return Ok((HttpResponse::text(Status::SERVICE_UNAVAILABLE, text), false));
        };
        if request.expects_continue {
            connection.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").await?;
            connection.flush().await?;
        }
        let declared = match framing {
            Framing::Sized(length) => Some(length),
            Framing::Chunked => None,
        };
        self.replica.expect_commit();
        let found = self
            .replica
            .local(|state| self.controls.settings().naming.find(state, &path));
        let is_new = found.as_ref() != Some(&path);
        if is_new && found.is_some() && !overwrite {
            let text = "a file whose name differs only in letter case already exists";
            return Ok((HttpResponse::text(Status::CONFLICT, text), false));
        }
        let mut incoming = UploadBody {
            connection,
            bytes,
            decoder: Decoder::new(framing),
            received: 0,
            bytes_max: self.controls.settings().uploads.bytes_max,
            metrics: &self.metrics,
            slots: &self.uploading,
            rate: UploadRate::default(),
            is_displaced: false,
        };
        let parts = stream::unfold(&mut incoming, |incoming| async move {
            let part = incoming.next().await?;
            Some((part, incoming))
        });
        let stored = self
            .files
            .put_via_leader(path.clone(), parts, declared, (overwrite, client))
            .await;
        let (end, response) = match stored {
            Ok(version) => {
                info!(%client, file = path.as_str(), bytes = version.size, "file uploaded over HTTP");
                ("complete", HttpResponse::stored(&version, is_new))
            }
            Err(_) if incoming.is_too_large() => ("too_large", self.too_large()),
            Err(_) if incoming.is_displaced => {
                ("too_slow", HttpResponse::text(Status::REQUEST_TIMEOUT, TOO_SLOW))
            }
            Err(declined) => {
                warn!(
                    %client, file = path.as_str(), reason = declined.reason,
                    "upload over HTTP not stored: the client must send the file again"
                );
                let end = match declined.kind {
                    DeclineKind::Broken => "client_error",
                    _ => "not_stored",
                };
                (end, response_for(&declined, request))
            }
        };
        self.metrics.uploaded(end);
        Ok((response, incoming.decoder.is_over()))
    }

    /// Checks an upload against the rules. Returns the target path, the body framing, and whether it may overwrite a
    /// file.
    async fn permit(
        &self,
        request: &Request,
        client: IpAddr,
    ) -> Result<(FilePath, Framing, bool), HttpResponse> {
        let settings = self.settings().await?;
        let forbidden = |text: &str| HttpResponse::text(Status::FORBIDDEN, text);
        if self.absent.is_some() {
            return Err(forbidden(
                "this server is a cache: upload the file to its upstream group",
            ));
        }
        if settings.uploads.rules.is_empty() {
            return Err(HttpResponse::not_allowed(false));
        }
        let login = authenticate(&settings.naming, request);
        let name = settings
            .naming
            .of_upload(&settings.uploads, &request.name, client, Some(&login));
        check_login(&login, request)?;
        let permitted = name.map(|(name, _)| settings.uploads.permit(&name, client));
        let (path, rule) = match permitted {
            Some(Ok(permitted)) => permitted,
            Some(Err(why)) => return Err(forbidden(&why)),
            None => return Err(forbidden("uploading a file with this name is not allowed")),
        };
        let (framing, overwrite) = request.upload()?;
        if matches!(framing, Framing::Sized(length) if length > settings.uploads.bytes_max) {
            return Err(self.too_large());
        }
        Ok((path, framing, overwrite && rule.overwrite))
    }

    fn too_large(&self) -> HttpResponse {
        let bytes_max = self.controls.settings().uploads.bytes_max;
        let text = format!("the file is too large: the upload limit is {bytes_max} bytes");
        HttpResponse::text(Status::PAYLOAD_TOO_LARGE, &text)
    }
}

/// Builds the error response for a failed upload.
fn response_for(declined: &Declined, request: &Request) -> HttpResponse {
    let status = match declined.kind {
        // RFC 9110 §13.1.2: the client's own `If-None-Match` failed, which is 412 and not 409.
        DeclineKind::Exists if request.upload().is_ok_and(|(_, overwrite)| !overwrite) => {
            Status::PRECONDITION_FAILED
        }
        DeclineKind::Exists => Status::CONFLICT,
        DeclineKind::NoRoom => Status::INSUFFICIENT_STORAGE,
        DeclineKind::Broken => Status::BAD_REQUEST,
        DeclineKind::NoLeader | DeclineKind::Failed => Status::SERVICE_UNAVAILABLE,
    };
    HttpResponse::text(status, &declined.reason)
}
