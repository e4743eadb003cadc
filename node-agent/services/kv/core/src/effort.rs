//! Predicts whether a command's cost grows with the size of the store, or only with the keys that it names.

use replication::LogTime;

use crate::etcd::{End, Step, Txn};
use crate::{Change, Command, KvState};

/// A store with fewer keys and events than this can delete all of them within milliseconds.
const SMALL_STORE: usize = 10_000;

impl KvState {
    /// Whether applying the command may touch a large part of a large store.
    pub(crate) fn is_expensive(&self, at: LogTime, Command::Batch(requests): &Command) -> bool {
        let is_large = self.keyspace.len() + self.history.events().len() >= SMALL_STORE;
        // Every command first expires what is due, and a lease may have any number of keys.
        let expires_keys = self.first_due().is_some_and(|due| due <= at.unix_ms);
        is_large && (expires_keys || requests.iter().any(|request| is_wide(&request.change)))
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
        Change::By { change, .. }
        | Change::Guarded { change, .. }
        | Change::AsUser { change, .. }
        | Change::AsLeaseUser { change, .. } => is_wide(change),
        _ => false,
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
