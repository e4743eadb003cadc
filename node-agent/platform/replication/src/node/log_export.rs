//! Gives continuous backup the committed entries, and keeps them in the log until they are archived.

use std::sync::atomic::Ordering::Relaxed;

use futures::future::BoxFuture;
use openraft::EntryPayload;

use super::Node;
use crate::contract::config::{ConfigVersion, ExportTo, KeyChange};
use crate::contract::errors::MembershipError;
use crate::member::Member;
use crate::member::take_backup::{BackupUse, UNDECRYPTABLE, backup, exported};
use crate::raft::running::Running;
use crate::storage::backup::TakenBackup;
use crate::storage::codec;
use crate::storage::log_hash::{LogHash, LogPoint};
use crate::storage::replay::{ArchivedChange, ArchivedEntry};

/// A range of the committed log.
#[derive(Debug)]
#[non_exhaustive]
pub struct ExportedLog {
    /// The last index of the range.
    pub last: u64,
    /// The entries that matter to a restore. Raft's own entries and write probes do not.
    pub entries: Vec<ArchivedEntry>,
    /// The secret that the commands need; see [`BackupHook::secret`](crate::BackupHook::secret).
    pub secret: Option<String>,
    /// Each index at which the log's hash changes, with the new hash.
    pub hashes: Vec<(u64, LogHash)>,
}

/// Whether a member's log continues from a [`LogPoint`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Continuity {
    /// The point's hash and the later entries give the member's own hash.
    Continues,
    /// The point belongs to another history.
    Diverges,
    /// The member has compacted the entries after the point, so it cannot tell.
    Compacted,
    /// The member has yet to receive or apply the point's entry.
    Pending,
}

/// Why entries cannot be exported.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// This member no longer has the entry with this index.
    #[error("log entry {0} was compacted before it was archived")]
    Compacted(u64),
    /// A retry may succeed.
    #[error("{0}")]
    Unreadable(String),
}

impl Node {
    /// Like [`Node::export_log_after`], without [`ExportedLog::hashes`].
    ///
    /// # Errors
    /// As that function.
    pub fn export_log(&self, after: u64, bytes_max: usize) -> Result<ExportedLog, ExportError> {
        let point = LogPoint {
            index: after,
            ..LogPoint::default()
        };
        self.export_log_after(point, bytes_max).map(|log| ExportedLog {
            hashes: Vec::new(),
            ..log
        })
    }

    /// Reads the applied entries after `point`, until they exceed `bytes_max`. Blocks on the disk.
    ///
    /// # Errors
    /// When an entry is gone, damaged, or cannot be decrypted.
    pub fn export_log_after(&self, point: LogPoint, bytes_max: usize) -> Result<ExportedLog, ExportError> {
        let (member, applied) = (&self.member, *self.member.applied.index().borrow());
        let mut log = ExportedLog {
            last: point.index,
            entries: Vec::new(),
            secret: member.backup_hook().and_then(|hook| hook.secret()),
            hashes: Vec::new(),
        };
        let Some(running) = member.running().filter(|_| applied > point.index) else {
            return Ok(log);
        };
        let mut before = point;
        for entry in &read(running, point.index, applied, bytes_max)? {
            log.entries.extend(export(member, entry)?);
            let after = step(before, entry)?;
            log.hashes
                .extend((after.hash != before.hash).then_some((after.index, after.hash)));
            (log.last, before) = (after.index, after);
        }
        Ok(log)
    }

    /// Whether this leader's log continues from `point`. Blocks while it reads all later entries.
    ///
    /// # Errors
    /// When an entry is damaged.
    pub fn continues(&self, mut point: LogPoint) -> Result<Continuity, ExportError> {
        let Some(running) = self.member.running() else {
            return Ok(Continuity::Pending);
        };
        let own = self.member.applied.log_point();
        if point.index > own.index {
            // Only a leader with a lease has every committed entry. One that was paused may have a successor.
            let has_index = running.wal.last().is_some_and(|last| last.index >= point.index);
            return Ok(if has_index || !self.lease().is_valid() {
                Continuity::Pending
            } else {
                Continuity::Diverges
            });
        }
        while point.index < own.index {
            match read(running, point.index, own.index, HASHED_AT_ONCE_BYTES) {
                Err(ExportError::Compacted(_)) => return Ok(Continuity::Compacted),
                entries => point = entries?.iter().try_fold(point, step)?,
            }
        }
        Ok(if point == own {
            Continuity::Continues
        } else {
            Continuity::Diverges
        })
    }

