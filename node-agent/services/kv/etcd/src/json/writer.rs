//! Transcodes a message from protobuf to JSON incrementally, so that neither form has to be in memory as a whole.

use base64::Engine as _;
use base64::engine::general_purpose;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use super::{DEPTH_MAX, Field, Kind};

/// Maximum size of a field's tag and the varint after it.
const HEAD_BYTES_MAX: usize = 20;

/// Writes one message as JSON. The values of a repeated field must be contiguous, as prost and other encoders write
/// them.
#[derive(Debug)]
pub struct Writer {
    /// The objects that are not closed yet, the outermost first.
    open: Vec<Object>,
    /// Bytes of the whole message that are not read yet.
    left: usize,
    /// Inside a `bytes` field: how many of its bytes remain to be read.
    base64_left: Option<usize>,
    depth_max: usize,
}

#[derive(Debug)]
struct Object {
    fields: &'static [Field],
    /// The value that [`Writer::left`] will have when this object ends.
    end: usize,
    last: Option<&'static Field>,
}

impl Writer {
    /// Starts a message with these fields. `bytes` is its encoded length in protobuf.
    pub fn begin(fields: &'static [Field], bytes: usize, json: &mut String) -> Self {
        let mut writer = Self {
            open: Vec::new(),
            left: bytes,
            base64_left: None,
            depth_max: DEPTH_MAX,
        };
        writer.open(fields, 0, json);
        writer
    }

    pub(super) fn at_any_depth(mut self) -> Self {
        self.depth_max = usize::MAX;
        self
    }

    /// Whether the whole message is written.
    pub fn is_done(&self) -> bool {
        self.open.is_empty()
    }

    /// Transcodes the next bytes of the message, and advances `protobuf` past those it consumed. Pass the rest again
    /// together with the following bytes. Returns `None` if the bytes do not match the message's fields.
    pub fn write(&mut self, protobuf: &mut &[u8], json: &mut String) -> Option<()> {
        while let Some(object) = self.open.last() {
            let rest = self.left - object.end;
            let used = match self.base64_left {
                Some(left) => self.write_base64(protobuf, left, json),
                None if rest == 0 => {
                    self.open.pop()?.end_field(json);
                    json.push('}');
                    continue;
                }
                None if protobuf.len() < rest.min(HEAD_BYTES_MAX) => 0,
                None => self.write_field(&protobuf[..rest.min(protobuf.len())], rest, json)?,
            };
            if used == 0 {
                break;
            }
            self.left -= used;
            *protobuf = &protobuf[used..];
        }
        Some(())
    }

    fn open(&mut self, fields: &'static [Field], end: usize, json: &mut String) {
        json.push('{');
        let last = None;
        self.open.push(Object { fields, end, last });
    }

    /// Continues a `bytes` field of which `left` bytes remain. Returns how many it consumed.
    fn write_base64(&mut self, protobuf: &[u8], left: usize, json: &mut String) -> usize {
        // Only the last group may have fewer than three bytes.
        let used = if protobuf.len() >= left {
            left
        } else {
            protobuf.len() / 3 * 3
        };
        general_purpose::STANDARD.encode_string(&protobuf[..used], json);
        self.base64_left = Some(left - used).filter(|left| *left > 0);
        if self.base64_left.is_none() {
            json.push('"');
        }
        used
    }

