//! Stores rendered templates. Their content is referenced by one client's session instead of by a file.

use bytes::Bytes;
use tftp_core::state::ContentHash;

use super::{FilesOf, Group, Pin, PutError};

/// Rendered content that a majority has on disk. It is kept while this value exists or a session references it.
pub struct RenderedContentOf<G: Group> {
    pub content: ContentHash,
    pub size: u64,
    _pin: Pin<G>,
}

impl<G: Group> FilesOf<G> {
    /// Stores `bytes` on a majority of the voters. Leader only.
    ///
    /// # Errors
    /// On a disk error, or when no majority stores the content in time.
    pub async fn store_rendered(&self, bytes: Bytes) -> Result<RenderedContentOf<G>, PutError> {
        let _permit = self.acquire(&self.inner.puts).await?;
        let failed = |error| self.not_stored(error);
        let mut writer = self
            .inner
            .store
            .writer(bytes.len() as u64)
            .await
            .map_err(failed)?;
        writer.write(bytes).await.map_err(failed)?;
        let sealed = writer.seal().await.map_err(failed)?;
        // Pin before the rename: afterwards the garbage collector could find the content unreferenced and delete it.
        let pin = self.pin(sealed.hash());
        let (content, size) = sealed.commit().await.map_err(failed)?;
        self.replicate(content, size).await?;
        Ok(RenderedContentOf {
            content,
            size,
            _pin: pin,
        })
    }
}
