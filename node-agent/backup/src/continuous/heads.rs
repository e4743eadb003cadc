//! The folder `timelines`: the head of each timeline, and the order of the timelines.
//!
//! A head is a log index that the archive has had. Without it, a timeline that has lost its last files would look complete.
//! A leader may write a lower index than the last, which is still true.

use std::collections::BTreeSet;

use anyhow::Context;
use uuid::Uuid;

use crate::archive::Archive;
use crate::chunks::{from_bytes, read_to_end};
use crate::lock::Lock;
use crate::note;
use crate::succession::Succession;

impl Archive {
    /// Call it after the file with this index is written.
    pub(super) async fn put_head(&self, timeline: Uuid, index: u64) -> anyhow::Result<()> {
        self.storage
            .write(&path(timeline), from_bytes(index.to_string().into()))
            .await
    }

    pub(super) async fn remove_head(&self, timeline: Uuid) -> anyhow::Result<()> {
        self.storage.remove(&path(timeline)).await
    }

    /// The head of a timeline that has one; 0 if it is damaged. Call it before listing the segments, so that a running
    /// leader is not ahead of that list.
    pub(super) async fn head(&self, timeline: Uuid) -> anyhow::Result<u64> {
        Ok(self.read_json(&path(timeline)).await?.unwrap_or_default())
    }

    /// The timelines that have a head, and the order of all.
    pub(crate) async fn timelines(&self) -> anyhow::Result<(BTreeSet<Uuid>, Succession)> {
        let files = self.storage.list(FOLDER).await?;
        let succession = match files.iter().any(|file| file == SUCCESSION) {
            true => self.read_json(&format!("{FOLDER}/{SUCCESSION}")).await?,
            false => None,
        };
        let with_head = files.iter().flat_map(|file| file.parse());
        Ok((with_head.collect(), succession.unwrap_or_default()))
    }

    pub(crate) async fn put_succession(&self, lock: &Lock, succession: &Succession) -> anyhow::Result<()> {
        lock.confirm().await?;
        let text = from_bytes(serde_json::to_vec(succession)?.into());
        self.storage.write(&format!("{FOLDER}/{SUCCESSION}"), text).await
    }

    /// `None` if the file is damaged. That blocks no restore: the log's hash keeps histories apart without these files.
    async fn read_json<T: serde::de::DeserializeOwned>(&self, file: &str) -> anyhow::Result<Option<T>> {
        let text = read_to_end(self.storage.read(file).await?, BYTES_MAX).await;
        let value = serde_json::from_slice(&text.with_context(|| self.storage.reading(file))?).ok();
        if value.is_none() {
            note(format_args!(
                "warning: {file} of the archive is damaged, and is ignored"
            ));
        }
        Ok(value)
    }
}

pub(super) fn path(timeline: Uuid) -> String {
    format!("{FOLDER}/{timeline}")
}

const FOLDER: &str = "timelines";
const SUCCESSION: &str = "succession.json";

/// Size limit of a file: enough for the names of 400,000 backups.
const BYTES_MAX: usize = 16 << 20;
