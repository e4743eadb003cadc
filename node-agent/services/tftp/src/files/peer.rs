//! What members ask each other about content: `Fetch` and `Hold`, both ends, and the answer to `Enter`; and what caches ask
//! members: `FetchSlowly` and `List`, the answers.
//!
//! ```text
//! request   | version u8 = 1 | postcard Request |
//! answer    one message postcard Answer, then to a Fetch the bytes from `offset` on, in messages of any size;
//!           to a List a message for each part that differs, postcard Part
//! Listed    | postcard Answer | UUID of the group, 16 bytes; older members send none, older caches ignore it |
//! ```
//! While a peer works on a `Hold` or an `Enter` it sends `Working` now and then, so that silence means that it is gone.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use replication::{Answerer, AskError, Leadership, NodeId, ReplyStream};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::forward::{Declined, ForwardedPut};
use super::list::{self, List, Listed};
use super::{FilesOf, Group, Inner, Pin, partial, sharing};
use crate::content::{BlobKey, BlobWriter, CHUNK_BYTES, ContentError};
use crate::path::FilePath;
use crate::state::{ContentHash, FileVersion, TftpState};

const REQUEST_VERSION: u8 = 1;

/// A peer that says nothing for this long is given up: five times what it takes to say `Working`.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a peer that works on a `Hold` says so.
const WORKING_EVERY: Duration = Duration::from_secs(1);

/// The largest message to a cache: a tenth of a second on a line of a megabit.
const WAN_MESSAGE_BYTES: usize = 16 << 10;

/// How long a cache waits at most for news of files. It learns then how new its list is.
const LIST_WAIT: Duration = Duration::from_secs(60);

/// The pause after which files are listed that have changed: changes come in bursts.
const LIST_DEBOUNCE: Duration = Duration::from_millis(100);

/// How often a member looks whether it still hears its leader while a cache waits for news.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A wire format between members of different versions: variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    /// Send the content's bytes from `offset` on.
    Fetch { content: ContentHash, offset: u64 },
    /// Make sure that you have the content on disk, from `source` or anybody.
    Hold {
        content: ContentHash,
        size: u64,
        source: NodeId,
    },
    /// As `Fetch`, in messages of at most [`SLOW_BYTES`].
    FetchSlowly { content: ContentHash, offset: u64 },
    /// Say which files there are whose names begin with one of these, once they are others than the asker knows, or after
    /// [`LIST_WAIT`].
    List {
        /// None stand for all names.
        prefixes: Vec<String>,
        /// The digest of each part of the asker's list.
        known: Vec<u64>,
    },
    /// Enter this file into the log. Only a leader can.
    Commit(ForwardedPut),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ContentResponse {
    /// The bytes follow; the content has this many in all.
    Found { size: u64 },
    /// The content is not here.
    Absent,
    /// Still fetching.
    Working,
    /// The content is here, synced.
    Held,
    /// It could not be done.
    Failed { reason: String },
    /// The parts that differ follow, as of this log index.
    Listed { index: u64 },
    /// Only of a cache: it has so many bytes of the content, and fetches the rest.
    Coming { bytes: u64 },
    /// The log has the file.
    Committed(FileVersion),
    /// The file was not entered.
    Declined(Declined),
}

/// Why content did not come.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FetchError {
    /// No member that can be reached has the whole content.
    #[error("no member could send content {content}: {}", format_attempts(.attempts))]
    Unavailable {
        /// SHA-256 of the content.
        content: ContentHash,
        /// What each peer's attempt came to.
        attempts: Vec<(NodeId, String)>,
    },
    /// This member's disk refused.
    #[error("content could not be stored")]
    Storage(#[source] ContentError),
}

/// What one peer's attempt came to.
enum PullOutcome {
    /// All bytes are there.
    All,
    /// This peer cannot go on; what it sent is kept.
    Stuck(String),
}

fn format_attempts(attempts: &[(NodeId, String)]) -> String {
    if attempts.is_empty() {
        return "this member knows no other".to_owned();
    }
    attempts
        .iter()
        .map(|(id, reason)| format!("member {id}: {reason}"))
        .collect::<Vec<_>>()
        .join("; ")
}

pub(super) fn encode_request(request: &Request) -> Bytes {
    postcard::to_extend(request, vec![REQUEST_VERSION])
        .expect("a vector takes any bytes")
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
        .expect("a vector takes any bytes")
        .into()
}

