//! Replays the segments of a timeline on a backup. It holds one state and a few segments in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow::{self, Break, Continue};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use futures::StreamExt;
use replication::{ArchivedEntry, Backup, Replay};
use tokio::io::AsyncReadExt;
use tokio_util::io::ReaderStream;
use uuid::Uuid;

use super::dates::Dates;
use super::segment::SegmentName;
use super::timeline::{RecoveryTarget, Start, unix_ms};
use crate::archive::{Archive, KeyId};
use crate::chunks::drain;
use crate::contents::{Content, ContentDigest, verify_digest};
use crate::names::BackupName;
use crate::{disk, replay_of};

/// A backup's state, with the entries that have been replayed on it.
pub(crate) struct Replayed {
    pub(crate) replay: Replay,
    pub(crate) base: BackupName,
    pub(crate) timeline: Uuid,
    key: KeyId,
    /// Whether the log has added to the backup.
    has_log: bool,
    /// The end of the last segment that was replayed whole.
    pub(crate) index: u64,
    /// The time up to which the state is known to lack no change.
    pub(crate) unix_ms: u64,
    /// Which segment has each content that was added after the backup.
    added: BTreeMap<ContentDigest, SegmentName>,
    /// Corrects the times of the entries, for a replay that goes by them.
    pub(super) dates: Option<Dates>,
}

/// Takes an entry, and its time in milliseconds since the Unix epoch.
type Take<'a> = dyn FnMut(&mut Replay, ArchivedEntry, u64) -> anyhow::Result<ControlFlow<()>> + 'a;

/// Why a replay has ended.
pub(crate) enum End {
    /// The caller has stopped it.
    Stopped,
    /// The archive has no later entry.
    Complete,
    /// The archive lacks the next entry, but has later ones.
    Gap,
    /// The segment with the next entry cannot be read.
    Unreadable(anyhow::Error),
    /// A segment does not continue the state's hash.
    Diverged,
}

impl Replayed {
    /// Downloads and decodes a backup. It passes through a temporary file beside `scratch`.
    pub(crate) async fn open(archive: &Archive, start: &Start, scratch: &Path) -> anyhow::Result<Self> {
        let name = &start.name;
        let opened = async {
            let (key, chunks) = archive.backup(name).await?;
            let staged = disk::stage(&scratch.with_added_extension("base"), chunks).await?;
            anyhow::Ok((key, replay_of(&Backup::read(staged.path())?)?))
        };
        let (key, mut replay) = opened
            .await
            .with_context(|| format!("fetching the backup {name}"))?;
        replay.spill_to(replication::Spill::beside(scratch));
        Ok(Self {
            index: replay.header().index,
            unix_ms: replay.header().unix_ms.max(unix_ms(name.taken())),
            replay,
            base: name.clone(),
            timeline: start.timeline,
            key,
            has_log: false,
            added: BTreeMap::new(),
            dates: None,
        })
    }

    /// Passes each later entry to `take`, once and in order. A replay that `take` has stopped must not be continued.
    pub(crate) async fn play(&mut self, archive: &Archive, take: &mut Take<'_>) -> anyhow::Result<End> {
        let names = archive.segments(self.timeline, self.index).await?;
        let last = names.iter().map(|name| name.last).max().unwrap_or_default();
        let (mut reads, mut unreadable) = (archive.read_segments(self.timeline, names), None);
        while let Some((name, read)) = reads
            .next()
            .await
            .filter(|(name, _)| name.first <= self.index + 1)
        {
            let segment = match read {
                _ if name.last <= self.index => continue,
                Ok(segment) => segment,
                // An overlapping segment may have the same entries.
                Err(error) => {
                    unreadable = Some((name.last, error));
                    continue;
                }
            };
            if segment.chain.point(self.index).hash != self.replay.log_hash() {
                return Ok(End::Diverged);
            }
            self.has_log = true;
            if let Some(secret) = &segment.secret {
                self.replay.add_secret(secret);
            }
            self.added.extend(
                segment
                    .contents
                    .iter()
                    .map(|(hash, _)| (ContentDigest(*hash), name)),
            );
            for entry in segment
                .entries
                .into_iter()
                .filter(|entry| entry.index > self.index)
            {
                let time = self
                    .dates
                    .as_ref()
                    .map_or(entry.unix_ms, |dates| dates.of(&entry));
                self.unix_ms = self.unix_ms.max(time);
                if take(&mut self.replay, entry, time)?.is_break() {
                    let applied = segment.chain.point(self.replay.header().index.max(self.index));
                    self.replay.set_log_hash(applied.hash);
                    return Ok(End::Stopped);
                }
            }
            self.index = name.last;
            self.replay.set_log_hash(segment.chain.point(name.last).hash);
        }
        Ok(match unreadable {
            _ if self.index >= last => End::Complete,
            Some((last, error)) if last > self.index => End::Unreadable(error),
            _ => End::Gap,
        })
    }

