//! A segment: a range of a group's committed log, with the file content that its entries add.
//!
//! ```text
//!  8 bytes      4 bytes  4 bytes
//! | "QRLOGS02" | crc32c | length | Segment, then Chain (postcard) | each content of `Segment::contents` |
//! ```
//!
//! Numbers are little-endian, and describe the postcard part. Content has its SHA-256. It is inside the segment so that
//! many small files cost one upload, and no pruning of `content/` can remove it.

use std::fmt;

use anyhow::{Context, ensure};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use replication::{ArchivedEntry, LogHash, LogPoint};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::StreamReader;
use uuid::Uuid;

use crate::archive::Archive;
use crate::chunks::{ChunkStream, damaged, from_bytes};
use crate::legacy::UNCHAINED_SEGMENT;
use crate::lock::Lock;

/// What a segment's file name says. Names sort by their first index here, and by their last one as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentName {
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The newest timestamp among the entries; 0 if none has one.
    pub(crate) unix_ms: u64,
    /// The size of the entries.
    pub(crate) bytes: u64,
}

/// A segment without its file content. A stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Segment {
    pub(crate) timeline: Uuid,
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The data key of a hub's passwords.
    pub(crate) secret: Option<String>,
    pub(crate) entries: Vec<ArchivedEntry>,
    /// The SHA-256 and the size of each content that follows.
    pub(crate) contents: Vec<([u8; 32], u64)>,
    #[serde(skip)]
    pub(crate) chain: Chain,
}

/// How a segment continues the log's running hash. A stored format. The default is that of a log before format 14.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Chain {
    /// The hash before the segment's first index.
    pub(crate) follows: LogHash,
    /// Each index at which the hash changes, with the new hash.
    pub(crate) hashes: Vec<(u64, LogHash)>,
}

impl Chain {
    /// The log up to `index`, which lies within the segment or just before it.
    pub(crate) fn point(&self, index: u64) -> LogPoint {
        let passed = self.hashes.partition_point(|(changed, _)| *changed <= index);
        let hash = self.hashes[..passed]
            .last()
            .map_or(self.follows, |(_, hash)| *hash);
        LogPoint { index, hash }
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:020}-{}-{}-{}.log",
            self.last, self.first, self.unix_ms, self.bytes
        )
    }
}

impl SegmentName {
    fn parse(file: &str) -> Option<Self> {
        let mut numbers = file.strip_suffix(".log")?.split('-');
        let mut next = || numbers.next()?.parse().ok();
        let name = Self {
            last: next()?,
            first: next()?,
            unix_ms: next()?,
            bytes: next()?,
        };
        (name.to_string() == file && (name.first..u64::MAX).contains(&name.last)).then_some(name)
    }
}

impl Archive {
    /// The segments of `timeline` that have entries after the index `after`, sorted.
    pub(crate) async fn segments(&self, timeline: Uuid, after: u64) -> anyhow::Result<Vec<SegmentName>> {
        let files = self
            .storage
            .list_after(&folder(timeline), &format!("{after:020}"))
            .await?;
        let mut names = Vec::from_iter(
            files
                .iter()
                .filter_map(|file| SegmentName::parse(file))
                .filter(|name| name.last > after),
        );
        names.sort_unstable();
        Ok(names)
    }

    /// Writes a segment. `contents` has the bytes of [`Segment::contents`].
    pub(crate) async fn put_segment(
        &self,
        segment: &Segment,
        contents: ChunkStream,
    ) -> anyhow::Result<SegmentName> {
        let body = postcard::to_allocvec(&(segment, &segment.chain))?;
        let length = u32::try_from(body.len())
            .ok()
            .filter(|length| *length <= BODY_BYTES_MAX)
            .context("a log segment is too large")?;
        let name = SegmentName {
            first: segment.first,
            last: segment.last,
            unix_ms: segment
                .entries
                .iter()
                .map(|entry| entry.unix_ms)
                .max()
                .unwrap_or_default(),
            bytes: length.into(),
        };
        let head = [
            &MARK[..],
            &crc32c::crc32c(&body).to_le_bytes(),
            &length.to_le_bytes(),
        ]
        .concat();
        let chunks = from_bytes(head.into())
            .chain(from_bytes(body.into()))
            .chain(contents)
            .boxed();
        let file = path(segment.timeline, name);
        self.storage.write(&file, self.sealed(&file, chunks)).await?;
        Ok(name)
    }

    /// Reads and verifies a segment. The reader continues with its file content.
    pub(crate) async fn segment(
        &self,
        timeline: Uuid,
        name: SegmentName,
    ) -> anyhow::Result<(Segment, impl AsyncRead + Unpin + use<>)> {
        self.open_segment(timeline, name, !self.accepts(None)).await
    }

