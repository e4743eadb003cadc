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

use std::error::Error;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryFutureExt as _, stream};
use replication::{AskError, NodeId, ReplyStream, RequestHandler};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, FileVersion, SourceChange, TftpState};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use uuid::Uuid;

use super::boot::BootReport;
use super::change::Change;
use super::forward::{Declined, ForwardedPut};
use super::list::{self, List, Listed};
use super::mirror::Cursor;
use super::recent_lists::Query;
use super::{FilesOf, Group, PutMode, Sharing, partial, sharing};
use crate::content::{BlobWriter, ContentError};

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
const LIST_DEBOUNCE: Duration = Duration::from_millis(100);

/// How often a member checks during a long poll that it is still in contact with the leader.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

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

/// Why one attempt to download content has failed.
pub(super) enum PullError {
    /// The link failed, or the peer could not send the rest. The data received so far is kept.
    Peer(String),
    /// Writing to the local disk failed.
    Disk(ContentError),
}

/// The outcome of a request that has one response. An error is sent as [`ContentResponse::Declined`].
pub(super) type Handled = Result<ContentResponse, Declined>;

impl From<String> for PullError {
    fn from(reason: String) -> Self {
        Self::Peer(reason)
    }
}

impl From<ContentError> for PullError {
    fn from(error: ContentError) -> Self {
        Self::Disk(error)
    }
}

impl ContentResponse {
    /// The response to a request to store content.
    fn held<T>(stored: Result<T, impl Error>) -> Self {
        match stored {
            Ok(_) => Self::Held,
            Err(error) => Self::Failed {
                reason: error_chain(&error),
            },
        }
    }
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
    encode(&(REQUEST_VERSION, request))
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

pub(super) fn encode(message: &impl Serialize) -> Bytes {
    let bytes = postcard::to_stdvec(message);
    bytes.expect("serializing into a Vec cannot fail").into()
}

fn encode_listed(index: u64, group: Option<Uuid>) -> Vec<u8> {
    let group = group.as_ref().map_or(&[][..], |group| &group.as_bytes()[..]);
    [&encode(&ContentResponse::Listed { index })[..], group].concat()
}

/// Decodes the log index, the group UUID and the configuration's stamp from the head of the response to `List`.
pub(super) fn decode_listed(message: &[u8]) -> Result<(u64, Option<Uuid>, &[u8]), String> {
    match postcard::take_from_bytes(message) {
        Ok((ContentResponse::Listed { index }, rest)) => Ok(match rest.split_first_chunk() {
            Some((group, stamp)) => (index, Some(Uuid::from_bytes(*group)), stamp),
            None => (index, None, rest),
        }),
        Ok((other, _)) => Err(unexpected(&other)),
        Err(error) => Err(format!("response does not decode: {error}")),
    }
}

/// Waits for the next message of a response, however long it takes. The end of the stream is an error.
pub(super) async fn await_message(replies: &mut ReplyStream) -> Result<Bytes, String> {
    let message = replies.next().await.ok_or("the response ended early")?;
    message.map_err(|error| error.0)
}

/// Like [`await_message`], but fails after [`IDLE_TIMEOUT`].
pub(super) async fn next_message(replies: &mut ReplyStream) -> Result<Bytes, String> {
    timeout(IDLE_TIMEOUT, await_message(replies))
        .await
        .map_err(|_| silent())?
}

fn silent() -> String {
    format!("no response for {} s", IDLE_TIMEOUT.as_secs())
}

/// Reads the response that follows the keepalives. [`ContentResponse::Failed`] is an error.
pub(super) async fn last_response(mut replies: ReplyStream) -> Result<ContentResponse, String> {
    loop {
        match decode(&next_message(&mut replies).await?)? {
            ContentResponse::Working => {}
            ContentResponse::Failed { reason } => return Err(reason),
            response => return Ok(response),
        }
    }
}

pub(super) fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, String> {
    postcard::from_bytes(message).map_err(|error| format!("response does not decode: {error}"))
}

pub(super) fn unexpected(response: &impl std::fmt::Debug) -> String {
    format!("unexpected response {response:?}")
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
        let decoded = match decode_request(request) {
            Ok(decoded) => decoded,
            Err(reason) => return refused(&reason),
        };
        let files = self.clone();
        match decoded {
            Request::Fetch { content, offset } => self.handle_fetch(content, offset),
            Request::FetchSlowly { content, offset } => match self.inner.store.unfinished_bytes(&content) {
                Some(bytes) => respond(&ContentResponse::Coming { bytes }),
                None => self.handle_fetch(content, offset).flat_map(split_message).boxed(),
            },
            // A follower's own state may be seconds old.
            Request::List { known, .. } if known.len() == 1 && self.check_leads().is_err() => {
                files.forward_to_leader(Bytes::copy_from_slice(request))
            }
            Request::List { prefixes, known } => {
                let list = files.handle_list(prefixes, known, sharing::has_rules(request));
                list.try_flatten_stream().boxed()
            }
            Request::Inventory(known) => {
                let records = files.handle_inventory(known, sharing::has_rules(request));
                records.try_flatten_stream().boxed()
            }
            Request::Hold {
                content,
                size,
                source,
            } => self.handle_hold(content, size, source),
            Request::Commit(file) => {
                with_keepalives(async move { files.handle_commit(&file, file.mode(None)).await })
            }
            Request::CommitUpload(file, sender) => {
                with_keepalives(async move { files.handle_commit(&file, file.mode(Some(sender))).await })
            }
            Request::CommitFrom(source, file) => {
                with_keepalives(async move { files.handle_commit(&file, PutMode::Of(&source)).await })
            }
            Request::Store(contents) => {
                with_keepalives(async move { Ok(ContentResponse::held(files.store_all(contents).await)) })
            }
            Request::RemoveFrom(source, path) => with_keepalives(files.handle_remove(source, path)),
            Request::ChangeFrom(change) => with_keepalives(files.handle_change(change)),
            Request::Record(source, change) => with_keepalives(files.handle_record(source, change)),
            Request::Written(path) => with_keepalives(files.handle_written(path)),
            Request::Report(report) => with_keepalives(files.handle_report(report, false)),
            Request::RelayReport(report) => with_keepalives(files.handle_report(report, true)),
        }
    }

