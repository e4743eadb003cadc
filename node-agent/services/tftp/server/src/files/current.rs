//! Checks that files which a member or edge cache has read are those that its group has now.

use bytes::Bytes;
use futures::{StreamExt as _, TryFutureExt as _};
use replication::{AskError, ReplyStream};
use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;

use super::cache::NO_DIGEST;
use super::list::{List, Part};
use super::peer::{Request, await_message, decode, decode_listed, encode_request};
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
        read.iter().all(is_current).then_some(()).ok_or(why.to_owned())
    }

    async fn list_of_group(&self, prefixes: Vec<String>) -> Result<List, String> {
        let known = vec![NO_DIGEST];
        let request = self.marked(encode_request(&Request::List { prefixes, known }));
        let upstream = self.inner.upstream.lock().clone();
        let mut replies = match upstream {
            Some(upstream) => (upstream.ask)(request).await.map_err(|error| error.to_string())?,
            None => self.handle_request(&request),
        };
        decode_listed(&await_message(&mut replies).await?)?;
        let only_bucket: Part = decode(&await_message(&mut replies).await?)?;
        Ok(List::from_iter(only_bucket.files))
    }

    /// The leader's response to `request`.
    pub(super) fn forward_to_leader(self, request: Bytes) -> ReplyStream {
        let asked = async move {
            self.ask(self.leader().ok_or("the group has no leader")?, request)
                .await
        };
        asked.map_err(AskError).try_flatten_stream().boxed()
    }
}
