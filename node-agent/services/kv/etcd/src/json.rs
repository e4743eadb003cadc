//! The JSON form of the messages, as etcd's gateway reads and writes it: protobuf's JSON mapping with the field names
//! from the `.proto` files, omitting fields that have their default value.
//!
//! JSON is transcoded to and from encoded protobuf. One table-driven reader and writer serve all messages, so each
//! additional message adds little to the binary.

mod writer;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig, general_purpose};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize as _, de};
use serde_json::Value;

pub use writer::Writer;

/// A protobuf message that has a JSON form.
pub trait Message: prost::Message + Default {
    /// The message's fields, in JSON output order.
    fn fields() -> &'static [Field];
}

/// A field of a message.
#[derive(Debug)]
pub struct Field {
    name: &'static str,
    number: u32,
    kind: Kind,
    /// Whether the field is `repeated`.
    list: bool,
    /// Whether the field belongs to the message's `oneof`.
    choice: bool,
}

/// The type of a field.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// A number, which JSON writes as a string.
    Int64,
    /// A number, which JSON writes as a string.
    Uint64,
    /// A number.
    Uint32,
    /// A string.
    String,
    /// Bytes, which JSON writes in base64.
    Bytes,
    /// An enum with these names, numbered from 0.
    Enum(&'static [&'static str]),
    /// A message with these fields.
    Message(fn() -> &'static [Field]),
}

impl Field {
    /// A singular field.
    pub const fn one(name: &'static str, number: u32, kind: Kind) -> Self {
        Self {
            name,
            number,
            kind,
            list: false,
            choice: false,
        }
    }

    /// A `repeated` field.
    pub const fn list(name: &'static str, number: u32, kind: Kind) -> Self {
        let mut field = Self::one(name, number, kind);
        field.list = true;
        field
    }

    /// A field of the message's `oneof`.
    pub const fn choice(name: &'static str, number: u32, kind: Kind) -> Self {
        let mut field = Self::one(name, number, kind);
        field.choice = true;
        field
    }
}

/// Parses a request body. An empty body gives the default message. Trailing data, unknown fields and unknown enum names
/// are ignored.
///
/// # Errors
/// If the text is not valid JSON, or a field has the wrong type, occurs twice, or conflicts with another field of its
/// `oneof`. The gateway responds with `InvalidArgument`.
pub fn read<M: Message>(mut json: &[u8]) -> Result<M, serde_json::Error> {
    let protobuf = to_protobuf(M::fields(), &mut json)?.unwrap_or_default();
    // Decode from `Bytes`, so that the message's byte fields share the buffer.
    M::decode(bytes::Bytes::from(protobuf)).map_err(serde_json::Error::custom)
}

/// Writes a message.
pub fn write<M: Message>(message: &M) -> String {
    let mut json = String::new();
    let protobuf = message.encode_to_vec();
    Writer::begin(M::fields(), protobuf.len(), &mut json)
        .at_any_depth()
        .write(&mut &protobuf[..], &mut json)
        .expect("prost encodes what the table of fields says");
    json
}

/// Transcodes the next JSON message to protobuf, and advances `json` past it. Returns `None` at the end of the input.
///
/// # Errors
/// As for [`read`]. If [`serde_json::Error::is_eof`] holds, the input ends in the middle of a message.
pub fn to_protobuf(fields: &'static [Field], json: &mut &[u8]) -> Result<Option<Vec<u8>>, serde_json::Error> {
    if json.trim_ascii_start().is_empty() {
        return Ok(None);
    }
    let mut protobuf = Vec::new();
    let mut deserializer = serde_json::Deserializer::from_slice(json);
    deserializer.deserialize_map(Object {
        fields,
        protobuf: &mut protobuf,
    })?;
    *json = &json[deserializer.into_iter::<IgnoredAny>().byte_offset()..];
    Ok(Some(protobuf))
}

/// Transcodes an encoded protobuf message to JSON. Returns `None` if the bytes do not match `fields`. The values of a
/// repeated field must be contiguous, as prost and other encoders write them.
pub fn from_protobuf(fields: &'static [Field], mut protobuf: &[u8]) -> Option<String> {
    let mut json = String::new();
    Writer::begin(fields, protobuf.len(), &mut json).write(&mut protobuf, &mut json)?;
    Some(json)
}

/// Transcodes a JSON object to a protobuf message without a length prefix.
struct Object<'a> {
    fields: &'static [Field],
    protobuf: &'a mut Vec<u8>,
}

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, text: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        text.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let mut seen = Vec::new();
        let mut chosen = false;
        while let Some(name) = members.next_key::<String>()? {
            let Some(field) = named(self.fields, &name) else {
                members.next_value::<IgnoredAny>()?;
                continue;
            };
            if seen.contains(&field.number) {
                return Err(A::Error::custom(format_args!("the field {name} occurs twice")));
            }
            seen.push(field.number);
            let protobuf = &mut *self.protobuf;
            let given = members.next_value_seed(FieldValues { field, protobuf })?;
            if given && field.choice && std::mem::replace(&mut chosen, true) {
                return Err(A::Error::custom(format_args!(
                    "the field {name} conflicts with an earlier field of its oneof"
                )));
            }
        }
        Ok(())
    }
}

