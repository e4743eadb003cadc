//! Commands: what the hub writes into the replicated log.

use replication::NodeId;
use serde::{Deserialize, Serialize};

use super::{Claim, Departure, Order, Ordered, OwnCertificate};
use crate::message::Sid;

/// One log entry. A stored format: variants and fields are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// A member's front (its client-facing part) starts or restarts. The users that it had before become orphans:
    /// disconnected, with their sessions kept for a reconnect.
    Open {
        /// The member that the front belongs to.
        front: NodeId,
        /// Random number that identifies this incarnation of the front.
        epoch: u64,
        /// Limits of the hub, as the front is configured.
        limits: Limits,
    },
    /// Client events from one member, in order. Ignored unless that member's front is open with this epoch.
    Batch {
        /// The member that the front belongs to.
        front: NodeId,
        /// The random number that identifies this incarnation of the front, as in [`Command::Open`].
        epoch: u64,
        /// Number of the first event. Events that were applied already are skipped.
        first: u64,
        /// The events, numbered from `first` on.
        events: Vec<Event>,
        /// Limits of the hub, as the front is configured.
        limits: Limits,
    },
    /// The leader declares these members' fronts failed. Their users become orphans, whose sessions are kept for a
    /// reconnect.
    Lose {
        /// The node id and epoch (incarnation) of each failed front. A front that has restarted since has a new epoch
        /// and is not affected.
        fronts: Vec<(NodeId, u64)>,
        /// Limits of the hub, as the leader is configured.
        limits: Limits,
    },
    /// Removes expired bans and mutes, and disconnected users whose grace period has ended.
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
    /// Sets how long the login history keeps a session that has ended. Needs [`super::EXTENDED_FORMAT`].
    KeepVisits {
        /// The time in milliseconds; 0 keeps none.
        for_ms: u64,
    },
    /// Stores a certificate that the leader has made. Needs [`super::EXTENDED_FORMAT`].
    AddCertificate(OwnCertificate),
    /// Replaces each first ciphertext, where it is still stored, with the second, which has the same password or
    /// private key under a newer data key. Needs log format 7.
    Reseal(Vec<(super::SealedPassword, super::SealedPassword)>),
}

/// A client event that a member proposes as part of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// The front needs SIDs that it can give to new clients.
    Borrow {
        /// Number of SIDs; at most [`super::SIDS_LENT_MAX`] are allocated.
        count: u32,
    },
    /// A client logs in; its PID, and its password where one is needed, are already verified. A member that was wrongly
    /// declared lost also uses this event to register its connected users again.
    Claim(Box<Claim>),
    /// A user changed its `INF`, or validated its second IP address (dual-stack). The user is removed if that address
    /// is banned.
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
    /// A member gives up a user's connection. The session is kept for the grace period, so that the client can resume
    /// it.
    Release {
        /// The user whose session is released.
        sid: Sid,
    },
    /// An order that a user gave by a command in the chat.
    Order {
        /// The user who gave it.
        sid: Sid,
        /// What is to be done, with the rights of that user.
        order: Order,
    },
    /// A user typed a bot's command, or sent it a private message. Only proposed while the directory has that bot.
    CallBot {
        /// The user.
        sid: Sid,
        /// The bot.
        bot: Sid,
        /// The command without its prefix, or the message; unescaped.
        text: String,
        /// Whether it is a private message.
        is_private: bool,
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
    /// How long a disconnected user's session is kept for a reconnect, in milliseconds.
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
    /// The random number that identifies this incarnation of the front, as in [`Command::Open`].
    pub epoch: u64,
    /// Number of the next event that the front may propose.
    pub next: u64,
    /// Whether the leader declared the front failed. Its events are then ignored until it opens again.
    pub lost: bool,
}
