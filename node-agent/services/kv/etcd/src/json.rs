//! The messages as JSON, as etcd's gateway writes and reads them: the JSON mapping of protobuf, with the names of the
//! descriptions, and without fields that have their default value.
//!
//! JSON is translated to and from the bytes of protobuf. One reader and one writer serve all messages, each with the
//! table of its fields, so that a further message adds little to a program.

mod writer;

use base64::Engine as _;
use base64::alphabet;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig, general_purpose};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize as _, de};
use serde_json::Value;

pub use writer::Writer;

/// A message that JSON can hold.
pub trait Message: prost::Message + Default {
    /// The fields of the message, in the order in which JSON has them.
    fn fields() -> &'static [Field];
}

/// A field of a message.
#[derive(Debug)]
pub struct Field {
    name: &'static str,
    number: u32,
    kind: Kind,
    /// Whether the field has any number of values.
    list: bool,
    /// Whether the field belongs to the message's `oneof`.
    choice: bool,
}

/// What a field holds.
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
    /// A text.
    String,
    /// Bytes, which JSON writes in base64.
    Bytes,
    /// One of these names. The first one is 0, the next one 1.
    Enum(&'static [&'static str]),
    /// A message with these fields.
    Message(fn() -> &'static [Field]),
}

impl Field {
    /// A field with one value.
    pub const fn one(name: &'static str, number: u32, kind: Kind) -> Self {
        Self {
            name,
            number,
            kind,
            list: false,
            choice: false,
        }
    }

    /// A field with any number of values.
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

/// Reads the message that a request carries. Without any text, it has the default values. What follows the message is
/// ignored, and so are unknown fields and unknown names of enums.
///
/// # Errors
/// If the text is no JSON, or a field has a value of another kind, comes twice, or excludes one before it. The gateway
/// answers `InvalidArgument`.
pub fn read<M: Message>(mut json: &[u8]) -> Result<M, serde_json::Error> {
    let protobuf = to_protobuf(M::fields(), &mut json)?.unwrap_or_default();
    // As `Bytes`, of which the message keeps parts without a copy.
    M::decode(prost::bytes::Bytes::from(protobuf)).map_err(serde_json::Error::custom)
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

/// Reads the next message of a text as protobuf, and moves `json` behind it. `None` if there is no further one.
///
/// # Errors
/// Those of [`read`]. If [`serde_json::Error::is_eof`] holds, the text ends within the message.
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

/// Writes a message that is encoded as protobuf. `None` if the bytes are none with these fields. The values of a list
/// have to follow each other, as prost and all others write them.
pub fn from_protobuf(fields: &'static [Field], mut protobuf: &[u8]) -> Option<String> {
    let mut json = String::new();
    Writer::begin(fields, protobuf.len(), &mut json).write(&mut protobuf, &mut json)?;
    Some(json)
}

/// An object of JSON, which becomes a message without its length.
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
                return Err(A::Error::custom(format_args!("the field {name} comes twice")));
            }
            seen.push(field.number);
            let protobuf = &mut *self.protobuf;
            let given = members.next_value_seed(Member { field, protobuf })?;
            if given && field.choice && std::mem::replace(&mut chosen, true) {
                return Err(A::Error::custom(format_args!(
                    "the field {name} excludes one before it"
                )));
            }
        }
        Ok(())
    }
}

/// The field of this name, which may also be written in camel case.
fn named(fields: &'static [Field], name: &str) -> Option<&'static Field> {
    fields
        .iter()
        .find(|field| field.name == name || camel_case(field.name).eq(name.chars()))
}

/// `range_end` as `rangeEnd`.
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

/// All values of a field. Tells whether it has any: `null` stands for none.
struct Member<'a> {
    field: &'static Field,
    protobuf: &'a mut Vec<u8>,
}

impl<'de> DeserializeSeed<'de> for Member<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Member<'_> {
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
        One(self).deserialize(deserializer)?;
        Ok(true)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut values: A) -> Result<bool, A::Error> {
        let Self { field, protobuf } = self;
        while let Some(()) = values.next_element_seed(One(Member {
            field,
            protobuf: &mut *protobuf,
        }))? {}
        Ok(true)
    }
}

/// One value of a field.
struct One<'a>(Member<'a>);

impl<'de> DeserializeSeed<'de> for One<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let One(Member { field, protobuf }) = self;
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

/// `None` if the value is not of the field's kind.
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

/// A whole number, which may be written as a string, and with a fraction of 0 or an exponent.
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

/// Takes both alphabets, with and without padding, and lines as `base64` breaks them.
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

/// How many messages may be within each other: more than prost reads, which is 100.
const DEPTH_MAX: usize = 128;

#[cfg(test)]
mod tests;