/// Finds a field by its name in snake case or camel case.
fn named(fields: &'static [Field], name: &str) -> Option<&'static Field> {
    fields
        .iter()
        .find(|field| field.name == name || camel_case(field.name).eq(name.chars()))
}

/// Converts `range_end` to `rangeEnd`.
fn camel_case(name: &str) -> impl Iterator<Item = char> {
    let mut raised = false;
    name.chars().filter_map(move |letter| {
        if letter == '_' {
            raised = true;
            return None;
        }
        let raised = std::mem::take(&mut raised);
        Some(if raised {
            letter.to_ascii_uppercase()
        } else {
            letter
        })
    })
}

/// Transcodes all values of a field, and yields whether there were any. `null` counts as none.
struct FieldValues<'a> {
    field: &'static Field,
    protobuf: &'a mut Vec<u8>,
}

impl<'de> DeserializeSeed<'de> for FieldValues<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for FieldValues<'_> {
    type Value = bool;

    fn expecting(&self, text: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        text.write_str("an array")
    }

    fn visit_none<E: de::Error>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        if self.field.list {
            return deserializer.deserialize_seq(self);
        }
        FieldValue(self).deserialize(deserializer)?;
        Ok(true)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut values: A) -> Result<bool, A::Error> {
        let Self { field, protobuf } = self;
        while let Some(()) = values.next_element_seed(FieldValue(FieldValues {
            field,
            protobuf: &mut *protobuf,
        }))? {}
        Ok(true)
    }
}

/// Transcodes a single value of a field.
struct FieldValue<'a>(FieldValues<'a>);

impl<'de> DeserializeSeed<'de> for FieldValue<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let FieldValue(FieldValues { field, protobuf }) = self;
        if let Kind::Message(fields) = field.kind {
            let mut message = Vec::new();
            deserializer.deserialize_map(Object {
                fields: fields(),
                protobuf: &mut message,
            })?;
            encode_bytes(field.number, &message, protobuf);
            return Ok(());
        }
        encode_scalar(field, &Value::deserialize(deserializer)?, protobuf)
            .ok_or_else(|| D::Error::custom(format_args!("the field {} has an invalid value", field.name)))
    }
}

/// Returns `None` if the value does not have the field's type.
fn encode_scalar(field: &Field, value: &Value, protobuf: &mut Vec<u8>) -> Option<()> {
    let number = match (field.kind, value) {
        (Kind::String, Value::String(text)) => {
            encode_bytes(field.number, text.as_bytes(), protobuf);
            return Some(());
        }
        (Kind::Bytes, Value::String(text)) => {
            encode_bytes(field.number, &decode_base64(text)?, protobuf);
            return Some(());
        }
        (Kind::Bool, Value::Bool(value)) => u64::from(*value),
        (Kind::Int64, _) => i64::try_from(integer(value)?).ok()?.cast_unsigned(),
        (Kind::Uint64, _) => u64::try_from(integer(value)?).ok()?,
        (Kind::Uint32, _) => u32::try_from(integer(value)?).ok()?.into(),
        (Kind::Enum(names), Value::String(name)) => {
            let Some(number) = names.iter().position(|known| known == name) else {
                return Some(());
            };
            number.try_into().ok()?
        }
        (Kind::Enum(_), Value::Number(_)) => {
            let number = i32::try_from(integer(value)?).ok()?;
            i64::from(number).cast_unsigned()
        }
        _ => return None,
    };
    encode_key(field.number, WireType::Varint, protobuf);
    encode_varint(number, protobuf);
    Some(())
}

fn encode_bytes(number: u32, bytes: &[u8], protobuf: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, protobuf);
    encode_varint(bytes.len() as u64, protobuf);
    protobuf.extend_from_slice(bytes);
}

/// Parses an integer. It may be written as a string, with a zero fraction, or with an exponent.
fn integer(value: &Value) -> Option<i128> {
    let number = match value {
        Value::Number(number) => number,
        Value::String(text) => &text.parse().ok()?,
        _ => return None,
    };
    if let Some(number) = number.as_i128() {
        return Some(number);
    }
    let number = number.as_f64().filter(|number| number.fract() == 0.0)?;
    format!("{number:.0}").parse().ok()
}

/// Accepts the standard and URL-safe alphabets, optional padding, and the line breaks that the `base64` tool inserts.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurposeConfig = general_purpose::NO_PAD.with_decode_allow_trailing_bits(true);
    const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);
    const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT);
    let mut text = std::borrow::Cow::from(text);
    if text.contains(['\r', '\n']) {
        text = text.replace(['\r', '\n'], "").into();
    }
    let mut digits = &*text;
    if digits.len().is_multiple_of(4) {
        digits = digits.strip_suffix('=').unwrap_or(digits);
        digits = digits.strip_suffix('=').unwrap_or(digits);
    }
    let engine = if digits.contains(['-', '_']) {
        URL_SAFE
    } else {
        STANDARD
    };
    engine.decode(digits).ok()
}

/// Maximum nesting depth of messages. It exceeds prost's limit of 100.
const DEPTH_MAX: usize = 128;

#[cfg(test)]
mod tests;
