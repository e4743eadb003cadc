//! The files of the group: metadata through Raft, bytes on every member's disk. I/O, through [`Group`] and
//! [`ContentStore`] only.
//!
//! A put goes in this order: stream to the leader's disk; have a quorum of voters hold the bytes, synced;
//! propose the entry that names them. So whoever can be elected can also find the bytes, and an
//! acknowledged file survives the loss of any minority. Members outside that quorum fetch what they lack
//! when they apply the entry.

mod background;
mod cache;
mod error;
mod forward;
mod group;
mod import;
mod lag;
mod list;
mod open;
mod partial;
mod peer;
mod pins;
mod quorum;
mod rendered;
mod restore;
mod sharing;
mod sourced;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use base::error_chain;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use replication::{Leadership, ProposeError, Replica};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use crate::content::{BlobWriter, ContentError, ContentStore, Sealed};
use crate::path::FilePath;
use crate::state::{Command, ContentHash, FileVersion, NewFile, Outcome, TftpState};

pub use cache::{Cache, FileCacheOptions, FileCacheStatus, FileUpstream};
pub use error::{GetError, PutError, RemoveError};
pub(crate) use forward::{DeclineKind, Declined};
pub use group::Group;
pub use import::{IMPORT_FILES_MAX, Import, ImportError, ImportedFile, Skipped, import};
pub use open::OpenFileOf;
pub(crate) use partial::{PartialUpload, UploadId, UploadSpec};
pub use peer::FetchError;
use pins::Pins;
pub use restore::ContentRestorer;
pub(crate) use sharing::Sharing;

#[doc(hidden)]
pub use crate::compat::files::*;

/// Files that are being received at the same time; more wait. TFTP clients can hold 16 of these
/// places, for minutes when they are switched off in the middle: whoever puts a file by other ways
/// finds a place all the same.
const RECEIVED_MAX: usize = 64;

/// Received files that are being stored by a majority at the same time; more wait.
const PUTS_MAX: usize = 16;

/// Fetches for sessions that wait, at the same time; more wait.
const URGENT_FETCHES_MAX: usize = 8;

/// The files of this member's group. Clones share everything.
pub type Files = FilesOf<Replica<TftpState>>;

/// Content that was made for one client of this member's group.
pub(crate) type RenderedContent = rendered::RenderedContentOf<Replica<TftpState>>;

/// An open file of this member's group.
pub type OpenFile = OpenFileOf<Replica<TftpState>>;

/// What all files together may take.
#[derive(Debug, Clone, Copy)]
pub struct FileLimits {
    /// Limit of files in the group.
    pub files_max: u32,
    /// Limit of the bytes of all content on each member's disk.
    pub content_bytes_max: u64,
}

/// [`Files`] over any [`Group`].
#[derive(Debug)]
pub struct FilesOf<G: Group> {
    inner: Arc<Inner<G>>,
}

#[derive(Debug)]
struct Inner<G> {
    group: G,
    store: ContentStore,
    limits: FileLimits,
    sharing: OnceLock<Sharing>,
    lag: Mutex<lag::Lag>,
    pins: Mutex<Pins>,
    flights: Mutex<BTreeMap<ContentHash, Arc<tokio::sync::Mutex<()>>>>,
    /// Uploads that are under way.
    partials: Mutex<BTreeMap<UploadId, Arc<PartialUpload>>>,
    /// Notified when an upload begins.
    upload_started: Notify,
    received: Semaphore,
    puts: Semaphore,
    urgent: Semaphore,
    /// Notified when content was lost on this member's disk, so that it is fetched again at once.
    lost: Notify,
}

/// What is said of a file's bytes before they come. Other bytes are refused.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ExpectedContent {
    /// The number of bytes.
    pub size: Option<u64>,
    /// Their SHA-256.
    pub content: Option<ContentHash>,
}

/// What a put does where there is a file of that name.
#[derive(Clone, Copy)]
enum PutMode<'a> {
    /// Replaces the file.
    Replace,
    /// Leaves the file as it is, and fails.
    New,
    /// For the source of this name: replaces the file only if it came from this source.
    Of(&'a str),
}

/// A received file that is on this member's disk, but not in the log yet.
struct StagedFile<'a, G: Group> {
    /// The content and its size.
    stored: (ContentHash, u64),
    _pin: Pin<G>,
    _permit: SemaphorePermit<'a>,
}

/// Keeps content on this member's disk until it is dropped.
struct Pin<G: Group> {
    inner: Arc<Inner<G>>,
    hash: ContentHash,
}

impl PutMode<'_> {
    const fn unless_exists(overwrite: bool) -> Self {
        if overwrite { Self::Replace } else { Self::New }
    }
}

impl ExpectedContent {
    fn size(size: Option<u64>) -> Self {
        Self { size, content: None }
    }
}

