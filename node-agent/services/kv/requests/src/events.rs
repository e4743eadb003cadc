//! The events of watches and subscriptions in the native API.

use futures::stream::BoxStream;
use kv_store::Event;
use serde::{Deserialize, Serialize};

use crate::budget::Taken;
use crate::bus::Message;
use crate::watches::{Batch, Changes};

/// The events for one client. The stream continues until the client or the service ends it.
pub type EventStream = BoxStream<'static, StreamEvent>;

/// One event of a stream. Members send these to edge caches, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamEvent {
    /// The watch's position. Sent first, and again as a heartbeat.
    Watching {
        /// The next revision to be sent.
        next: u64,
    },
    /// Changes, in revision order.
    Changes(Changes),
    /// The next changes have been compacted. Ends the stream.
    Compacted {
        /// The oldest revision that can be watched.
        oldest: u64,
    },
    /// The subscription is active. Sent first.
    Subscribed,
    /// A message to the address that the client subscribed to.
    Message(Message),
    /// The client was too slow, and its queue overflowed. Ends the stream.
    Overrun,
    /// A heartbeat on an idle subscription.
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

    /// The event's reservation in the response budget.
    pub fn room(&self) -> Taken {
        match self {
            Self::Changes(changes) => changes.room(),
            Self::Message(message) => message.room.clone(),
            _ => None,
        }
    }

    /// Attaches a reservation to the event.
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
