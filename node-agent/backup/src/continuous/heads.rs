//! The head of each timeline: a log index that the archive has had. Without it, a timeline that has lost its last files
//! would look complete. A former leader may write a lower index, which is still true.

use std::collections::BTreeMap;

use anyhow::Context;
use uuid::Uuid;

use crate::archive::Archive;
use crate::chunks::{from_bytes, read_to_end};

impl Archive {
    /// Call it after the file with this index is written.
    pub(super) async fn put_head(&self, group: Uuid, index: u64) -> anyhow::Result<()> {
        self.storage
            .write(&path(group), from_bytes(index.to_string().into()))
            .await
    }

    pub(super) async fn remove_head(&self, group: Uuid) -> anyhow::Result<()> {
        self.storage.remove(&path(group)).await
    }

    /// Call it before listing the segments, so that a running leader is not ahead of that list.
    pub(crate) async fn heads(&self) -> anyhow::Result<BTreeMap<Uuid, u64>> {
        let mut heads = BTreeMap::new();
        for group in self
            .storage
            .list(FOLDER)
            .await?
            .iter()
            .flat_map(|file| file.parse())
        {
            let text = read_to_end(self.storage.read(&path(group)).await?, BYTES_MAX).await;
            let index = text
                .map_err(anyhow::Error::from)
                .and_then(|text| Ok(str::from_utf8(&text)?.parse()?));
            heads.insert(group, index.with_context(|| self.storage.reading(&path(group)))?);
        }
        Ok(heads)
    }
}

pub(super) fn path(group: Uuid) -> String {
    format!("{FOLDER}/{group}")
}

const FOLDER: &str = "timelines";

/// The digits of the greatest index.
const BYTES_MAX: usize = 20;
