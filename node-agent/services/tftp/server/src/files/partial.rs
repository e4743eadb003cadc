//! Partial uploads: the data that a TFTP client has sent so far, buffered in memory and then written to disk.
//!
//! The leader replicates each partial upload to the other voters outside the Raft log ([`replicate`]). A block is
//! acknowledged only once a majority has it, so after a failover the new leader finds all acknowledged data on at least
//! one member and resumes the upload. Data is stored exactly as sent, so its length determines the next block number.

mod replicate;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use futures::StreamExt as _;
use futures::stream::{self, FuturesUnordered};
use parking_lot::Mutex;
use replication::{NodeId, Shutdown};
use serde::{Deserialize, Serialize};
use tftp_core::netascii::Decoder;
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, FileVersion, NewFile, SessionKey, TftpState};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::{ContentStream, ExpectedContent, FilesOf, Group, PinnedContent, PutError, PutMode};
use crate::content::{ContentError, WrittenReader};

pub(super) use replicate::REQUEST_VERSION;

/// Maximum number of partial uploads on a member: enough for those of the current and the previous leader.
const PARTIAL_UPLOADS_MAX: usize = 4096;
/// The number of concurrent uploads that get large buffers. All others together then buffer about as much as these.
pub const FAST_UPLOADS_MAX: usize = 16;
const LARGE_BUFFER: Buffer = Buffer {
    flush_bytes: 256 << 10,
    unflushed_bytes_max: 2 << 20,
};
const SMALL_BUFFER: Buffer = Buffer {
    flush_bytes: 32 << 10,
    unflushed_bytes_max: 64 << 10,
};
/// Maximum bytes of an upload that are sent to another member in one message.
const PART_BYTES_MAX: usize = 1 << 20;
/// A partial upload that no leader has refreshed for this long is deleted. Clients give up after 25 s at most.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// Identifies an upload in the group: the term of the leader that started it, and a sequence number within that term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UploadId {
    /// The term of the leader that accepted the upload.
    pub term: u64,
    /// Grows with each upload of that term.
    pub number: u64,
}

/// The target and the negotiated options of an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadSpec {
    /// The addresses of the client and the server.
    pub key: SessionKey,
    /// The name under which the file is stored.
    pub path: FilePath,
    /// Whether the file may replace one of the same name.
    pub overwrite: bool,
    /// Whether the data is netascii, which is decoded once the upload is complete.
    pub netascii: bool,
    /// The file size that the client declared, if any.
    pub declared: Option<u64>,
    /// The negotiated block size in bytes.
    pub block_size: u16,
    /// The negotiated window size: the number of blocks per ACK.
    pub window_size: u16,
    /// The retransmission timeout that the client requested, in milliseconds; 0 if it requested none.
    pub timeout_ms: u32,
    /// The encoded OACK packet; empty if no options were negotiated.
    pub oack: Vec<u8>,
    /// Whether blocks are acknowledged without being replicated first.
    pub leader_only: bool,
}

/// How much of an upload has been received.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Extent {
    /// Contiguous bytes received, as sent. A multiple of the block size unless `is_whole`.
    pub bytes: u64,
    /// Whether the last block has been received.
    pub is_whole: bool,
}

/// How much of an upload stays in memory.
#[derive(Debug, Clone, Copy)]
struct Buffer {
    /// The buffer is written to disk when it reaches this size, or when the upload ends.
    flush_bytes: usize,
    /// Backpressure: while more than this many bytes await the disk, the client's next ACK is delayed.
    unflushed_bytes_max: u64,
}