    /// The end of the log in a segment. The segment may be older than the archive's key: the result only gets compared.
    pub(super) async fn end_of_segment(&self, timeline: Uuid, name: SegmentName) -> anyhow::Result<LogPoint> {
        Ok(self
            .open_segment(timeline, name, false)
            .await?
            .0
            .chain
            .point(name.last))
    }

    async fn open_segment(
        &self,
        timeline: Uuid,
        name: SegmentName,
        needs_key: bool,
    ) -> anyhow::Result<(Segment, impl AsyncRead + Unpin + use<>)> {
        let file = path(timeline, name);
        let (key, chunks) = self.open_file(&file).await?;
        let mut reader = StreamReader::new(chunks);
        let read = async {
            ensure!(
                key.is_some() || !needs_key,
                "it is not encrypted, although the archive has a key"
            );
            let mut mark = [0; MARK.len()];
            reader.read_exact(&mut mark).await?;
            ensure!(
                mark.starts_with(&MARK[..MARK_NAME_BYTES]),
                damaged("it is damaged: it is no segment")
            );
            ensure!(
                [MARK, UNCHAINED_SEGMENT].contains(&&mark),
                "it is damaged, or in a newer format"
            );
            let (crc, length) = (reader.read_u32_le().await?, reader.read_u32_le().await?);
            ensure!(
                length <= BODY_BYTES_MAX && u64::from(length) == name.bytes,
                damaged("it is damaged: its length is wrong")
            );
            let mut body = vec![0; length as usize];
            reader.read_exact(&mut body).await?;
            ensure!(
                crc32c::crc32c(&body) == crc,
                damaged("it is damaged: its checksum does not match")
            );
            let (mut segment, chain): (Segment, _) =
                postcard::take_from_bytes(&body).context("it is in a newer format")?;
            // The checksum does not cover the mark.
            ensure!(
                chain.is_empty() == (mark == *UNCHAINED_SEGMENT),
                damaged("it is damaged: its mark is wrong")
            );
            if !chain.is_empty() {
                segment.chain = postcard::from_bytes(chain).context("it is in a newer format")?;
            }
            ensure!(
                (segment.timeline, segment.first, segment.last) == (timeline, name.first, name.last),
                damaged("it has been renamed or moved")
            );
            Ok(segment)
        };
        Ok((read.await.with_context(|| self.storage.reading(&file))?, reader))
    }

    /// Reads these segments in order, without their file content.
    pub(super) fn read_segments(
        &self,
        timeline: Uuid,
        names: Vec<SegmentName>,
    ) -> impl Stream<Item = (SegmentName, anyhow::Result<Segment>)> + Unpin {
        let read = move |name| async move {
            (
                name,
                self.segment(timeline, name).await.map(|(segment, _)| segment),
            )
        };
        stream::iter(names).map(read).buffered(SEGMENTS_AT_ONCE_MAX)
    }

    /// Removes the segments of `timeline` that end at or before the index `last`. `u64::MAX` removes the whole timeline.
    pub(crate) async fn remove_segments(&self, lock: &Lock, timeline: Uuid, last: u64) -> anyhow::Result<()> {
        self.storage.remove_partials(&folder(timeline), |file| {
            SegmentName::parse(file).is_some_and(|name| name.last <= last)
        });
        if last == u64::MAX {
            lock.confirm().await?;
            self.remove_head(timeline).await?;
        }
        let names = self.segments(timeline, 0).await?;
        let files = Vec::from_iter(
            names
                .into_iter()
                .filter(|name| name.last <= last)
                .map(|name| path(timeline, name)),
        );
        for files in files.chunks(REMOVALS_PER_CONFIRMATION) {
            lock.confirm().await?;
            let removals = Vec::from_iter(files.iter().map(|file| self.storage.remove(file)));
            stream::iter(removals)
                .buffer_unordered(REMOVALS_AT_ONCE_MAX)
                .try_collect::<()>()
                .await?;
            // A directory's removals never wait, and would keep the archiver from writing segments.
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

fn folder(timeline: Uuid) -> String {
    format!("log/{timeline}")
}

fn path(timeline: Uuid, name: SegmentName) -> String {
    format!("{}/{name}", folder(timeline))
}

const MARK: &[u8; 8] = b"QRLOGS02";
/// The part of a mark before its version.
const MARK_NAME_BYTES: usize = 6;

/// Size limit of a segment's entries. A usual one has under 8 MiB, but each rotation of the secret adds the
/// configuration's history of up to 16 MiB.
const BODY_BYTES_MAX: u32 = 256 << 20;

/// Maximum number of segments that are downloaded ahead of the replay.
const SEGMENTS_AT_ONCE_MAX: usize = 8;

/// These many removals end within the seconds for which a confirmed lock is certain.
const REMOVALS_PER_CONFIRMATION: usize = 128;
const REMOVALS_AT_ONCE_MAX: usize = 8;
