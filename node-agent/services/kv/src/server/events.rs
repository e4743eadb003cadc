//! What streams tell their clients, and how HTTP says it: as server-sent events (HTML Living Standard,
//! 9.2.5).

use futures::stream::BoxStream;
use kv_api::Row;
use serde::{Deserialize, Serialize};

use super::answers;
use super::budget::Taken;
use super::bus::Message;
use super::changes::{Batch, Changes};
use super::outgoing::{Outgoing, json};
use crate::state::Event;

/// The events of a stream for one client. It goes on until the client or the service ends it.
pub(super) type EventStream = BoxStream<'static, StreamEvent>;

/// One event of a stream. Members send them to caches: variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum StreamEvent {
    /// Changes from revision `next` on will follow. Comes first, and again when nothing happened for a while.
    Watching { next: u64 },
    /// Changes, in the order of their revisions.
    Changes(Changes),
    /// The next changes are not kept any more; `oldest` is the oldest revision that is. Ends the stream.
    Compacted { oldest: u64 },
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
        sentence: String,
    },
}

impl StreamEvent {
    /// Bytes of memory that a copy of the event takes.
    pub(super) fn memory(&self) -> usize {
        match self {
            Self::Changes(changes) => changes.iter().map(Event::memory).sum(),
            Self::Message(message) => message.value.len(),
            _ => 0,
        }
    }

    /// The room that the event takes in the budget of responses.
    pub(super) fn room(&self) -> Taken {
        match self {
            Self::Changes(changes) => changes.room(),
            Self::Message(message) => message.room.clone(),
            _ => None,
        }
    }

    /// The same event, which takes this room.
    pub(super) fn with_room(self, room: Taken) -> Self {
        match self {
            Self::Changes(changes) if room.is_some() => Self::Changes(Changes::new(
                Batch::new(changes.into_events().collect(), room),
                None,
            )),
            Self::Message(message) => Self::Message(Message { room, ..message }),
            other => other,
        }
    }

    /// The bytes of server-sent events. The JSON has no line breaks, so it fits into one `data` line.
    pub(super) fn into_events(self) -> Outgoing {
        let text = match self {
            // An id without data is no event, but a client that is cut now resumes from it.
            Self::Watching { next } => format!(
                ": watching from revision {next} on\nid: {}\n\n",
                next.saturating_sub(1)
            ),
            Self::Changes(events) => return changes(events),
            Self::Compacted { oldest } => format!("event: compacted\ndata: {{\"oldest\":{oldest}}}\n\n"),
            Self::Subscribed => ": subscribed\n\n".to_owned(),
            Self::Message(Message { value, token, .. }) => {
                let name = if token.is_some() { "request" } else { "message" };
                let mut out = Outgoing::default();
                write_event(
                    name,
                    Row {
                        value,
                        token,
                        ..Row::default()
                    },
                    &mut out,
                );
                return out;
            }
            Self::Overrun => "event: overrun\ndata: {}\n\n".to_owned(),
            Self::Beat => ":\n\n".to_owned(),
            Self::Refused { status, sentence } => {
                let data = serde_json::json!({ "status": status, "error": sentence });
                format!("event: refused\ndata: {data}\n\n")
            }
        };
        text.into_bytes().into()
    }
}

fn changes(changes: Changes) -> Outgoing {
    let mut events = changes.into_events().peekable();
    let marked = std::iter::from_fn(move || {
        let event = events.next()?;
        let ends_revision = events.peek().is_none_or(|next| next.revision > event.revision);
        Some((event, ends_revision))
    });
    let mut out = Outgoing::default();
    out.items(0, marked, |(event, ends_revision), out| {
        // Only the last change of a revision has its number as id: a client that is cut before it resumes from the whole
        // revision.
        if ends_revision {
            out.put(format!("id: {}\n", event.revision).as_bytes());
        }
        let name = if event.value.is_some() { "put" } else { "delete" };
        let row = Row {
            value: event.value.unwrap_or_default(),
            revision: Some(event.revision),
            ..answers::key(&event.key)
        };
        write_event(name, row, out);
    });
    out
}

fn write_event(name: &str, data: Row, out: &mut Outgoing) {
    for text in ["event: ", name, "\ndata: "] {
        out.put(text.as_bytes());
    }
    json::row(data, out);
    out.put(b"\n\n");
}
