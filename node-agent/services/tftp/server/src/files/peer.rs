//! The peer protocol for content. It has both ends of `Fetch` and `Hold`, and the server side of `Commit` and of the
//! edge caches' `FetchSlowly` and `List`.
//!
//! ```text
//! request   | version u8 = 1 | postcard Request |
//! response  one message with a postcard ContentResponse, followed
//!           for Fetch by the data from `offset` on, in messages of any size;
//!           for List by one message with a postcard Part for each bucket that differs
//! Listed    | postcard ContentResponse | group UUID, 16 bytes |
//! ```
//! While a peer processes a `Hold` or a `Commit`, it sends `Working` as a keepalive, so a timeout means that it is
//! gone.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use replication::{AskError, Leadership, NodeId, ReplyStream, RequestHandler};
use serde::{Deserialize, Serialize};
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, FileVersion, SourceChange, TftpState};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::boot::BootReport;
use super::change::Change;
use super::forward::{Declined, ForwardedPut};
use super::list::{self, List, Listed};
use super::mirror::Cursor;
use super::recent_lists::Query;
use super::{FilesOf, Group, Inner, Pin, partial, sharing};
use crate::content::{BlobKey, BlobWriter, CHUNK_BYTES, ContentError};

const REQUEST_VERSION: u8 = 1;

/// A request fails when the peer sends nothing for this long: five keepalive intervals.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval of the `Working` keepalives.
const WORKING_EVERY: Duration = Duration::from_secs(1);

/// Maximum size of a message to an edge cache: about 0.1 s on a 1 Mbit/s link.
const WAN_MESSAGE_BYTES: usize = 16 << 10;

/// Timeout of an edge cache's long poll. The response then confirms that its list is current.
pub(super) const LIST_WAIT: Duration = Duration::from_secs(60);

/// Delay between a change and the response to a long poll, because changes come in bursts.
pub(super) const LIST_DEBOUNCE: Duration = Duration::from_millis(100);

/// How often a member checks during a long poll that it is still in contact with the leader.
pub(super) const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A request about content. Members of different versions exchange it, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    /// Send the content's bytes from `offset` on.
    Fetch { content: ContentHash, offset: u64 },
    /// Store the content on disk, fetching it from `source` or any other member.
    Hold {
        content: ContentHash,
        size: u64,
        source: NodeId,
    },
    /// Like `Fetch`, but in messages of at most [`WAN_MESSAGE_BYTES`].
    FetchSlowly { content: ContentHash, offset: u64 },
    /// Long poll for the file list. The member responds when its list differs from the cache's, or after [`LIST_WAIT`].
    List {
        /// Path prefixes of the files to list. Empty means all files.
        prefixes: Vec<String>,
        /// The digest of each bucket of the cache's list. A request with a single bucket is for the leader; see `current.rs`.
        known: Vec<u64>,
    },
    /// Commit this file to the log. Only the leader accepts it.
    Commit(ForwardedPut),
    /// Like `Commit`, on behalf of this file source. Only members of the previous release send it.
    CommitFrom(String, ForwardedPut),
    /// Remove this file on behalf of this file source. Only the leader accepts it.
    RemoveFrom(String, FilePath),
    /// Commit this change of a file source as one log entry. Only the leader accepts it.
    ChangeFrom(Change),
    /// Change what the group knows about this file source. Only the leader accepts it.
    Record(String, SourceChange),
    /// Store these contents on disk.
    Store(Vec<Bytes>),
    /// Commit a booting machine's report. Only the leader accepts it.
    Report(BootReport),
    /// Like `Report`, from an edge cache. Any member passes it to the leader.
    RelayReport(BootReport),
    /// Long poll for the devices and profiles that have changed; see `mirror.rs`.
    Inventory(Option<Cursor>),
    /// Like `Commit`, with the address of the client. It needs log format 16.
    CommitUpload(ForwardedPut, std::net::IpAddr),
    /// Say whether this file was just written into a writable source of this member.
    Written(FilePath),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ContentResponse {
    /// The data follows. `size` is the total size of the content.
    Found { size: u64 },
    /// The peer does not have the content.
    Absent,
    /// Keepalive: the request is still being processed.
    Working,
    /// The peer has the content on disk, fsynced.
    Held,
    /// The peer could not store the content.
    Failed { reason: String },
    /// The buckets that differ follow, as of this log index.
    Listed { index: u64 },
    /// Sent only by an edge cache that is still fetching the content. It has `bytes` bytes so far.
    Coming { bytes: u64 },
    /// The file was committed.
    Committed(FileVersion),
    /// The file was rejected, or its commit failed.
    Declined(Declined),
    /// The file was removed, or did not exist.
    Removed,
    /// The change was committed at this log index.
    Changed { index: u64 },
    /// The response to [`Request::Written`].
    Written(Option<super::owners::Written>),
}

