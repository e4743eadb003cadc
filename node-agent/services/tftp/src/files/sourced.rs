//! Files that come from a source. A source replaces and removes only the files that it brought itself, and
//! none that a person or another source has put.

use std::error::Error;

use bytes::Bytes;
use futures::Stream;

use super::{ExpectedContent, FilesOf, Group, PutError, PutMode, RemoveError};
use crate::path::FilePath;
use crate::state::{Command, ContentHash, FileVersion, Outcome};

impl<G: Group> FilesOf<G> {
    /// As [`FilesOf::put`], for a source; the bytes must be those of `content`.
    ///
    /// # Errors
    /// See [`PutError`]; [`PutError::OfAnother`] when the file is not this source's.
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

    /// As [`FilesOf::put_from`], for a source that may not know the size or the hash of
    /// the bytes before they come.
    ///
    /// # Errors
    /// See [`PutError`]; [`PutError::OfAnother`] when the file is not this source's.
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

    /// As [`FilesOf::remove`], for a source.
    ///
    /// # Errors
    /// See [`RemoveError`]; [`RemoveError::NotFound`] also when the file is not this source's.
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
