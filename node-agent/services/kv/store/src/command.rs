//! The commands in the replicated log, and their outcomes. A stored format: variants and fields are only
//! appended.

use std::sync::Arc;

use replication::NodeId;
use serde::{Deserialize, Serialize};

use crate::etcd::{Txn, TxnDone};
use crate::{Caller, Lifetime, Mirrored, OfflineWrite, Owner, StepResult, Transaction, Value};

/// One log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Requests, carried out in this order.
    Batch(Vec<Request>),
}

/// A change, with the numbers that identify the request: a repeated copy is not carried out again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Id of the session; 0 for a request without one, which acts each time it is ordered.
    pub session: u64,
    /// The request's number in its session.
    pub seq: u64,
    /// Requests of the session below this one have been answered and are never repeated.
    pub floor: u64,
    /// The change to carry out.
    pub change: Change,
}

/// One change of the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Stores a value.
    Set {
        /// The key to write.
        key: Arc<str>,
        /// The new value.
        value: Value,
    },
    /// Removes a key.
    Delete {
        /// The key to remove.
        key: Arc<str>,
    },
    /// Stores a new value only if the key has the expected old one.
    Swap {
        /// The key to compare and write.
        key: Arc<str>,
        /// The expected value; an empty one also stands for an absent key.
        old: Value,
        /// The value to store if the expected one is there.
        new: Value,
    },
    /// Opens a session.
    Open {
        /// The member that opens the session for its own requests; none for a client's session.
        member: Option<NodeId>,
    },
    /// Cancels the request of this session and number: unless it took place already, it never will.
    Cancel,
    /// Merges writes that a member accepted while there was no quorum.
    Merge {
        /// Node id that the member had when it accepted the writes.
        member: NodeId,
        /// The writes, merged in this order.
        remembered: Vec<OfflineWrite>,
    },
    /// Hands out the records of a server's log that nobody was handed before.
    Extract {
        /// Name of the server.
        server: Arc<str>,
        /// Digests of the lines in the caller's copy, 8 bytes each. The text of the lines does not enter the
        /// replicated log.
        digests: Value,
    },
    /// Carries out several operations at once.
    Transact(Transaction),
    /// Stores a value that expires.
    SetFor {
        /// The key to write.
        key: Arc<str>,
        /// The new value.
        value: Value,
        /// How long the value stays.
        lifetime: Lifetime,
    },
    /// As [`Change::Swap`], with a new value that expires.
    SwapFor {
        /// The key to compare and write.
        key: Arc<str>,
        /// The expected value; an empty one also stands for an absent key.
        old: Value,
        /// The value to store if the expected one is there.
        new: Value,
        /// How long the value stays.
        lifetime: Lifetime,
    },
    /// Grants a lease.
    Grant {
        /// How long the lease lasts unless it is renewed, in milliseconds.
        ttl_ms: u64,
    },
    /// Renews a lease for its whole TTL.
    KeepAlive {
        /// Id of the lease.
        lease: u64,
    },
    /// Ends a lease, and removes its keys.
    Revoke {
        /// Id of the lease.
        lease: u64,
    },
    /// Ends the keys and leases that are due. Every command does that first; this one does nothing else.
    Expire,
    /// Appends an entry to a journal.
    Append {
        /// The journal's name.
        journal: Arc<str>,
        /// Content of the entry.
        value: Value,
    },
    /// Removes a journal.
    RemoveJournal {
        /// The journal's name.
        journal: Arc<str>,
    },
    /// A change that a caller with an access token asks for.
    By {
        /// Who asks, and who numbered the request.
        caller: Caller,
        /// The change; never another `By`.
        change: Box<Change>,
    },
    /// As [`Change::Merge`], if at least one of the writes was requested with an access token.
    MergeFor {
        /// Node id that the member had when it accepted the writes.
        member: NodeId,
        /// The writes with the owners of their requests, merged in this order.
        remembered: Vec<(Owner, OfflineWrite)>,
    },
    /// At a cache: takes in what a member of the followed group told.
    Mirror(Mirrored),
    /// Keeps old revisions readable from now on: a client uses etcd's API. From then on, changes that are made together
    /// share a revision.
    KeepPast {
        /// Bytes that the changes may count together for which the past is kept.
        bytes_max: u64,
    },
    /// Carries out a transaction of etcd's API.
    Txn(Box<Txn>),
    /// Grants a lease with an id that the client has chosen.
    GrantAs {
        /// The id.
        lease: u64,
        /// How long the lease lasts unless it is renewed, in milliseconds.
        ttl_ms: u64,
    },
    /// Forgets the revisions before this one.
    Compact {
        /// The oldest revision that stays readable.
        revision: u64,
    },
    /// Carries out a change only if its caller may use the leases that it names; see `KvState::may_use_leases`. Members
    /// read this from log format 3 on.
    Guarded {
        /// For a revocation, the key prefixes that the caller may write; otherwise empty.
        writable: Vec<Arc<str>>,
        /// The change; never a `By` or another `Guarded`.
        change: Box<Change>,
    },
}

