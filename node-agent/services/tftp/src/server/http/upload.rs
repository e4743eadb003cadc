//! Files that clients send with PUT, to any member.

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::{Line, Metrics, Web};
use crate::files::{Declined, Why};
use crate::http::{Answer, Decoder, Framing, Request, Status};
use crate::path::FilePath;
use crate::server::pace::{Pace, TOO_SLOW};

/// Uploads over HTTP that a member takes at the same time; further ones wait.
const UPLOADS_MAX: usize = 16;
/// How long an upload waits for a place before it gets 503: long enough for a trickling one to lose its place.
const PLACE_WAIT_MAX: Duration = Duration::from_secs(15);
/// How often an upload whose client sends nothing checks whether others wait.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A client that sends nothing for so long is gone.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Bytes that are read at once.
const READ_AT_ONCE: usize = 64 << 10;

/// The places of running uploads.
pub(super) struct Places {
    free: Semaphore,
    /// Uploads that wait for a place. Meanwhile, running ones that are too slow are ended.
    waiting: AtomicUsize,
}

impl Default for Places {
    fn default() -> Self {
        Self {
            free: Semaphore::new(UPLOADS_MAX),
            waiting: AtomicUsize::new(0),
        }
    }
}

impl Places {
    /// Not cancel safe. Only the end of the server cancels a connection.
    async fn take(&self) -> Option<SemaphorePermit<'_>> {
        if let Ok(place) = self.free.try_acquire() {
            return Some(place);
        }
        self.waiting.fetch_add(1, Ordering::Relaxed);
        let place = timeout(PLACE_WAIT_MAX, self.free.acquire()).await;
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        place.ok()?.ok()
    }
}

/// The body of an upload, on its way in.
struct Incoming<'a, L> {
    line: &'a mut L,
    /// What has come on the connection and was not taken yet.
    bytes: &'a mut BytesMut,
    decoder: Decoder,
    received: u64,
    bytes_max: u64,
    metrics: &'a Metrics,
    places: &'a Places,
    pace: Pace,
    /// Whether it was ended to make place for another upload.
    is_displaced: bool,
}

impl<L: Line> Incoming<'_, L> {
    /// The next part of the body; none at its end.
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
            let is_wanted = self.places.waiting.load(Ordering::Relaxed) > 0;
            self.is_displaced = is_wanted && self.pace.is_too_slow(since.elapsed());
            if self.is_displaced || since.elapsed() > SILENCE_MAX {
                return Err(io::ErrorKind::TimedOut.into());
            }
            match timeout(CHECK_EVERY, self.line.read_buf(self.bytes)).await {
                Ok(Ok(0)) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => return read.map(|bytes| self.pace.record(since.elapsed(), bytes as u64)),
                Err(_) => {}
            }
        }
    }

    fn is_too_large(&self) -> bool {
        self.received > self.bytes_max
    }
}

impl Web {
    /// Stores the body of a request. Returns the answer, and whether all of the body was read.
    pub(super) async fn take(
        &self,
        line: &mut impl Line,
        bytes: &mut BytesMut,
        request: &Request,
        client: IpAddr,
    ) -> io::Result<(Answer, bool)> {
        let (path, framing, overwrite) = match self.permit(request, client) {
            Ok(permitted) => permitted,
            Err(refused) => return Ok((refused, !request.has_body())),
        };
        let Some(_place) = self.uploading.take().await else {
            let text = "too many uploads on this server: try again later";
            return Ok((Answer::text(Status::Unavailable, text), false));
        };
        if request.expects_continue {
            line.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").await?;
            line.flush().await?;
        }
        let declared = match framing {
            Framing::Sized(length) => Some(length),
            Framing::Chunked => None,
        };
        // A member that was just started would take a file for a new one.
        self.replica.caught_up().await;
        let found = self.replica.local(|state| self.naming.find(state, &path));
        let is_new = found.as_ref() != Some(&path);
        if is_new && found.is_some() && !overwrite {
            let text = "there is a file of this name in another letter case";
            return Ok((Answer::text(Status::Conflict, text), false));
        }
        let mut incoming = Incoming {
            line,
            bytes,
            decoder: Decoder::new(framing),
            received: 0,
            bytes_max: self.uploads.bytes_max,
            metrics: &self.metrics,
            places: &self.uploading,
            pace: Pace::default(),
            is_displaced: false,
        };
        let parts = stream::unfold(&mut incoming, |incoming| async move {
            let part = incoming.next().await?;
            Some((part, incoming))
        });
        let stored = self.files.hand_in(path.clone(), parts, declared, overwrite).await;
        let (end, answer) = match stored {
            Ok(version) => {
                info!(%client, file = %path, bytes = version.size, "file uploaded over HTTP");
                ("complete", Answer::stored(&version, is_new))
            }
            Err(_) if incoming.is_too_large() => ("too_large", self.too_large()),
            Err(_) if incoming.is_displaced => ("too_slow", Answer::text(Status::RequestTimeout, TOO_SLOW)),
            Err(declined) => {
                warn!(%client, file = %path, reason = declined.reason, "upload over HTTP not stored");
                let end = match declined.why {
                    Why::Broken => "client_error",
                    _ => "not_stored",
                };
                (end, declined_as(&declined, request))
            }
        };
        self.metrics.uploaded(end);
        Ok((answer, incoming.decoder.is_over()))
    }

    /// Under which name the body of a request may be stored, how it ends, and whether it may replace a file.
    fn permit(&self, request: &Request, client: IpAddr) -> Result<(FilePath, Framing, bool), Answer> {
        let forbidden = |text: &str| Answer::text(Status::Forbidden, text);
        if self.absent.is_some() {
            return Err(forbidden("this server is a cache: upload the file to its group"));
        }
        if self.uploads.rules.is_empty() {
            return Err(Answer::not_allowed(false));
        }
        let name = self.naming.of_upload(&self.uploads, &request.name, client);
        let permitted = name.map(|(name, _)| self.uploads.permit(&name, client));
        let (path, rule) = match permitted {
            Some(Ok(permitted)) => permitted,
            Some(Err(why)) => return Err(forbidden(&why)),
            None => return Err(forbidden("you may not upload a file of this name here")),
        };
        let (framing, overwrite) = request.upload()?;
        if matches!(framing, Framing::Sized(length) if length > self.uploads.bytes_max) {
            return Err(self.too_large());
        }
        Ok((path, framing, overwrite && rule.overwrite))
    }

    fn too_large(&self) -> Answer {
        let bytes_max = self.uploads.bytes_max;
        let text = format!("the file is too large: at most {bytes_max} bytes are taken");
        Answer::text(Status::ContentTooLarge, &text)
    }
}

/// The answer to a client whose file was not stored.
fn declined_as(declined: &Declined, request: &Request) -> Answer {
    let status = match declined.why {
        // RFC 9110 §13.1.2: the condition was the client's own.
        Why::Exists if request.upload().is_ok_and(|(_, overwrite)| !overwrite) => Status::PreconditionFailed,
        Why::Exists => Status::Conflict,
        Why::NoRoom => Status::InsufficientStorage,
        Why::Broken => Status::BadRequest,
        Why::NoLeader | Why::Failed => Status::Unavailable,
    };
    Answer::text(status, &declined.reason)
}