impl<G: Group> FilesOf<G> {
    /// The files of a replica. The caller has to await [`FilesOf::run`], and to let [`FilesOf::answerer`]
    /// answer the other members.
    #[must_use]
    pub fn new(group: G, store: ContentStore, limits: FileLimits) -> Self {
        let inner = Inner {
            group,
            store,
            limits,
            sharing: OnceLock::new(),
            lag: Mutex::default(),
            pins: Mutex::default(),
            flights: Mutex::default(),
            partials: Mutex::default(),
            upload_started: Notify::new(),
            received: Semaphore::new(RECEIVED_MAX),
            puts: Semaphore::new(PUTS_MAX),
            urgent: Semaphore::new(URGENT_FETCHES_MAX),
            lost: Notify::new(),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Creates or replaces a file; only on the leader. When it returns, a majority of the voters has the
    /// bytes and the entry. If the future is dropped before, the file may or may not be replaced, but a
    /// part of it is never seen.
    ///
    /// # Errors
    /// See [`PutError`].
    pub async fn put<S, E>(
        &self,
        path: FilePath,
        bytes: S,
        declared: Option<u64>,
    ) -> Result<FileVersion, PutError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.put_with_mode(path, bytes, ExpectedContent::size(declared), PutMode::Replace)
            .await
    }

    async fn put_with_mode<S, E>(
        &self,
        path: FilePath,
        bytes: S,
        promised: ExpectedContent,
        mode: PutMode<'_>,
    ) -> Result<FileVersion, PutError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.check_leads()?;
        let staged = self.stage(&path, bytes, promised, mode).await?;
        self.commit_file(path, staged.stored, mode).await
    }

