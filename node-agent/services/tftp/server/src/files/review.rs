//! Lets the server refuse a change of files before it is in the log.

use std::sync::Arc;

use futures::future::BoxFuture;
use tftp_core::path::FilePath;
use tftp_core::state::{FileVersion, NewFile};
use tokio::sync::OwnedMutexGuard;

use super::{FilesOf, Group, OpenFileOf, PutError, PutMode};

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

impl<G: Group> FilesOf<G> {
    /// Passes every later put to `review`, instead of to the former one.
    pub fn review_changes(&self, review: Review<G>) {
        *self.inner.reviewer.lock() = Some(review);
    }

    /// Fails if this change may not be made. The content of `put` must be on this member's disk. The caller keeps the
    /// result until it has proposed the change.
    pub(super) async fn review(
        &self,
        put: &[NewFile],
        removed: &[FilePath],
        mode: PutMode<'_>,
    ) -> Result<Accepted, PutError> {
        let review = self.inner.reviewer.lock().clone();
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
