//! Lets the server refuse a file's new content before it replaces the old.

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::{FilesOf, Group, OpenFileOf, PutError, PutMode, lock};
use crate::path::FilePath;
use crate::state::{ContentHash, FileVersion};

/// New content for an existing file. It is on this member's disk, but not in the log yet.
pub struct Replacement<G: Group> {
    /// The name of the file that changes.
    pub path: FilePath,
    /// Its new content.
    pub file: OpenFileOf<G>,
    /// Whether a file source puts it.
    pub is_of_source: bool,
}

/// Accepts a replacement, or says why not.
pub(crate) type Review<G> =
    Arc<dyn Fn(FilesOf<G>, Replacement<G>) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// The [`Review`] in force.
pub(super) struct Reviewer<G: Group>(Review<G>);

impl<G: Group> fmt::Debug for Reviewer<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reviewer")
    }
}

impl<G: Group> FilesOf<G> {
    /// Passes every later change of an existing file to `review`, instead of to the former one.
    pub fn review_replacements(&self, review: Review<G>) {
        *lock(&self.inner.reviewer) = Some(Reviewer(review));
    }

    /// Fails if `content`, which must be on this member's disk, may not replace the file `path`.
    pub(super) async fn review(
        &self,
        path: &FilePath,
        (content, size): (ContentHash, u64),
        mode: PutMode<'_>,
    ) -> Result<(), PutError> {
        let stored = self.inner.group.local(|state| state.lookup(path));
        let stored = stored.filter(|stored| stored.content != content && !matches!(mode, PutMode::New));
        let review = lock(&self.inner.reviewer)
            .as_ref()
            .map(|reviewer| reviewer.0.clone());
        let (Some(stored), Some(review)) = (stored, review) else {
            return Ok(());
        };
        let replacement = Replacement {
            path: path.clone(),
            file: OpenFileOf {
                version: FileVersion {
                    content,
                    size,
                    ..stored
                },
                pin: self.pin(content),
            },
            is_of_source: matches!(mode, PutMode::Of(_)),
        };
        review(self.clone(), replacement).await.map_err(PutError::Faulty)
    }
}
