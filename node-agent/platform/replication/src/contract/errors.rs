//! The errors of proposals, reads, membership changes and startup.

use std::io;

use crate::contract::group::NodeId;

/// A fatal error of a service, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ServeError(pub String);

/// Why a proposal failed, or why its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command was not appended: this member is not the leader, or has lost contact with its quorum.
    #[error("this member is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// Leadership was lost after the command was appended. It may or may not be committed.
    #[error("the outcome is unknown: the command may or may not have been committed")]
    OutcomeUnknown,
    /// The command was not appended, because the disk is full.
    #[error("the disk is full: free some space and try again")]
    StorageFull,
    /// The command was not appended, because the member is shutting down.
    #[error("this member is stopping")]
    Stopping,
}

/// Why a linearizable read was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This member is not the leader, or no quorum has confirmed its leadership.
    #[error("this member is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The member is shutting down.
    #[error("this member is stopping")]
    Stopping,
}

/// Why a membership change or a backup failed, or why its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader can make this change.
    #[error("this member is not the leader")]
    NotLeader {
        /// `host:port` of the leader's admin port, if known.
        leader_admin_address: Option<String>,
    },
    /// The request was rejected; the string gives the reason.
    #[error("{0}")]
    Invalid(String),
    /// The change timed out, but may still take effect.
    #[error("{0}")]
    Timeout(String),
    /// The member is shutting down.
    #[error("this member is stopping")]
    Stopping,
}

/// Why a member could not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct StartError(pub String);

/// Converts an I/O error into a [`StartError`] whose message starts with `what`.
pub(crate) fn start_error(what: &str) -> impl Fn(io::Error) -> StartError + '_ {
    move |error| StartError(format!("{what}: {error}"))
}