    /// Makes compaction keep the entries after this index: up to 256 MiB, and at most a quarter of the free disk space.
    /// `None` ends that.
    pub fn keep_log_after(&self, index: Option<u64>) {
        self.member
            .hooks
            .first_unarchived
            .store(index.map_or(0, |index| index + 1), Relaxed);
    }

    /// The size in bytes of this member's log after `index`.
    #[must_use]
    pub fn log_bytes_after(&self, index: u64) -> u64 {
        self.member
            .running()
            .map_or(0, |running| running.wal.bytes_after(index))
    }

    /// The size in bytes of this member's last snapshot; 0 without one.
    #[must_use]
    pub fn snapshot_bytes(&self) -> u64 {
        self.member
            .running()
            .map_or(0, |running| running.snapshots.bytes())
    }

    /// Like [`Node::backup`], with the state exactly as the members hold it, so that later entries apply to it.
    ///
    /// # Errors
    /// As [`Node::backup`].
    pub fn base_backup(&self) -> BoxFuture<'_, Result<TakenBackup, MembershipError>> {
        Box::pin(backup(
            &self.member,
            self.member.service.to_owned(),
            0,
            BackupUse::Replay,
        ))
    }
}

/// How much of the log [`Node::continues`] holds in memory.
const HASHED_AT_ONCE_BYTES: usize = 4 << 20;

/// At least one of the entries after the index `after`, up to `last`.
fn read(running: &Running, after: u64, last: u64, bytes_max: usize) -> Result<Vec<wal::Entry>, ExportError> {
    let entries = running
        .wal
        .entries(after + 1..last + 1, bytes_max)
        .map_err(|error| {
            // The scrub replaces damaged entries by a snapshot.
            running.damage.notify_one();
            unreadable(error)
        })?;
    match entries.first() {
        Some(first) if first.position.index == after + 1 => Ok(entries),
        _ => Err(ExportError::Compacted(after + 1)),
    }
}

/// The point after the next `entry`.
fn step(point: LogPoint, entry: &wal::Entry) -> Result<LogPoint, ExportError> {
    let index = entry.position.index;
    let hash = match codec::decode(&entry.payload).map_err(unreadable)? {
        EntryPayload::Normal(proposal) => point.hash.after(index, &proposal),
        _ => point.hash,
    };
    Ok(LogPoint { index, hash })
}

fn export(member: &Member, entry: &wal::Entry) -> Result<Option<ArchivedEntry>, ExportError> {
    let EntryPayload::Normal(proposal) = codec::decode(&entry.payload).map_err(unreadable)? else {
        return Ok(None);
    };
    if codec::decode_facts(&proposal).map_err(unreadable)?.is_some() {
        return Ok(None);
    }
    let index = entry.position.index;
    let (unix_ms, change) = match (
        codec::decode_config(&proposal).map_err(unreadable)?,
        codec::decode_keys(&proposal).map_err(unreadable)?,
    ) {
        (Some((codec::PROBE_FOLLOWS, _)), _) | (_, Some(KeyChange::Version(_))) => return Ok(None),
        (Some((_, next)), _) => match export_config(member, index, &next)? {
            Some(version) => (next.unix_ms, ArchivedChange::Config(version)),
            None => return Ok(None),
        },
        (_, Some(KeyChange::Keys { .. })) => {
            let history = member.applied.config().borrow().clone();
            let history = exported(member, &history).map_err(unreadable)?;
            (0, ArchivedChange::Reencrypted(history.versions().to_vec()))
        }
        (None, None) => {
            let (stamp, command) = codec::decode_command(proposal.payload()).map_err(unreadable)?;
            return Ok(Some(ArchivedEntry::of_command(index, stamp, command)));
        }
    };
    Ok(Some(ArchivedEntry {
        index,
        unix_ms,
        change,
    }))
}

/// Takes the version from the applied history, because the entry's own copy may have a data key that is gone. `None` if
/// the entry lost against a concurrent change.
fn export_config(
    member: &Member,
    index: u64,
    proposed: &ConfigVersion,
) -> Result<Option<ConfigVersion>, ExportError> {
    let history = member.applied.config().borrow().clone();
    match history
        .versions()
        .iter()
        .find(|stored| stored.version == proposed.version)
    {
        Some(stored) if stored.unix_ms == proposed.unix_ms => member
            .exported(stored, ExportTo::Backup)
            .map(Some)
            .ok_or_else(|| unreadable(UNDECRYPTABLE)),
        None if proposed.version < history.version() => Err(ExportError::Compacted(index)),
        _ => Ok(None),
    }
}

fn unreadable(error: impl ToString) -> ExportError {
    ExportError::Unreadable(error.to_string())
}
