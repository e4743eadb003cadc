//! Open files, for reading byte ranges.

use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, FileVersion};

use super::{ContentStream, FetchError, FilesOf, GetError, Group, Pin};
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
        let found = self.local(|state| state.lookup(path));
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

    /// Like [`OpenFileOf::piece`], without a repair.
    async fn read(&self, range: Range<u64>) -> Result<Bytes, ContentError> {
        let key = BlobKey::Raw(self.hash);
        let chunk = self.inner.store.load(&key, range.start / CHUNK_BYTES).await?;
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

    /// Streams a range of the content, and keeps it pinned meanwhile. A stream to a peer never `repairs`, because that
    /// peer may be the one that is asked for the content.
    pub(super) fn stream(self, Range { start, end }: Range<u64>, repairs: bool) -> ContentStream {
        stream::try_unfold((self, start), move |(pin, offset)| async move {
            if offset >= end {
                return Ok(None);
            }
            let piece = match repairs {
                true => pin.repairing(|| pin.read(offset..end)).await?,
                false => pin.read(offset..end).await?,
            };
            let next = offset + piece.len() as u64;
            Ok(Some((piece, (pin, next))))
        })
        .boxed()
    }
}

impl<G: Group> OpenFileOf<G> {
    /// Reads from the start of `range`, up to the end of the range or of the chunk. The range must be non-empty and lie
    /// within the file.
    ///
    /// # Errors
    /// When the content cannot be read.
    pub async fn piece(&self, range: Range<u64>) -> Result<Bytes, ContentError> {
        self.pin.repairing(|| self.pin.read(range.clone())).await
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
}
