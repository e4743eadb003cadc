//! Effects: what commands change for users, numbered, in order.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use replication::NodeId;
use serde::{Deserialize, Serialize};

use super::{ChatLine, Class, Refusal};
use crate::message::{Sid, SidBlock};

/// Id of a client connection. It is unique only within one member, until that member's hub service restarts.
pub type LinkId = u64;

/// Maximum number of effects (state changes) retained for members to send to their users. A member that falls further
/// behind resynchronizes its users from the whole state instead.
const EFFECTS_MAX: usize = 16_384;
/// Limit on the text in the retained effects, in bytes. Without it, a flood of the longest chat lines would hold 256
/// MiB in every member.
const TEXT_BYTES_MAX: usize = 32 << 20;

/// A change of the replicated state that members send to their users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// A member is allocated SIDs to assign to new clients.
    Lent {
        /// The member that gets the SIDs.
        front: NodeId,
        /// The allocated SIDs.
        block: SidBlock,
    },
    /// A user logged in. All users are notified.
    Joined {
        /// The user's SID.
        sid: Sid,
        /// The member that holds the user's connection.
        front: NodeId,
        /// The id of the user's connection at that member.
        link: LinkId,
        /// The user's `INF` fields, escaped.
        inf: Arc<str>,
    },
    /// A disconnected user has reconnected and resumed its session. Other users see only the `INF` fields that changed.
    Returned {
        /// The user's SID, the same as before.
        sid: Sid,
        /// The member that holds the new connection.
        front: NodeId,
        /// The id of the new connection at that member.
        link: LinkId,
        /// The changed `INF` fields, escaped; an empty value removes a field.
        changes: Option<Arc<str>>,
    },
    /// A login was refused. Only that client is notified.
    Refused {
        /// The member that holds the client's connection.
        front: NodeId,
        /// The id of the client's connection at that member.
        link: LinkId,
        /// Why the client is not let in.
        refusal: Refusal,
    },
    /// A user's `INF` changed.
    Updated {
        /// The user whose `INF` changed.
        sid: Sid,
        /// The changed `INF` fields, escaped; an empty value removes a field.
        changes: Arc<str>,
    },
    /// A user said something in the main chat.
    Said(ChatLine),
    /// A user is gone.
    Left {
        /// The SID that the user had.
        sid: Sid,
        /// The member and id of the user's connection; `None` if the user was already disconnected. That member closes
        /// the connection if it is still open.
        link: Option<(NodeId, LinkId)>,
        /// Why the user is gone.
        departure: Departure,
    },
    /// The topic changed.
    Topic {
        /// The new topic; none if it was cleared.
        topic: Option<Arc<str>>,
    },
    /// The response to an order that a user gave in the chat.
    Answered {
        /// The member that holds the user's connection.
        front: NodeId,
        /// The user who gave the order.
        sid: Sid,
        /// What was done, or why not, as a text for the user.
        text: String,
    },
    /// A message from the hub to all users of a class, and of the classes above it.
    Notice {
        /// The lowest class that gets the message.
        class: Class,
        /// The message, unescaped.
        text: String,
    },
    /// A bot was added, changed or removed. All users are notified.
    Bot {
        /// The bot's SID.
        sid: Sid,
        /// Its `INF` fields, escaped; `None` if it was removed.
        inf: Option<Arc<str>>,
    },
    /// A bot's message for one user.
    BotSaid {
        /// The member that holds the user's connection.
        front: NodeId,
        /// The bot.
        from: Sid,
        /// The user.
        to: Sid,
        /// The text, escaped.
        text: Arc<str>,
        /// Whether the client shows a private message instead of a line in the main chat.
        is_private: bool,
    },
}

