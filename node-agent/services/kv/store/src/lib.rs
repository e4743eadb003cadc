//! The replicated state machine of the key-value store.
//!
//! The crate is pure: [`KvState`] takes a log entry and its time, and returns the outcomes. It has no I/O, clock or
//! randomness, so every member computes the same state.
//!
//! - `command`: the log entries and their outcomes
//! - `apply`: deduplicates each request (`session`, `owner`) and dispatches it
//! - `native`, `etcd`: translate the entries of the two APIs into the engine's operations
//! - `transaction`, `range`, `write`: the engine that both APIs share
//! - `keyspace`, `history`, `leases`: the current items, the events and MVCC history, TTLs and leases
//! - `quota`, `read_limits`, `large_reads`: size accounting and limits
//! - `offline`, `mirror`: queued offline writes, and an edge cache's copy of its upstream group
//! - `journal`, `logs`: append-only journals, and exactly-once extraction of log lines
//! - `snapshot`: the snapshot format

mod apply;
mod command;
mod compat;
mod describe;
mod effort;
pub mod etcd;
mod history;
mod journal;
mod key;
mod keyspace;
mod large_reads;
mod leases;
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
mod session;
mod snapshot;
mod span;
mod transaction;
mod write;

use std::io;

use replication::{EntrySummary, Frozen, LogTime, RestoreError, State};

pub use command::{Change, Command, Declined, Outcome, Request};
#[doc(hidden)]
pub use compat::*;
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
use logs::Logs;
pub use logs::lines;
pub use mirror::{Copied, Extent, Merged, Mirrored, Walk};
pub use native::StepResult;
use offline::MergeProgress;
pub use offline::{OfflineWrite, Policy};
pub use owner::{Caller, Owner};
pub use quota::cost;
pub use range::{Found, Pair, PairRef, Range, Scan};
use session::Sessions;
pub use span::{End, Span};

/// The replicated state of the store.
#[derive(Debug, Default)]
pub struct KvState {
    keyspace: Keyspace,
    /// Increases by one with each put or delete. With MVCC history enabled, the writes of one transaction, revocation or
    /// expiry share a revision.
    revision: u64,
    /// The revision that the writes in progress share; see [`KvState::in_one_revision`].
    shared_revision: Option<u64>,
    history: History,
    leases: Leases,
    sessions: Sessions,
    merges: MergeProgress,
    logs: Logs,
    journals: Journals,
    /// On an edge cache, which keys of the upstream group it holds; `None` on members.
    extent: Option<Extent>,
    large_reads: LargeReads,
}

impl KvState {
    /// The store's current revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }
}

impl State for KvState {
    type Command = Command;
    type Outcome = Vec<Outcome>;
    const SERVICE: &'static str = "kv";

    fn apply(&mut self, at: LogTime, command: Command) -> Vec<Outcome> {
        #[cfg(simulation)]
        let command = planted::before(self, at, command);
        let Command::Batch(requests) = command;
        self.expire(at);
        requests
            .into_iter()
            .map(|request| self.apply_request(at, request))
            .collect()
    }

    fn may_take_long(&self, at: LogTime, command: &Command) -> bool {
        self.is_expensive(at, command)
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

    fn count_from(&mut self, number: u64) {
        self.revision = self.revision.max(number);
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
