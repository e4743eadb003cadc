//! Gives continuous backup the content of the boot server's files.

use anyhow::Context;
use backup::{ContentSource, OpenedContent};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use replication::{ArchivedEntry, Replica};
use tftp_core::state::{ContentHash, TftpState};
use tftp_server::files::Files;

pub(super) struct Contents(pub(super) Files, pub(super) Replica<TftpState>);

impl ContentSource for Contents {
    fn added_by(&self, entry: &ArchivedEntry) -> anyhow::Result<Vec<[u8; 32]>> {
        let Some(command) = entry.command::<TftpState>()? else {
            return Ok(Vec::new());
        };
        let files = self
            .1
            .local(|state| state.stored_by(command))
            .context("an undeleted file has left the trash")?;
        Ok(files.into_iter().map(|file| file.content.0).collect())
    }

    fn open(&self, sha256: [u8; 32]) -> BoxFuture<'_, anyhow::Result<OpenedContent>> {
        Box::pin(async move {
            let (size, bytes) = self.0.content(ContentHash(sha256)).await?;
            Ok((size, bytes.map_err(std::io::Error::other).boxed()))
        })
    }
}