    /// Receives a file, which stays on this member's disk at least as long as the result.
    async fn stage<S, E>(
        &self,
        path: &FilePath,
        bytes: S,
        promised: ExpectedContent,
        mode: PutMode<'_>,
    ) -> Result<StagedFile<'_, G>, PutError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let sealed = {
            let _permit = self.acquire(&self.inner.received).await?;
            self.check_name(path, mode)?;
            self.receive(path, bytes, promised.size).await?
        };
        if let Some(expected) = promised.content
            && sealed.hash() != expected
        {
            let found = sealed.hash();
            return Err(PutError::HashDiffers { expected, found });
        }
        let permit = self.acquire(&self.inner.puts).await?;
        // Pinned before it gets its final name: from then on it could be found and deleted as idle content.
        let pin = self.pin(sealed.hash());
        let stored = sealed.commit().await.map_err(PutError::Store)?;
        Ok(StagedFile {
            stored,
            _pin: pin,
            _permit: permit,
        })
    }

    /// Makes content that is on this disk a file of the group. The caller keeps it pinned.
    async fn commit_file(
        &self,
        path: FilePath,
        (content, size): (ContentHash, u64),
        mode: PutMode<'_>,
    ) -> Result<FileVersion, PutError> {
        self.replicate(content, size).await?;
        let FileLimits {
            files_max,
            content_bytes_max,
        } = self.inner.limits;
        let file = NewFile { path, content, size };
        let command = match mode {
            PutMode::Replace => Command::Put {
                files: vec![file],
                files_max,
                content_bytes_max,
            },
            PutMode::New => Command::PutNew {
                file,
                files_max,
                content_bytes_max,
            },
            PutMode::Of(source) => Command::PutFrom {
                source: source.to_owned(),
                file,
                files_max,
                content_bytes_max,
            },
        };
        match self
            .inner
            .group
            .propose(command)
            .await
            .map_err(PutError::Propose)?
        {
            Outcome::Put {
                version,
                modified_unix_ms,
            } => Ok(FileVersion {
                content,
                size,
                version,
                modified_unix_ms,
            }),
            Outcome::TooManyFiles => Err(PutError::TooManyFiles { files_max }),
            Outcome::OfAnother => Err(PutError::OfAnother),
            Outcome::Exists => Err(PutError::Exists),
            _ => Err(self.too_large()),
        }
    }

    /// Removes a file; only on the leader. Running transfers of it go on.
    ///
    /// # Errors
    /// See [`RemoveError`].
    pub async fn remove(&self, path: FilePath) -> Result<(), RemoveError> {
        let command = Command::Remove { path: path.clone() };
        match self
            .inner
            .group
            .propose(command)
            .await
            .map_err(RemoveError::Propose)?
        {
            Outcome::NotFound => Err(RemoveError::NotFound(path)),
            _ => Ok(()),
        }
    }

    /// All files that this member knows, sorted by path.
    #[must_use]
    pub fn list(&self) -> Vec<(FilePath, FileVersion)> {
        self.inner.group.local(|state| {
            state
                .files()
                .map(|(path, version)| (path.clone(), *version))
                .collect()
        })
    }

    /// A file's bytes, on any member; fetched first when they are not here. They stay the same to the end of
    /// the stream, whatever happens to the file.
    ///
    /// # Errors
    /// When there is no such file, or nobody has its bytes.
    pub async fn get(
        &self,
        path: &FilePath,
    ) -> Result<
        (
            FileVersion,
            impl Stream<Item = Result<Bytes, ContentError>> + Send + 'static + use<G>,
        ),
        GetError,
    > {
        let OpenFileOf { version, pin } = self.open(path).await?;
        Ok((version, peer::read_from(pin, version.size, 0)))
    }

    /// The bytes of content, on any member; fetched first when they are not here. Returns its size, too.
    ///
    /// # Errors
    /// When nobody has the bytes.
    pub async fn content(
        &self,
        hash: ContentHash,
    ) -> Result<
        (
            u64,
            impl Stream<Item = Result<Bytes, ContentError>> + Send + 'static + use<G>,
        ),
        FetchError,
    > {
        let pin = self.pin(hash);
        let size = self.ensure(hash).await?;
        Ok((size, peer::read_from(pin, size, 0)))
    }

    /// Makes sure that content is on this member's disk, before everything that is fetched in the
    /// background. Returns its size.
    ///
    /// # Errors
    /// When it is not here and nobody sends it.
    pub async fn ensure(&self, content: ContentHash) -> Result<u64, FetchError> {
        let size = self.inner.group.local(|state| state.content_size(&content));
        let unavailable = || FetchError::Unavailable {
            content,
            attempts: Vec::new(),
        };
        if let Some(here) = self.inner.store.size(&content)
            && size.is_none_or(|size| size == here)
        {
            return Ok(here);
        }
        let _permit = self.inner.urgent.acquire().await.map_err(|_| unavailable())?;
        self.obtain(content, size, None).await?;
        self.inner.store.size(&content).ok_or_else(unavailable)
    }

    async fn acquire<'a>(&self, permits: &'a Semaphore) -> Result<SemaphorePermit<'a>, PutError> {
        let permit = permits.acquire().await;
        permit.map_err(|_| PutError::Propose(ProposeError::Stopping))
    }

    /// Refuses what the log would refuse, before any byte is sent to anybody. The log has the last word.
    fn check_name(&self, path: &FilePath, mode: PutMode<'_>) -> Result<(), PutError> {
        let files_max = self.inner.limits.files_max;
        self.inner.group.local(|state| {
            let is_full = || state.files().len() >= usize::try_from(files_max).unwrap_or(usize::MAX);
            match (mode, state.lookup(path)) {
                (PutMode::New, Some(_)) => Err(PutError::Exists),
                (PutMode::Of(source), Some(_)) if state.origin(path) != Some(source) => {
                    Err(PutError::OfAnother)
                }
                (_, None) if is_full() => Err(PutError::TooManyFiles { files_max }),
                _ => Ok(()),
            }
        })
    }

    fn check_leads(&self) -> Result<(), PutError> {
        match *self.inner.group.leadership().borrow() {
            Leadership::Leader { .. } => Ok(()),
            Leadership::Follower { leader } => Err(PutError::Propose(ProposeError::NotLeader { leader })),
        }
    }

    /// Bytes of new content that fit.
    fn free(&self) -> u64 {
        let used = self.inner.group.local(TftpState::content_bytes);
        self.inner.limits.content_bytes_max.saturating_sub(used)
    }

    /// The largest file that fits under this name.
    fn room_for(&self, path: &FilePath) -> u64 {
        // A file that is put again as it is needs no room, however little there is.
        let current = self.inner.group.local(|state| state.lookup(path));
        self.free().max(current.map_or(0, |version| version.size))
    }

    fn not_stored(&self, error: ContentError) -> PutError {
        match error {
            ContentError::TooLarge { .. } => self.too_large(),
            error => PutError::Store(error),
        }
    }

    fn too_large(&self) -> PutError {
        PutError::TooLarge {
            content_bytes_max: self.inner.limits.content_bytes_max,
            free: self.free(),
        }
    }

    /// Streams a file to this member's disk, and breaks off once it is larger than a put may be.
    async fn receive<S, E>(
        &self,
        path: &FilePath,
        bytes: S,
        declared: Option<u64>,
    ) -> Result<Sealed, PutError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let bytes_max = self.room_for(path);
        if declared.is_some_and(|declared| declared > bytes_max) {
            return Err(self.too_large());
        }
        let stored = |error| self.not_stored(error);
        let store = &self.inner.store;
        let writer = match declared {
            Some(size) => {
                let current = self.inner.group.local(|state| state.lookup(path));
                let likely = current.map(|version| version.content);
                store.writer_again(bytes_max, size, likely).await
            }
            None => store.writer(bytes_max).await,
        };
        let mut writer: BlobWriter = writer.map_err(stored)?;
        let mut bytes = std::pin::pin!(bytes);
        while let Some(chunk) = bytes.next().await {
            let chunk = chunk.map_err(|error| PutError::Receive(error_chain(&*error.into())))?;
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
        lock(&self.inner.pins).pin(hash);
        Pin {
            inner: Arc::clone(&self.inner),
            hash,
        }
    }
}

impl<G: Group> Clone for FilesOf<G> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
        }
    }
}

impl<G: Group> Drop for Pin<G> {
    fn drop(&mut self) {
        lock(&self.inner.pins).unpin(self.hash);
    }
}

/// Locks a mutex even after a panic elsewhere: our maps stay usable, since each change to them is one call.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
