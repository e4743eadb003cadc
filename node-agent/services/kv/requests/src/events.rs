//! What streams tell their clients, and how HTTP says it: as server-sent events (HTML Living Standard,
//! 9.2.5).

use futures::stream::BoxStream;
use kv_store::Event;
use serde::{Deserialize, Serialize};

use crate::budget::Taken;
use crate::bus::Message;
use crate::watches::{Batch, Changes};

/// The events of a stream for one client. It goes on until the client or the service ends it.
pub type EventStream = BoxStream<'static, StreamEvent>;

/// One event of a stream. Members send them to caches: variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamEvent {
    /// Changes from revision `next` on will follow. Comes first, and again when nothing happened for a while.
    Watching {
        /// The next revision to be sent.
        next: u64,
    },
    /// Changes, in the order of their revisions.
    Changes(Changes),
    /// The next changes are not kept any more; `oldest` is the oldest revision that is. Ends the stream.
    Compacted {
        /// The oldest revision that can be watched.
        oldest: u64,
    },
    /// Messages are delivered from now on. Comes first.
    Subscribed,
    /// A message to the address that the client subscribed to.
    Message(Message),
    /// The client let too many messages wait. Ends the stream.
    Overrun,
    /// Nothing happened for a while.
    Beat,
    /// The client's token has lost the right to the stream. Ends the stream.
    Refused {
        /// The HTTP status that a new request would get: 401 or 403.
        status: u16,
        /// The error message.
        sentence: String,
    },
}

impl StreamEvent {
    /// Bytes of memory that a copy of the event takes.
    pub fn memory(&self) -> usize {
        match self {
            Self::Changes(changes) => changes.iter().map(Event::memory).sum(),
            Self::Message(message) => message.value.len(),
            _ => 0,
        }
    }

    /// The room that the event takes in the budget of responses.
    pub fn room(&self) -> Taken {
        match self {
            Self::Changes(changes) => changes.room(),
            Self::Message(message) => message.room.clone(),
            _ => None,
        }
    }

    /// The same event, which takes this room.
    pub fn with_room(self, room: Taken) -> Self {
        match self {
            Self::Changes(changes) if room.is_some() => Self::Changes(Changes::new(
                Batch::new(changes.into_events().collect(), room),
                None,
            )),
            Self::Message(message) => Self::Message(Message { room, ..message }),
            other => other,
        }
    }
}