/// This member's copy of an upload in progress.
#[derive(Debug)]
pub struct PartialUpload {
    pub(crate) id: UploadId,
    /// What the client and the server have agreed on.
    pub spec: UploadSpec,
    buffer: Buffer,
    tail: Mutex<Tail>,
    extent: watch::Sender<Extent>,
    /// Number of bytes written to disk.
    written: watch::Sender<u64>,
    /// Notified when the buffer is due to be written to disk.
    to_write: Notify,
    /// Set when the disk write ends: the hash and size of the content, or the error.
    stored: watch::Sender<Option<Result<(ContentHash, u64), ContentError>>>,
    /// Set once the file is committed. A resumed upload then does not commit it again, which would undo a later change
    /// or removal of the file.
    committed: OnceLock<FileVersion>,
    /// On the leader: the replication state of each other voter.
    copies: watch::Sender<BTreeMap<NodeId, PeerCopy>>,
    /// Notified whenever a leader uses this upload, which restarts the [`ABANDONED_AFTER`] timer.
    refreshed: Notify,
    over: Shutdown,
}

/// The state of another voter's copy of a partial upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PeerCopy {
    Has(Extent),
    /// The voter rejects copies, for example because its disk is full. The upload continues without it.
    Refuses,
}

/// The buffered end of a partial upload, not yet written to disk.
#[derive(Debug, Default)]
struct Tail {
    /// Offset of the buffer within the upload.
    from: u64,
    bytes: BytesMut,
    is_whole: bool,
    /// Reader for the data before `from`, which is on disk.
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
    fn new(id: UploadId, spec: UploadSpec, buffer: Buffer) -> Self {
        Self {
            id,
            spec,
            buffer,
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

    /// How much of the upload this member has.
    pub fn extent(&self) -> Extent {
        *self.extent.borrow()
    }

    /// Whether the file has been committed, even if it was changed or removed later.
    pub(super) fn is_committed(&self) -> bool {
        self.committed.get().is_some()
    }

    /// Adds the next block.
    pub fn append(&self, block: &[u8]) {
        self.add(self.extent().bytes, block, false);
    }

    /// Marks the upload as complete.
    pub fn end(&self) {
        self.add(self.extent().bytes, &[], true);
    }

    /// Appends the new part of `bytes`, which start at `offset`. Data that would leave a gap is ignored.
    fn add(&self, offset: u64, bytes: &[u8], is_whole: bool) {
        let mut tail = self.tail.lock();
        let known = tail.extent().bytes.checked_sub(offset);
        let new = known.and_then(|known| bytes.get(usize::try_from(known).ok()?..));
        if let Some(new) = new
            && !tail.is_whole
        {
            tail.bytes.extend_from_slice(new);
            tail.is_whole = is_whole;
            if is_whole || tail.bytes.len() >= self.buffer.flush_bytes {
                self.to_write.notify_one();
            }
            self.extent.send_replace(tail.extent());
        }
    }

    /// Waits until the buffer is due to be written. Returns its data, and whether that is the end of the upload.
    async fn unwritten(&self) -> (Bytes, bool) {
        loop {
            {
                let tail = self.tail.lock();
                if tail.is_whole || tail.bytes.len() >= self.buffer.flush_bytes {
                    return (Bytes::copy_from_slice(&tail.bytes), tail.is_whole);
                }
            }
            self.to_write.notified().await;
        }
    }

    fn wrote(&self, length: usize) {
        let mut tail = self.tail.lock();
        tail.bytes.advance(length);
        tail.from += length as u64;
        if tail.is_whole && tail.bytes.is_empty() {
            // A finished upload lingers, and needs no buffer meanwhile.
            tail.bytes = BytesMut::new();
        }
        self.written.send_replace(tail.from);
    }

    /// Waits until at most [`Buffer::unflushed_bytes_max`] bytes await the disk.
    async fn has_room(&self) {
        let bytes = self.extent().bytes;
        let mut written = self.written.subscribe();
        // After a disk error `written` never advances, so also stop waiting when the write has ended.
        tokio::select! {
            biased;
            _ = written.wait_for(|written| bytes - written <= self.buffer.unflushed_bytes_max) => {}
            _ = self.stored() => {}
        }
    }

    /// Reads whole blocks from `offset`, at most [`PART_BYTES_MAX`] bytes. Also returns whether they end the upload.
    async fn part(&self, offset: u64) -> Result<(Bytes, bool), ContentError> {
        let block = usize::from(self.spec.block_size);
        let most = PART_BYTES_MAX / block * block;
        let (before, length) = {
            let tail = self.tail.lock();
            if let Some(skipped) = offset.checked_sub(tail.from) {
                let skipped = usize::try_from(skipped).unwrap_or(usize::MAX);
                let rest = tail.bytes.get(skipped..).unwrap_or_default();
                let part = Bytes::copy_from_slice(&rest[..rest.len().min(most)]);
                return Ok((part, tail.is_whole && rest.len() <= most));
            }
            (tail.before.clone(), (tail.from - offset).min(most as u64))
        };
        let before = before.ok_or(ContentError::Abandoned)?;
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

    /// Waits until the upload is discarded, or no leader has refreshed it for [`ABANDONED_AFTER`].
    async fn abandoned(&self) {
        let timed_out = async { while timeout(ABANDONED_AFTER, self.refreshed.notified()).await.is_ok() {} };
        tokio::select! {
            () = self.over.requested() => {}
            () = timed_out => {}
        }
    }
}

impl<G: Group> FilesOf<G> {
    /// Starts an upload under an ID that no other has, even if this leader has lost and regained its lease in `term`.
    ///
    /// # Errors
    /// As [`Self::partial_upload`].
    pub fn begin_upload(&self, term: u64, spec: &UploadSpec) -> Result<Arc<PartialUpload>, String> {
        let number = self.inner.next_upload.fetch_add(1, Ordering::Relaxed);
        self.partial_upload(UploadId { term, number }, spec)
    }

    /// Returns this member's partial upload with this `id`, creating it if needed.
    ///
    /// # Errors
    /// A message for the log when there are too many partial uploads.
    pub fn partial_upload(&self, id: UploadId, spec: &UploadSpec) -> Result<Arc<PartialUpload>, String> {
        let mut partials = self.inner.partials.lock();
        if let Some(partial) = partials.get(&id) {
            partial.refreshed.notify_one();
            return Ok(Arc::clone(partial));
        }
        if partials.len() >= PARTIAL_UPLOADS_MAX {
            return Err(format!(
                "too many unfinished uploads on this server (limit {PARTIAL_UPLOADS_MAX}): try again later"
            ));
        }
        let running = partials
            .values()
            .filter(|partial| partial.stored.borrow().is_none());
        let buffer = if running.count() < FAST_UPLOADS_MAX {
            LARGE_BUFFER
        } else {
            SMALL_BUFFER
        };
        let partial = Arc::new(PartialUpload::new(id, spec.clone(), buffer));
        partials.insert(id, Arc::clone(&partial));
        self.inner.upload_started.notify_one();
        Ok(partial)
    }

    fn partials(&self) -> Vec<Arc<PartialUpload>> {
        self.inner.partials.lock().values().cloned().collect()
    }

    /// Discards a partial upload on this member and on the others.
    pub async fn discard_upload(&self, partial: &PartialUpload) {
        partial.over.request();
        if !partial.spec.leader_only {
            self.forget_copies(partial.id).await;
        }
    }

    /// Runs [`Self::persist_upload`] for every partial upload on this member. Never returns.
    pub(super) async fn persist_uploads(&self) -> Infallible {
        let mut kept = BTreeSet::new();
        let mut keeping = FuturesUnordered::new();
        loop {
            for partial in self
                .partials()
                .into_iter()
                .filter(|partial| kept.insert(partial.id))
            {
                keeping.push(self.persist_upload(partial));
            }
            tokio::select! {
                Some(ended) = keeping.next() => drop(kept.remove(&ended)),
                () = self.inner.upload_started.notified() => {}
            }
        }
    }

    /// Writes a partial upload to disk, and pins its content until the upload is discarded or abandoned.
    async fn persist_upload(&self, partial: Arc<PartialUpload>) -> UploadId {
        let kept = async {
            let written = self.write_upload(&partial).await;
            let stored = written.as_ref().map(|kept| (kept.content, kept.size));
            partial.stored.send_replace(Some(stored.map_err(Clone::clone)));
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
        self.inner.partials.lock().remove(&partial.id);
        partial.id
    }

    /// Waits until the uploaded file appears in the replicated state, and records that in `partial`.
    async fn wait_for_commit(&self, partial: &PartialUpload, content: ContentHash) {
        let is_committed = |state: &TftpState| {
            let present = state
                .lookup(&partial.spec.path)
                .filter(|present| present.content == content);
            present.map(|present| partial.committed.set(present)).is_some()
        };
        self.await_local(is_committed).await;
    }

    async fn write_upload(&self, partial: &PartialUpload) -> Result<PinnedContent<G>, ContentError> {
        let mut writer = self.inner.store.writer(self.room_for(&partial.spec.path)).await?;
        partial.tail.lock().before = Some(writer.written()?);
        loop {
            let (bytes, is_whole) = partial.unwritten().await;
            let length = bytes.len();
            self.make_room_to_append(writer.size(), length).await;
            writer.write(bytes).await?;
            writer.flush().await?;
            partial.wrote(length);
            if is_whole {
                break;
            }
        }
        self.store_pinned(writer.seal().await?).await
    }

    /// Replicates an upload to the other voters as it grows, and commits the file once it is complete. Leader only.
    /// `is_resumed` means that a previous leader started the upload and may have committed it already.
    ///
    /// # Errors
    /// See [`PutError`].
    pub async fn put_upload(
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
        let mode = PutMode::unless_exists(spec.overwrite, Some(spec.key.client()));
        self.check_leads()?;
        if !is_resumed {
            self.check_name(&spec.path, mode)?;
        }
        if spec.declared > Some(self.room_for(&spec.path)) {
            return Err(self.too_large());
        }
        let (content, size) = partial.stored().await.map_err(|error| self.not_stored(error))?;
        if let Some(declared) = spec.declared
            && declared != size
        {
            let received = size;
            return Err(PutError::SizeDiffers { declared, received });
        }
        if spec.netascii {
            let bytes = decoded(self.pin(content).stream(0..size, false));
            let put = self.put_as(spec.path.clone(), bytes, ExpectedContent::default(), mode);
            return Ok(put.await?.0);
        }
        let present = self.local(|state| state.lookup(&spec.path));
        let present = present.filter(|present| present.content == content);
        if is_resumed && let Some(committed) = partial.committed.get().copied().or(present) {
            return Ok(committed);
        }
        // Let replication finish first, so that the other members do not fetch the same data again.
        self.wait_for_quorum(partial).await;
        let (_permit, path) = (self.inner.puts.acquire().await, spec.path.clone());
        Ok(self.commit_file(NewFile { path, content, size }, mode).await?.0)
    }

    /// Waits until the data received so far may be acknowledged: the disk keeps up, and a quorum has the data.
    pub async fn wait_until_ackable(&self, partial: &PartialUpload) {
        partial.has_room().await;
        self.wait_for_quorum(partial).await;
    }
}

/// Decodes the data of a netascii upload.
fn decoded(bytes: ContentStream) -> ContentStream {
    let mut decoder = Decoder::default();
    let decode = move |chunk: Option<Result<Bytes, ContentError>>| {
        let mut text = Vec::new();
        match chunk {
            Some(chunk) => decoder.decode(&chunk?, &mut text),
            None => std::mem::take(&mut decoder).finish(&mut text),
        }
        Ok(text.into())
    };
    bytes.map(Some).chain(stream::iter([None])).map(decode).boxed()
}