    /// Writes a field, or the start of a nested message or `bytes` field. The current object has `rest` more bytes, of
    /// which `arrived` are available. Returns how many were consumed; 0 if more input is needed.
    fn write_field(&mut self, arrived: &[u8], rest: usize, json: &mut String) -> Option<usize> {
        let mut unread = arrived;
        let (number, wire_type) = decode_key(&mut unread).ok()?;
        let object = self.open.last_mut()?;
        let field = object.fields.iter().find(|field| field.number == number);
        if wire_type != WireType::LengthDelimited {
            match field {
                None => skip_field(wire_type, number, &mut unread, DecodeContext::default()).ok()?,
                Some(field) if wire_type == WireType::Varint => {
                    object.begin_field(field, json);
                    write_number(field.kind, decode_varint(&mut unread).ok()?, json)?;
                }
                Some(_) => return None,
            }
            return Some(arrived.len() - unread.len());
        }
        let length = usize::try_from(decode_varint(&mut unread).ok()?).ok()?;
        let head = arrived.len() - unread.len();
        if length > rest - head {
            return None;
        }
        let is_streamed = field.is_some_and(|field| matches!(field.kind, Kind::Message(_) | Kind::Bytes));
        if !is_streamed && unread.len() < length {
            return Some(0);
        }
        let Some(field) = field else {
            return Some(head + length);
        };
        object.begin_field(field, json);
        match field.kind {
            Kind::Message(_) if self.open.len() == self.depth_max => None,
            Kind::Message(fields) => {
                self.open(fields(), self.left - head - length, json);
                Some(head)
            }
            Kind::Bytes => {
                json.push('"');
                Some(head + self.write_base64(unread, length, json))
            }
            kind => write_whole(kind, &unread[..length], json).map(|()| head + length),
        }
    }
}

impl Object {
    fn begin_field(&mut self, field: &'static Field, json: &mut String) {
        if field.list && self.last.is_some_and(|last| last.number == field.number) {
            json.push(',');
            return;
        }
        self.end_field(json);
        if self.last.replace(field).is_some() {
            json.push(',');
        }
        json.extend(["\"", field.name, if field.list { "\":[" } else { "\":" }]);
    }

    fn end_field(&self, json: &mut String) {
        if self.last.is_some_and(|last| last.list) {
            json.push(']');
        }
    }
}

/// Writes a string, or a packed list of numbers.
fn write_whole(kind: Kind, mut bytes: &[u8], json: &mut String) -> Option<()> {
    if matches!(kind, Kind::String) {
        json.push_str(&serde_json::to_string(str::from_utf8(bytes).ok()?).ok()?);
        return Some(());
    }
    loop {
        write_number(kind, decode_varint(&mut bytes).ok()?, json)?;
        if bytes.is_empty() {
            return Some(());
        }
        json.push(',');
    }
}

fn write_number(kind: Kind, number: u64, json: &mut String) -> Option<()> {
    json.push_str(&match kind {
        Kind::Bool => (number != 0).to_string(),
        Kind::Int64 => format!("\"{}\"", number.cast_signed()),
        Kind::Uint64 => format!("\"{number}\""),
        Kind::Uint32 => number.to_string(),
        Kind::Enum(names) => match names.get(usize::try_from(number).ok()?) {
            Some(name) => format!("\"{name}\""),
            None => number.cast_signed().to_string(),
        },
        Kind::String | Kind::Bytes | Kind::Message(_) => return None,
    });
    Some(())
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::etcdserverpb::{Event, KeyValue, WatchResponse};
    use crate::json::{Message as _, write};

    #[test]
    fn the_json_is_the_same_however_the_bytes_arrive() {
        let event = |bytes: usize| Event {
            kv: Some(KeyValue {
                value: vec![b'v'; bytes].into(),
                lease: -1,
                ..KeyValue::default()
            }),
            prev_kv: Some(KeyValue::default()),
            ..Event::default()
        };
        let message = WatchResponse {
            cancel_reason: "a text that is longer than the head of a field".to_owned(),
            events: [0, 1, 50, 200].map(event).into(),
            ..WatchResponse::default()
        };
        let protobuf = message.encode_to_vec();
        for size in 1..60 {
            let (mut json, mut arrived) = (String::new(), Vec::new());
            let mut writer = Writer::begin(WatchResponse::fields(), protobuf.len(), &mut json);
            for chunk in protobuf.chunks(size) {
                arrived.extend_from_slice(chunk);
                let mut unread = &arrived[..];
                writer.write(&mut unread, &mut json).unwrap();
                arrived = unread.to_vec();
                assert!(arrived.len() < 50, "{} bytes wait", arrived.len());
            }
            assert!(writer.is_done());
            assert_eq!(json, write(&message));
        }
    }
}
