//! The commands in the Raft log, and their outcomes. Stored on disk: variants and fields are only appended.

use std::sync::Arc;

use replication::NodeId;
use serde::{Deserialize, Serialize};

use crate::auth::{AuthChange, AuthError};
use crate::etcd::{Txn, TxnDone};
use crate::{
    Alarm, AlarmKind, Caller, LeaseStart, Lifetime, Mirrored, NewLease, OfflineWrite, Owner, StepResult,
    Transaction, Value,
};

/// One log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Requests, applied in this order.
    Batch(Vec<Request>),
}

/// A change with its request ID, `session` and `seq`. The store deduplicates retries by that ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// ID of the session. 0 disables deduplication: the request is applied each time it is committed.
    pub session: u64,
    /// The request's sequence number in its session.
    pub seq: u64,
    /// The lowest sequence number that the client still waits for. The client will not retry lower ones, so their
    /// outcomes can be dropped.
    pub floor: u64,
    /// The change to apply.
    pub change: Change,
}

/// An operation on the store.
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
        /// The value to store if the comparison succeeds.
        new: Value,
    },
    /// Opens a session.
    Open {
        /// The member that opens the session for the requests it proposes; `None` for a client's session.
        member: Option<NodeId>,
    },
    /// Cancels the request with the same session and sequence number. If it has not been applied yet, it never will be.
    Cancel,
    /// Merges offline writes that a member queued while it had no quorum.
    Merge {
        /// Node ID that the member had when it accepted the writes.
        member: NodeId,
        /// The writes, merged in this order.
        remembered: Vec<OfflineWrite>,
    },
    /// Claims the lines of a server's log that no caller has extracted yet.
    Extract {
        /// Name of the server.
        server: Arc<str>,
        /// Digests of the lines in the caller's copy of the log, 8 bytes each. The lines themselves never enter the
        /// Raft log.
        digests: Value,
    },
    /// Executes a transaction of the native API.
    Transact(Transaction),
    /// Stores a value with a TTL or a lease.
    SetFor {
        /// The key to write.
        key: Arc<str>,
        /// The new value.
        value: Value,
        /// The key's TTL or lease.
        lifetime: Lifetime,
    },
    /// Like [`Change::Swap`], but the new value has a TTL or a lease.
    SwapFor {
        /// The key to compare and write.
        key: Arc<str>,
        /// The expected value; an empty one also stands for an absent key.
        old: Value,
        /// The value to store if the comparison succeeds.
        new: Value,
        /// The key's TTL or lease.
        lifetime: Lifetime,
    },
    /// Grants a lease.
    Grant {
        /// The lease's TTL in milliseconds.
        ttl_ms: u64,
    },
    /// Renews a lease for its full TTL.
    KeepAlive {
        /// ID of the lease.
        lease: u64,
    },
    /// Revokes a lease and deletes its keys.
    Revoke {
        /// ID of the lease.
        lease: u64,
    },
    /// Expires the keys and leases that are due. Every command does that first, so the leader proposes `Expire` only
    /// when it has no other command.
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
    /// Wraps a change from a caller that authenticated with an access token.
    By {
        /// The caller's identity.
        caller: Caller,
        /// The change; never another `By`.
        change: Box<Change>,
    },
    /// Like [`Change::Merge`], used when at least one of the writes was requested with an access token.
    MergeFor {
        /// Node ID that the member had when it accepted the writes.
        member: NodeId,
        /// The writes with the owners of their requests, merged in this order.
        remembered: Vec<(Owner, OfflineWrite)>,
    },
    /// On an edge cache: applies an update from the upstream group.
    Mirror(Mirrored),
    /// Enables MVCC history, or changes its size limit. It is first proposed when a client uses etcd's API. From then
    /// on, the writes of one transaction share a revision.
    KeepPast {
        /// Size limit of the MVCC history in bytes.
        bytes_max: u64,
    },
    /// Executes a transaction of etcd's API.
    Txn(Box<Txn>),
    /// Grants a lease with an ID that the client chose.
    GrantAs {
        /// ID of the new lease.
        lease: u64,
        /// The lease's TTL in milliseconds.
        ttl_ms: u64,
    },
    /// Compacts the MVCC history.
    Compact {
        /// The oldest revision that stays readable.
        revision: u64,
    },
    /// Applies a change only if its caller may use the leases that it names; see `KvState::may_use_leases`. Requires
    /// log format 3 or later.
    Guarded {
        /// For a revocation, the key prefixes that the caller may write; otherwise empty.
        writable: Vec<Arc<str>>,
        /// The change; never a `By` or another `Guarded`.
        change: Box<Change>,
    },
    /// Grants a leader-timed lease. This and the following variants require log format 5.
    OpenLease(NewLease),
    /// Revokes leader-timed leases whose TTL has passed.
    ExpireLeases(Vec<LeaseStart>),
    /// Evicts old events. Unlike after [`Change::Compact`], a watch whose keys have not changed can still resume before them.
    Trim {
        /// The last revision to evict; 0 only starts log format 5.
        revision: u64,
    },
    /// Changes users or roles.
    Auth(Box<AuthChange>),
    /// Applies a change only if this user may make it.
    AsUser {
        /// The user's name.
        user: Arc<str>,
        /// The [`User::stamp`](crate::auth::User::stamp) of the password that the user authenticated with.
        stamp: u64,
        /// The change; never a `By`, a `Guarded` or another `AsUser`.
        change: Box<Change>,
    },
    /// Like [`Change::Open`], with an ID from the group's own range. Requires log format 7.
    OpenAbove {
        /// The member that opens the session; `None` for a client's session.
        member: Option<NodeId>,
        /// The IDs of this and all later sessions are greater.
        above: u64,
    },
    /// Raises an alarm. This and the following variants require log format 12.
    RaiseAlarm(Alarm),
    /// Disarms an alarm.
    DisarmAlarm(Alarm),
    /// Like [`Change::AsUser`], but a change of a lease needs only the rights on that lease's keys, as in etcd.
    AsLeaseUser {
        /// The user's name.
        user: Arc<str>,
        /// The [`User::stamp`](crate::auth::User::stamp) of the password that the user authenticated with.
        stamp: u64,
        /// The grant, renewal or revocation.
        change: Box<Change>,
    },
    /// From now on, the history keeps deleted values beyond its size limit, and a compaction drops the values that its own
    /// revision has replaced. Requires [`FORMAT_18`](crate::FORMAT_18).
    KeepDeleted,
    /// From now on, requests may have idempotency keys, and a copy of a log that cannot be placed is refused. In a store
    /// without any write, the writes of a transaction share a revision. This and the following variants require
    /// [`FORMAT_19`](crate::FORMAT_19).
    BeginFormat19,
    /// Like [`Change::Extract`], for a copy whose lines have positions.
    ExtractAt {
        /// Name of the server.
        server: Arc<str>,
        /// What the caller's copy covers.
        coverage: Box<crate::Coverage>,
    },
}

