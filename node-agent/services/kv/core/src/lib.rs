//! The replicated state machine of the key-value store.
//!
//! The crate is pure: [`KvState`] takes a log entry and its time, and returns the outcomes. It has no I/O, clock or
//! randomness, so every member computes the same state. Its values are [`Blob`]s, whose bytes may be on the disk. Only a
//! comparison, a sort, a hash or a snapshot reads them here.
//!
//! - `command`: the log entries and their outcomes
//! - `apply`: deduplicates each request (`session`, `owner`) and dispatches it
//! - `native`, `etcd`: translate the entries of the two APIs into the engine's operations
//! - `transaction`, `range`, `write`: the engine that both APIs share
//! - `keyspace`, `history`, `leases`: the current items, the events and MVCC history, TTLs and leases
//! - `auth`: users, roles and permissions
//! - `alarms`: etcd's alarms, which stop writes
//! - `view`: an immutable copy for long reads
//! - `quota`, `read_limits`, `large_reads`: size accounting and limits
//! - `offline`, `mirror`: queued offline writes, and an edge cache's copy of its upstream group
//! - `journal`, `logs`: append-only journals, and exactly-once extraction of log lines
//! - `snapshot`: the snapshot format
//! - `legacy`: what only logs of earlier formats need
//! - `recoverable`: what point-in-time recovery needs

mod alarms;
mod apply;
pub mod auth;
mod command;
mod describe;
mod effort;
pub mod etcd;
mod history;
mod journal;
mod key;
mod keyspace;
mod large_reads;
mod leases;
mod legacy;
mod logs;
mod mirror;
mod native;
mod offline;
mod owner;
#[cfg(simulation)]
pub mod planted;
mod quota;
mod range;
mod read_limits;
mod recoverable;
mod session;
mod snapshot;
mod span;
mod transaction;
mod view;
mod write;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use replication::{EntrySummary, Frozen, Garbage, LogTime, RestoreError, State};

pub use alarms::{Alarm, AlarmKind};
pub use command::{Change, Command, Declined, Outcome, Request};
use history::History;
pub use history::{Compacted, Event, Trace};
pub use journal::Entry;
use journal::Journals;
pub use key::Key;
use keyspace::Keyspace;
pub use keyspace::{Item, Lineage, Record};
pub use kv_api::{Comparison, Condition, Lifetime, Step, Transaction, Value};
use large_reads::LargeReads;
pub use large_reads::{OutcomeSink, RequestId};
use leases::Leases;
pub use leases::{LeaseStart, NewLease};
pub use legacy::{FORMAT_5, FORMAT_18, FORMAT_19};
use logs::Logs;
use logs::PositionedLogs;
pub use logs::{Coverage, PlacedCopy, Position, Stretch, Unplaced, lines};
pub use mirror::{Copied, Extent, Merged, Mirrored, Walk};
pub use native::StepResult;
use offline::MergeProgress;
pub use offline::{OfflineWrite, Policy};
pub use owner::{Caller, Owner};
pub use quota::cost;
pub use range::{Found, Pair, PairRef, Range, Scan};
pub use replication::Blob;
use session::Sessions;
pub use span::{End, Span};
pub use view::View;
pub use write::WriteCounts;

/// 2025-01-01 in microseconds since the Unix epoch: when the revisions of restored groups start to count.
const REVISION_EPOCH_US: u64 = 1_735_689_600_000_000;
/// A restored group's revision grows by one for this many microseconds since [`REVISION_EPOCH_US`]. No group sustains
/// 100,000 revisions a second, and they stay below [`SHORT_REVISION_END`] until 2056.
const US_PER_REVISION: u64 = 10;
/// Lua's JSON libraries write numbers with 14 digits, and so round revisions from here on.
const SHORT_REVISION_END: u64 = 100_000_000_000_000;

