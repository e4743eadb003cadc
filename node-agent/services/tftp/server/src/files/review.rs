//! Lets the server refuse a change of files before it is in the log.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;
use futures::future::BoxFuture;
use tftp_core::path::FilePath;
use tftp_core::state::{FileVersion, NewFile};
use tokio::sync::OwnedMutexGuard;

use super::{ExpectedContent, FilesOf, Group, OpenFileOf, PutError, PutMode};

/// The changes of one log entry. The new content is on this member's disk.
pub struct Proposal<G: Group> {
    /// The files that are created or replaced. They have no version number yet.
    pub put: Vec<(FilePath, OpenFileOf<G>)>,
    /// The files that are removed.
    pub removed: Vec<FilePath>,
    /// Whether a file source makes the change.
    pub is_of_source: bool,
    /// Whether an administrator wants the change whatever the review finds.
    pub is_forced: bool,
}

/// The result of a review that accepts a change.
#[derive(Debug, Default)]
pub struct Accepted {
    /// What the author of the change should know.
    pub warnings: Vec<String>,
    /// Keeps related changes waiting until this one is applied, so that their reviews see it.
    pub turn: Option<OwnedMutexGuard<()>>,
}

/// Accepts a change, or says why not.
pub(crate) type Review<G> =
    Arc<dyn Fn(FilesOf<G>, Proposal<G>) -> BoxFuture<'static, Result<Accepted, String>> + Send + Sync>;

/// The [`Review`] in force.
pub(super) struct Reviewer<G: Group>(Review<G>);

impl<G: Group> fmt::Debug for Reviewer<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reviewer")
    }
}

impl<G: Group> FilesOf<G> {
    /// Passes every later put to `review`, instead of to the former one.
    pub fn review_changes(&self, review: Review<G>) {
        *self.inner.reviewer.lock() = Some(Reviewer(review));
    }

    /// Like [`FilesOf::put`], and also returns the review's warnings. If the put `is_forced`, a reason to refuse it is
    /// only a warning. With a `sender`, the file counts as an upload from that address.
    ///
    /// # Errors
    /// See [`PutError`].
    pub async fn put_with_warnings<S, E>(
        &self,
        path: FilePath,
        bytes: S,
        declared: Option<u64>,
        (is_forced, sender): (bool, Option<std::net::IpAddr>),
    ) -> Result<(FileVersion, Vec<String>), PutError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let mode = match (sender, is_forced) {
            (Some(_), _) => PutMode::Upload(sender),
            (None, true) => PutMode::Force,
            (None, false) => PutMode::Replace,
        };
        self.put_with_mode(path, bytes, ExpectedContent::size(declared), mode)
            .await
    }

    /// Fails if this change may not be made. The content of `put` must be on this member's disk. The caller keeps the
    /// result until it has proposed the change.
    pub(super) async fn review(
        &self,
        put: &[NewFile],
        removed: &[FilePath],
        mode: PutMode<'_>,
    ) -> Result<Accepted, PutError> {
        let review = self
            .inner
            .reviewer
            .lock()
            .as_ref()
            .map(|reviewer| reviewer.0.clone());
        let Some(review) = review.filter(|_| !matches!(mode, PutMode::New(_))) else {
            return Ok(Accepted::default());
        };
        let open = |file: &NewFile| OpenFileOf {
            version: FileVersion {
                content: file.content,
                size: file.size,
                version: 0,
                modified_unix_ms: 0,
            },
            pin: self.pin(file.content),
        };
        let proposal = Proposal {
            put: put.iter().map(|file| (file.path.clone(), open(file))).collect(),
            removed: removed.to_vec(),
            is_of_source: matches!(mode, PutMode::Of(_)),
            is_forced: matches!(mode, PutMode::Force),
        };
        review(self.clone(), proposal).await.map_err(PutError::Faulty)
    }
}
