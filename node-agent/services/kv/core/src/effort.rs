//! Predicts whether a command may take long: because its cost grows with the size of the store, or because it reads the disk.

use replication::{LogTime, State as _};

use crate::etcd::{End, Step, Target, Txn};
use crate::{Change, Command, Condition, KvState, Range};

/// A store with fewer keys and events than this can delete all of them within milliseconds.
pub(crate) const SMALL_STORE: usize = 10_000;

impl KvState {
    /// Whether applying the command may touch a large part of a large store, or wait for the disk.
    pub(crate) fn is_expensive(&self, at: LogTime, Command::Batch(requests): &Command) -> bool {
        // Every command first expires what is due, and a lease may have any number of keys.
        let expires_keys = self.first_due().is_some_and(|due| due <= at.unix_ms);
        let mut changes = requests.iter().map(|request| &request.change);
        self.is_large() && (expires_keys || changes.clone().any(is_wide))
            || self.has_large_values() && changes.any(|change| self.compares_on_disk(change))
    }

    const fn has_large_values(&self) -> bool {
        self.keyspace.off_memory() > 0
    }

    fn is_on_disk(&self, key: &[u8]) -> bool {
        self.get(key).is_some_and(|item| item.value.is_on_disk())
    }

    fn compares_on_disk(&self, change: &Change) -> bool {
        match change {
            Change::Swap { key, .. } | Change::SwapFor { key, .. } => self.is_on_disk(key.as_bytes()),
            Change::Transact(transaction) => transaction.compare.iter().any(|one| {
                matches!(one.condition, Condition::Value(_)) && self.is_on_disk(one.key.as_bytes())
            }),
            Change::Txn(txn) => self.may_read_disk(txn),
            _ => wrapped(change).is_some_and(|change| self.compares_on_disk(change)),
        }
    }

    /// Whether evaluating a transaction may wait for the disk, because it compares or sorts values. Merely returning them
    /// does not.
    #[must_use]
    pub fn may_read_disk(&self, txn: &Txn) -> bool {
        let mut compared = txn
            .compare
            .iter()
            .filter(|one| matches!(one.target, Target::Value(_)));
        compared.any(|one| match one.span.end {
            End::Here => self.is_on_disk(&one.span.key),
            _ => self.has_large_values(),
        }) || txn.steps().any(|step| match step {
            Step::Range(range) => self.sorts_from_disk(range),
            Step::Txn(txn) => self.may_read_disk(txn),
            Step::Put(_) | Step::Delete(_) => false,
        })
    }

    pub(crate) fn sorts_from_disk(&self, range: &Range) -> bool {
        range.sorts_by_value() && self.has_large_values()
    }
}

/// The change inside one that only adds who sends it.
fn wrapped(change: &Change) -> Option<&Change> {
    match change {
        Change::By { change, .. }
        | Change::Guarded { change, .. }
        | Change::AsUser { change, .. }
        | Change::AsLeaseUser { change, .. } => Some(change),
        _ => None,
    }
}

fn is_wide(change: &Change) -> bool {
    match change {
        Change::Revoke { .. }
        | Change::ExpireLeases(_)
        | Change::Trim { .. }
        | Change::KeepPast { .. }
        | Change::Mirror(_) => true,
        Change::Txn(txn) => is_wide_txn(txn),
        _ => wrapped(change).is_some_and(is_wide),
    }
}

fn is_wide_txn(txn: &Txn) -> bool {
    let is_wide = |step: &Step| match step {
        Step::Put(_) => false,
        Step::Range(range) => range.span.end != End::Here || range.revision > 0,
        Step::Delete(delete) => delete.span.end != End::Here,
        Step::Txn(txn) => is_wide_txn(txn),
    };
    txn.compare.iter().any(|one| one.span.end != End::Here) || txn.steps().any(is_wide)
}
