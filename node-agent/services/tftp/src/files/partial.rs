//! Uploads on their way. Each member has a draft of an upload: the bytes that the client has sent so far, first in memory
//! and then on disk.
//!
//! The leader copies its drafts to the other voters, beside the log ([`copies`]). What a client has sent is acknowledged
//! once a majority has it, so a new leader finds all of it at one member at least, and goes on with the upload. The bytes
//! are kept as they were sent: their number says which block comes next.

mod replicate;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, stream};
use replication::{NodeId, Shutdown};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::{ExpectedContent, FilesOf, Group, Pin, PutError, PutMode, lock, peer};
use crate::content::{ContentError, WrittenReader};
use crate::netascii::Decoder;
use crate::path::FilePath;
use crate::state::{ContentHash, FileVersion, SessionKey};

pub(super) use replicate::REQUEST_VERSION;

/// Limit of the drafts that a member has: those of all uploads of a leader, and those of one before it.
const PARTIAL_UPLOADS_MAX: usize = 512;
/// Bytes that are written to the disk at once, unless the file ends before.
const FLUSH_BYTES: usize = 256 << 10;
/// With more bytes than this waiting for the disk, a client is not asked for more.
const UNFLUSHED_BYTES_MAX: u64 = 2 << 20;
/// The largest part of a draft that is sent to another member at once.
const PART_BYTES_MAX: usize = 1 << 20;
/// A draft that no leader has asked for this long is deleted. A client waits for 25 s at most for an answer.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// Names an upload in its group: the term of the leader that began it, and that leader's count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct UploadId {
    pub(crate) term: u64,
    pub(crate) number: u64,
}

/// What was agreed with the client when its upload began.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UploadSpec {
    pub(crate) key: SessionKey,
    pub(crate) path: FilePath,
    /// Whether the file may replace one of the same name.
    pub(crate) overwrite: bool,
    /// Whether the bytes are network text, which is converted once the file is whole.
    pub(crate) netascii: bool,
    /// The file's size, if the client has said it.
    pub(crate) declared: Option<u64>,
    /// Bytes of each block but the last.
    pub(crate) block_size: u16,
    /// Blocks between two ACKs.
    pub(crate) window_size: u16,
    /// The retransmission interval that the client asked for, in milliseconds; 0 when it asked for none.
    pub(crate) timeout_ms: u32,
    /// The OACK; empty when there is none.
    pub(crate) oack: Vec<u8>,
    /// Whether bytes are acknowledged before a majority has them.
    pub(crate) leader_only: bool,
}

/// How much of an upload there is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Extent {
    /// Bytes as they were sent, without a gap: whole blocks, unless `is_whole`.
    pub(crate) bytes: u64,
    /// Whether the last block is among them.
    pub(crate) is_whole: bool,
}

/// An upload as far as this member has it.
#[derive(Debug)]
pub(crate) struct PartialUpload {
    pub(crate) id: UploadId,
    pub(crate) spec: UploadSpec,
    tail: Mutex<Tail>,
    extent: watch::Sender<Extent>,
    /// Bytes that are on disk.
    written: watch::Sender<u64>,
    /// Notified when there is enough to write.
    to_write: Notify,
    /// The content's hash and size once all of it is on disk, or why it is not.
    stored: watch::Sender<Option<Result<(ContentHash, u64), ContentError>>>,
    /// The file, once the log has it. Whoever changes or removes it afterwards must not lose that to this draft.
    committed: OnceLock<FileVersion>,
    /// On the leader: how much each other voter has.
    copies: watch::Sender<BTreeMap<NodeId, PeerCopy>>,
    /// Notified when a leader asks for it.
    refreshed: Notify,
    over: Shutdown,
}

/// How much of a draft another voter has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PeerCopy {
    Has(Extent),
    /// It takes no copies: its disk is full, or its version does not know them. Uploads go on without it.
    Refuses,
}

