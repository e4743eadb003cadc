//! Effects: what commands change for users, numbered, in order.

use std::collections::VecDeque;
use std::sync::Arc;

use replication::NodeId;
use serde::{Deserialize, Serialize};

use super::{ChatLine, Refusal};
use crate::message::{Sid, SidBlock};

/// Id of a connection, unique within one epoch of its front.
pub type LinkId = u64;

/// Maximum number of effects that are kept for fronts to read. A front that is further behind compares the
/// whole directory instead.
const EFFECTS_MAX: usize = 16_384;
/// Limit on the text in the retained effects, in bytes. Without it, a flood of the longest chat lines would hold 256
/// MiB in every member.
const TEXT_BYTES_MAX: usize = 32 << 20;

/// One change that fronts send to their users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// A front gets SIDs that it may give to new clients.
    Lent {
        /// The front that gets them.
        front: NodeId,
        /// The allocated SIDs.
        block: SidBlock,
    },
    /// A user logged in. All users are notified.
    Joined {
        /// The user's SID.
        sid: Sid,
        /// The front that has the user's connection.
        front: NodeId,
        /// The user's connection at that front.
        link: LinkId,
        /// The user's `INF` fields, escaped.
        inf: Arc<str>,
    },
    /// An orphan's client has reconnected and resumed its session. Other users see only the `INF` fields that changed.
    Returned {
        /// The user's SID, the same as before.
        sid: Sid,
        /// The front that has the new connection.
        front: NodeId,
        /// The new connection at that front.
        link: LinkId,
        /// The changed `INF` fields, escaped; an empty value removes a field.
        changes: Option<Arc<str>>,
    },
    /// A login was refused. Only that client is notified.
    Refused {
        /// The front that has the client's connection.
        front: NodeId,
        /// The client's connection at that front.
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
        /// The user's front and connection; none for an orphan. The front closes the connection if it is
        /// still open.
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
        /// The front that has the user's connection.
        front: NodeId,
        /// The user who gave the order.
        sid: Sid,
        /// What was done, or why not, as a text for the user.
        text: String,
    },
}

/// Why a user is gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Departure {
    /// It closed its connection.
    Left,
    /// The hub closed the connection: the client violated the protocol, did not read, or did not respond.
    Dropped {
        /// The reason, in words.
        reason: String,
    },
    /// The front was lost, and the client did not come back within the grace period.
    Lost,
    /// The same client came back under another SID, or the user has to log in again because its account
    /// changed.
    Moved,
    /// An orphan lost its SID or its nick to another client.
    GaveWay,
    /// An operator removed it.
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
    /// An operator sent it to another hub.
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

/// Some of the requested effects are no longer retained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the requested effects are no longer retained")]
pub struct EffectsGone;

/// The latest effects, at most [`EFFECTS_MAX`] with [`TEXT_BYTES_MAX`].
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
        | Effect::Joined { inf: text, .. }
        | Effect::Updated { changes: text, .. }
        | Effect::Returned {
            changes: Some(text), ..
        } => text.len(),
        Effect::Answered { text, .. } => text.len(),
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
