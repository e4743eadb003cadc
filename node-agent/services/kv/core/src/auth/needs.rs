//! The rights that each change needs. Members check them before they propose it, and the store checks those of users again.

use std::sync::Arc;

use crate::etcd::{self, Txn};
use crate::{Change, Span, Step, Transaction};

/// One right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need<'a> {
    /// To read all keys of the span.
    Read(&'a Span),
    /// To write all keys of the span. Names of journals and servers count as keys.
    Write(&'a Span),
    /// To write at least one key.
    WriteSomewhere,
    /// To administrate the store.
    Admin,
}

/// Checks one right.
type Check<'a, E> = &'a mut dyn FnMut(Need<'_>) -> Result<(), E>;

fn one(name: &Arc<str>) -> Span {
    Span::one(name.clone().into())
}

/// Checks a write that may also return what it replaces.
fn write<E>(span: &Span, also_reads: bool, check: Check<'_, E>) -> Result<(), E> {
    check(Need::Write(span))?;
    if also_reads {
        check(Need::Read(span))
    } else {
        Ok(())
    }
}

impl Change {
    /// Calls `check` with each right that a client needs for this change.
    ///
    /// # Errors
    /// The first error of `check`.
    pub fn check_needs<E>(&self, check: Check<'_, E>) -> Result<(), E> {
        match self {
            Self::Set { key: name, .. }
            | Self::SetFor { key: name, .. }
            | Self::Delete { key: name }
            | Self::Append { journal: name, .. }
            | Self::RemoveJournal { journal: name }
            | Self::Extract { server: name, .. }
            | Self::ExtractAt { server: name, .. } => write(&one(name), false, check),
            Self::Swap { key, .. } | Self::SwapFor { key, .. } => write(&one(key), true, check),
            Self::Transact(transaction) => Need::of_transaction(transaction, check),
            Self::Txn(txn) => Need::of_txn(txn, check),
            Self::Grant { .. }
            | Self::GrantAs { .. }
            | Self::OpenLease(_)
            | Self::KeepAlive { .. }
            | Self::Revoke { .. } => check(Need::WriteSomewhere),
            Self::Compact { .. } => check(Need::Write(&Span::of_prefix(b""))),
            Self::Auth(_) | Self::RaiseAlarm(_) | Self::DisarmAlarm(_) => check(Need::Admin),
            // Only members propose these changes; no client API builds them.
            Self::Open { .. }
            | Self::OpenAbove { .. }
            | Self::Cancel
            | Self::Merge { .. }
            | Self::MergeFor { .. }
            | Self::Expire
            | Self::ExpireLeases(_)
            | Self::By { .. }
            | Self::AsUser { .. }
            | Self::AsLeaseUser { .. }
            | Self::Mirror(_)
            | Self::KeepPast { .. }
            | Self::KeepDeleted
            | Self::BeginFormat19
            | Self::Trim { .. }
            | Self::Guarded { .. } => check(Need::Admin),
        }
    }
}

impl Need<'_> {
    /// Calls `check` with each right that a transaction of etcd's API needs, in all of its branches.
    ///
    /// # Errors
    /// The first error of `check`.
    pub fn of_txn<E>(txn: &Txn, check: Check<'_, E>) -> Result<(), E> {
        txn.compare
            .iter()
            .try_for_each(|compare| check(Need::Read(&compare.span)))?;
        txn.steps().try_for_each(|step| match step {
            etcd::Step::Range(range) => check(Need::Read(&range.span)),
            etcd::Step::Put(put) => write(&Span::one(put.key.clone()), put.previous, check),
            etcd::Step::Delete(delete) => write(&delete.span, delete.previous, check),
            etcd::Step::Txn(txn) => Self::of_txn(txn, check),
        })
    }

    /// Like [`Need::of_txn`], for the native API.
    ///
    /// # Errors
    /// The first error of `check`.
    pub fn of_transaction<E>(transaction: &Transaction, check: Check<'_, E>) -> Result<(), E> {
        transaction
            .compare
            .iter()
            .try_for_each(|compare| check(Need::Read(&one(&compare.key))))?;
        let mut steps = transaction.then.iter().chain(&transaction.otherwise);
        steps.try_for_each(|step| match step {
            Step::Set { key, .. } | Step::Delete { key } => check(Need::Write(&one(key))),
            Step::Get { key } => check(Need::Read(&one(key))),
        })
    }
}