impl Change {
    /// IDs of the leases that the change renews or attaches keys to.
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

    /// Whether the change stores no new data: it deletes, or is needed for a deletion.
    #[must_use]
    pub fn only_frees(&self) -> bool {
        match self {
            Self::By { change, .. }
            | Self::Guarded { change, .. }
            | Self::AsUser { change, .. }
            | Self::AsLeaseUser { change, .. } => change.only_frees(),
            Self::Transact(transaction) => {
                let mut steps = transaction.then.iter().chain(&transaction.otherwise);
                !steps.any(|step| matches!(step, crate::Step::Set { .. }))
            }
            Self::Txn(txn) => {
                let mut puts = 0;
                txn.puts(&mut |_| puts += 1);
                puts == 0
            }
            _ => matches!(
                self,
                Self::Delete { .. }
                    | Self::Revoke { .. }
                    | Self::RemoveJournal { .. }
                    | Self::Expire
                    | Self::ExpireLeases(_)
                    | Self::Compact { .. }
                    | Self::Trim { .. }
                    | Self::KeepPast { .. }
                    | Self::KeepDeleted
                    | Self::BeginFormat19
                    | Self::Open { .. }
                    | Self::OpenAbove { .. }
                    | Self::Cancel
            ),
        }
    }

    /// Whether the change grants, renews or revokes a lease.
    #[must_use]
    pub const fn is_of_lease(&self) -> bool {
        matches!(
            self,
            Self::Grant { .. }
                | Self::GrantAs { .. }
                | Self::OpenLease(_)
                | Self::KeepAlive { .. }
                | Self::Revoke { .. }
        )
    }

    /// Builds a [`Change::Set`], or a [`Change::SetFor`] if the key expires.
    #[must_use]
    pub fn set(key: Arc<str>, value: Value, lifetime: Lifetime) -> Self {
        match lifetime {
            Lifetime::Forever => Self::Set { key, value },
            lifetime => Self::SetFor { key, value, lifetime },
        }
    }

    /// Builds a [`Change::Swap`], or a [`Change::SwapFor`] if the key expires.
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