/// Why content could not be fetched.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FetchError {
    /// No reachable member has an intact copy of the content.
    #[error("no member could send content {content}: {}", format_attempts(.attempts))]
    Unavailable {
        /// SHA-256 of the content.
        content: ContentHash,
        /// The error of each peer that was tried.
        attempts: Vec<(NodeId, String)>,
    },
    /// Writing to this member's disk failed.
    #[error("the fetched file's content could not be stored on this member's disk")]
    Storage(#[source] ContentError),
}

/// The outcome of fetching from one peer.
enum PullOutcome {
    /// All bytes were received.
    All,
    /// The peer could not send the rest. The data received so far is kept.
    Stuck(String),
}

fn format_attempts(attempts: &[(NodeId, String)]) -> String {
    if attempts.is_empty() {
        return "this member has no peers".to_owned();
    }
    attempts
        .iter()
        .map(|(id, reason)| format!("member {id}: {reason}"))
        .collect::<Vec<_>>()
        .join("; ")
}

pub(super) fn encode_request(request: &Request) -> Bytes {
    postcard::to_extend(request, vec![REQUEST_VERSION])
        .expect("serializing into a Vec cannot fail")
        .into()
}

fn decode_request(bytes: &[u8]) -> Result<Request, String> {
    match bytes.split_first() {
        Some((&REQUEST_VERSION, body)) => {
            postcard::from_bytes(body).map_err(|error| format!("request does not decode: {error}"))
        }
        Some((version, _)) => Err(format!(
            "request has version {version}, this member reads {REQUEST_VERSION}"
        )),
        None => Err("request is empty".to_owned()),
    }
}

pub(super) fn encode_response(response: &ContentResponse) -> Bytes {
    postcard::to_stdvec(response)
        .expect("serializing into a Vec cannot fail")
        .into()
}

fn encode_listed(index: u64, group: Option<Uuid>) -> Vec<u8> {
    let group = group.as_ref().map_or(&[][..], |group| &group.as_bytes()[..]);
    [&encode_response(&ContentResponse::Listed { index })[..], group].concat()
}

/// Decodes the log index, the group UUID and the configuration's stamp from the head of the response to `List`.
pub(super) fn decode_listed(message: &[u8]) -> Result<(u64, Option<Uuid>, &[u8]), String> {
    match postcard::take_from_bytes(message) {
        Ok((ContentResponse::Listed { index }, rest)) => Ok(match rest.split_first_chunk() {
            Some((group, stamp)) => (index, Some(Uuid::from_bytes(*group)), stamp),
            None => (index, None, rest),
        }),
        Ok((other, _)) => Err(format!("unexpected response {other:?}")),
        Err(error) => Err(format!("response does not decode: {error}")),
    }
}

/// Reads the next message of a response. A timeout and the end of the stream are errors.
pub(super) async fn next_message(replies: &mut ReplyStream) -> Result<Bytes, String> {
    match timeout(IDLE_TIMEOUT, replies.next()).await {
        Ok(Some(Ok(message))) => Ok(message),
        Ok(Some(Err(error))) => Err(error.to_string()),
        Ok(None) => Err("the response ended early".to_owned()),
        Err(_) => Err(format!("no response for {} s", IDLE_TIMEOUT.as_secs())),
    }
}

pub(super) async fn next_response(replies: &mut ReplyStream) -> Result<ContentResponse, String> {
    decode_response(&next_message(replies).await?)
}

pub(super) fn decode_response(message: &[u8]) -> Result<ContentResponse, String> {
    postcard::from_bytes(message).map_err(|error| format!("response does not decode: {error}"))
}

impl<G: Group> FilesOf<G> {
    /// Returns the handler for content requests from peers. It holds only a weak reference to `self`, and rejects
    /// requests once `self` is dropped.
    #[must_use]
    pub fn answerer(&self) -> RequestHandler {
        let weak = Arc::downgrade(&self.inner);
        Arc::new(move |request| match weak.upgrade() {
            Some(inner) => Self { inner }.handle_request(&request),
            None => refused("member is stopping"),
        })
    }

