//! Encodes the events of a stream as server-sent events (HTML Living Standard, 9.2.5).

use kv_api::Row;

use crate::requests::bus::BusMessage;
use crate::requests::events::StreamEvent;
use crate::requests::rows;
use crate::requests::watches::Changes;
use crate::transport::outgoing::{Outgoing, json};

/// Encodes one event. The JSON has no line breaks, so it fits into one `data` line.
pub(crate) fn encode(event: StreamEvent) -> Outgoing {
    let text = match event {
        // An ID without data dispatches no event, but a client that reconnects resumes from it.
        StreamEvent::Watching { next } => format!(
            ": watching from revision {next} on\nid: {}\n\n",
            next.saturating_sub(1)
        ),
        StreamEvent::Changes(events) => return changes(events),
        StreamEvent::Compacted { oldest } => format!("event: compacted\ndata: {{\"oldest\":{oldest}}}\n\n"),
        StreamEvent::Subscribed => ": subscribed\n\n".to_owned(),
        StreamEvent::Message(BusMessage { value, token, .. }) => {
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
        StreamEvent::Overrun => "event: overrun\ndata: {}\n\n".to_owned(),
        StreamEvent::Beat => ":\n\n".to_owned(),
        StreamEvent::Refused { status, sentence } => {
            let data = serde_json::json!({ "status": status, "error": sentence });
            format!("event: refused\ndata: {data}\n\n")
        }
    };
    text.into_bytes().into()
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
        // Only the last event of a revision carries the ID, so a client that disconnects earlier receives the whole
        // revision again.
        if ends_revision {
            out.put(format!("id: {}\n", event.revision).as_bytes());
        }
        let name = if event.value.is_some() { "put" } else { "delete" };
        let row = Row {
            value: event.value.unwrap_or_default().read().into(),
            revision: Some(event.revision),
            ..rows::key(&event.key)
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