fn encode_listed(index: u64, group: Option<Uuid>) -> Bytes {
    let group = group.as_ref().map_or(&[][..], |group| &group.as_bytes()[..]);
    [&encode_response(&ContentResponse::Listed { index })[..], group]
        .concat()
        .into()
}

/// The log index and the group in the first message of the response to a `List`.
pub(super) fn decode_listed(message: &[u8]) -> Result<(u64, Option<Uuid>), String> {
    match postcard::take_from_bytes(message) {
        Ok((ContentResponse::Listed { index }, rest)) => {
            Ok((index, rest.first_chunk().copied().map(Uuid::from_bytes)))
        }
        Ok((other, _)) => Err(format!("unexpected answer {other:?}")),
        Err(error) => Err(format!("answer does not decode: {error}")),
    }
}

/// The next message of an answer; silence and the end of the stream are errors.
pub(super) async fn next_message(replies: &mut ReplyStream) -> Result<Bytes, String> {
    match timeout(IDLE_TIMEOUT, replies.next()).await {
        Ok(Some(Ok(message))) => Ok(message),
        Ok(Some(Err(error))) => Err(error.to_string()),
        Ok(None) => Err("answer ended early".to_owned()),
        Err(_) => Err(format!("silent for {} s", IDLE_TIMEOUT.as_secs())),
    }
}

pub(super) async fn next_response(replies: &mut ReplyStream) -> Result<ContentResponse, String> {
    decode_response(&next_message(replies).await?)
}

pub(super) fn decode_response(message: &[u8]) -> Result<ContentResponse, String> {
    postcard::from_bytes(message).map_err(|error| format!("answer does not decode: {error}"))
}

impl<G: Group> FilesOf<G> {
    /// The handler of the other members' requests for content. It does not keep this object alive, and
    /// refuses requests once it is gone.
    #[must_use]
    pub fn answerer(&self) -> Answerer {
        let weak = Arc::downgrade(&self.inner);
        Arc::new(move |request| match weak.upgrade() {
            Some(inner) => Self { inner }.handle_request(&request),
            None => refused("member is stopping"),
        })
    }

    fn handle_request(&self, request: &[u8]) -> ReplyStream {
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
                self.handle_list(prefixes, known, sharing::has_rules(request))
            }
            Ok(Request::Hold {
                content,
                size,
                source,
            }) => self.handle_hold(content, size, source),
            Ok(Request::Commit(file)) => {
                let files = self.clone();
                with_keepalives(async move { files.handle_commit(&file).await })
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
        let bytes =
            read_from(pin, size, offset).map(|bytes| bytes.map_err(|error| AskError(error.to_string())));
        head.chain(bytes).boxed()
    }

    fn handle_hold(&self, content: ContentHash, size: u64, source: NodeId) -> ReplyStream {
        let files = self.clone();
        with_keepalives(async move {
            let _pin = files.pin(content);
            files.wait_for_uploads(size).await;
            match files.obtain(content, Some(size), Some(source)).await {
                Ok(()) => ContentResponse::Held,
                Err(error) => ContentResponse::Failed {
                    reason: error_chain(&error),
                },
            }
        })
    }

    fn handle_list(&self, prefixes: Vec<String>, known: Vec<u64>, has_rules: bool) -> ReplyStream {
        if known.is_empty() || known.len() > list::PARTS_MAX {
            return refused(&format!("a list has 1 to {} parts", list::PARTS_MAX));
        }
        let files = self.clone();
        let list_changes = async move { files.list_changes(&prefixes, &known, has_rules).await };
        stream::once(list_changes).flat_map(stream::iter).boxed()
    }