/// The end of a draft, which is not on disk yet.
#[derive(Debug, Default)]
struct Tail {
    /// How many bytes come before it.
    from: u64,
    bytes: BytesMut,
    is_whole: bool,
    /// Reads the bytes that come before it.
    before: Option<WrittenReader>,
}

impl Tail {
    fn extent(&self) -> Extent {
        Extent {
            bytes: self.from + self.bytes.len() as u64,
            is_whole: self.is_whole,
        }
    }
}

impl PartialUpload {
    fn new(id: UploadId, spec: UploadSpec) -> Self {
        Self {
            id,
            spec,
            tail: Mutex::default(),
            extent: watch::Sender::default(),
            written: watch::Sender::default(),
            to_write: Notify::new(),
            stored: watch::Sender::default(),
            committed: OnceLock::new(),
            copies: watch::Sender::default(),
            refreshed: Notify::new(),
            over: Shutdown::new(),
        }
    }

    /// How much of the upload is here.
    pub(crate) fn extent(&self) -> Extent {
        *self.extent.borrow()
    }

    /// Whether the log has the file, or had it.
    pub(super) fn is_committed(&self) -> bool {
        self.committed.get().is_some()
    }

    /// Adds the next block.
    pub(crate) fn append(&self, block: &[u8]) {
        self.add(self.extent().bytes, block, false);
    }

    /// Notes that the last block is here.
    pub(crate) fn end(&self) {
        self.add(self.extent().bytes, &[], true);
    }

    /// Adds bytes that begin at `offset`, as far as they are new and follow those that are here.
    fn add(&self, offset: u64, bytes: &[u8], is_whole: bool) {
        let mut tail = lock(&self.tail);
        let known = tail.extent().bytes.checked_sub(offset);
        let new = known.and_then(|known| bytes.get(usize::try_from(known).ok()?..));
        if let Some(new) = new
            && !tail.is_whole
        {
            tail.bytes.extend_from_slice(new);
            tail.is_whole = is_whole;
            if is_whole || tail.bytes.len() >= FLUSH_BYTES {
                self.to_write.notify_one();
            }
            self.extent.send_replace(tail.extent());
        }
    }

    /// Waits until enough has gathered for the disk. Returns it, and whether it is the end.
    async fn unwritten(&self) -> (Bytes, bool) {
        loop {
            {
                let tail = lock(&self.tail);
                if tail.is_whole || tail.bytes.len() >= FLUSH_BYTES {
                    return (Bytes::copy_from_slice(&tail.bytes), tail.is_whole);
                }
            }
            self.to_write.notified().await;
        }
    }

    fn wrote(&self, length: usize) {
        let mut tail = lock(&self.tail);
        tail.bytes.advance(length);
        tail.from += length as u64;
        self.written.send_replace(tail.from);
    }

    /// Waits until not too much waits for the disk.
    async fn has_room(&self) {
        let bytes = self.extent().bytes;
        let mut written = self.written.subscribe();
        // A draft whose disk has failed writes nothing any more.
        tokio::select! {
            biased;
            _ = written.wait_for(|written| bytes - written <= UNFLUSHED_BYTES_MAX) => {}
            _ = self.stored() => {}
        }
    }

    /// The bytes from `offset` on, whole blocks, and whether they are the end.
    async fn part(&self, offset: u64) -> Result<(Bytes, bool), ContentError> {
        let block = usize::from(self.spec.block_size);
        let most = PART_BYTES_MAX / block * block;
        let (before, length) = {
            let tail = lock(&self.tail);
            let in_tail = offset.checked_sub(tail.from);
            match (in_tail.map(usize::try_from), &tail.before) {
                (Some(skipped), _) => {
                    let rest = tail
                        .bytes
                        .get(skipped.unwrap_or(usize::MAX)..)
                        .unwrap_or_default();
                    let part = &rest[..rest.len().min(most)];
                    return Ok((
                        Bytes::copy_from_slice(part),
                        tail.is_whole && part.len() == rest.len(),
                    ));
                }
                (None, Some(before)) => (before.clone(), (tail.from - offset).min(most as u64)),
                (None, None) => return Err(ContentError::Abandoned),
            }
        };
        Ok((before.read(offset, length).await?, false))
    }