    pub(super) fn handle_request(&self, request: &[u8]) -> ReplyStream {
        if let Some((&partial::REQUEST_VERSION, request)) = request.split_first() {
            return self.handle_upload_request(request);
        }
        match decode_request(request) {
            Ok(Request::Fetch { content, offset }) => self.handle_fetch(content, offset),
            Ok(Request::FetchSlowly { content, offset }) => {
                if let Some(bytes) = self.inner.store.unfinished_bytes(&content) {
                    return stream::iter([Ok(encode_response(&ContentResponse::Coming { bytes }))]).boxed();
                }
                let messages = self.handle_fetch(content, offset);
                messages
                    .flat_map(|message| stream::iter(split_message(message)))
                    .boxed()
            }
            Ok(Request::List { prefixes, known }) => {
                let forwarded = (known.len() == 1)
                    .then(|| self.forward_to_leader(request))
                    .flatten();
                forwarded.unwrap_or_else(|| self.handle_list(prefixes, known, sharing::has_rules(request)))
            }
            Ok(Request::Hold {
                content,
                size,
                source,
            }) => self.handle_hold(content, size, source),
            Ok(Request::Commit(file)) => {
                let files = self.clone();
                with_keepalives(async move { files.handle_commit(&file, file.mode(None)).await })
            }
            Ok(Request::CommitUpload(file, sender)) => {
                let files = self.clone();
                with_keepalives(async move { files.handle_commit(&file, file.mode(Some(sender))).await })
            }
            Ok(Request::CommitFrom(source, file)) => {
                let files = self.clone();
                with_keepalives(async move { files.handle_commit(&file, super::PutMode::Of(&source)).await })
            }
            Ok(Request::RemoveFrom(source, path)) => {
                let files = self.clone();
                with_keepalives(async move { files.handle_remove(&source, path).await })
            }
            Ok(Request::ChangeFrom(change)) => {
                let files = self.clone();
                with_keepalives(async move { files.handle_change(change).await })
            }
            Ok(Request::Record(source, change)) => {
                let files = self.clone();
                with_keepalives(async move { files.handle_record(source, change).await })
            }
            Ok(Request::Written(path)) => with_keepalives(self.clone().handle_written(path)),
            Ok(Request::Store(contents)) => with_keepalives(self.clone().handle_store(contents)),
            Ok(Request::Report(report)) => with_keepalives(self.clone().handle_report(report, false)),
            Ok(Request::RelayReport(report)) => with_keepalives(self.clone().handle_report(report, true)),
            Ok(Request::Inventory(known)) => {
                self.clone().handle_inventory(known, sharing::has_rules(request))
            }
            Err(reason) => refused(&reason),
        }
    }

    fn handle_fetch(&self, content: ContentHash, offset: u64) -> ReplyStream {
        let pin = self.pin(content);
        let Some(size) = self.inner.store.size(&content) else {
            return stream::iter([Ok(encode_response(&ContentResponse::Absent))]).boxed();
        };
        let head = stream::iter([Ok(encode_response(&ContentResponse::Found { size }))]);
        let sent = self.inner.sent.clone();
        let bytes = read_from(pin, size, offset).map(move |bytes| {
            sent.send(content).ok();
            bytes.map_err(|error| AskError(error.to_string()))
        });
        head.chain(bytes).boxed()
    }

    fn handle_hold(&self, content: ContentHash, size: u64, source: NodeId) -> ReplyStream {
        let (files, is_retry) = (self.clone(), self.inner.flights.lock().contains_key(&content));
        let hold = async move {
            let _pin = files.pin(content);
            files.wait_for_uploads(size).await;
            match files.obtain(content, Some(size), Some(source)).await {
                Ok(()) => ContentResponse::Held,
                Err(error) => ContentResponse::Failed {
                    reason: error_chain(&error),
                },
            }
        };
        if is_retry {
            return with_keepalives(hold);
        }
        // A congested link may break this request, and the fetch must not start over then.
        let ((done, held), mut holds) = (tokio::sync::oneshot::channel(), self.inner.holds.lock());
        while holds.try_join_next().is_some() {}
        holds.spawn(async move { drop(done.send(hold.await)) });
        with_keepalives(held.map(|held| {
            held.unwrap_or_else(|_| ContentResponse::Failed {
                reason: "member is stopping".to_owned(),
            })
        }))
    }