impl Change {
    /// Ids of the leases that the change renews or attaches keys to.
    #[must_use]
    pub fn leases(&self) -> Vec<u64> {
        match self {
            Self::KeepAlive { lease } => vec![*lease],
            Self::SetFor { lifetime, .. } | Self::SwapFor { lifetime, .. } => {
                lifetime.lease().into_iter().collect()
            }
            Self::Transact(transaction) => transaction.leases().collect(),
            Self::Txn(txn) => {
                let mut leases = Vec::new();
                txn.puts(&mut |put| leases.extend(put.lease.filter(|lease| *lease != 0)));
                leases
            }
            _ => Vec::new(),
        }
    }

    /// The change that stores a value.
    #[must_use]
    pub fn set(key: Arc<str>, value: Value, lifetime: Lifetime) -> Self {
        match lifetime {
            Lifetime::Forever => Self::Set { key, value },
            lifetime => Self::SetFor { key, value, lifetime },
        }
    }

    /// The change that stores `new` only if the key has the value `old`.
    #[must_use]
    pub fn swap(key: Arc<str>, old: Value, new: Value, lifetime: Lifetime) -> Self {
        match lifetime {
            Lifetime::Forever => Self::Swap { key, old, new },
            lifetime => Self::SwapFor {
                key,
                old,
                new,
                lifetime,
            },
        }
    }

    /// The change that merges these writes, which `member` accepted without a quorum.
    #[must_use]
    pub fn merge(member: NodeId, remembered: Vec<(Owner, OfflineWrite)>) -> Self {
        if remembered.iter().any(|(owner, _)| *owner != Owner::NOBODY) {
            return Self::MergeFor { member, remembered };
        }
        let remembered = remembered.into_iter().map(|(_, one)| one).collect();
        Self::Merge { member, remembered }
    }
}

/// What became of one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The change was made.
    Done {
        /// The store's revision after the change.
        revision: u64,
    },
    /// Nothing was changed: the key has another value than expected, or what was to be removed is absent.
    Differs {
        /// The present value; none for an absent key.
        value: Option<Value>,
        /// The store's revision at which the value was written; 0 for an absent key.
        revision: u64,
    },
    /// The session was opened.
    Opened {
        /// Id of the new session.
        session: u64,
    },
    /// The request did not take place and never will.
    Cancelled,
    /// The session does not exist, or not for this owner. The request was not carried out now; an earlier
    /// copy may have been.
    NoSession,
    /// The request was answered long ago, and its outcome is not kept any more.
    Forgotten,
    /// The remembered writes were merged; those that lost a conflict were not stored.
    Merged {
        /// How many were stored.
        stored: u64,
        /// Numbers of the writes that lost a conflict.
        dropped: Vec<u64>,
    },
    /// The new records of a server's log were handed out to the caller.
    Extracted {
        /// How many lines at the start of the caller's copy were handed out before.
        start: u64,
        /// Whether the copy does not continue what was handed out before.
        gap: bool,
        /// How many records of the server were ever handed out, these included.
        total: u64,
    },
    /// Nothing was done: a bounded collection is full.
    Full,
    /// The transaction was carried out.
    Transacted {
        /// Whether all comparisons held.
        holds: bool,
        /// What its operations did, in their order.
        made: Vec<StepResult>,
        /// The store's revision after the transaction.
        revision: u64,
    },
    /// The lease was granted, or kept alive.
    Leased {
        /// Id of the lease.
        lease: u64,
        /// How long it lasts from now on, in milliseconds.
        ttl_ms: u64,
    },
    /// Nothing was done: there is no such lease (any more).
    NoLease,
    /// The entry was appended.
    Appended {
        /// Number of the entry in its journal, from 1.
        index: u64,
    },
    /// The transaction of etcd's API was carried out.
    Txn {
        /// What it did.
        done: TxnDone,
        /// The store's revision after it.
        revision: u64,
    },
    /// Nothing was done, for this reason.
    Declined(Declined),
    /// The request read more than a session keeps. The member that waits for it takes the outcome from its own state machine.
    /// Never stored, and sent only to members that say that they understand it.
    Withheld {
        /// Index of the log entry that gave the outcome.
        index: u64,
        /// The outcome for a member that could not gather it: without the large values, [`Outcome::Forgotten`], or
        /// [`Outcome::Cancelled`] if nothing was changed.
        fallback: Box<Outcome>,
    },
}

/// Why nothing was done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Declined {
    /// There is no such lease.
    #[error("there is no such lease")]
    NoLease,
    /// A key was to keep its value or lease, and is not there.
    #[error("there is no such key")]
    NoKey,
    /// The revision is not kept any more.
    #[error("this revision is compacted")]
    Compacted,
    /// There is no such revision yet.
    #[error("there is no such revision yet")]
    Future,
    /// There is a lease of this id already.
    #[error("there is such a lease already")]
    LeaseExists,
    /// The caller may not use a lease. Only a guarded change has this outcome.
    #[error("the lease was granted to another token, or has keys that this token may not remove")]
    ForeignLease,
}
