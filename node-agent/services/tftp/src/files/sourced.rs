//! Puts and removals on behalf of a file source. A source replaces and removes only its own files, never those of a
//! client or another source.

use std::error::Error;

use bytes::Bytes;
use futures::Stream;

use super::{ExpectedContent, FilesOf, Group, PutError, PutMode, RemoveError};
use crate::path::FilePath;
use crate::state::{Command, ContentHash, FileVersion, Outcome};

impl<G: Group> FilesOf<G> {
    /// Like [`FilesOf::put`], on behalf of `source`. The data must have the hash `content`.
    ///
    /// # Errors
    /// See [`PutError`]; [`PutError::OfAnother`] when the existing file does not belong to this source.
    pub async fn put_from<S, E>(
        &self,
        source: &str,
        path: FilePath,
        content: ContentHash,
        bytes: S,
    ) -> Result<FileVersion, PutError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let expected = ExpectedContent {
            size: None,
            content: Some(content),
        };
        self.put_of(source, path, bytes, expected).await
    }

    /// Like [`FilesOf::put_from`], for a source that may not know the size or the hash in advance.
    ///
    /// # Errors
    /// See [`PutError`]; [`PutError::OfAnother`] when the existing file does not belong to this source.
    pub async fn put_of<S, E>(
        &self,
        source: &str,
        path: FilePath,
        bytes: S,
        expected: ExpectedContent,
    ) -> Result<FileVersion, PutError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        self.put_with_mode(path, bytes, expected, PutMode::Of(source))
            .await
    }

    /// Like [`FilesOf::remove`], on behalf of `source`.
    ///
    /// # Errors
    /// See [`RemoveError`]; [`RemoveError::NotFound`] also when the file does not belong to this source.
    pub async fn remove_from(&self, source: &str, path: FilePath) -> Result<(), RemoveError> {
        let command = Command::RemoveFrom {
            source: source.to_owned(),
            path: path.clone(),
        };
        let proposed = self.inner.group.propose(command).await;
        match proposed.map_err(RemoveError::Propose)? {
            Outcome::Removed => Ok(()),
            _ => Err(RemoveError::NotFound(path)),
        }
    }
}