    /// Waits until the files are others than those with these digests, for [`LIST_WAIT`] at most. Returns the messages of
    /// the answer.
    async fn list_changes(
        &self,
        prefixes: &[String],
        known: &[u64],
        has_rules: bool,
    ) -> Vec<Result<Bytes, AskError>> {
        let group = &self.inner.group;
        let files_changed = || group.local(TftpState::files_changed);
        let mut applied = group.applied();
        let mut wait = pin!(sleep(LIST_WAIT));
        // A member that is new, behind or cut off would have the cache remove files that the group has.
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
            let parts = list::differing(&self.shared(prefixes, has_rules), known);
            if !parts.is_empty() || wait.is_elapsed() {
                let parts = parts.iter().map(|part| {
                    let part = postcard::to_stdvec(part);
                    part.map(Bytes::from).map_err(|error| AskError(error.to_string()))
                });
                let head = Ok(encode_listed(index, group.uuid()));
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
                    () = sleep(LEADER_CHECK_INTERVAL) => {}
                }
            }
        }
    }

    /// The files whose names begin with one of the prefixes, or all without any.
    pub(super) fn listed(&self, prefixes: &[String]) -> List {
        let is_asked_for = |path: &FilePath| {
            prefixes.is_empty() || prefixes.iter().any(|prefix| path.as_str().starts_with(prefix))
        };
        self.inner.group.local(|state| {
            let files = state.files().filter(|(path, _)| is_asked_for(path));
            let file = |(path, version): (&FilePath, &FileVersion)| {
                let FileVersion { content, size, .. } = *version;
                (path.clone(), Listed { content, size })
            };
            files.map(file).collect()
        })
    }

    /// Asks a peer to hold content, and waits until it does.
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
        let mut replies = self.ask(peer, request).await?;
        loop {
            match next_response(&mut replies).await? {
                ContentResponse::Working => {}
                ContentResponse::Held => return Ok(()),
                ContentResponse::Failed { reason } => return Err(reason),
                other => return Err(format!("unexpected answer {other:?}")),
            }
        }
    }

    pub(super) async fn ask(&self, peer: NodeId, request: Bytes) -> Result<ReplyStream, String> {
        match timeout(IDLE_TIMEOUT, self.inner.group.ask(peer, request)).await {
            Ok(asked) => asked.map_err(|error| error.to_string()),
            Err(_) => Err(format!("silent for {} s", IDLE_TIMEOUT.as_secs())),
        }
    }

    /// Makes sure that content is on this disk with the right length, fetching it if need be. Concurrent
    /// callers for the same content share one fetch.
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
        self.fetch(content, size, source).await
    }

    /// Fetches content from whoever has it: from `source` first, then from the leader, then from the rest. A
    /// peer that breaks off is followed by the next one from where it stopped.
    async fn fetch(
        &self,
        content: ContentHash,
        size: Option<u64>,
        source: Option<NodeId>,
    ) -> Result<(), FetchError> {
        let size_max = size.unwrap_or(self.inner.limits.content_bytes_max);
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
            // When the bytes turn out wrong and other peers had sent a part of them, this peer is asked
            // once more, for all of them.
            loop {
                let is_alone = writer.size() == 0;
                match self.pull(peer, &mut writer, content, size).await? {
                    PullOutcome::Stuck(reason) => {
                        attempts.push((peer, reason));
                        break;
                    }
                    PullOutcome::All => match writer.commit().await {
                        Ok(_) => return Ok(()),
                        Err(error @ ContentError::Mismatch { .. }) => {
                            attempts.push((peer, error.to_string()));
                            writer = new_writer().await?;
                            if is_alone {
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

    /// Appends the bytes that `peer` has beyond those that were written already. Returns an error only when
    /// this member's disk refuses.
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
            Ok(other) => return Ok(PullOutcome::Stuck(format!("unexpected answer {other:?}"))),
            Err(reason) => return Ok(PullOutcome::Stuck(reason)),
        };
        let size_max = self.inner.limits.content_bytes_max;
        if expected.map_or(size > size_max, |expected| size != expected) {
            return Ok(PullOutcome::Stuck(format!(
                "has {size} bytes under that name, expected {}",
                expected.unwrap_or(size_max)
            )));
        }
        while writer.size() < size {
            match next_message(&mut replies).await {
                Ok(bytes) if bytes.len() as u64 > size - writer.size() => {
                    return Ok(PullOutcome::Stuck("sent more than it promised".to_owned()));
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

/// The bytes of content from `offset` on, in chunks; pinned while the stream lives.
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

/// Says `Working` now and then until the answer is there. The work goes on only while the asker listens. If it asks again,
/// content that is complete is found at once.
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

/// A message in pieces of at most [`SLOW_BYTES`].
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

/// A fetch that is under way; whoever wants the same content waits for it.
struct SharedFetch<'a, G: Group> {
    inner: &'a Inner<G>,
    content: ContentHash,
    lock: Arc<tokio::sync::Mutex<()>>,
}

impl<'a, G: Group> SharedFetch<'a, G> {
    fn join(inner: &'a Inner<G>, content: ContentHash) -> Self {
        let lock = super::lock(&inner.flights).entry(content).or_default().clone();
        Self { inner, content, lock }
    }
}

impl<G: Group> Drop for SharedFetch<'_, G> {
    fn drop(&mut self) {
        let mut flights = super::lock(&self.inner.flights);
        // The reference is dropped while the map is locked. Of two flights that end at once, the second one
        // then finds only the map's own reference, and removes the entry.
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
