//! Commands: what the hub writes into the replicated log.

use replication::NodeId;
use serde::{Deserialize, Serialize};

use super::{Claim, Departure, Order, Ordered};
use crate::message::Sid;

/// One log entry. A stored format: variants and fields are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A front starts or restarts. Its users from the previous epoch become orphans.
    Open {
        /// The member that the front belongs to.
        front: NodeId,
        /// Random number that identifies this incarnation of the front.
        epoch: u64,
        /// Limits of the hub, as the front is configured.
        limits: Limits,
    },
    /// Events of one front, in their order. Ignored unless the front is open with this epoch.
    Batch {
        /// The member that the front belongs to.
        front: NodeId,
        /// The front's epoch, as in [`Command::Open`].
        epoch: u64,
        /// Number of the first event. Events that were applied already are skipped.
        first: u64,
        /// The events, numbered from `first` on.
        events: Vec<Event>,
        /// Limits of the hub, as the front is configured.
        limits: Limits,
    },
    /// Fronts are gone: their users become orphans.
    Lose {
        /// Each front with its epoch, so that one that has started again meanwhile is spared.
        fronts: Vec<(NodeId, u64)>,
        /// Limits of the hub, as the leader is configured.
        limits: Limits,
    },
    /// Expires orphans' grace periods, timed bans and timed mutes.
    Expire,
    /// An order that no user gave: it comes from the admin API, the file of registered users, or the hub
    /// itself.
    Order {
        /// Name of the order's author, for the audit log.
        by: String,
        /// What is to be done, with the rights of an owner.
        order: Order,
        /// Limits of the hub, as the proposing member is configured.
        limits: Limits,
    },
}

/// One thing that happened at a front.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// The front needs SIDs that it can give to new clients.
    Borrow {
        /// Number of SIDs; at most [`super::SIDS_LENT_MAX`] are allocated.
        count: u32,
    },
    /// A client logs in; its PID, and its password where one is needed, are already verified. A front that was wrongly
    /// declared lost also reclaims its users with this event.
    Claim(Box<Claim>),
    /// A user changed its `INF`, or proved its second address. The user is removed if that address is banned.
    Update {
        /// The user whose `INF` changes.
        sid: Sid,
        /// The changed fields, escaped; an empty value removes a field.
        fields: String,
    },
    /// A user wrote a line in the main chat.
    Say {
        /// The user who wrote it.
        sid: Sid,
        /// The text, escaped.
        text: String,
        /// Whether it describes what the user does (`ME1`).
        third_person: bool,
    },
    /// A user's connection ended.
    Leave {
        /// The user whose connection it was.
        sid: Sid,
        /// Why the user is gone.
        departure: Departure,
    },
    /// A front releases a user, which becomes an orphan for the grace period.
    Release {
        /// The user that becomes an orphan.
        sid: Sid,
    },
    /// An order that a user gave by a command in the chat.
    Order {
        /// The user who gave it.
        sid: Sid,
        /// What is to be done, with the rights of that user.
        order: Order,
    },
}

/// The limits of the hub that `apply` needs. They are the same on every member, except during a rollout of a
/// new configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Maximum number of concurrent users, not counting reserved slots.
    pub users_max: u32,
    /// Additional slots for registered users and operators only.
    pub reserved_places: u32,
    /// How long an orphan's session is kept, in milliseconds.
    pub grace_ms: u32,
    /// Lines of chat in the history; at most [`super::HISTORY_LINES_MAX`].
    pub history_lines_max: u16,
    /// Only registered users may enter.
    pub registered_only: bool,
    /// Nicks that differ only in case are different nicks.
    pub exact_nicks: bool,
    /// Maximum number of accounts.
    pub accounts_max: u32,
    /// Maximum number of bans.
    pub bans_max: u32,
}

/// The result of a command. Results of a front's events are [`super::Effect`]s instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The command was applied, or ignored because it came too late.
    Applied,
    /// The result of [`Command::Order`].
    Ordered(Ordered),
}

/// What the directory knows of a member's front: the part of the member that serves users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Front {
    /// The front's epoch, as in [`Command::Open`].
    pub epoch: u64,
    /// Number of the next event that the front may propose.
    pub next: u64,
    /// Whether the leader declared the front lost. It must reopen before its events count.
    pub lost: bool,
}