    /// Builds a [`Change::Merge`] for the offline writes of `member`, or a [`Change::MergeFor`] if any of them has an
    /// owner.
    #[must_use]
    pub fn merge(member: NodeId, remembered: Vec<(Owner, OfflineWrite)>) -> Self {
        if remembered.iter().any(|(owner, _)| *owner != Owner::NONE) {
            return Self::MergeFor { member, remembered };
        }
        let remembered = remembered.into_iter().map(|(_, one)| one).collect();
        Self::Merge { member, remembered }
    }
}

/// The result of one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The change was applied.
    Done {
        /// The store's revision after the change.
        revision: u64,
    },
    /// Nothing changed: a swap found a different value, or the key, journal or alarm to remove does not exist.
    Differs {
        /// The current value; `None` if the key does not exist.
        value: Option<replication::Blob>,
        /// The store's revision at which the value was written; 0 for an absent key.
        revision: u64,
    },
    /// The session was opened.
    Opened {
        /// ID of the new session.
        session: u64,
    },
    /// The request was not applied and never will be.
    Cancelled,
    /// The session does not exist, or belongs to another owner. This attempt was not applied, but an earlier one may
    /// have been.
    NoSession,
    /// The session no longer has the outcome of this request.
    Forgotten,
    /// The offline writes were merged. Writes that lost a conflict were dropped.
    Merged {
        /// Number of writes that were stored.
        stored: u64,
        /// Sequence numbers of the writes that lost a conflict.
        dropped: Vec<u64>,
    },
    /// The caller has claimed the new lines of a server's log.
    Extracted {
        /// Number of lines at the start of the caller's copy that had already been extracted.
        start: u64,
        /// Whether lines may be missing, because the copy does not continue any log that was extracted before.
        gap: bool,
        /// Total number of lines ever extracted for this server, including these.
        total: u64,
    },
    /// Nothing changed: the limit on leases, journals, server logs or alarms is reached.
    Full,
    /// A transaction of the native API was executed.
    Transacted {
        /// Whether all comparisons held.
        holds: bool,
        /// The result of each step of the executed branch, in order.
        made: Vec<StepResult>,
        /// The store's revision after the transaction.
        revision: u64,
    },
    /// The lease was granted or renewed.
    Leased {
        /// ID of the lease.
        lease: u64,
        /// The lease's TTL in milliseconds, counted from now.
        ttl_ms: u64,
    },
    /// Nothing changed: the lease does not exist or has expired.
    NoLease,
    /// The entry was appended.
    Appended {
        /// Number of the entry in its journal, starting at 1.
        index: u64,
    },
    /// A transaction of etcd's API was executed.
    Txn {
        /// The results of its steps.
        done: TxnDone,
        /// The store's revision after the transaction.
        revision: u64,
    },
    /// The request was rejected, and nothing changed.
    Declined(Declined),
    /// A placeholder for an outcome with more data than a session can keep for retries. The member whose client is
    /// waiting takes the full outcome from its own state machine. This variant is never stored, and is sent only to
    /// members that advertise support for it.
    Withheld {
        /// Index of the log entry that produced the outcome.
        index: u64,
        /// The outcome to use on a member that did not collect the full one: the outcome without its large values,
        /// [`Outcome::Forgotten`], or [`Outcome::Cancelled`] if nothing changed.
        fallback: Box<Outcome>,
    },
    /// The caller has claimed the new lines of a copy with positions.
    Claimed {
        /// Where they are, in order.
        new: Vec<crate::Stretch>,
        /// Whether lines before the copy may not have been extracted yet.
        gap: bool,
    },
    /// Nothing changed: the store cannot tell where a copy lies in its log.
    Unplaced(crate::Unplaced),
    /// Nothing changed: the idempotency key belongs to a different request.
    KeyReused,
    /// This attempt changed nothing: there is no room for another idempotency key.
    KeysFull,
}

/// Why the store rejected a request. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Declined {
    /// The lease does not exist.
    #[error("the lease does not exist")]
    NoLease,
    /// A put was to keep the key's value or lease, but the key does not exist.
    #[error("the key does not exist")]
    NoKey,
    /// The revision has been compacted.
    #[error("the revision has been compacted")]
    Compacted,
    /// The revision is in the future.
    #[error("the revision is in the future")]
    Future,
    /// A lease with this ID already exists.
    #[error("a lease with this ID already exists")]
    LeaseExists,
    /// The caller may not use a lease. Only a guarded change has this outcome.
    #[error("the lease was granted to another token, or has keys that this token may not remove")]
    ForeignLease,
    /// Users and roles forbid the change.
    #[error(transparent)]
    Auth(AuthError),
    /// An alarm forbids the change.
    #[error("the alarm {} is raised, so nothing was changed: `etcdctl alarm disarm` ends it", .0.name())]
    Alarm(AlarmKind),
}
