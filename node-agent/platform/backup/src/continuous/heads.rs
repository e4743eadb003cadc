//! The head of each timeline, and the order of the timelines. No file is ever overwritten, which some buckets forbid.
//!
//! A head is a log index that the archive has had. Without it, a timeline that has lost its last files would look complete.
//! It is in the name of an empty file, in a folder that sorts before `log`. A tool such as rsync thus lists no head whose
//! segment it misses, however busy the group is.

use std::collections::BTreeSet;

use anyhow::Context;
use bytes::Bytes;
use uuid::Uuid;

use crate::archive::Archive;
use crate::chunks::{from_bytes, read_to_end};
use crate::lock::Lock;
use crate::succession::Succession;
use crate::{checked_json, note};

impl Archive {
    /// Marks a timeline as having a log, and advances its head. Call it after the file with this index is written.
    pub(super) async fn put_head(&self, timeline: Uuid, index: u64) -> anyhow::Result<()> {
        if !self.storage.list(FOLDER).await?.contains(&timeline.to_string()) {
            // The marker's index stands in for the head while that has no file.
            let text = from_bytes(index.to_string().into());
            self.storage.write(&path(timeline), text).await?;
        }
        self.advance_head(timeline, index).await
    }

    /// Like [`Self::put_head`], for a timeline that is marked already.
    pub(super) async fn advance_head(&self, timeline: Uuid, index: u64) -> anyhow::Result<()> {
        let former = self.heads(timeline).await?;
        if former.last() < Some(&index) {
            self.storage
                .write(&head_path(timeline, index), from_bytes(Bytes::new()))
                .await?;
            // Credentials may lack the right to delete, and a former head stays true.
            self.remove_heads(timeline, former).await.ok();
        }
        Ok(())
    }

    pub(super) async fn remove_head(&self, timeline: Uuid) -> anyhow::Result<()> {
        self.remove_heads(timeline, self.heads(timeline).await?).await?;
        self.storage.remove(&path(timeline)).await
    }

    async fn remove_heads(&self, timeline: Uuid, heads: BTreeSet<u64>) -> anyhow::Result<()> {
        for index in heads {
            self.storage.remove(&head_path(timeline, index)).await?;
        }
        Ok(())
    }

    async fn heads(&self, timeline: Uuid) -> anyhow::Result<BTreeSet<u64>> {
        Ok(numbers(
            &self.storage.list(HEADS).await?,
            &format!("{timeline}-"),
            "",
        ))
    }

    /// The head of a timeline that has a log. Call it before listing the segments, so that a running leader is not ahead
    /// of that list.
    pub(super) async fn head(&self, timeline: Uuid) -> anyhow::Result<u64> {
        match self.heads(timeline).await?.last() {
            Some(head) => Ok(*head),
            None => Ok(self.read_json(&path(timeline)).await?.unwrap_or_default()),
        }
    }

    /// The timelines that have a log, and the order of all.
    pub(crate) async fn timelines(&self) -> anyhow::Result<(BTreeSet<Uuid>, Succession)> {
        let files = self.storage.list(FOLDER).await?;
        let succession = match successions(&files).last() {
            Some(number) => self.read_json(&succession_path(*number)).await?,
            None => None,
        };
        // A bucket's expiry rule may have removed a marker, which is written only once.
        let heads = self.storage.list(HEADS).await?;
        let of_heads = heads.iter().filter_map(|head| Some(head.rsplit_once('-')?.0));
        let with_log = files
            .iter()
            .map(String::as_str)
            .chain(of_heads)
            .flat_map(str::parse);
        Ok((with_log.collect(), succession.unwrap_or_default()))
    }

    pub(crate) async fn put_succession(&self, lock: &Lock, succession: &Succession) -> anyhow::Result<()> {
        let mut former = successions(&self.storage.list(FOLDER).await?);
        // The newest stays, because a reader may just have listed it.
        let next = former.pop_last().map_or(0, |newest| newest + 1);
        lock.confirm().await?;
        let text = from_bytes(checked_json::encode(succession)?.into());
        self.storage.write(&succession_path(next), text).await?;
        for number in former {
            self.storage.remove(&succession_path(number)).await.ok();
        }
        Ok(())
    }

    /// `None` if the file is damaged. That blocks no restore: the log's hash keeps histories apart without these files.
    async fn read_json<T: serde::de::DeserializeOwned>(&self, file: &str) -> anyhow::Result<Option<T>> {
        let text = read_to_end(self.storage.read(file).await?, BYTES_MAX).await;
        let value = checked_json::decode(&text.with_context(|| self.storage.reading(file))?);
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

fn head_path(timeline: Uuid, index: u64) -> String {
    format!("{HEADS}/{timeline}-{index}")
}

fn succession_path(number: u64) -> String {
    match number {
        0 => format!("{FOLDER}/{FIRST_SUCCESSION}"),
        _ => format!("{FOLDER}/succession-{number}.json"),
    }
}

fn successions(files: &[String]) -> BTreeSet<u64> {
    let mut all = numbers(files, "succession-", ".json");
    all.extend(files.iter().any(|file| file == FIRST_SUCCESSION).then_some(0));
    all
}

/// The numbers that stand between `before` and `after` in the names of `files`.
fn numbers(files: &[String], before: &str, after: &str) -> BTreeSet<u64> {
    let texts = files
        .iter()
        .filter_map(|file| file.strip_prefix(before)?.strip_suffix(after));
    texts.flat_map(str::parse).collect()
}

const FOLDER: &str = "timelines";
const HEADS: &str = "heads";
const FIRST_SUCCESSION: &str = "succession.json";

/// Size limit of a file: enough for the names of 400,000 backups.
const BYTES_MAX: usize = 16 << 20;