    fn handle_fetch(&self, content: ContentHash, offset: u64) -> ReplyStream {
        let pin = self.pin(content);
        let Some(size) = self.inner.store.size(&content) else {
            return respond(&ContentResponse::Absent);
        };

        let sent = self.inner.sent.clone();
        let bytes = pin.stream(offset..size, false).map(move |bytes| {
            sent.send(content).ok();
            bytes.map_err(|error| AskError(error.to_string()))
        });
        respond(&ContentResponse::Found { size }).chain(bytes).boxed()
    }

    fn handle_hold(&self, content: ContentHash, size: u64, source: NodeId) -> ReplyStream {
        let (files, is_retry) = (self.clone(), Arc::strong_count(&self.flight(content)) > 1);
        let hold = async move {
            let _pin = files.pin(content);
            files.wait_for_uploads(size).await;
            let obtained = files.obtain(content, Some(size), Some(source)).await;
            Ok(ContentResponse::held(obtained))
        };
        if is_retry {
            return with_keepalives(hold);
        }
        // A congested link may break this request, and the fetch must not start over then.
        let ((done, held), mut holds) = (tokio::sync::oneshot::channel(), self.inner.holds.lock());
        while holds.try_join_next().is_some() {}
        holds.spawn(async move { drop(done.send(hold.await)) });
        let reason = "member is stopping".to_owned();
        with_keepalives(held.map(|held| held.unwrap_or(Ok(ContentResponse::Failed { reason }))))
    }

