//! The events of watches and subscriptions in the native API.

use futures::stream::BoxStream;
use kv_core::Event;
use serde::{Deserialize, Serialize};

use crate::requests::budget::Reserved;
use crate::requests::bus::BusMessage;
use crate::requests::watches::{Changes, EventBatch};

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
    Message(BusMessage),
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
    pub fn reserved(&self) -> Reserved {
        match self {
            Self::Changes(changes) => changes.reserved(),
            Self::Message(message) => message.reserved.clone(),
            _ => None,
        }
    }

    /// Attaches a reservation to the event.
    pub fn with_reservation(self, reserved: Reserved) -> Self {
        match self {
            Self::Changes(changes) if reserved.is_some() => Self::Changes(Changes::new(
                EventBatch::new(changes.into_events().collect(), reserved),
                None,
            )),
            Self::Message(message) => Self::Message(BusMessage { reserved, ..message }),
            other => other,
        }
    }
}