    /// Waits until all of the content is on disk.
    async fn stored(&self) -> Result<(ContentHash, u64), ContentError> {
        let mut stored = self.stored.subscribe();
        tokio::select! {
            () = self.over.requested() => Err(ContentError::Abandoned),
            stored = stored.wait_for(Option::is_some) => match stored.as_deref() {
                Ok(Some(stored)) => stored.clone(),
                Ok(None) | Err(_) => Err(ContentError::Abandoned),
            },
        }
    }

    /// Waits until the draft is given up, or no leader asks for it any more.
    async fn abandoned(&self) {
        let timed_out = async { while timeout(ABANDONED_AFTER, self.refreshed.notified()).await.is_ok() {} };
        tokio::select! {
            () = self.over.requested() => {}
            () = timed_out => {}
        }
    }
}

impl<G: Group> FilesOf<G> {
    /// Begins a draft on this member, or returns the one that there is.
    ///
    /// # Errors
    /// When there are too many, in words for the log.
    pub(crate) fn partial_upload(
        &self,
        id: UploadId,
        spec: &UploadSpec,
    ) -> Result<Arc<PartialUpload>, String> {
        let mut partials = lock(&self.inner.partials);
        if let Some(partial) = partials.get(&id) {
            partial.refreshed.notify_one();
            return Ok(Arc::clone(partial));
        }
        if partials.len() >= PARTIAL_UPLOADS_MAX {
            return Err(format!(
                "this member has {PARTIAL_UPLOADS_MAX} unfinished uploads"
            ));
        }
        let partial = Arc::new(PartialUpload::new(id, spec.clone()));
        partials.insert(id, Arc::clone(&partial));
        self.inner.upload_started.notify_one();
        Ok(partial)
    }

    /// Gives an upload up, here and at the other members.
    pub(crate) async fn discard_upload(&self, partial: &PartialUpload) {
        partial.over.request();
        if !partial.spec.leader_only {
            self.forget_copies(partial.id).await;
        }
    }

    /// Keeps the drafts that there are.
    pub(super) async fn persist_uploads(&self) -> Infallible {
        let mut kept = BTreeSet::new();
        let mut keeping = FuturesUnordered::new();
        loop {
            let partials: Vec<_> = lock(&self.inner.partials).values().cloned().collect();
            for partial in partials.into_iter().filter(|partial| kept.insert(partial.id)) {
                keeping.push(self.persist_upload(partial));
            }
            tokio::select! {
                Some(ended) = keeping.next() => drop(kept.remove(&ended)),
                () = self.inner.upload_started.notified() => {}
            }
        }
    }

