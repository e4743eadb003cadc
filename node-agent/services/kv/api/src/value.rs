//! Values: reference-counted bytes, so that cloning one never copies it.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::de::{Deserialize, Deserializer, Error, Visitor};
use serde::ser::{Serialize, SerializeMap as _, Serializer};

/// A value of the store. Its bytes are stored as they are. JSON carries it as text, or as base64 if it is not valid
/// UTF-8.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Value(Arc<[u8]>);

impl Value {
    /// The empty value.
    #[must_use]
    pub fn empty() -> Self {
        Self::default()
    }

    /// Length of the value in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the value has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }
}

impl From<Arc<[u8]>> for Value {
    fn from(bytes: Arc<[u8]>) -> Self {
        Self(bytes)
    }
}

impl From<Value> for Arc<[u8]> {
    fn from(value: Value) -> Self {
        value.0
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self(text.as_bytes().into())
    }
}

/// Shares the allocation instead of copying it.
impl From<Value> for Bytes {
    fn from(value: Value) -> Self {
        if value.is_empty() {
            return Self::new();
        }
        Self::from_owner(value)
    }
}

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl Visitor<'_> for Bytes {
            type Value = Value;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Value, E> {
                Ok(Value::from(bytes))
            }
        }
        // The bytes are copied, so they need not outlive the deserializer.
        deserializer.deserialize_byte_buf(Bytes)
    }
}

/// Serializes a value as the JSON field `value`, plus `encoding` if it is base64-encoded.
pub(crate) fn in_json<S: Serializer>(value: &Value, serializer: S) -> Result<S::Ok, S::Error> {
    let mut fields = serializer.serialize_map(None)?;
    match std::str::from_utf8(value.as_ref()) {
        Ok(text) => fields.serialize_entry("value", text)?,
        Err(_) => {
            fields.serialize_entry("value", &BASE64_STANDARD.encode(value))?;
            fields.serialize_entry("encoding", "base64")?;
        }
    }
    fields.end()
}

/// Deserializes a value from the JSON fields `value` and `encoding`, which [`in_json`] writes.
pub(crate) fn of_json<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
    #[derive(serde::Deserialize)]
    struct Read {
        #[serde(default)]
        value: String,
        encoding: Option<String>,
    }
    let Read { value, encoding } = Read::deserialize(deserializer)?;
    match encoding.as_deref() {
        None => Ok(Value::from(&*value)),
        Some("base64") => {
            let bytes = BASE64_STANDARD.decode(value).map_err(D::Error::custom)?;
            Ok(Value::from(&bytes[..]))
        }
        Some(other) => Err(D::Error::custom(format_args!("unknown encoding `{other}`"))),
    }
}

/// The fields that [`in_json`] writes.
#[cfg(test)]
#[derive(schemars::JsonSchema)]
#[schemars(inline)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct InJson {
    /// The value; base64-encoded if it is not valid UTF-8.
    value: String,
    /// Present if the value is base64-encoded.
    #[schemars(skip_serializing_if = "Option::is_none")]
    encoding: Option<crate::http::Encoding>,
}
