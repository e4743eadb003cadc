//! The group's files. Metadata is replicated through Raft, and each member stores the content on its own disk. All I/O
//! goes through [`Group`] and [`ContentStore`].
//!
//! A put has three steps: stream the content to the leader's disk, have a quorum of voters fsync it, and propose the
//! log entry that references it. Any future leader can therefore find the content, and an acknowledged file survives
//! the loss of any minority. Members outside that quorum fetch the content when they apply the entry.

mod background;
mod batch;
mod boot;
mod cache;
mod change;
mod current;
mod error;
mod forward;
mod garbage;
mod group;
mod import;
mod lag;
mod list;
mod mirror;
mod open;
mod owners;
mod partial;
mod peer;
mod pins;
mod quorum;
mod recent_lists;

mod restore;
mod review;
mod sharing;

#[cfg(test)]
mod tests;
mod trash;

use std::collections::BTreeMap;
use std::error::Error;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};

use base::error_chain;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use replication::{Leadership, NodeId, ProposeError, Replica};
use tftp_core::path::FilePath;
use tftp_core::state::{Actor, Command, ContentHash, FileVersion, NewFile, Outcome, TftpState};
use tokio::sync::{Notify, Semaphore, SemaphorePermit, watch};

use crate::content::{BlobWriter, ContentError, ContentStore, Sealed};

pub use boot::{BootError, BootReport};
pub use cache::{Cache, FileCacheOptions, FileCacheStatus, FileUpstream};
pub use change::{FILES_PER_ENTRY_MAX, StagedChange};
pub use error::{GetError, PutError};
pub use forward::{DeclineKind, Declined};
pub use group::Group;
pub use import::{IMPORT_FILES_MAX, Import, ImportError, ImportedFile, Skipped, import};
pub use open::OpenFileOf;
pub use owners::{Owners, Writable, place_below};
pub use partial::{FAST_UPLOADS_MAX, PartialUpload, UploadId, UploadSpec};
pub use peer::FetchError;
use pins::Pins;
pub use restore::ContentRestorer;
pub use review::{Accepted, Proposal};
pub use sharing::Sharing;
pub use tftp_core::state::FileLimits;

/// Maximum number of files being received concurrently; further puts wait. TFTP uploads have their own limit.
const RECEIVED_MAX: usize = 64;

/// Maximum number of received files being replicated to a quorum concurrently; further puts wait.
const PUTS_MAX: usize = 16;

/// Maximum number of concurrent fetches on behalf of waiting clients; further fetches wait.
const URGENT_FETCHES_MAX: usize = 8;

/// Handle to the group's files on this member. Clones share all state.
pub type Files = FilesOf<Replica<TftpState>>;

/// A template rendered for one client and stored on a quorum. A session references it instead of a file.
pub type RenderedContent = PinnedContent<Replica<TftpState>>;

/// Why a sender's stream has failed.
type BodyError = Box<dyn Error + Send + Sync>;

/// The bytes of a file, in chunks.
pub type ContentStream = BoxStream<'static, Result<Bytes, ContentError>>;

/// An open file of this member's group.
pub type OpenFile = OpenFileOf<Replica<TftpState>>;

/// The file service of one member. It is generic over [`Group`] so that tests can run it without Raft; production code
/// uses [`Files`].
#[derive(Clone)]
pub struct FilesOf<G: Group> {
    inner: Arc<Inner<G>>,
}

struct Inner<G: Group> {
    group: G,
    store: ContentStore,
    limits: watch::Sender<FileLimits>,
    sharing: watch::Sender<Option<Arc<Sharing>>>,
    ownership: Mutex<owners::Ownership>,
    reviewer: Mutex<Option<review::Review<G>>>,
    /// Set on an edge cache.
    upstream: Mutex<Option<boot::Upstream>>,
    lag: Mutex<lag::Lag>,
    pins: Mutex<Pins>,
    /// Whether the last garbage collection has kept content only for the trash.
    has_trash_on_disk: AtomicBool,
    /// A lock for each content that is being fetched.
    flights: Mutex<BTreeMap<ContentHash, Weak<tokio::sync::Mutex<()>>>>,
    /// The fetches that the leader has asked for.
    holds: Mutex<tokio::task::JoinSet<()>>,
    /// Names the content of each chunk that is sent to a peer.
    sent: tokio::sync::broadcast::Sender<ContentHash>,
    /// Uploads in progress.
    partials: Mutex<BTreeMap<UploadId, Arc<PartialUpload>>>,
    /// Notified when a partial upload is added to `partials`.
    upload_started: Notify,
    /// Notified when the disk has refused new content.
    write_failed: Notify,
    /// The number of the next upload. It starts at the time in microseconds, because a leader can restart within its term.
    next_upload: AtomicU64,
    received: Semaphore,
    puts: Semaphore,
    urgent: Semaphore,
    batches: Arc<Semaphore>,
    recent_lists: Mutex<recent_lists::RecentLists>,
}

