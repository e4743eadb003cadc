//! Why a request failed. Each API server (native and etcd) maps these errors to its own status codes.

use kv_api::{Refusal, Ticket};
use kv_core::etcd::Declined;

use crate::requests::budget::BudgetExhausted;
use crate::requests::peer::NotOrdered;

/// Why a request failed. Unless a variant says otherwise, nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The client's token is unknown (401) or lacks the right (403).
    #[error(transparent)]
    Denied(Refusal),
    /// A put names no key.
    #[error("the key is empty")]
    EmptyKey,
    /// A key or value exceeds its size limit.
    #[error("a key or value is larger than {bytes_max} bytes")]
    TooLarge {
        /// The limit that was exceeded.
        bytes_max: usize,
    },
    /// A transaction would read more than [`kv_core::KvState::pairs_max`] allows.
    #[error(
        "the transaction would read over 250,000 keys more than the store holds: nothing was changed; split it, or set a limit on its ranges"
    )]
    ReadsTooMuch,
    /// No memory for the response became available in time.
    #[error(transparent)]
    Busy(#[from] BudgetExhausted),
    /// The deadline passed without a quorum. A write was not applied and never will be.
    #[error("no quorum responded before the deadline")]
    Timeout,
    /// The deadline passed before this member had replayed its log after a restart.
    #[error("this member is still replaying its log after a restart: retry, or use another member")]
    Recovering,
    /// The write may still be applied. The client can look its outcome up by this ticket.
    #[error("the outcome of the request is not known yet: it may or may not be applied")]
    Unknown(Ticket),
    /// The write would exceed the storage quota.
    #[error("{0}")]
    QuotaExceeded(String),
    /// The write would exceed the quota, and an earlier attempt of this request may have been applied.
    #[error(
        "the storage quota is exceeded, and no quorum confirmed in time whether an earlier attempt was applied: retry the request"
    )]
    QuotaInDoubt,
    /// No quorum committed a cancellation in time. It may still be committed.
    #[error("no quorum confirmed the cancellation in time, so it may or may not have taken effect: retry it")]
    CancelInDoubt,
    /// The leader refused the proposal, and a retry would not help.
    #[error(transparent)]
    NotOrdered(NotOrdered),
    /// The store holds its maximum number of leases, journals or logs.
    #[error("{0}")]
    LimitReached(String),
    /// The lease does not exist or has expired.
    #[error("no such lease (never granted, or expired): nothing was changed")]
    NoLease,
    /// The store declined the request.
    #[error("{0}")]
    Declined(Declined),
    /// The client's session does not exist, has expired, or belongs to another token.
    #[error("session {} does not exist, has expired, or belongs to another token: nothing was changed", .0.session)]
    NoSession(Ticket),
    /// The request was applied earlier, and the group no longer keeps its outcome.
    #[error("request {} of session {} was already processed, and its response is no longer stored", .0.seq, .0.session)]
    Forgotten(Ticket),
    /// The idempotency key belongs to another request (422), or cannot be recorded now (429, 503).
    #[error(transparent)]
    IdempotencyKey(Refusal),
    /// An offline write needs a node ID and the group's users, which this member does not have yet.
    #[error("this member has not joined its group yet, so it cannot queue offline writes")]
    NotJoined,
    /// The outbox is full or its file cannot be written.
    #[error("{reason}")]
    Outbox {
        /// What is wrong with the outbox.
        reason: String,
        /// Whether the write was then proposed to a quorum instead, and timed out.
        timed_out: bool,
    },
}
