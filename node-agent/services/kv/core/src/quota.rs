//! Storage accounting. The store only measures; the server enforces the quota before it proposes a change.

use crate::keyspace::size;
use crate::{Change, Item, KvState, Step, Transaction};

/// Overhead of a key in bytes: its map entry, revision, timestamp and two allocations. Measured with 100,000 empty keys.
const KEY_COST: u64 = 140;
/// Overhead of a journal entry in bytes.
const ENTRY_COST: u64 = 60;
/// Size of a leader-timed lease in bytes: its entries in the store's maps and in the leader's timers.
const LEASE_COST: u64 = 200;

/// Bytes that a key and its item add to [`KvState::used`].
#[must_use]
pub fn cost(key: &[u8], item: &Item) -> u64 {
    size(key, item) + KEY_COST
}

impl KvState {
    /// Bytes that count against the quota: keys, values, journal entries and leader-timed leases, plus a fixed overhead for
    /// each.
    #[must_use]
    pub fn used(&self) -> u64 {
        let keys = self.keyspace.len() as u64 * KEY_COST;
        let entries = self.journals.entries() * ENTRY_COST;
        self.keyspace.bytes()
            + keys
            + self.journals.bytes()
            + entries
            + self.leader_timed_leases() as u64 * LEASE_COST
    }

    /// The part of [`KvState::used`] that stays in memory, which is everything but the large values.
    #[must_use]
    pub fn memory(&self) -> u64 {
        self.used() - self.keyspace.off_memory() - self.journals.off_memory()
    }

    /// An upper bound on the bytes that a change would add to [`KvState::used`].
    #[must_use]
    pub fn growth(&self, change: &Change) -> u64 {
        match change {
            Change::Set { key, value }
            | Change::SetFor { key, value, .. }
            | Change::Swap { key, new: value, .. }
            | Change::SwapFor { key, new: value, .. } => self.growth_of(key.as_bytes(), value.as_ref().len()),
            Change::Transact(Transaction { then, otherwise, .. }) => {
                let sum = |steps: &[Step]| steps.iter().map(|one| self.growth_by(one)).sum();
                u64::max(sum(then), sum(otherwise))
            }
            Change::Append { value, .. } => value.as_ref().len() as u64 + ENTRY_COST,
            Change::OpenLease(_) => LEASE_COST,
            Change::Txn(txn) => {
                let mut growth = 0;
                txn.puts(&mut |put| {
                    growth += put
                        .value
                        .as_ref()
                        .map_or(0, |value| self.growth_of(&put.key, value.len()));
                });
                growth
            }
            _ => 0,
        }
    }

    fn growth_by(&self, step: &Step) -> u64 {
        match step {
            Step::Set { key, value, .. } => self.growth_of(key.as_bytes(), value.as_ref().len()),
            Step::Delete { .. } | Step::Get { .. } => 0,
        }
    }

    fn growth_of(&self, key: &[u8], value_bytes: usize) -> u64 {
        let before = self.get(key).map_or(0, |item| cost(key, item));
        ((key.len() + value_bytes) as u64 + KEY_COST).saturating_sub(before)
    }
}
