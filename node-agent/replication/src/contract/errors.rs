//! The errors of proposals, reads, membership changes and startup.

use std::io;

use crate::contract::group::NodeId;

/// A service that cannot go on, and why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ServeError(pub String);

/// Why a command was not ordered, or not known to be.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was ordered: this member does not lead, or no quorum hears it.
    #[error("this member is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The command may have been ordered: leadership was lost on the way.
    #[error("whether the command was stored is not known")]
    OutcomeUnknown,
    /// Nothing was ordered: the disk is full.
    #[error("the disk is full: free some space and try again")]
    StorageFull,
    /// Nothing was ordered: the member stops.
    #[error("this member is stopping")]
    Stopping,
}

/// Why a linearizable read was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This member does not lead, or no quorum hears it.
    #[error("this member is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The member stops.
    #[error("this member is stopping")]
    Stopping,
}

/// Why a membership step or a backup failed, or why its outcome is not known.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader can take this step.
    #[error("this member is not the leader")]
    NotLeader {
        /// `host:port` of the leader's admin port, if known.
        leader_admin_address: Option<String>,
    },
    /// The step cannot be taken; the sentence says why.
    #[error("{0}")]
    Invalid(String),
    /// The step was not finished in time, but may still take effect.
    #[error("{0}")]
    Timeout(String),
    /// The member stops.
    #[error("this member is stopping")]
    Stopping,
}

/// Why a member could not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct StartError(pub String);

/// Makes a [`StartError`] of an I/O error; `what` says what was being done.
pub(crate) fn start_error(what: &str) -> impl Fn(io::Error) -> StartError + '_ {
    move |error| StartError(format!("{what}: {error}"))
}
