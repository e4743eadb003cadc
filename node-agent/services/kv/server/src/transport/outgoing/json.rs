//! JSON whose values are encoded while it is sent. serde encodes the rest, with empty placeholders for the values.

use std::mem;

use futures::stream;
use kv_api::{ApiResponse, Row, Value};
use kv_core::Blob;

use super::{Outgoing, ValueEncoding};

/// The JSON of an empty value, which serves as the placeholder for a real one. This text cannot occur inside a JSON
/// string, because quotes are escaped there.
const EMPTY: &str = r#""value":"""#;

/// Encodes a response to the same bytes as [`ApiResponse::to_json`].
pub fn answer(mut answer: ApiResponse) -> Outgoing {
    // The values must be in the order in which serde writes the fields.
    let lists = [&mut answer.items, &mut answer.results, &mut answer.entries];
    let rows = lists.into_iter().flatten().flatten();
    let mut values = vec![mem::take(&mut answer.value)];
    values.extend(rows.map(|row| mem::take(&mut row.value)));
    let mut out = Outgoing::default();
    fill(&answer, values, &mut out, write_value);
    out
}

/// Encodes a response whose only list is `results`, which lack these values. It reads one value at a time, and has no length.
pub fn results(outline: &ApiResponse, values: Vec<Blob>) -> Outgoing {
    let read = async |value: Blob| {
        let mut out = Outgoing::default();
        write_value(value.load().await.into(), &mut out);
        out
    };
    let (mut out, values) = (Outgoing::default(), [Blob::default()].into_iter().chain(values));
    fill(outline, values, &mut out, |value, out| {
        out.later(0, stream::once(read(value)))
    });
    out
}

/// Appends a row.
pub fn row(mut row: Row, out: &mut Outgoing) {
    let value = mem::take(&mut row.value);
    fill(&row, [value], out, write_value);
}

/// Appends `outline`, replacing its placeholders with `values`.
fn fill<V>(
    outline: &impl serde::Serialize,
    values: impl IntoIterator<Item = V>,
    out: &mut Outgoing,
    write: impl Fn(V, &mut Outgoing),
) {
    let outline = serde_json::to_string(outline).expect("strings and numbers always serialise");
    let mut values = values.into_iter();
    for text in outline.split(EMPTY) {
        out.put(text.as_bytes());
        let Some(value) = values.next() else {
            return;
        };
        write(value, out);
    }
}

fn write_value(value: Value, out: &mut Outgoing) {
    let (form, end) = match str::from_utf8(value.as_ref()) {
        Ok(_) => (ValueEncoding::Escaped, r#"""#),
        Err(_) => (ValueEncoding::Base64, r#"","encoding":"base64""#),
    };
    out.put(br#""value":""#);
    out.share_as(value, form);
    out.put(end.as_bytes());
}

/// The letter of a byte's escape sequence (RFC 8259 §7); `None` if the byte needs no escape.
const fn escape_letter(byte: u8) -> Option<u8> {
    match byte {
        b'"' | b'\\' => Some(byte),
        0x20.. => None,
        0x08 => Some(b'b'),
        b'\t' => Some(b't'),
        b'\n' => Some(b'n'),
        0x0c => Some(b'f'),
        b'\r' => Some(b'r'),
        _ => Some(b'u'),
    }
}

/// The number of bytes that [`escape`] writes.
pub(super) fn escaped_len(text: &[u8]) -> usize {
    let length = |byte: &u8| match escape_letter(*byte) {
        None => 1,
        Some(b'u') => 6,
        Some(_) => 2,
    };
    text.iter().map(length).sum()
}

/// Escapes a part of a string. Unlike serde, this accepts a part that ends within a UTF-8 character.
pub(super) fn escape(text: &[u8], buffer: &mut Vec<u8>) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    let mut plain_from = 0;
    for (place, &byte) in text.iter().enumerate() {
        let Some(letter) = escape_letter(byte) else {
            continue;
        };
        buffer.extend_from_slice(&text[plain_from..place]);
        plain_from = place + 1;
        buffer.extend_from_slice(&[b'\\', letter]);
        if letter == b'u' {
            buffer.extend_from_slice(&[
                b'0',
                b'0',
                HEX[usize::from(byte >> 4)],
                HEX[usize::from(byte & 15)],
            ]);
        }
    }
    buffer.extend_from_slice(&text[plain_from..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streamed_json_is_what_serde_writes() {
        let all_characters: String = ('\0'..='\u{ff}').chain(['€']).collect();
        let row = |value: &[u8]| Row {
            key: Some(EMPTY.into()),
            value: value.into(),
            revision: Some(3),
            ..Row::default()
        };
        let whole = ApiResponse {
            value: all_characters.repeat(200).as_str().into(),
            items: Some(vec![row(b""), row(&vec![0xff; 70_001])]),
            results: Some(vec![row(EMPTY.as_bytes())]),
            entries: Some(vec![row(b"\xfe")]),
            error: Some(EMPTY.to_owned()),
            ..ApiResponse::default()
        };
        let (expected, streamed) = (whole.to_json(), answer(whole));
        assert_eq!(streamed.len(), expected.len());
        assert!(streamed.into_vec() == expected);
    }
}
