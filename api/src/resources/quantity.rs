//! Kubernetes quantities: `64Mi`, `500m`, `10G`, `3`.

use k8s_openapi::apimachinery::pkg::api::resource;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};

use crate::bytes::parse;

/// A Kubernetes quantity, kept as written. As everywhere in Kubernetes, a bare number is accepted too.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct Quantity(pub String);

impl Quantity {
    /// The quantity in bytes, if it has the syntax of [`Bytes`](crate::Bytes). `None` for anything else (`m`,
    /// exponents) and on overflow of a `u64`.
    #[must_use]
    pub fn bytes(&self) -> Option<u64> {
        u64::try_from(parse(&self.0)?).ok()
    }
}

impl JsonSchema for Quantity {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Quantity".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "x-kubernetes-int-or-string": true,
            "maxLength": 32,
            "minimum": 0,
            "pattern": "^[0-9]+(\\.[0-9]{1,9})?([KMGTPE]i|[munkMGTPE])?$",
        })
    }
}

impl<'de> Deserialize<'de> for Quantity {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        resource::Quantity::deserialize(deserializer).map(|quantity| Self(quantity.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_read_as_text_or_number() {
        for (json, expected) in [("\"64Mi\"", "64Mi"), ("3", "3")] {
            assert_eq!(serde_json::from_str::<Quantity>(json).unwrap().0, expected);
        }
        assert!(serde_json::from_str::<Quantity>("true").is_err());
    }

    #[test]
    fn bytes_are_whole_and_fit() {
        let cases = [
            ("0", Some(0)),
            ("64Mi", Some(64 << 20)),
            ("1Ti", Some(1 << 40)),
            ("5k", Some(5_000)),
            ("2G", Some(2_000_000_000)),
            ("999999999Ti", None),
            ("1.5Gi", Some(1536 << 20)),
            ("500m", None),
            ("1e3", None),
            ("", None),
            ("Mi", None),
            ("-1", None),
        ];
        for (text, expected) in cases {
            assert_eq!(Quantity(text.to_owned()).bytes(), expected, "{text}");
        }
    }
}