    fn handle_list(&self, prefixes: Vec<String>, known: Vec<u64>, has_rules: bool) -> ReplyStream {
        if known.is_empty() || known.len() > list::PARTS_MAX {
            return refused(&format!(
                "a file list request must have 1 to {} bucket digests",
                list::PARTS_MAX
            ));
        }
        let files = self.clone();
        let list_changes = async move { files.list_changes(&prefixes, &known, has_rules).await };
        stream::once(list_changes).flat_map(stream::iter).boxed()
    }

    /// Waits up to [`LIST_WAIT`] until the file list differs from the `known` digests. Returns the response messages.
    async fn list_changes(
        &self,
        prefixes: &[String],
        known: &[u64],
        has_rules: bool,
    ) -> Vec<Result<Bytes, AskError>> {
        let group = &self.inner.group;
        let files_changed = || group.local(TftpState::files_changed);
        let mut applied = group.applied();
        let (mut wait, mut sharing) = (pin!(sleep(LIST_WAIT)), self.inner.sharing.subscribe());
        // A member that is new, lagging or partitioned has a stale list, which would make the cache delete valid files.
        let outdated = || {
            vec![Err(AskError(
                "the member is not up to date with a leader".to_owned(),
            ))]
        };
        loop {
            if !group.is_current() {
                return outdated();
            }
            let (index, seen) = (*applied.borrow_and_update(), files_changed());
            let parts = self.differing(Query {
                version: (index, seen),
                prefixes: prefixes.to_vec(),
                known: known.to_vec(),
                has_rules,
            });
            if !parts.is_empty() || wait.is_elapsed() {
                let parts = parts.iter().map(|part| {
                    let part = postcard::to_stdvec(part);
                    part.map(Bytes::from).map_err(|error| AskError(error.to_string()))
                });
                let head = Ok(self.stamped(encode_listed(index, group.uuid())).into());
                return std::iter::once(head).chain(parts).collect();
            }
            while files_changed() == seen && !wait.is_elapsed() {
                if !group.is_current() {
                    return outdated();
                }
                tokio::select! {
                    changed = applied.changed() => match changed {
                        Ok(()) => sleep(LIST_DEBOUNCE).await,
                        Err(_) => return vec![Err(AskError("the member is stopping".to_owned()))],
                    },
                    () = &mut wait => {}
                    Ok(()) = sharing.changed() => break,
                    () = sleep(LEADER_CHECK_INTERVAL) => {}
                }
            }
        }
    }

