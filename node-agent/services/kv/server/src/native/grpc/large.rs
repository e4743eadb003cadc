//! Encodes potentially large messages without copying their values. The numbers are the field numbers in `kv.proto`.
//! Protobuf allows fields in any order, so each value follows the other fields of its message.

use std::mem;

use prost::Message as _;

use crate::native::proto::{Answer, Change, Message, WatchResponse};
use crate::native::results::LargeResults;
use crate::requests::watches::Changes;
use crate::transport::outgoing::Outgoing;
use crate::transport::outgoing::protobuf::{field_len, value_len};

pub(super) fn answer(mut answer: Answer) -> Outgoing {
    let (value, entries) = (mem::take(&mut answer.value), mem::take(&mut answer.entries));
    let lists = [
        (10, mem::take(&mut answer.items)),
        (11, mem::take(&mut answer.results)),
    ];
    let mut out = Outgoing::of(&answer);
    out.value(3, value);
    for (tag, rows) in lists {
        for mut row in rows {
            let value = mem::take(&mut row.value);
            nested(tag, &row, (3, value), &mut out);
        }
    }
    for mut entry in entries {
        let value = mem::take(&mut entry.value);
        nested(19, &entry, (3, value), &mut out);
    }
    out
}

/// Encodes the `Answer` of a transaction.
pub(super) fn results(LargeResults { outline, values }: LargeResults) -> Outgoing {
    let mut answer = Answer::from(outline);
    let rows = mem::take(&mut answer.results);
    let mut out = Outgoing::of(&answer);
    for (row, value) in rows.iter().zip(&values) {
        out.begin(11, row.encoded_len() + value_len(3, value.len()));
        out.fields(row);
        out.stored_value(3, value);
    }
    out
}

/// Encodes a `WatchResponse`.
pub(super) fn changes(changes: Changes) -> Outgoing {
    let mut out = Outgoing::of(&WatchResponse {
        next: changes.iter().next_back().map_or(0, |event| event.revision + 1),
        changes: Vec::new(),
    });
    let lengths = changes
        .iter()
        .map(|event| Change::from(event.clone()).encoded_len());
    let bytes = lengths.map(|length| field_len(2, length)).sum();
    out.items(bytes, changes.into_events(), |event, out| {
        let mut change = Change::from(event);
        let value = mem::take(&mut change.value);
        nested(2, &change, (4, value), out);
    });
    out
}

pub(super) fn message(mut message: Message) -> Outgoing {
    let value = mem::take(&mut message.value);
    let mut out = Outgoing::of(&message);
    out.value(1, value);
    out
}

/// Appends a message field that consists of `rest` and a value.
fn nested(tag: u32, rest: &impl prost::Message, (value_tag, value): (u32, bytes::Bytes), out: &mut Outgoing) {
    out.begin(tag, rest.encoded_len() + value_len(value_tag, value.len()));
    out.fields(rest);
    out.value(value_tag, value);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::native::proto::{Entry, Row};

    #[test]
    fn a_streamed_answer_decodes_to_the_same() {
        let row = |bytes: usize| Row {
            key: "k".to_owned(),
            value: vec![b'v'; bytes].into(),
            revision: 3,
            ..Row::default()
        };
        let whole = Answer {
            valid: true,
            value: row(70_000).value,
            items: vec![row(0), row(40_000)],
            results: vec![row(1)],
            entries: vec![Entry {
                index: 1,
                unix_ms: 2,
                value: row(9000).value,
            }],
            ..Answer::default()
        };
        let streamed = answer(whole.clone()).into_vec();
        assert!(Answer::decode(&streamed[..]).unwrap() == whole);
    }
}
