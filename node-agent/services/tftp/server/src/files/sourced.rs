//! Puts and removals on behalf of a file source. A source replaces and removes only its own files, never those of a
//! client or another source.

use std::error::Error;

use bytes::Bytes;
use futures::Stream;
use replication::{Leadership, ProposeError};
use tftp_core::path::FilePath;
use tftp_core::state::{Actor, Command, ContentHash, FileVersion, Outcome, SourceChange};

use super::peer::{ContentResponse, Request};
use super::{Declined, ExpectedContent, FilesOf, Group, PutError, PutMode, RemoveError};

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
        let stored = self.put_with_mode(path, bytes, expected, PutMode::Of(source));
        Ok(stored.await?.0)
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
        let proposed = self
            .propose_by(PutMode::Of(source).actor(self.inner.group.format()), command)
            .await;
        match proposed.map_err(RemoveError::Propose)? {
            Outcome::Removed => Ok(()),
            _ => Err(RemoveError::NotFound(path)),
        }
    }

    /// Moves a file of a source that is no longer configured to the trash. Leader only.
    pub async fn remove_orphan(&self, source: &str, path: FilePath) -> Result<(), ProposeError> {
        let (actor, source) = (Actor::DroppedSource(source.to_owned()), source.to_owned());
        self.propose_by(actor, Command::RemoveFrom { source, path })
            .await
            .map(drop)
    }

    /// Changes what the group knows about a source. Works on any member.
    pub async fn record(&self, source: &str, change: SourceChange) -> Result<(), Declined> {
        let (role, source) = (*self.inner.group.leadership().borrow(), source.to_owned());
        match role {
            Leadership::Follower { leader } => {
                self.request_change(leader, &Request::Record(source, change))
                    .await
            }
            Leadership::Leader { .. } => match self.handle_record(source, change).await {
                ContentResponse::Declined(declined) => Err(declined),
                _ => Ok(()),
            },
        }
    }

    /// Handles [`Request::Record`] on the leader.
    pub(super) async fn handle_record(&self, source: String, change: SourceChange) -> ContentResponse {
        match self.inner.group.propose(Command::Source { source, change }).await {
            Ok(Outcome::Put { version, .. }) => ContentResponse::Changed { index: version },
            outcome => {
                let error = outcome.err().unwrap_or(ProposeError::OutcomeUnknown);
                ContentResponse::Declined(PutError::Propose(error).into())
            }
        }
    }
}