    /// Lists the files that match one of the `prefixes`, or all files if there are none.
    pub(super) fn listed(&self, prefixes: &[String]) -> List {
        let mut prefixes = Vec::from_iter(
            prefixes
                .iter()
                .map(String::as_str)
                .chain(prefixes.is_empty().then_some("")),
        );
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(*shorter));
        self.inner.group.local(|state| {
            let files = prefixes.iter().flat_map(|prefix| state.files_with(prefix));
            let file = |(path, version): (&FilePath, &FileVersion)| {
                let FileVersion { content, size, .. } = *version;
                (path.clone(), Listed { content, size })
            };
            files.map(file).collect()
        })
    }

    /// Requests that `peer` store the content, and waits until it has done so.
    pub(super) async fn request_hold(
        &self,
        peer: NodeId,
        content: ContentHash,
        size: u64,
    ) -> Result<(), String> {
        let request = encode_request(&Request::Hold {
            content,
            size,
            source: self.inner.group.id(),
        });
        self.await_held(peer, request).await
    }

    /// Sends a `Hold` or a `Store`, and waits until the peer has the content.
    pub(super) async fn await_held(&self, peer: NodeId, request: Bytes) -> Result<(), String> {
        let mut replies = self.ask(peer, request).await?;
        loop {
            match next_response(&mut replies).await? {
                ContentResponse::Working => {}
                ContentResponse::Held => return Ok(()),
                ContentResponse::Failed { reason } => return Err(reason),
                other => return Err(format!("unexpected response {other:?}")),
            }
        }
    }

    pub(super) async fn ask(&self, peer: NodeId, request: Bytes) -> Result<ReplyStream, String> {
        match timeout(IDLE_TIMEOUT, self.inner.group.ask(peer, request)).await {
            Ok(asked) => asked.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no response for {} s", IDLE_TIMEOUT.as_secs())),
        }
    }

    /// Ensures that the content is on the local disk with the right length, fetching it if needed. Concurrent callers
    /// share one fetch.
    pub(super) async fn obtain(
        &self,
        content: ContentHash,
        size: Option<u64>,
        source: Option<NodeId>,
    ) -> Result<(), FetchError> {
        let flight = SharedFetch::join(&self.inner, content);
        let _only = flight.lock.lock().await;
        let here = self.inner.store.size(&content);
        if here.is_some() && size.is_none_or(|size| here == Some(size)) {
            return Ok(());
        }
        self.make_room(size.unwrap_or_default()).await;
        self.fetch(content, size, source).await
    }

    /// Fetches content, trying `source` first, then the leader, then the other members. A peer is asked again for as
    /// long as it sends data, and the next one resumes at that offset.
    async fn fetch(
        &self,
        content: ContentHash,
        size: Option<u64>,
        source: Option<NodeId>,
    ) -> Result<(), FetchError> {
        let size_max = size.unwrap_or(self.limits().content_bytes_max);
        let new_writer = || async {
            self.inner
                .store
                .writer_of(content, size_max)
                .await
                .map_err(FetchError::Storage)
        };
        let mut writer = new_writer().await?;
        let mut attempts = Vec::new();
        for peer in self.sources(source) {
            // If the hash is wrong and other peers supplied part of the data, fetch the whole content from this peer
            // again.
            let mut is_alone = writer.size() == 0;
            loop {
                let before = writer.size();
                match self.pull(peer, &mut writer, content, size).await? {
                    PullOutcome::Stuck(_) if writer.size() > before => {}
                    PullOutcome::Stuck(reason) => {
                        attempts.push((peer, reason));
                        break;
                    }
                    PullOutcome::All => match writer.commit().await {
                        Ok(_) => return Ok(()),
                        Err(error @ ContentError::Mismatch { .. }) => {
                            attempts.push((peer, error.to_string()));
                            writer = new_writer().await?;
                            if std::mem::replace(&mut is_alone, true) {
                                break;
                            }
                        }
                        Err(error) => return Err(FetchError::Storage(error)),
                    },
                }
            }
        }
        Err(FetchError::Unavailable { content, attempts })
    }

    fn sources(&self, first: Option<NodeId>) -> Vec<NodeId> {
        let leader = match *self.inner.group.leadership().borrow() {
            Leadership::Follower { leader } => leader,
            Leadership::Leader { .. } => None,
        };
        let mut ids: Vec<_> = self.inner.group.peers().into_iter().map(|peer| peer.id).collect();
        ids.sort_by_key(|id| (Some(*id) != first, Some(*id) != leader, *id));
        ids
    }

    /// Fetches the rest of the content from `peer` into `writer`. Only a local disk error is returned as an error.
    async fn pull(
        &self,
        peer: NodeId,
        writer: &mut BlobWriter,
        content: ContentHash,
        expected: Option<u64>,
    ) -> Result<PullOutcome, FetchError> {
        let request = encode_request(&Request::Fetch {
            content,
            offset: writer.size(),
        });
        let mut replies = match self.ask(peer, request).await {
            Ok(replies) => replies,
            Err(reason) => return Ok(PullOutcome::Stuck(reason)),
        };
        let size = match next_response(&mut replies).await {
            Ok(ContentResponse::Found { size }) => size,
            Ok(ContentResponse::Absent) => return Ok(PullOutcome::Stuck("does not have it".to_owned())),
            Ok(other) => return Ok(PullOutcome::Stuck(format!("unexpected response {other:?}"))),
            Err(reason) => return Ok(PullOutcome::Stuck(reason)),
        };
        let size_max = self.limits().content_bytes_max;
        if expected.map_or(size > size_max, |expected| size != expected) {
            return Ok(PullOutcome::Stuck(format!(
                "its copy of the content has {size} bytes, expected {}",
                expected.unwrap_or(size_max)
            )));
        }
        while writer.size() < size {
            match next_message(&mut replies).await {
                Ok(bytes) if bytes.len() as u64 > size - writer.size() => {
                    return Ok(PullOutcome::Stuck("sent more data than it announced".to_owned()));
                }
                Ok(bytes) => writer.write(bytes).await.map_err(FetchError::Storage)?,
                Err(reason) => {
                    return Ok(PullOutcome::Stuck(format!(
                        "{reason} after {} bytes",
                        writer.size()
                    )));
                }
            }
        }
        Ok(PullOutcome::All)
    }
}

