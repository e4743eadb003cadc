//! Checks that files which a member or edge cache has read are those that its group has now.

use bytes::Bytes;
use futures::{StreamExt as _, TryFutureExt as _};
use replication::{AskError, Leadership, ReplyStream};
use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;

use super::cache::{NO_DIGEST, decode_part};
use super::list::List;
use super::peer::{Request, decode_listed, encode_request};
use super::{FilesOf, Group};

impl<G: Group> FilesOf<G> {
    /// Checks that the group has these files with this content, and none where it is `None`. The leader decides,
    /// so the caller must bound the wait.
    ///
    /// # Errors
    /// When a file differs, or the group's files are unknown. The text says which.
    pub async fn expect_current(&self, read: &[(FilePath, Option<ContentHash>)]) -> Result<(), String> {
        if read.is_empty() {
            return Ok(());
        }
        let paths = read.iter().map(|(path, _)| path.as_str().to_owned());
        let list = self.list_of_group(paths.collect()).await?;
        let is_current =
            |(path, content): &(FilePath, _)| list.get(path).map(|file| file.content) == *content;
        let why = "the group has changed a file that this copy still has in its former version";
        read.iter()
            .all(is_current)
            .then_some(())
            .ok_or_else(|| why.to_owned())
    }

    async fn list_of_group(&self, prefixes: Vec<String>) -> Result<List, String> {
        let known = vec![NO_DIGEST];
        let request = self.marked(encode_request(&Request::List { prefixes, known }));
        let upstream = self.inner.upstream.lock().clone();
        let mut replies = match upstream {
            Some(upstream) => (upstream.ask)(request).await.map_err(|error| error.to_string())?,
            None => self.handle_request(&request),
        };
        let ended = "the response ended early";
        decode_listed(
            &replies
                .next()
                .await
                .ok_or(ended)?
                .map_err(|error| error.to_string())?,
        )?;
        let only_bucket = decode_part(replies.next().await.ok_or(ended)?)?;
        Ok(List::from_iter(only_bucket.files))
    }

    /// The leader's response to `request`; `None` if this member leads. A follower's own state may be seconds old.
    pub(super) fn forward_to_leader(&self, request: &[u8]) -> Option<ReplyStream> {
        let Leadership::Follower { leader } = *self.inner.group.leadership().borrow() else {
            return None;
        };
        let (files, request) = (self.clone(), Bytes::copy_from_slice(request));
        let asked = async move { files.ask(leader.ok_or("the group has no leader")?, request).await };
        Some(asked.map_err(AskError).try_flatten_stream().boxed())
    }
}
