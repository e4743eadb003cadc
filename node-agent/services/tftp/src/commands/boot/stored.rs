//! The boot files that a group has, so that `boot` uploads only what it lacks.

use std::collections::BTreeMap;

use admin_client::leader::Leader;
use anyhow::{Context, ensure};
use futures::stream;
use sha2::{Digest as _, Sha256};

use super::input::Input;
use crate::commands::files;

/// A group's boot files, as they were when the command started.
pub(crate) struct BootFiles {
    pub(crate) leader: Leader,
    /// The SHA-256 of each file.
    files: BTreeMap<String, String>,
}

impl BootFiles {
    pub(crate) async fn read(leader: Leader) -> anyhow::Result<Self> {
        let files = leader
            .ask(|client, _| async move { client.files().await })
            .await?;
        let files = files
            .into_iter()
            .filter(|file| file.path.starts_with(tftp_server::boot::ROOT));
        let files = files.map(|file| (file.path, file.sha256)).collect();
        Ok(Self { leader, files })
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.files.contains_key(name)
    }

    /// Stores a small file, unless the group had it already.
    pub(crate) async fn update(&self, name: &str, content: &[u8]) -> anyhow::Result<()> {
        if self.files.get(name) == Some(&hex::encode(Sha256::digest(content))) {
            return Ok(());
        }
        let stored = self.leader.ask(|client, _| async move {
            let body = stream::iter([Ok(content.to_vec().into())]);
            client.put_file(name, None, content.len() as u64, body).await
        });
        stored.await.map(drop).with_context(|| format!("storing {name}"))
    }

    /// Stores a profile's file in `directory`, unless the group had it already.
    pub(super) async fn upload(&self, directory: &str, input: &Input) -> anyhow::Result<()> {
        let name = format!("{directory}{}", input.stored_name());
        if self.files.get(&name).map(String::as_str) == Some(input.sha256()) {
            return Ok(());
        }
        let file = files::put(&self.leader, input.path(), &name, None).await?;
        if file.sha256 != input.sha256() {
            files::remove(&self.leader, &name, None).await?;
        }
        ensure!(
            file.sha256 == input.sha256(),
            "{} changed while it was stored",
            input.path().display()
        );
        Ok(())
    }
}