    /// Applies the entries up to `to`.
    pub(crate) async fn play_to(&mut self, archive: &Archive, to: RecoveryTarget) -> anyhow::Result<End> {
        if let RecoveryTarget::Revision(revision) = to {
            self.replay.stop_at_revision(revision);
        }
        // Only commands follow the log's clock. A configuration with a wrong timestamp must not end the replay early.
        let (mut deferred, mut stopped_at) = (Vec::new(), 0);
        let mut take = |replay: &mut Replay, entry: ArchivedEntry, time: u64| {
            let is_later = match to {
                RecoveryTarget::Latest => false,
                RecoveryTarget::Time(unix_ms) => time > unix_ms || entry.unix_ms == 0,
                RecoveryTarget::Index(index) => entry.index > index,
                RecoveryTarget::Revision(revision) => replay.revision() >= Some(revision),
            };
            if !is_later {
                for entry in deferred.drain(..).chain([entry]) {
                    replay.apply(&entry)?;
                }
            } else if entry.wall_offset_ms().is_some() || deferred.len() == DEFERRED_MAX {
                stopped_at = entry.index;
                return Ok(Break(()));
            } else {
                deferred.push(entry);
            }
            Ok(Continue(()))
        };
        let (end, index) = (self.play(archive, &mut take).await?, self.replay.header().index);
        if let (RecoveryTarget::Time(unix_ms), End::Stopped, Some(dates)) = (to, &end, &self.dates)
            && let Some(again) = dates.recurrence(stopped_at, unix_ms)
        {
            bail!(
                "the group's clocks were set back, so {to} occurred at index:{index} and near index:{again}: name an index, which `changes` lists"
            );
        }
        Ok(end)
    }

    /// Verifies this file content, and stores it in `dir` if given.
    pub(crate) async fn fetch_contents(
        &self,
        archive: &Archive,
        mut wanted: BTreeMap<ContentDigest, Content>,
        dir: Option<&Path>,
    ) -> anyhow::Result<()> {
        for name in BTreeSet::from_iter(wanted.keys().filter_map(|hash| self.added.get(hash))) {
            let (segment, mut reader) = archive.segment(self.timeline, *name).await?;
            // Damage behind the last wanted content does not matter.
            let needed = segment
                .contents
                .iter()
                .rposition(|(hash, _)| wanted.contains_key(&ContentDigest(*hash)));
            for (hash, bytes) in segment
                .contents
                .into_iter()
                .take(needed.map_or(0, |last| last + 1))
            {
                let (hash, chunks) = (
                    ContentDigest(hash),
                    ReaderStream::with_capacity((&mut reader).take(bytes), READ_BYTES).boxed(),
                );
                let file = wanted.remove(&hash);
                let read = match (&file, dir) {
                    (Some(_), Some(dir)) => {
                        disk::write_file(&dir.join(hash.to_string()), verify_digest(hash, chunks)).await
                    }
                    (Some(_), None) => drain(verify_digest(hash, chunks)).await,
                    (None, _) => drain(chunks).await,
                };
                read.with_context(|| {
                    let path = file.map_or_else(String::new, |file| format!(" {}", file.path));
                    format!("its file{path} in the segment {name}; the nearest moment without that segment is index:{}", name.first - 1)
                })?;
            }
        }
        archive.fetch_contents(self.key, wanted, dir).await
    }

    /// Names the backup, and how far the log was replayed on it for the target `to`.
    pub(crate) fn describe(&self, to: Option<RecoveryTarget>) -> String {
        let reached = match to.filter(|_| self.has_log) {
            None => return self.base.to_string(),
            Some(RecoveryTarget::Latest) => RecoveryTarget::Time(self.unix_ms),
            Some(to) => to,
        };
        format!("{}, and the log up to {reached}", self.base)
    }

    /// Fails if the log has added passwords whose key was rotated away before it was archived.
    pub(crate) fn expect_readable(&self, unreadable_in_base: usize) -> anyhow::Result<()> {
        ensure!(
            super::access::unreadable_passwords(&self.replay)? <= unreadable_in_base,
            "the archive lacks the key of some passwords at this moment: choose one before or after the rotations of the secret"
        );
        Ok(())
    }
}

/// After this many consecutive changes of the configuration beyond the target, their timestamps are believed.
const DEFERRED_MAX: usize = 32;

/// How much file content is read at once.
const READ_BYTES: usize = 256 << 10;