    /// Responds once the file list differs from the `known` digests, or after [`LIST_WAIT`].
    async fn handle_list(
        self,
        prefixes: Vec<String>,
        known: Vec<u64>,
        has_rules: bool,
    ) -> Result<ReplyStream, AskError> {
        if known.is_empty() || known.len() > list::PARTS_MAX {
            let reason = format!(
                "a file list request must have 1 to {} bucket digests",
                list::PARTS_MAX
            );
            return Err(AskError(reason));
        }
        let (mut sharing, deadline) = (self.inner.sharing.subscribe(), Instant::now() + LIST_WAIT);
        loop {
            self.check_current()?;
            let index = *self.inner.group.applied().borrow();
            let seen = self.local(TftpState::files_changed);
            let parts = self.differing(Query {
                version: (index, seen),
                prefixes: prefixes.clone(),
                known: known.clone(),
                has_rules,
            });
            if !parts.is_empty() || Instant::now() >= deadline {
                let head = self.stamped(&encode_listed(index, self.inner.group.uuid()));
                let parts = parts.into_iter().map(|part| encode(&part));
                return Ok(stream::iter(std::iter::once(head).chain(parts).map(Ok)).boxed());
            }
            let has_news = |state: &TftpState| state.files_changed() != seen;
            self.await_news(has_news, &mut sharing, deadline).await?;
        }
    }

    /// A member that is new, lagging or partitioned has a stale state, which would make a cache delete valid data.
    pub(super) fn check_current(&self) -> Result<(), AskError> {
        self.inner.group.is_current().then_some(()).ok_or_else(outdated)
    }