/// The size and hash that a sender declares for a file in advance. A put whose data differs fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExpectedContent {
    /// Expected size in bytes, if known.
    pub size: Option<u64>,
    /// Expected SHA-256, if known.
    pub content: Option<ContentHash>,
}

/// The log format that records the sender of an upload.
const SENDERS_FORMAT: u32 = 16;

/// What a put does when a file of that name exists.
#[derive(Clone, Copy)]
pub enum PutMode<'a> {
    /// Replaces the file.
    Replace,
    /// Replaces the file even if the review objects.
    Force,
    /// Replaces the file on behalf of a TFTP or HTTP client, with its address if that is known.
    Upload(Option<IpAddr>),
    /// Likewise, but keeps the existing file and fails.
    New(Option<IpAddr>),
    /// Replaces the file only if it was imported from the named source (a synced directory or URL).
    Of(&'a str),
}

/// Content on this member's disk, which is not collected while this value exists.
pub struct PinnedContent<G: Group> {
    /// SHA-256 of the content.
    pub content: ContentHash,
    /// Its size in bytes.
    pub size: u64,
    _pin: Pin<G>,
}

/// Protects content from garbage collection until dropped.
struct Pin<G: Group> {
    inner: Arc<Inner<G>>,
    hash: ContentHash,
}

impl PutMode<'_> {
    const fn unless_exists(overwrite: bool, sender: Option<IpAddr>) -> Self {
        if overwrite {
            Self::Upload(sender)
        } else {
            Self::New(sender)
        }
    }

    fn actor(self, format: u32) -> Actor {
        match self {
            Self::Replace | Self::Force => Actor::Admin,
            Self::Upload(Some(sender)) | Self::New(Some(sender)) if format >= SENDERS_FORMAT => {
                Actor::Sender(sender.to_canonical())
            }
            Self::Upload(_) | Self::New(_) => Actor::Upload,
            Self::Of(source) => Actor::Source(source.to_owned()),
        }
    }
}

impl<G: Group> PinnedContent<G> {
    fn named(&self, path: FilePath) -> NewFile {
        let Self { content, size, .. } = *self;
        NewFile { path, content, size }
    }
}

impl ExpectedContent {
    /// Expects only this size, if it is known.
    #[must_use]
    pub const fn size(size: Option<u64>) -> Self {
        Self { size, content: None }
    }
}