    /// Writes a draft to the disk, and keeps the content as long as a leader may ask for it.
    async fn persist_upload(&self, partial: Arc<PartialUpload>) -> UploadId {
        let kept = async {
            let written = self.write_upload(&partial).await;
            let (_pin, stored) = match written {
                Ok((pin, size)) => {
                    let content = pin.hash;
                    (Some(pin), Ok((content, size)))
                }
                Err(error) => (None, Err(error)),
            };
            partial.stored.send_replace(Some(stored.clone()));
            if let Ok((content, _)) = stored {
                self.wait_for_commit(&partial, content).await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = partial.abandoned() => {}
            () = kept => {}
        }
        partial.over.request();
        lock(&self.inner.partials).remove(&partial.id);
        partial.id
    }

    /// Waits until the log has the file.
    async fn wait_for_commit(&self, partial: &PartialUpload, content: ContentHash) {
        let mut applied = self.inner.group.applied();
        loop {
            applied.borrow_and_update();
            let present = self.inner.group.local(|state| state.lookup(&partial.spec.path));
            if let Some(present) = present.filter(|present| present.content == content) {
                partial.committed.get_or_init(|| present);
                return;
            }
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    async fn write_upload(&self, partial: &PartialUpload) -> Result<(Pin<G>, u64), ContentError> {
        let mut writer = self.inner.store.writer(self.room_for(&partial.spec.path)).await?;
        lock(&partial.tail).before = Some(writer.written()?);
        loop {
            let (bytes, is_whole) = partial.unwritten().await;
            let length = bytes.len();
            writer.write(bytes).await?;
            writer.flush().await?;
            partial.wrote(length);
            if is_whole {
                break;
            }
        }
        let sealed = writer.seal().await?;
        // Pinned before it gets its final name: from then on it could be found and deleted as idle content.
        let pin = self.pin(sealed.hash());
        let (_, size) = sealed.commit().await?;
        Ok((pin, size))
    }

    /// Copies a draft to the other voters while it grows, and stores the file once it is whole; only on the leader.
    /// `is_resumed` says that another leader began the upload, and may have stored it already.
    ///
    /// # Errors
    /// See [`PutError`].
    pub(crate) async fn put_upload(
        &self,
        partial: &PartialUpload,
        is_resumed: bool,
    ) -> Result<FileVersion, PutError> {
        tokio::select! {
            put = self.commit_upload(partial, is_resumed) => put,
            never = self.replicate_upload(partial) => match never {},
        }
    }

    async fn commit_upload(
        &self,
        partial: &PartialUpload,
        is_resumed: bool,
    ) -> Result<FileVersion, PutError> {
        let spec = &partial.spec;
        let mode = PutMode::unless_exists(spec.overwrite);
        let (content, size) = {
            let _permit = self.acquire(&self.inner.received).await?;
            self.check_leads()?;
            if !is_resumed {
                self.check_name(&spec.path, mode)?;
            }
            if spec.declared > Some(self.room_for(&spec.path)) {
                return Err(self.too_large());
            }
            partial.stored().await.map_err(|error| self.not_stored(error))?
        };
        if let Some(declared) = spec.declared
            && declared != size
        {
            let received = size;
            return Err(PutError::SizeDiffers { declared, received });
        }
        if spec.netascii {
            let bytes = decoded(peer::read_from(self.pin(content), size, 0));
            return self
                .put_with_mode(spec.path.clone(), bytes, ExpectedContent::default(), mode)
                .await;
        }
        let present = self.inner.group.local(|state| state.lookup(&spec.path));
        let present = present.filter(|present| present.content == content);
        if is_resumed && let Some(committed) = partial.committed.get().copied().or(present) {
            return Ok(committed);
        }
        // The others have the bytes, and need not fetch them again.
        self.wait_for_quorum(partial).await;
        let _permit = self.acquire(&self.inner.puts).await?;
        self.commit_file(spec.path.clone(), (content, size), mode).await
    }

    /// Returns once the bytes that are here now may be acknowledged.
    pub(crate) async fn wait_until_ackable(&self, partial: &PartialUpload) {
        partial.has_room().await;
        self.wait_for_quorum(partial).await;
    }
}

/// The text of an upload in the netascii mode.
fn decoded(
    bytes: impl stream::Stream<Item = Result<Bytes, ContentError>> + Send,
) -> impl stream::Stream<Item = Result<Bytes, ContentError>> + Send {
    let ends = bytes.map(Some).chain(stream::iter([None]));
    ends.scan(Some(Decoder::default()), |decoder, chunk| {
        let mut text = Vec::new();
        let decoded = match chunk {
            Some(Ok(chunk)) => {
                if let Some(decoder) = decoder {
                    decoder.decode(&chunk, &mut text);
                }
                Ok(text.into())
            }
            Some(Err(error)) => Err(error),
            None => {
                if let Some(decoder) = decoder.take() {
                    decoder.finish(&mut text);
                }
                Ok(text.into())
            }
        };
        std::future::ready(Some(decoded))
    })
}
