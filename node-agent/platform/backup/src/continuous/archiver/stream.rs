//! Uploads the committed log, segment by segment.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures::{StreamExt, stream};
use replication::{ArchivedEntry, ExportError, LogPoint};
use tokio::time::{Instant, sleep};

use super::{Loop, Position, Session, TICK};
use crate::chunks::ChunkStream;
use crate::contents::{ContentDigest, verify_digest};
use crate::continuous::segment::{Chain, Segment};
use crate::members::ContentSource;

/// The log entry with this index can no longer be archived.
#[derive(Debug, thiserror::Error)]
#[error("log entry {0} cannot be archived: {1}")]
struct Lost(u64, String);

impl Session {
    pub(super) async fn stream(&self) -> Infallible {
        // The rest of the limit is for the upload itself.
        let interval = Duration::from_secs(self.of.options.loss_seconds_max.into()) * 2 / 5;
        let mut due = Instant::now();
        loop {
            base::next_tick(TICK).await;
            let (began, before) = (Instant::now(), self.position.get());
            let is_full = |at: Position| {
                self.of.member.node.log_bytes_after(at.covered.index) >= ENTRY_BYTES_MAX as u64
            };
            if self.newest_base().is_none() || began < due && !before.is_some_and(is_full) {
                continue;
            }
            let mut flushed = self.flush().await;
            if let Some(lost) = flushed.as_ref().err().and_then(anyhow::Error::downcast_ref) {
                flushed = self.skip_gap(lost).await;
            }
            let is_busy = before
                .zip(self.position.get())
                .is_some_and(|(before, now)| before.archived != now.archived);
            let pause = if is_busy {
                HEAD_INTERVAL
            } else {
                HEAD_INTERVAL_IDLE
            };
            if flushed.is_ok()
                && self
                    .head
                    .get()
                    .is_none_or(|(_, written)| written.elapsed() >= pause)
            {
                flushed = self.write_head().await;
            }
            self.report_outcome(Loop::Stream, &flushed);
            if flushed.is_err() {
                sleep(RETRY_AFTER).await;
            } else if is_busy {
                due = began + interval;
            }
        }
    }

    /// Archives all entries that are applied now.
    pub(super) async fn flush(&self) -> anyhow::Result<()> {
        let (Some(base), timeline) = (self.newest_base(), self.timeline()) else {
            return Ok(());
        };
        let (node, base) = (&self.of.member.node, base.index);
        if self.position.get().is_none()
            && let Some(end) = self.find_end().await?
        {
            self.compared.set(end.index);
            self.advance_to(end);
        }
        let applied = node.status().applied_index.max(base);
        // Even entries that change nothing must be archived up to a base backup, or they would look like a gap.
        let is_behind = |at: &Position| at.covered.index < applied || at.archived < base;
        while let Some(at) = self.position.get().filter(is_behind) {
            let log = match node.export_log_after(at.covered, ENTRY_BYTES_MAX) {
                Err(ExportError::Compacted(index)) => {
                    return Err(Lost(index, "it has been compacted".to_owned()).into());
                }
                exported => exported?,
            };
            if !log.entries.is_empty() || !log.hashes.is_empty() || at.archived < base.min(log.last) {
                let segment = Segment {
                    timeline,
                    first: at.archived + 1,
                    last: log.last,
                    secret: log.secret,
                    entries: log.entries,
                    contents: Vec::new(),
                    chain: Chain {
                        follows: at.covered.hash,
                        hashes: log.hashes,
                    },
                };
                self.upload(segment).await?;
            } else if log.last > at.covered.index {
                let covered = LogPoint {
                    index: log.last,
                    ..at.covered
                };
                self.advance(Position { covered, ..at });
            } else {
                break;
            }
        }
        Ok(())
    }

    /// Records how far the timeline has reached, if that has changed.
    pub(super) async fn write_head(&self) -> anyhow::Result<()> {
        let reached = self.position.get().map(|at| (self.timeline(), at.archived));
        if let Some((timeline, index)) = reached.filter(|_| reached != self.head.get().map(|(head, _)| head))
        {
            self.archive()?.advance_head(timeline, index).await?;
            self.head.set(Some(((timeline, index), Instant::now())));
        }
        Ok(())
    }

