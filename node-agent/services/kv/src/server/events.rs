//! What streams tell their clients, and how HTTP says it: as server-sent events (HTML Living Standard,
//! 9.2.5).

use std::fmt::Write as _;

use bytes::Bytes;
use futures::stream::BoxStream;
use kv_api::Row;
use serde::{Deserialize, Serialize};

use super::answers;
use super::bus::Message;
use crate::state::Event;

/// The events of a stream for one client. It goes on until the client or the service ends it.
pub(super) type EventStream = BoxStream<'static, StreamEvent>;

/// One event of a stream. Members send them to caches: variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum StreamEvent {
    /// Changes from revision `next` on will follow. Comes first, and again when nothing happened for a while.
    Watching { next: u64 },
    /// Changes, in the order of their revisions.
    Changes(Vec<Event>),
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
    /// The bytes of server-sent events. The JSON has no line breaks, so it fits into one `data` line.
    pub(super) fn to_events(&self) -> Bytes {
        match self {
            // An id without data is no event, but a client that is cut now resumes from it.
            Self::Watching { next } => format!(
                ": watching from revision {next} on\nid: {}\n\n",
                next.saturating_sub(1)
            )
            .into(),
            Self::Changes(events) => changes(events),
            Self::Compacted { oldest } => {
                format!("event: compacted\ndata: {{\"oldest\":{oldest}}}\n\n").into()
            }
            Self::Subscribed => Bytes::from_static(b": subscribed\n\n"),
            Self::Message(message) => {
                let row = Row {
                    value: message.value.clone(),
                    token: message.token,
                    ..Row::default()
                };
                let name = if message.token.is_some() {
                    "request"
                } else {
                    "message"
                };
                format!("event: {name}\ndata: {}\n\n", json(&row)).into()
            }
            Self::Overrun => Bytes::from_static(b"event: overrun\ndata: {}\n\n"),
            Self::Beat => Bytes::from_static(b":\n\n"),
            Self::Refused { status, sentence } => {
                let data = serde_json::json!({ "status": status, "error": sentence });
                format!("event: refused\ndata: {data}\n\n").into()
            }
        }
    }
}

fn changes(events: &[Event]) -> Bytes {
    let mut text = String::new();
    let mut events = events.iter().peekable();
    while let Some(event) = events.next() {
        let row = Row {
            value: event.value.clone().unwrap_or_default(),
            revision: Some(event.revision),
            ..answers::key(&event.key)
        };
        let name = if event.value.is_some() { "put" } else { "delete" };
        // Only the last change of a revision has its number as id: a client that is cut before it resumes from the whole
        // revision.
        if events.peek().is_none_or(|next| next.revision > event.revision) {
            // Writing to a String cannot fail.
            writeln!(text, "id: {}", event.revision).ok();
        }
        write!(text, "event: {name}\ndata: {}\n\n", json(&row)).ok();
    }
    text.into()
}

fn json(row: &Row) -> String {
    serde_json::to_string(row).expect("strings and numbers always serialise")
}
