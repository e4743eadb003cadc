//! Byte sizes with unit suffixes: `64Mi`, `1.5Gi`, `10G`, `512`.

use std::fmt;
use std::str::FromStr;

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// A size in bytes.
///
/// It deserializes from an integer, or from a string with a binary (`Ki`, `Mi`, `Gi`, `Ti`, `Pi`) or decimal (`k`, `M`,
/// `G`, `T`, `P`) suffix, and saturates at `u64::MAX`. It serializes as a plain integer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(transparent)]
pub struct Bytes(pub u64);

impl Bytes {
    /// The size as the length of something in memory, or else the largest such length.
    #[must_use]
    pub fn in_memory(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }

    /// The largest size, used to mean "no limit".
    pub const MAX: Self = Self(u64::MAX);

    /// `amount` times 1024.
    #[must_use]
    pub const fn kibi(amount: u64) -> Self {
        Self(amount << 10)
    }

    /// `amount` times 1024².
    #[must_use]
    pub const fn mebi(amount: u64) -> Self {
        Self(amount << 20)
    }

    /// `amount` times 1024³.
    #[must_use]
    pub const fn gibi(amount: u64) -> Self {
        Self(amount << 30)
    }
}

/// Suffixes with their factors. The first half are powers of 1024, the largest first.
const SUFFIXES: [(&str, u64); 10] = [
    ("Pi", 1 << 50),
    ("Ti", 1 << 40),
    ("Gi", 1 << 30),
    ("Mi", 1 << 20),
    ("Ki", 1 << 10),
    ("k", 1_000),
    ("M", 1_000_000),
    ("G", 1_000_000_000),
    ("T", 1_000_000_000_000),
    ("P", 1_000_000_000_000_000),
];

/// Parses an integer, or a number with a unit suffix, into bytes. A fraction of a byte is rounded up, as in Kubernetes.
/// Returns `None` for any other text.
pub(crate) fn parse(text: &str) -> Option<u128> {
    let number_end = text
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(text.len());
    let (number, suffix) = text.split_at(number_end);
    let factor = match suffix {
        "" => 1,
        suffix => SUFFIXES.iter().find(|(known, _)| *known == suffix)?.1,
    };
    let (whole, fraction) = match number.split_once('.') {
        Some((whole, fraction)) if suffix.is_empty() || whole.is_empty() || fraction.is_empty() => {
            return None;
        }
        parts => parts.unwrap_or((number, "")),
    };
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let scaled = format!("{whole}{fraction}").parse::<u128>().ok()?;
    Some(scaled.checked_mul(factor.into())?.div_ceil(scale))
}

impl FromStr for Bytes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = parse(text).ok_or_else(|| {
            format!(
                "`{}` is not a size in bytes, such as 512 or 64Mi",
                text.escape_debug()
            )
        })?;
        Ok(Self(u64::try_from(bytes).unwrap_or(u64::MAX)))
    }
}

impl fmt::Display for Bytes {
    /// Formats the size with the largest binary suffix that divides it evenly: `1536Ki`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut powers = SUFFIXES.iter().filter(|(suffix, _)| suffix.ends_with('i'));
        match powers.find(|(_, factor)| self.0 != 0 && self.0.is_multiple_of(*factor)) {
            Some((suffix, factor)) => write!(f, "{}{suffix}", self.0 / factor),
            None => write!(f, "{}", self.0),
        }
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct NumberOrText;

        impl Visitor<'_> for NumberOrText {
            type Value = Bytes;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an amount of bytes: a whole number or text like \"64Mi\"")
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<Bytes, E> {
                Ok(Bytes(number))
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Bytes, E> {
                u64::try_from(number)
                    .map(Bytes)
                    .map_err(|_| E::custom(format!("{number} is not a size in bytes")))
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Bytes, E> {
                text.parse().map_err(E::custom)
            }
        }

        deserializer.deserialize_any(NumberOrText)
    }
}

#[cfg(feature = "resources")]
impl schemars::JsonSchema for Bytes {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Bytes".into()
    }

    /// The schema accepts an integer, or a string with one of the suffixes that [`Bytes`] parses.
    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({
            "x-kubernetes-int-or-string": true,
            "maxLength": 15,
            "minimum": 0,
            "pattern": "^[0-9]{1,9}((\\.[0-9]{1,3})?([KMGT]i|[kMGT]))?$",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_read_as_numbers_or_text_and_written_as_numbers() {
        for (json, bytes) in [
            ("67108864", 64 << 20),
            ("\"67108864\"", 64 << 20),
            ("\"64Mi\"", 64 << 20),
            ("\"5k\"", 5_000),
            ("\"1.5Gi\"", 1536 << 20),
            ("\"0.001Ki\"", 2),
            ("\"999999999Ti\"", u64::MAX),
        ] {
            let read: Bytes = serde_json::from_str(json).unwrap();
            assert_eq!(read, Bytes(bytes), "{json}");
            assert_eq!(serde_json::to_string(&read).unwrap(), bytes.to_string());
        }
        for json in [
            "-1",
            "1.5",
            "true",
            "\"\"",
            "\"Mi\"",
            "\"64MB\"",
            "\"1.5\"",
            "\"1.2.3Gi\"",
            "\"-1\"",
        ] {
            assert!(serde_json::from_str::<Bytes>(json).is_err(), "{json}");
        }
    }

    #[test]
    fn amounts_are_shown_as_people_write_them() {
        for (bytes, text) in [
            (Bytes(0), "0"),
            (Bytes(1023), "1023"),
            (Bytes::kibi(1536), "1536Ki"),
            (Bytes::mebi(64), "64Mi"),
            (Bytes::gibi(1024), "1Ti"),
        ] {
            assert_eq!(bytes.to_string(), text);
            assert_eq!(text.parse(), Ok(bytes));
        }
    }
}
