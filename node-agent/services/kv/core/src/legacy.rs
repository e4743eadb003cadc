//! The rules of stored logs of earlier formats, and the switches that end them. Archives replay such logs, so these rules
//! never change.
//!
//! Before format 5, leases are *log-timed*: they expire by the timestamps of log entries, and each renewal is an entry. No member
//! grants one any more, but a client may renew one for ever.

use replication::LogTime;

use crate::session::keyed::KeyedOutcomes;
use crate::{Declined, KvState, Outcome, Owner, history};

/// The log format that adds users and roles, leader-timed leases, and the record of evicted deletions.
pub const FORMAT_5: u32 = 5;

/// The log format of [`Change::KeepDeleted`](crate::Change::KeepDeleted).
pub const FORMAT_18: u32 = 18;

/// The log format of [`Change::BeginFormat19`](crate::Change::BeginFormat19).
pub const FORMAT_19: u32 = 19;

/// The number of leases at which no further log-timed one is granted.
pub(crate) const LEASES_MAX: usize = 65_536;

impl KvState {
    /// Whether the state has applied an entry of [`FORMAT_5`]. A new leader commits one at once.
    #[must_use]
    pub fn is_upgraded(&self) -> bool {
        self.history.deletions().is_some()
    }

    /// Starts what every member must do alike under [`FORMAT_5`]. Each entry of that format calls it, or follows one that
    /// did.
    pub(crate) fn upgrade(&mut self) {
        if !self.is_upgraded() {
            self.history
                .set_deletions(history::Deletions::new(self.history.dropped_to() + 1));
        }
    }

    /// Whether the state has applied [`Change::BeginFormat19`](crate::Change::BeginFormat19).
    #[must_use]
    pub const fn has_format_19(&self) -> bool {
        self.sessions.keyed.is_some()
    }

    pub(crate) fn begin_format_19(&mut self) -> Outcome {
        if !self.has_format_19() {
            self.sessions.keyed = Some(KeyedOutcomes::default());
            // The clients of a store with data may rely on a revision for each key.
            self.shares_revisions = self.revision == 0;
        }
        self.done()
    }

    /// Applies a `Grant`, or with the `wanted` ID a `GrantAs`.
    pub(crate) fn grant_log_timed(
        &mut self,
        at: LogTime,
        owner: Owner,
        wanted: Option<u64>,
        ttl_ms: u64,
    ) -> Outcome {
        if wanted.is_some_and(|lease| self.leases.has(lease)) {
            return Outcome::Declined(Declined::LeaseExists);
        }
        if self.leases.count() >= LEASES_MAX {
            return Outcome::Full;
        }
        let lease = wanted.unwrap_or_else(|| self.leases.next_id());
        self.leases.insert(lease, owner, ttl_ms, at.unix_ms);
        Outcome::Leased { lease, ttl_ms }
    }

    /// The IDs of the log-timed leases.
    pub fn log_timed_leases(&self) -> impl Iterator<Item = u64> {
        self.leases
            .ids()
            .filter(|id| !self.leases.leader_timed().contains_key(id))
    }

    /// When the next log-timed lease expires, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn first_lease_end(&self) -> Option<u64> {
        self.leases.first_end()
    }
}