    async fn upload(&self, mut segment: Segment) -> anyhow::Result<()> {
        let archive = self.archive()?;
        let contents = match &self.of.member.files {
            Some(files) => attach_contents(&**files, &mut segment).await?,
            None => Vec::new(),
        };
        let name = archive
            .put_segment(&segment, stream::iter(contents).flatten().boxed())
            .await?;
        // The other loop may have started a new timeline meanwhile.
        if segment.timeline == self.timeline() {
            self.since_base
                .update(|(count, bytes)| (count + 1, bytes + name.bytes));
            self.report(|status| status.until_unix_ms = status.until_unix_ms.max(name.unix_ms));
            self.advance_to(segment.chain.point(name.last));
        }
        Ok(())
    }

    /// Waits for a base backup that includes the lost entry, and continues after it.
    async fn skip_gap(&self, lost: &Lost) -> anyhow::Result<()> {
        self.report_gap(lost.0, &lost.to_string());
        loop {
            if let Some(base) = self.newest_base().filter(|base| base.index >= lost.0) {
                self.advance_to(self.archive()?.point_of(&base.name).await?);
                self.is_survey_due.set(true);
                return Ok(());
            }
            base::next_tick(TICK).await;
        }
    }

    fn advance_to(&self, point: LogPoint) {
        self.advance(Position {
            archived: point.index,
            covered: point,
        });
    }

    fn advance(&self, to: Position) {
        self.position.set(Some(to));
        self.report(|status| (status.archived_index, status.covered_index) = (to.archived, to.covered.index));
    }
}

/// Opens the file content that the segment's entries add. Ends the segment early when it is full, or before an entry
/// whose content is gone.
async fn attach_contents(files: &dyn ContentSource, segment: &mut Segment) -> Result<Vec<ChunkStream>, Lost> {
    let (mut streams, mut known, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
    for (place, entry) in segment.entries.iter().enumerate() {
        let is_full = bytes >= CONTENT_BYTES_MAX || streams.len() >= CONTENTS_MAX;
        let opened = match place {
            0 => Some(await_contents(files, entry).await?),
            _ if is_full => None,
            _ => open_contents(files, entry).await.ok(),
        };
        let Some(opened) = opened else {
            segment.last = entry.index - 1;
            segment.entries.truncate(place);
            segment.chain.hashes.retain(|(index, _)| *index <= segment.last);
            break;
        };
        for (hash, size, chunks) in opened.into_iter().filter(|(hash, ..)| known.insert(*hash)) {
            segment.contents.push((hash, size));
            streams.push(verify_digest(ContentDigest(hash), chunks));
            bytes += size;
        }
    }
    Ok(streams)
}

/// The SHA-256, the size and the bytes of each content.
type Opened = Vec<([u8; 32], u64, ChunkStream)>;

async fn await_contents(files: &dyn ContentSource, entry: &ArchivedEntry) -> Result<Opened, Lost> {
    let give_up = Instant::now() + CONTENT_AWAITED_FOR;
    loop {
        match open_contents(files, entry).await {
            Err(_) if Instant::now() < give_up => sleep(RETRY_AFTER).await,
            opened => return opened.map_err(|error| Lost(entry.index, format!("{error:#}"))),
        }
    }
}

async fn open_contents(files: &dyn ContentSource, entry: &ArchivedEntry) -> anyhow::Result<Opened> {
    let mut opened = Vec::new();
    for hash in files.added_by(entry)? {
        let (size, chunks) = files.open(hash).await?;
        opened.push((hash, size, chunks));
    }
    Ok(opened)
}

/// A segment ends once its entries have this size, so that it usually fits one S3 request of 8 MiB.
const ENTRY_BYTES_MAX: usize = 6 << 20;
/// A segment also ends once it has this much file content, or this many files. A restore may read it all for one file.
const CONTENT_BYTES_MAX: u64 = 64 << 20;
const CONTENTS_MAX: usize = 4096;

/// How long missing content is awaited before it counts as a gap. The member that has it may be restarting.
const CONTENT_AWAITED_FOR: Duration = Duration::from_secs(15);
/// How often a busy group's head is written. A head for each segment would double the requests.
const HEAD_INTERVAL: Duration = Duration::from_secs(60);
/// The same once the group's writes pause.
const HEAD_INTERVAL_IDLE: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_secs(1);