/// Streams content in chunks from `offset` on. The stream keeps the content pinned.
pub(super) fn read_from<G: Group>(
    pin: Pin<G>,
    size: u64,
    offset: u64,
) -> impl futures::Stream<Item = Result<Bytes, ContentError>> + Send + 'static {
    stream::try_unfold((pin, offset), move |(pin, offset)| async move {
        if offset >= size {
            return Ok(None);
        }
        let mut chunk = pin
            .inner
            .store
            .load(&BlobKey::Raw(pin.hash), offset / CHUNK_BYTES)
            .await?;
        let within = usize::try_from(offset % CHUNK_BYTES).unwrap_or(usize::MAX);
        if within >= chunk.len() {
            return Err(ContentError::Missing(pin.hash));
        }
        let bytes = chunk.split_off(within);
        let next = offset + bytes.len() as u64;
        Ok(Some((bytes, (pin, next))))
    })
}

/// Runs `work` and sends `Working` keepalives until it completes. The work is cancelled if the requester disconnects; a
/// retry then finds any content that was already complete.
fn with_keepalives(work: impl Future<Output = ContentResponse> + Send + 'static) -> ReplyStream {
    stream::unfold(Some(work.boxed()), |work| async move {
        let mut work = work?;
        Some(match timeout(WORKING_EVERY, &mut work).await {
            Ok(response) => (Ok(encode_response(&response)), None),
            Err(_) => (Ok(encode_response(&ContentResponse::Working)), Some(work)),
        })
    })
    .boxed()
}

/// Splits a message into messages of at most [`WAN_MESSAGE_BYTES`].
fn split_message(message: Result<Bytes, AskError>) -> Vec<Result<Bytes, AskError>> {
    let mut rest = match message {
        Ok(message) => message,
        Err(error) => return vec![Err(error)],
    };
    let mut chunks = Vec::with_capacity(rest.len() / WAN_MESSAGE_BYTES + 1);
    while rest.len() > WAN_MESSAGE_BYTES {
        chunks.push(Ok(rest.split_to(WAN_MESSAGE_BYTES)));
    }
    chunks.push(Ok(rest));
    chunks
}

pub(super) fn refused(reason: &str) -> ReplyStream {
    stream::iter([Err(AskError(reason.to_owned()))]).boxed()
}

/// Deduplicates fetches: all tasks that need the same content wait on one lock.
struct SharedFetch<'a, G: Group> {
    inner: &'a Inner<G>,
    content: ContentHash,
    lock: Arc<tokio::sync::Mutex<()>>,
}

impl<'a, G: Group> SharedFetch<'a, G> {
    fn join(inner: &'a Inner<G>, content: ContentHash) -> Self {
        let lock = inner.flights.lock().entry(content).or_default().clone();
        Self { inner, content, lock }
    }
}

impl<G: Group> Drop for SharedFetch<'_, G> {
    fn drop(&mut self) {
        let mut flights = self.inner.flights.lock();
        // Drop this task's reference while the map is locked. If two tasks finish at once, the second then sees that
        // only the map still holds a reference, and removes the entry.
        drop(std::mem::take(&mut self.lock));
        if flights
            .get(&self.content)
            .is_some_and(|lock| Arc::strong_count(lock) == 1)
        {
            flights.remove(&self.content);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_keep_their_bytes() {
        let content = ContentHash([0xaa; 32]);
        let aa = "aa".repeat(32);
        for (request, expected) in [
            (Request::Fetch { content, offset: 300 }, format!("0100{aa}ac02")),
            (
                Request::Hold {
                    content,
                    size: 300,
                    source: 2,
                },
                format!("0101{aa}ac0202"),
            ),
            (
                Request::FetchSlowly { content, offset: 300 },
                format!("0102{aa}ac02"),
            ),
            (
                Request::List {
                    prefixes: vec!["a/".to_owned()],
                    known: vec![1, 300],
                },
                "01030102612f0201ac02".to_owned(),
            ),
        ] {
            let bytes = encode_request(&request);
            assert_eq!(hex::encode(&bytes), expected);
            assert_eq!(decode_request(&bytes), Ok(request));
        }
        for (response, expected) in [
            (ContentResponse::Found { size: 300 }, "00ac02"),
            (ContentResponse::Absent, "01"),
            (ContentResponse::Working, "02"),
            (ContentResponse::Held, "03"),
            (
                ContentResponse::Failed {
                    reason: "no".to_owned(),
                },
                "04026e6f",
            ),
        ] {
            assert_eq!(hex::encode(encode_response(&response)), expected);
        }
    }

    #[test]
    fn unknown_requests_are_named() {
        assert!(decode_request(&[]).unwrap_err().contains("empty"));
        assert!(decode_request(&[9, 0]).unwrap_err().contains("version 9"));
        assert!(decode_request(&[1, 9]).unwrap_err().contains("does not decode"));
    }
}
