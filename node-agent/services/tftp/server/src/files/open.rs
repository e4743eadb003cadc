//! Open files, for reading byte ranges.

use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, stream};
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, FileVersion};

use super::{FetchError, FilesOf, GetError, Group, Pin};
use crate::content::{BlobKey, CHUNK_BYTES, ContentError};

/// An open file. Its content stays on this member's disk while this value exists, even if the file is replaced or
/// removed.
pub struct OpenFileOf<G: Group> {
    /// The version that was opened.
    pub version: FileVersion,
    pub(super) pin: Pin<G>,
}

impl<G: Group> FilesOf<G> {
    /// Opens a file, first fetching its content if this member lacks it. Works on any member.
    ///
    /// # Errors
    /// When the file does not exist, or no reachable member has its content.
    pub async fn open(&self, path: &FilePath) -> Result<OpenFileOf<G>, GetError> {
        let found = self.inner.group.local(|state| state.lookup(path));
        let version = found.ok_or_else(|| GetError::NotFound(path.clone()))?;
        let pin = self.pin(version.content);
        self.ensure(version.content).await.map_err(GetError::Fetch)?;
        Ok(OpenFileOf { version, pin })
    }

    /// Keeps `content` from garbage collection for another 60 s.
    pub fn touch(&self, content: ContentHash) {
        drop(self.pin(content));
    }

    /// Keeps `content` on this member's disk while the result exists. Fetches it first if this member lacks it.
    pub async fn keep(&self, content: ContentHash) -> Result<impl Send + Sync + use<G>, FetchError> {
        let pin = self.pin(content);
        self.ensure(content).await?;
        Ok(pin)
    }
}

impl<G: Group> Pin<G> {
    /// Runs `read`. If that finds the content damaged, fetches it from another member and runs `read` again.
    async fn repairing<T, F>(&self, read: impl Fn() -> F) -> Result<T, ContentError>
    where
        F: Future<Output = Result<T, ContentError>>,
    {
        let files = FilesOf {
            inner: self.inner.clone(),
        };
        match read().await {
            Err(ContentError::Missing(_)) if Box::pin(files.ensure(self.hash)).await.is_ok() => read().await,
            read => read,
        }
    }

    /// See [`OpenFileOf::piece`].
    async fn piece(&self, range: Range<u64>) -> Result<Bytes, ContentError> {
        let key = BlobKey::Raw(self.hash);
        let chunk = self
            .repairing(|| self.inner.store.load(&key, range.start / CHUNK_BYTES))
            .await?;
        let within = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let first = within(range.start % CHUNK_BYTES);
        let end = first
            .saturating_add(within(range.end - range.start))
            .min(chunk.len());
        if first >= end {
            return Err(ContentError::Missing(self.hash));
        }
        Ok(chunk.slice(first..end))
    }

    /// Streams the content, which has `size` bytes.
    pub(super) fn stream(
        self,
        size: u64,
    ) -> impl Stream<Item = Result<Bytes, ContentError>> + Send + 'static {
        stream::try_unfold((self, 0), move |(pin, offset)| async move {
            if offset >= size {
                return Ok(None);
            }
            let piece = pin.piece(offset..size).await?;
            let next = offset + piece.len() as u64;
            Ok(Some((piece, (pin, next))))
        })
    }
}

impl<G: Group> OpenFileOf<G> {
    /// Reads from the start of `range`, up to the end of the range or of the chunk. The range must be non-empty and lie
    /// within the file.
    ///
    /// # Errors
    /// When the content cannot be read.
    pub async fn piece(&self, range: Range<u64>) -> Result<Bytes, ContentError> {
        self.pin.piece(range).await
    }

    /// Returns the content's file for `sendfile`, after verifying the bytes in `range`.
    ///
    /// # Errors
    /// When no reachable member has intact content.
    pub async fn verified_file(&self, range: Range<u64>) -> Result<Arc<File>, ContentError> {
        let Pin { inner, hash } = &self.pin;
        self.pin
            .repairing(|| inner.store.verified_file(*hash, range.clone()))
            .await
    }

    /// Returns a handle to the content's file on disk, which stays readable even after that file is deleted. May block
    /// briefly. Its bytes are not verified.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn file(&self) -> Result<Arc<File>, ContentError> {
        self.pin.inner.store.file(&self.pin.hash)
    }
}