impl<G: Group> FilesOf<G> {
    /// Creates the file service of a member. The caller must await [`FilesOf::run`] and pass peer requests to
    /// [`FilesOf::answerer`].
    #[must_use]
    pub fn new(group: G, store: ContentStore, limits: FileLimits) -> Self {
        let inner = Inner {
            group,
            store,
            limits: watch::Sender::new(limits),
            sharing: watch::Sender::new(None),
            ownership: Mutex::default(),
            reviewer: Mutex::default(),
            upstream: Mutex::default(),
            holds: Mutex::default(),
            sent: tokio::sync::broadcast::Sender::new(quorum::CONCURRENT_HOLDS_MAX),
            lag: Mutex::default(),
            pins: Mutex::default(),
            has_trash_on_disk: AtomicBool::new(false),
            flights: Mutex::default(),
            partials: Mutex::default(),
            upload_started: Notify::new(),
            write_failed: Notify::new(),
            next_upload: u64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros())
                .unwrap_or_default()
                .into(),
            received: Semaphore::new(RECEIVED_MAX),
            puts: Semaphore::new(PUTS_MAX),
            urgent: Semaphore::new(URGENT_FETCHES_MAX),
            recent_lists: Mutex::default(),
            batches: Arc::new(Semaphore::new(batch::WRITES_MAX)),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Creates or replaces a file. Leader only.
    ///
    /// On success, a majority of the voters has both the content and the log entry. If the future is dropped early, the
    /// file may or may not be replaced, but readers never see a partial file.
    ///
    /// # Errors
    /// See [`PutError`].
    pub async fn put(
        &self,
        path: FilePath,
        bytes: impl Stream<Item = Result<Bytes, impl Into<BodyError>>> + Send,
        declared: Option<u64>,
    ) -> Result<FileVersion, PutError> {
        let expected = ExpectedContent::size(declared);
        Ok(self.put_as(path, bytes, expected, PutMode::Replace).await?.0)
    }

    /// Like [`Self::put`], for any author. Also returns the warnings of the review.
    ///
    /// # Errors
    /// See [`PutError`].
    pub async fn put_as(
        &self,
        path: FilePath,
        bytes: impl Stream<Item = Result<Bytes, impl Into<BodyError>>> + Send,
        promised: ExpectedContent,
        mode: PutMode<'_>,
    ) -> Result<(FileVersion, Vec<String>), PutError> {
        self.check_leads()?;
        self.inner.group.expect_commit();
        let (staged, _permit) = self.stage(&path, bytes, promised, mode).await?;
        self.commit_file(staged.named(path), mode).await
    }

    /// Receives a file onto this member's disk. Also returns its slot among the [`PUTS_MAX`].
    async fn stage(
        &self,
        path: &FilePath,
        bytes: impl Stream<Item = Result<Bytes, impl Into<BodyError>>> + Send,
        promised: ExpectedContent,
        mode: PutMode<'_>,
    ) -> Result<(PinnedContent<G>, Option<SemaphorePermit<'_>>), PutError> {
        let sealed = {
            let _permit = self.inner.received.acquire().await;
            self.check_name(path, mode)?;
            self.receive(path, bytes, promised.size).await?
        };
        if let Some(expected) = promised.content
            && sealed.hash() != expected
        {
            let found = sealed.hash();
            return Err(PutError::HashDiffers { expected, found });
        }
        let permit = self.inner.puts.acquire().await.ok();
        let staged = self.store_pinned(sealed).await;
        Ok((staged.map_err(|error| self.not_stored(error))?, permit))
    }

    async fn store_pinned(&self, sealed: Sealed) -> Result<PinnedContent<G>, ContentError> {
        // Pin before the rename: afterwards the garbage collector could find the content unreferenced and delete it.
        let _pin = self.pin(sealed.hash());
        let (content, size) = sealed.commit().await?;
        Ok(PinnedContent { content, size, _pin })
    }

    /// Stores a rendered template on a majority of the voters. Leader only.
    ///
    /// # Errors
    /// On a disk error, or when no majority stores the content in time.
    pub async fn store_rendered(&self, bytes: Bytes) -> Result<PinnedContent<G>, PutError> {
        let _permit = self.inner.puts.acquire().await;
        let stored = async {
            let mut writer = self.inner.store.writer(bytes.len() as u64).await?;
            writer.write(bytes).await?;
            self.store_pinned(writer.seal().await?).await
        };
        let stored = stored.await.map_err(|error| self.not_stored(error))?;
        self.replicate(stored.content, stored.size).await?;
        Ok(stored)
    }

    /// Replicates local content to a quorum and commits the file to the log. The caller must keep the content pinned.
    /// Also returns the warnings of the review.
    async fn commit_file(
        &self,
        file: NewFile,
        mode: PutMode<'_>,
    ) -> Result<(FileVersion, Vec<String>), PutError> {
        self.check_owner(&file.path, mode)?;
        let NewFile { content, size, .. } = file;
        let accepted = self.review(std::slice::from_ref(&file), &[], mode).await?;
        self.replicate(content, size).await?;
        let limits = self.limits();
        let command = match mode {
            PutMode::Replace | PutMode::Force | PutMode::Upload(_) => Command::Put {
                files: vec![file],
                limits,
            },
            PutMode::New(_) => Command::PutNew { file, limits },
            PutMode::Of(source) => Command::PutFrom {
                source: source.to_owned(),
                file,
                limits,
            },
        };
        let actor = mode.actor(self.inner.group.format());
        let (version, modified_unix_ms) = self.propose_put(actor, command).await?;
        let stored = FileVersion {
            content,
            size,
            version,
            modified_unix_ms,
        };
        Ok((stored, accepted.warnings))
    }

    /// Proposes a command that stores files. Returns their version and modification time.
    async fn propose_put(&self, actor: Actor, command: Command) -> Result<(u64, u64), PutError> {
        let files_max = self.limits().files_max;
        match self.propose_by(actor, command).await.map_err(PutError::Propose)? {
            Outcome::Put {
                version,
                modified_unix_ms,
            } => Ok((version, modified_unix_ms)),
            Outcome::TooManyFiles => Err(PutError::TooManyFiles { files_max }),
            Outcome::OfAnother => Err(PutError::OfAnother),
            Outcome::Exists => Err(PutError::Exists),
            // A version in the trash was purged meanwhile. This error makes the client retry, which leaves it out.
            Outcome::NotFound => Err(PutError::Propose(ProposeError::OutcomeUnknown)),
            _ => Err(self.too_large()),
        }
    }

    /// Moves a file to the trash, and returns whether there was one. A source removes only its own files. Leader only.
    /// Running downloads of the file continue.
    ///
    /// # Errors
    /// See [`ProposeError`].
    pub async fn remove(&self, path: FilePath, actor: Actor) -> Result<bool, ProposeError> {
        let command = match actor.clone() {
            Actor::Source(source) | Actor::DroppedSource(source) => Command::RemoveFrom { source, path },
            _ => Command::Remove { path },
        };
        Ok(self.propose_by(actor, command).await? == Outcome::Removed)
    }

    /// Lists all files in this member's state, sorted by path.
    #[must_use]
    pub fn list(&self) -> Vec<(FilePath, FileVersion)> {
        self.local(|state| Vec::from_iter(state.files().map(|(path, version)| (path.clone(), *version))))
    }

    /// Streams a file, first fetching its content if this member lacks it. Works on any member. The stream is
    /// unaffected if the file is replaced or removed meanwhile.
    ///
    /// # Errors
    /// When the file does not exist, or no reachable member has its content.
    pub async fn get(&self, path: &FilePath) -> Result<(FileVersion, ContentStream), GetError> {
        let OpenFileOf { version, pin } = self.open(path).await?;
        Ok((version, pin.stream(0..version.size, true)))
    }

    /// Streams content by hash, first fetching it if this member lacks it. Works on any member. Also returns the size.
    ///
    /// # Errors
    /// When no reachable member has the content.
    pub async fn content(&self, hash: ContentHash) -> Result<(u64, ContentStream), FetchError> {
        let pin = self.pin(hash);
        let size = self.ensure(hash).await?;
        Ok((size, pin.stream(0..size, true)))
    }

    /// Ensures that the content is on this member's disk and returns its size. The fetch does not queue behind
    /// background fetches.
    ///
    /// # Errors
    /// When the content is missing and no peer sends it.
    pub async fn ensure(&self, content: ContentHash) -> Result<u64, FetchError> {
        let size = self.local(|state| state.content_size(&content));
        let unavailable = || FetchError::Unavailable {
            content,
            attempts: Vec::new(),
        };
        if let Some(here) = self.inner.store.size(&content)
            && size.is_none_or(|size| size == here)
        {
            return Ok(here);
        }
        let _permit = self.inner.urgent.acquire().await;
        self.obtain(content, size, None).await?;
        self.inner.store.size(&content).ok_or_else(unavailable)
    }

    /// Fails early, before any data is transferred, if the state machine would reject the put. The check is repeated
    /// when the entry is applied.
    fn check_name(&self, path: &FilePath, mode: PutMode<'_>) -> Result<(), PutError> {
        self.check_owner(path, mode)?;
        let files_max = self.limits().files_max;
        self.local(|state| {
            let is_full = || state.files().len() >= usize::try_from(files_max).unwrap_or(usize::MAX);
            match (mode, state.lookup(path)) {
                (PutMode::New(_), Some(_)) => Err(PutError::Exists),
                (PutMode::Of(source), Some(_)) if state.origin(path) != Some(source) => {
                    Err(PutError::OfAnother)
                }
                (_, None) if is_full() => Err(PutError::TooManyFiles { files_max }),
                _ => Ok(()),
            }
        })
    }

    /// A source that takes the name after this check takes it once more after the put.
    fn check_owner(&self, path: &FilePath, mode: PutMode<'_>) -> Result<(), PutError> {
        let refusal = match mode {
            PutMode::Replace | PutMode::Force => self.owned_by_source(path, false),
            PutMode::Upload(_) | PutMode::New(_) => self.owned_by_source(path, true),
            PutMode::Of(_) => None,
        };
        refusal.map_or(Ok(()), |why| Err(PutError::OfSource(why)))
    }

    fn check_leads(&self) -> Result<(), PutError> {
        match *self.inner.group.leadership().borrow() {
            Leadership::Leader { .. } => Ok(()),
            Leadership::Follower { leader } => Err(PutError::Propose(ProposeError::NotLeader { leader })),
        }
    }

    /// The leader that this member knows of, which may be itself.
    fn leader(&self) -> Option<NodeId> {
        let role = *self.inner.group.leadership().borrow();
        match role {
            Leadership::Leader { .. } => Some(self.inner.group.id()),
            Leadership::Follower { leader } => leader,
        }
    }

    fn limits(&self) -> FileLimits {
        *self.inner.limits.borrow()
    }

    /// Changes the limits for later puts. Stored files stay, even if they exceed the new limits.
    pub fn set_limits(&self, limits: FileLimits) {
        self.inner.limits.send_replace(limits);
    }

    /// Bytes still available for new content.
    fn free(&self) -> u64 {
        let used = self.local(TftpState::content_bytes);
        self.limits().content_bytes_max.saturating_sub(used)
    }

    /// The maximum size of a file that can be put at `path`.
    fn room_for(&self, path: &FilePath) -> u64 {
        // Putting an unchanged file again needs no extra space, so it must succeed even when the store is full.
        let current = self.local(|state| state.lookup(path));
        self.free().max(current.map_or(0, |version| version.size))
    }

    fn not_stored(&self, error: ContentError) -> PutError {
        match error {
            ContentError::TooLarge { .. } => self.too_large(),
            ContentError::DiskFull { .. } | ContentError::Io { .. } => {
                self.report_failed_write(&error);
                PutError::Store(error)
            }
            error => PutError::Store(error),
        }
    }

    fn too_large(&self) -> PutError {
        PutError::TooLarge {
            content_bytes_max: self.limits().content_bytes_max,
            free: self.free(),
        }
    }

    /// Streams a file to this member's disk, and aborts as soon as it exceeds the available space.
    async fn receive(
        &self,
        path: &FilePath,
        bytes: impl Stream<Item = Result<Bytes, impl Into<BodyError>>> + Send,
        declared: Option<u64>,
    ) -> Result<Sealed, PutError> {
        let bytes_max = self.room_for(path);
        if declared.is_some_and(|declared| declared > bytes_max) {
            return Err(self.too_large());
        }
        let stored = |error| self.not_stored(error);
        let store = &self.inner.store;
        let writer = match declared {
            Some(size) => {
                let current = self.local(|state| state.lookup(path));
                let likely = current.map(|version| version.content);
                store.writer_again(bytes_max, size, likely).await
            }
            None => store.writer(bytes_max).await,
        };
        let mut writer: BlobWriter = writer.map_err(stored)?;
        let mut bytes = std::pin::pin!(bytes);
        while let Some(chunk) = bytes.next().await {
            let chunk = chunk.map_err(|error| PutError::Receive(error_chain(&*error.into())))?;
            self.make_room_to_append(writer.size(), chunk.len()).await;
            writer.write(chunk).await.map_err(stored)?;
        }
        let received = writer.size();
        if let Some(declared) = declared
            && declared != received
        {
            return Err(PutError::SizeDiffers { declared, received });
        }
        writer.seal().await.map_err(stored)
    }

    fn pin(&self, hash: ContentHash) -> Pin<G> {
        self.inner.pins.lock().pin(hash);
        Pin {
            inner: Arc::clone(&self.inner),
            hash,
        }
    }
}

impl<G: Group> Drop for Pin<G> {
    fn drop(&mut self) {
        self.inner.pins.lock().unpin(self.hash);
    }
}