/// The replicated state of the store.
#[derive(Debug, Default)]
pub struct KvState {
    keyspace: Keyspace,
    /// Increases by one with each put or delete. With `shares_revisions` or MVCC history, the writes of one transaction,
    /// revocation or expiry share a revision.
    revision: u64,
    /// Whether the store was new when it began log format 19.
    shares_revisions: bool,
    /// The revision that the writes in progress share; see [`KvState::in_one_revision`].
    shared_revision: Option<u64>,
    history: History,
    leases: Leases,
    sessions: Sessions,
    merges: MergeProgress,
    logs: Logs,
    positioned_logs: PositionedLogs,
    journals: Journals,
    /// On an edge cache, which keys of the upstream group it holds; `None` on members.
    extent: Option<Extent>,
    large_reads: LargeReads,
    auth: Arc<auth::Auth>,
    alarms: BTreeSet<Alarm>,
    /// See [`State::set_wall_offset`]: not in snapshots.
    wall_offset_ms: i64,
    /// Only for metrics: no snapshot holds it, and no outcome depends on it.
    counts: WriteCounts,
    /// What the last command has compacted away; see [`State::take_garbage`].
    garbage: Vec<history::Removed>,
    /// The effects of the current command, only while an archived log is being listed.
    described: Option<Vec<replication::StateChange>>,
}

impl KvState {
    /// The wall time at which the log's clock shows `log_ms`, in milliseconds since the Unix epoch.
    #[must_use]
    pub(crate) const fn wall_ms(&self, log_ms: u64) -> u64 {
        log_ms.saturating_add_signed(self.wall_offset_ms)
    }

    /// The store's current revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }
}

/// The revision at which a group continues that is restored at `unix_us` from a state at `revision`. It exceeds the revisions
/// of the original group and of its earlier restores.
fn restored_revision(revision: u64, unix_us: u64) -> u64 {
    let short = unix_us
        .checked_sub(REVISION_EPOCH_US)
        .map(|since| match since / US_PER_REVISION {
            by_clock if by_clock > revision => by_clock,
            // The source was ahead of the clock. Adding the time still sets two restores of it apart.
            by_clock => revision.saturating_add(by_clock + 1),
        });
    short
        .filter(|short| *short < SHORT_REVISION_END)
        .unwrap_or(revision.max(unix_us))
}

impl State for KvState {
    type Command = Command;
    type Outcome = Vec<Outcome>;
    const SERVICE: &'static str = "kv";
    const RESTS_WHEN_IDLE: bool = true;

    fn set_wall_offset(&mut self, offset_ms: i64) {
        self.wall_offset_ms = offset_ms;
    }

    fn apply(&mut self, at: LogTime, command: Command) -> Vec<Outcome> {
        #[cfg(simulation)]
        let command = planted::before(self, at, command);
        let Command::Batch(requests) = command;
        self.garbage.clear();
        self.history.tidy();
        self.expire(at);
        requests
            .into_iter()
            .map(|request| self.apply_request(at, request))
            .collect()
    }

    fn only_frees(Command::Batch(requests): &Command) -> bool {
        requests.iter().all(|request| request.change.only_frees())
    }

    fn may_take_long(&self, at: LogTime, command: &Command) -> bool {
        self.is_expensive(at, command)
    }

    fn take_garbage(&mut self) -> Option<Garbage> {
        (!self.garbage.is_empty()).then(|| -> Garbage { Box::new(std::mem::take(&mut self.garbage)) })
    }

    fn is_large(&self) -> bool {
        self.keyspace.len() + self.history.events().len() >= effort::SMALL_STORE
    }

    fn weight(&self) -> u64 {
        self.used() + self.history.bytes()
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let written = snapshot::FrozenState::of(self).write(&mut bytes);
        written.expect("writing to a vector cannot fail");
        bytes
    }

    fn freeze(&self) -> Frozen {
        let frozen = snapshot::FrozenState::of(self);
        Box::new(move |to| frozen.write(to))
    }

    fn restore(mut bytes: &[u8]) -> Result<Self, RestoreError> {
        Self::read(&mut bytes)
    }

    fn read(from: &mut dyn io::Read) -> Result<Self, RestoreError> {
        let state = snapshot::read(from)?;
        #[cfg(simulation)]
        let state = planted::restored(state);
        Ok(state)
    }

    fn skip_lost_entries(&mut self) {
        self.sessions.is_salvaging = true;
    }

    fn count_from(&mut self, number: u64) {
        self.revision = restored_revision(self.revision, number);
        if self.revision < number {
            // Before log format 5, the revision of a restored group counted microseconds.
            self.upgrade();
        }
        // Drop the history, so that a watcher that resumes from a revision of the group before the restore gets a
        // compaction error and reads the keys again.
        self.history.restart_after(self.revision);
        self.sessions.count_from(number);
        self.leases.count_from(number);
        self.journals.count_from(number);
        // A group that is restored from an edge cache's state has no upstream group.
        self.extent = None;
    }

    fn describe(command: &Command) -> EntrySummary {
        describe::command(command)
    }
}

#[cfg(test)]
mod tests;
