//! Reads back the files that a restore of the latest state needs, slowly. A new base backup replaces damaged ones.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt};
use replication::Backup;
use tokio::io::AsyncReadExt;
use tokio::time::sleep;
use tokio_util::io::ReaderStream;

use super::{Loop, Session, TICK};
use crate::archive::Archive;
use crate::catalog::is_damage;
use crate::chunks::{Chunks, checked, damaged, drain};
use crate::contents::{ContentDigest, contents, verify_digest};
use crate::continuous::timeline::Start;

impl Session {
    pub(super) async fn scrub(&self) -> Infallible {
        let (mut pause, mut has_failed) = (FIRST_PAUSE, false);
        loop {
            sleep(pause).await;
            while self.position.get().is_none() || self.is_damaged.get() {
                base::next_tick(TICK).await;
            }
            let outcome = match self.read_back().await {
                Err(error) if is_damage(&error) => {
                    self.is_damaged.set(true);
                    self.report_gap(0, &format!("{error:#}"));
                    Ok(())
                }
                outcome => outcome,
            };
            // Retention may just have removed a file, so one failure says nothing.
            if std::mem::replace(&mut has_failed, outcome.is_err()) {
                self.report_outcome(Loop::Scrub, &outcome);
            }
            pause = if has_failed { FIRST_PAUSE } else { INTERVAL };
        }
    }

    async fn read_back(&self) -> anyhow::Result<()> {
        let (archive, timeline) = (&*self.archive()?, self.timeline());
        let history = archive.history().await?;
        let start = history
            .starts(timeline)
            .pop()
            .context("there is no base backup")?;
        let read = self.read_backup(archive, &start).await;
        read.with_context(|| format!("verifying the backup {}", start.name))?;
        for name in archive.segments(timeline, start.index).await? {
            let (segment, mut reader) = archive.segment(timeline, name).await?;
            pace(name.bytes, FILE_PAUSE).await;
            for (hash, bytes) in segment.contents {
                let chunks = ReaderStream::new((&mut reader).take(bytes)).boxed();
                let read = drain(verify_digest(ContentDigest(hash), paced(chunks))).await;
                read.with_context(|| format!("verifying the segment {name}"))?;
            }
        }
        Ok(())
    }

    async fn read_backup(&self, archive: &Archive, start: &Start) -> anyhow::Result<()> {
        let (key, chunks) = archive.backup(&start.name).await?;
        let chunks = paced(checked(chunks, self.of.member.group).0);
        if !self.of.member.service.has_files() {
            return Ok(drain(chunks).await?);
        }
        // The member itself holds a state of this size.
        let bytes = chunks.try_collect::<Vec<_>>().await?.concat();
        let wanted = contents(&Backup::decode(&bytes.into())?)?;
        let stored: BTreeSet<_> = archive.contents(key).await?;
        if let Some((_, lost)) = wanted.iter().find(|(hash, _)| !stored.contains(hash)) {
            // Retention removes a backup before its content.
            ensure!(
                archive.backups().await?.contains(&start.name),
                "it has been removed"
            );
            return Err(damaged("its content is lost")).with_context(|| format!("its file {}", lost.path));
        }
        for (hash, file) in wanted {
            let read = drain(verify_digest(hash, paced(archive.content(key, hash).await?))).await;
            read.with_context(|| format!("its file {}", file.path))?;
            pace(0, FILE_PAUSE).await;
        }
        Ok(())
    }
}

/// Slows a stream down to [`BYTES_PER_SECOND`].
fn paced(chunks: Chunks<'_>) -> Chunks<'_> {
    let slow = |chunk: bytes::Bytes| async move {
        pace(chunk.len() as u64, Duration::ZERO).await;
        Ok(chunk)
    };
    chunks.and_then(slow).boxed()
}

async fn pace(bytes: u64, least: Duration) {
    sleep(least.max(Duration::from_micros(bytes * 1_000_000 / BYTES_PER_SECOND))).await;
}

/// When a new leader begins, and how long it waits after a failure.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
/// The pause between two rounds. A bucket may bill each for the size of the state.
const INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// A tenth of a link of 100 Mbit/s.
const BYTES_PER_SECOND: u64 = 1 << 20;
/// Limits the requests to ten a second.
const FILE_PAUSE: Duration = Duration::from_millis(100);
