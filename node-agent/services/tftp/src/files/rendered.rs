//! Content that belongs to no file, but to the session of one client.

use bytes::Bytes;

use super::{FilesOf, Group, Pin, PutError};
use crate::state::ContentHash;

/// Content that a majority has on disk. It stays there while this exists, and as long as a session has it.
pub(crate) struct RenderedContentOf<G: Group> {
    pub(crate) content: ContentHash,
    pub(crate) size: u64,
    _pin: Pin<G>,
}

impl<G: Group> FilesOf<G> {
    /// Has a majority store these bytes; only on the leader.
    ///
    /// # Errors
    /// When a disk refuses, or there is no majority.
    pub(crate) async fn store_rendered(&self, bytes: Bytes) -> Result<RenderedContentOf<G>, PutError> {
        let _permit = self.acquire(&self.inner.puts).await?;
        let mut writer = self
            .inner
            .store
            .writer(bytes.len() as u64)
            .await
            .map_err(PutError::Store)?;
        writer.write(bytes).await.map_err(PutError::Store)?;
        let sealed = writer.seal().await.map_err(PutError::Store)?;
        // Pinned before it gets its final name: from then on it could be found and deleted as idle content.
        let pin = self.pin(sealed.hash());
        let (content, size) = sealed.commit().await.map_err(PutError::Store)?;
        self.replicate(content, size).await?;
        Ok(RenderedContentOf {
            content,
            size,
            _pin: pin,
        })
    }
}