    /// Holds a long poll until the state `has_news`, the sharing rules change, or the deadline passes.
    pub(super) async fn await_news(
        &self,
        has_news: impl Fn(&TftpState) -> bool,
        sharing: &mut watch::Receiver<Option<Arc<Sharing>>>,
        deadline: Instant,
    ) -> Result<(), AskError> {
        let mut applied = self.inner.group.applied();
        applied.mark_unchanged();
        while !self.local(&has_news) {
            self.check_current()?;
            tokio::select! {
                changed = applied.changed() => match changed {
                    Ok(()) => sleep(LIST_DEBOUNCE).await,
                    Err(_) => return Err(AskError("the member is stopping".to_owned())),
                },
                Ok(()) = sharing.changed() => break,
                () = sleep_until(deadline) => break,
                () = sleep(LEADER_CHECK_INTERVAL) => {}
            }
        }
        Ok(())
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
        self.local(|state| {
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
        match self.call(peer, request).await? {
            ContentResponse::Held => Ok(()),
            other => Err(unexpected(&other)),
        }
    }

    /// Sends a request that has one response, and waits for that.
    pub(super) async fn call(&self, member: NodeId, request: Bytes) -> Result<ContentResponse, String> {
        last_response(self.ask(member, request).await?).await
    }

    /// Sends a request to a member, which may be this one.
    pub(super) async fn ask(&self, member: NodeId, request: Bytes) -> Result<ReplyStream, String> {
        if member == self.inner.group.id() {
            return Ok(self.handle_request(&request));
        }
        let asked = timeout(IDLE_TIMEOUT, self.inner.group.ask(member, request)).await;
        asked.map_err(|_| silent())?.map_err(|error| error.0)
    }

    /// The lock on which all tasks that need this content wait.
    pub(super) fn flight(&self, content: ContentHash) -> Arc<tokio::sync::Mutex<()>> {
        let mut flights = self.inner.flights.lock();
        flights.retain(|_, flight| flight.strong_count() > 0);
        let flight = flights.get(&content).and_then(Weak::upgrade).unwrap_or_default();
        flights.insert(content, Arc::downgrade(&flight));
        flight
    }

    /// Ensures that the content is on the local disk with the right length, fetching it if needed. Concurrent callers
    /// share one fetch.
    pub(super) async fn obtain(
        &self,
        content: ContentHash,
        size: Option<u64>,
        source: Option<NodeId>,
    ) -> Result<(), FetchError> {
        let _only = self.flight(content).lock_owned().await;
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
        let new_writer = || self.inner.store.writer_of(content, size_max);
        let mut writer = new_writer().await.map_err(FetchError::Storage)?;
        let mut attempts = Vec::new();
        for peer in self.sources(source) {
            // If the hash is wrong and other peers supplied part of the data, fetch the whole content from this peer
            // again.
            let mut is_alone = writer.size() == 0;
            loop {
                let before = writer.size();
                match self.pull(peer, &mut writer, content, size).await {
                    Err(PullError::Disk(error)) => return Err(FetchError::Storage(error)),
                    Err(PullError::Peer(_)) if writer.size() > before => {}
                    Err(PullError::Peer(reason)) => {
                        attempts.push((peer, reason));
                        break;
                    }
                    Ok(()) => match writer.commit().await {
                        Ok(_) => return Ok(()),
                        Err(error @ ContentError::Mismatch { .. }) => {
                            attempts.push((peer, error.to_string()));
                            writer = new_writer().await.map_err(FetchError::Storage)?;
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
        let leader = self.leader();
        let mut ids: Vec<_> = self.inner.group.peers().into_iter().map(|peer| peer.id).collect();
        ids.sort_by_key(|id| (Some(*id) != first, Some(*id) != leader, *id));
        ids
    }

    /// Fetches the rest of the content from `peer` into `writer`.
    async fn pull(
        &self,
        peer: NodeId,
        writer: &mut BlobWriter,
        content: ContentHash,
        expected: Option<u64>,
    ) -> Result<(), PullError> {
        let offset = writer.size();
        let mut replies = self
            .ask(peer, encode_request(&Request::Fetch { content, offset }))
            .await?;
        let size = match decode(&next_message(&mut replies).await?)? {
            ContentResponse::Found { size } => size,
            ContentResponse::Absent => return Err("does not have it".to_owned().into()),
            other => return Err(unexpected(&other).into()),
        };
        let size_max = self.limits().content_bytes_max;
        if expected.map_or(size > size_max, |expected| size != expected) {
            let expected = expected.unwrap_or(size_max);
            return Err(format!("its copy of the content has {size} bytes, expected {expected}").into());
        }
        while writer.size() < size {
            let bytes = next_message(&mut replies).await;
            let bytes = bytes.map_err(|reason| format!("{reason} after {} bytes", writer.size()))?;
            if bytes.len() as u64 > size - writer.size() {
                return Err("sent more data than it announced".to_owned().into());
            }
            writer.write(bytes).await?;
        }
        Ok(())
    }
}

/// Runs `work` and sends `Working` keepalives until it completes. The work is cancelled if the requester disconnects; a
/// retry then finds any content that was already complete.
fn with_keepalives(work: impl Future<Output = Handled> + Send + 'static) -> ReplyStream {
    stream::unfold(Some(work.boxed()), |work| async move {
        let mut work = work?;
        Some(match timeout(WORKING_EVERY, &mut work).await {
            Ok(handled) => (
                Ok(encode(&handled.unwrap_or_else(ContentResponse::Declined))),
                None,
            ),
            Err(_) => (Ok(encode(&ContentResponse::Working)), Some(work)),
        })
    })
    .boxed()
}

/// Splits a message into messages of at most [`WAN_MESSAGE_BYTES`].
fn split_message(message: Result<Bytes, AskError>) -> ReplyStream {
    let parts = match message {
        Ok(all) => Vec::from_iter(all.chunks(WAN_MESSAGE_BYTES).map(|part| Ok(all.slice_ref(part)))),
        Err(error) => vec![Err(error)],
    };
    stream::iter(parts).boxed()
}

pub(super) fn respond(response: &impl Serialize) -> ReplyStream {
    stream::iter([Ok(encode(response))]).boxed()
}

pub(super) fn outdated() -> AskError {
    AskError("the member is not up to date with a leader".to_owned())
}

pub(super) fn refused(reason: &str) -> ReplyStream {
    stream::iter([Err(AskError(reason.to_owned()))]).boxed()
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
            assert_eq!(hex::encode(encode(&response)), expected);
        }
    }

    #[test]
    fn unknown_requests_are_named() {
        assert!(decode_request(&[]).unwrap_err().contains("empty"));
        assert!(decode_request(&[9, 0]).unwrap_err().contains("version 9"));
        assert!(decode_request(&[1, 9]).unwrap_err().contains("does not decode"));
    }
}