/// Why a user is gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Departure {
    /// The client closed its connection.
    Left,
    /// The hub closed the connection: the client violated the protocol, did not read, or did not respond.
    Dropped {
        /// The reason, in words.
        reason: String,
    },
    /// The user's member failed, and the client did not reconnect within the grace period.
    Lost,
    /// The same client came back under another SID, or the user has to log in again because its account
    /// changed.
    Moved,
    /// Another client took the SID or nick while the user was disconnected.
    GaveWay,
    /// An operator kicked the user.
    Kicked {
        /// Nick or name of the operator.
        by: String,
        /// The reason that the user is told.
        reason: String,
        /// When the user may come back, in milliseconds since the Unix epoch; none if the ban has no end, or
        /// there is no ban.
        until_unix_ms: Option<u64>,
        /// Whether the user is banned, too.
        banned: bool,
    },
    /// An operator redirected the user to another hub.
    Redirected {
        /// Nick or name of the operator.
        by: String,
        /// The other hub; several are separated by commas.
        address: String,
        /// The reason that the user is told.
        reason: String,
    },
    /// An operator redirected the user to another hub permanently.
    RedirectedForGood {
        /// Nick or name of the operator.
        by: String,
        /// The other hub; several are separated by commas.
        address: String,
        /// The reason that the user is told.
        reason: String,
    },
}

/// The login history stores this text, so members of all versions must produce the same.
impl fmt::Display for Departure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Left => f.write_str("left"),
            Self::Dropped { reason } => write!(f, "disconnected: {reason}"),
            Self::Lost | Self::GaveWay => f.write_str("did not reconnect"),
            Self::Moved => f.write_str("had to log in again"),
            Self::Kicked { by, banned: true, .. } => write!(f, "banned by {by}"),
            Self::Kicked { by, .. } => write!(f, "kicked by {by}"),
            Self::Redirected { by, .. } | Self::RedirectedForGood { by, .. } => {
                write!(f, "redirected by {by}")
            }
        }
    }
}

/// Some of the requested effects are no longer retained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the requested effects are no longer retained: the reader is too far behind the hub's state changes")]
pub struct EffectsGone;

/// The most recent effects (state changes), limited to [`EFFECTS_MAX`] entries and [`TEXT_BYTES_MAX`] bytes of text.
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// The number of the oldest effect that is kept.
    first: u64,
    kept: VecDeque<Effect>,
    text_bytes: usize,
}

impl Effects {
    pub(super) const fn starting_at(first: u64) -> Self {
        Self {
            first,
            kept: VecDeque::new(),
            text_bytes: 0,
        }
    }

    pub(super) fn next(&self) -> u64 {
        self.first + self.kept.len() as u64
    }

    pub(super) fn push(&mut self, effect: Effect) {
        self.text_bytes += text_bytes(&effect);
        while (self.kept.len() == EFFECTS_MAX || self.text_bytes > TEXT_BYTES_MAX)
            && let Some(oldest) = self.kept.pop_front()
        {
            self.text_bytes -= text_bytes(&oldest);
            self.first += 1;
        }
        self.kept.push_back(effect);
    }

    pub(super) fn since(&self, number: u64) -> Result<impl Iterator<Item = &Effect>, EffectsGone> {
        if number > self.next() {
            return Err(EffectsGone);
        }
        let skipped = number.checked_sub(self.first).ok_or(EffectsGone)?;
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX);
        Ok(self.kept.range(skipped..))
    }
}

/// The length of an effect's client-controlled text, in bytes.
fn text_bytes(effect: &Effect) -> usize {
    match effect {
        Effect::Said(ChatLine { text, .. })
        | Effect::BotSaid { text, .. }
        | Effect::Joined { inf: text, .. }
        | Effect::Updated { changes: text, .. }
        | Effect::Returned {
            changes: Some(text), ..
        } => text.len(),
        Effect::Answered { text, .. } | Effect::Notice { text, .. } => text.len(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_push_old_effects_out() {
        let (mut effects, changes) = (Effects::default(), Arc::<str>::from("x".repeat(1 << 20)));
        for _ in 0..40 {
            let (sid, changes) = (Sid::NONE, changes.clone());
            effects.push(Effect::Updated { sid, changes });
        }
        assert_eq!(effects.since(8).map(Iterator::count), Ok(32));
        assert!(effects.since(7).is_err());
    }
}
