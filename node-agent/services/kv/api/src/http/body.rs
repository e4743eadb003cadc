//! Request bodies: raw values, or JSON for swaps and transactions.

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::operation::Lifetime;
use crate::{Comparison, Condition, KEY_BYTES_MAX, Operation, Refusal, STEPS_MAX, Step, Transaction, Value};

/// Worst-case growth of a value in JSON: an escape turns one byte into six.
const JSON_FACTOR: usize = 6;
/// Room in a JSON body for field names, punctuation and white space.
const JSON_SYNTAX_BYTES: usize = 1024;

/// Maximum body size for an operation, given the maximum value size; `None` if the operation has no body.
#[must_use]
pub fn body_bytes_max(operation: &Operation, value_bytes_max: usize) -> Option<usize> {
    match operation {
        Operation::Set { .. }
        | Operation::Append { .. }
        | Operation::Publish { .. }
        | Operation::Send { .. }
        | Operation::Reply { .. }
        | Operation::Extract { .. } => Some(value_bytes_max),
        Operation::Swap { .. } | Operation::Transact(_) => {
            Some(JSON_FACTOR * 2 * value_bytes_max + JSON_SYNTAX_BYTES)
        }
        _ => None,
    }
}

/// Whether the body of an operation's request is JSON.
#[must_use]
pub const fn is_json(operation: &Operation) -> bool {
    matches!(operation, Operation::Swap { .. } | Operation::Transact(_))
}

/// Parses a request body into the operation.
///
/// # Errors
/// If the body is invalid for the operation, or a value is larger than `value_bytes_max`.
pub fn read_body(operation: &mut Operation, body: &[u8], value_bytes_max: usize) -> Result<(), Refusal> {
    match operation {
        Operation::Set { value, .. }
        | Operation::Append { value, .. }
        | Operation::Publish { message: value, .. }
        | Operation::Send { message: value, .. }
        | Operation::Reply { reply: value, .. }
        | Operation::Extract { log: value, .. } => *value = Value::from(body),
        Operation::Swap { old, new, .. } => (*old, *new) = swap_values(body)?,
        Operation::Transact(read) => *read = transaction(body, value_bytes_max)?,
        _ => {}
    }
    operation.check_size(value_bytes_max)
}

/// The request body for an operation; empty if it has none.
pub(super) fn write(operation: &Operation) -> Bytes {
    match operation {
        Operation::Set { value, .. }
        | Operation::Append { value, .. }
        | Operation::Publish { message: value, .. }
        | Operation::Send { message: value, .. }
        | Operation::Reply { reply: value, .. }
        | Operation::Extract { log: value, .. } => value.clone().into(),
        Operation::Swap { old, new, .. } => Swap::of(old.as_ref(), new.as_ref()).into_json(),
        Operation::Transact(transaction) => JsonTransaction::from(transaction).into_json(),
        _ => Bytes::new(),
    }
}

/// The encoding of a key or value that is not valid UTF-8.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "lowercase")]
pub enum Encoding {
    /// Base64 (RFC 4648 §4).
    Base64,
}

/// The body of a compare-and-swap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Swap {
    /// Present if both values are base64-encoded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
    /// The value to store if the comparison succeeds.
    new_value: String,
    /// The expected value. An empty one also matches an absent key.
    old_value: String,
}

impl Swap {
    fn of(old: &[u8], new: &[u8]) -> Self {
        match (std::str::from_utf8(old), std::str::from_utf8(new)) {
            (Ok(old), Ok(new)) => Self {
                encoding: None,
                new_value: new.to_owned(),
                old_value: old.to_owned(),
            },
            _ => Self {
                encoding: Some(Encoding::Base64),
                new_value: BASE64_STANDARD.encode(new),
                old_value: BASE64_STANDARD.encode(old),
            },
        }
    }

    fn into_json(self) -> Bytes {
        json(&self)
    }
}

fn json(body: &impl Serialize) -> Bytes {
    serde_json::to_vec(body)
        .expect("strings and numbers always serialise")
        .into()
}

/// The old and the new value of a swap.
fn swap_values(body: &[u8]) -> Result<(Value, Value), Refusal> {
    let body: Swap = serde_json::from_slice(body).map_err(|error| {
        Refusal::bad(format!(
            r#"the body of a swap is {{"oldValue":"…","newValue":"…"}}: {error}"#
        ))
    })?;
    let value = |name: &str, text: &str| decoded(name, text, body.encoding);
    Ok((
        value("oldValue", &body.old_value)?,
        value("newValue", &body.new_value)?,
    ))
}

/// Decodes the text of a JSON field into a value. `name` is the field's name, for the error message.
fn decoded(name: &str, text: &str, encoding: Option<Encoding>) -> Result<Value, Refusal> {
    match encoding {
        None => Ok(Value::from(text)),
        Some(Encoding::Base64) => BASE64_STANDARD
            .decode(text)
            .map(|bytes| Value::from(&bytes[..]))
            .map_err(|error| Refusal::bad(format!("{name} is not valid base64: {error}"))),
    }
}

/// Encodes a value for JSON: as text if it is valid UTF-8, otherwise as base64.
fn encoded(value: &Value) -> (String, Option<Encoding>) {
    match std::str::from_utf8(value.as_ref()) {
        Ok(text) => (text.to_owned(), None),
        Err(_) => (BASE64_STANDARD.encode(value), Some(Encoding::Base64)),
    }
}

/// The body of a transaction.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Transaction"))]
#[serde(deny_unknown_fields)]
pub(crate) struct JsonTransaction {
    /// The comparisons that choose between `then` and `else`.
    #[serde(default)]
    #[cfg_attr(test, schemars(length(max = STEPS_MAX)))]
    compare: Vec<JsonComparison>,
    /// The operations to execute if all comparisons hold.
    #[serde(default)]
    #[cfg_attr(test, schemars(length(max = STEPS_MAX)))]
    then: Vec<JsonStep>,
    /// The operations to execute if a comparison fails.
    #[serde(default, rename = "else")]
    #[cfg_attr(test, schemars(length(max = STEPS_MAX)))]
    otherwise: Vec<JsonStep>,
}

/// A condition on a key. Set exactly one of `value`, `revision` and `exists`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Comparison"))]
#[serde(deny_unknown_fields)]
struct JsonComparison {
    key: String,
    /// The key has this value.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
    /// The key was last written at this revision; 0 means that it is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    exists: Option<bool>,
}

/// An operation of a transaction. Set exactly one of `set`, `delete` and `get` to a key.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Operation"))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct JsonStep {
    #[serde(skip_serializing_if = "Option::is_none")]
    set: Option<String>,
    /// The value for `set`.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<Encoding>,
    /// TTL in seconds, after which the key is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 1)))]
    ttl_seconds: Option<u32>,
    /// ID of a lease. The key is deleted when the lease expires or is revoked.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(range(min = 1)))]
    lease: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delete: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    get: Option<String>,
}

impl JsonTransaction {
    fn into_json(self) -> Bytes {
        json(&self)
    }
}

impl From<&Transaction> for JsonTransaction {
    fn from(transaction: &Transaction) -> Self {
        Self {
            compare: transaction.compare.iter().map(JsonComparison::from).collect(),
            then: transaction.then.iter().map(JsonStep::from).collect(),
            otherwise: transaction.otherwise.iter().map(JsonStep::from).collect(),
        }
    }
}

impl From<&Comparison> for JsonComparison {
    fn from(comparison: &Comparison) -> Self {
        let mut compared = Self {
            key: comparison.key.as_ref().to_owned(),
            ..Self::default()
        };
        match &comparison.condition {
            Condition::Value(value) => {
                let (text, encoding) = encoded(value);
                (compared.value, compared.encoding) = (Some(text), encoding);
            }
            Condition::Revision(revision) => compared.revision = Some(*revision),
            Condition::Exists(exists) => compared.exists = Some(*exists),
        }
        compared
    }
}

impl From<&Step> for JsonStep {
    fn from(step: &Step) -> Self {
        let key = |key: &Arc<str>| Some(key.as_ref().to_owned());
        match step {
            Step::Set {
                key: set,
                value,
                lifetime,
            } => {
                let (value, encoding) = encoded(value);
                Self {
                    set: key(set),
                    value: Some(value),
                    encoding,
                    ttl_seconds: match lifetime {
                        Lifetime::Millis(ms) => Some(u32::try_from(ms.div_ceil(1000)).unwrap_or(u32::MAX)),
                        Lifetime::Forever | Lifetime::Lease(_) => None,
                    },
                    lease: lifetime.lease(),
                    ..Self::default()
                }
            }
            Step::Delete { key: delete } => Self {
                delete: key(delete),
                ..Self::default()
            },
            Step::Get { key: get } => Self {
                get: key(get),
                ..Self::default()
            },
        }
    }
}

/// Parses a transaction from JSON.
///
/// # Errors
/// If the JSON is not a transaction, or has an invalid key or value.
pub fn transaction(json: &[u8], value_bytes_max: usize) -> Result<Transaction, Refusal> {
    let body: JsonTransaction = serde_json::from_slice(json).map_err(|error| {
        Refusal::bad(format!(
            r#"the body of a transaction is {{"compare":[{{"key":"…","value":"…"}}],"then":[{{"set":"…","value":"…"}}],"else":[{{"get":"…"}}]}}: {error}"#
        ))
    })?;
    for (name, length) in [
        ("compare", body.compare.len()),
        ("then", body.then.len()),
        ("else", body.otherwise.len()),
    ] {
        if length > STEPS_MAX {
            return Err(Refusal::bad(format!(
                "`{name}` has {length} entries: at most {STEPS_MAX} are allowed"
            )));
        }
    }
    let steps = |list: Vec<JsonStep>| {
        list.into_iter()
            .map(|one| step(one, value_bytes_max))
            .collect::<Result<Vec<_>, _>>()
    };
    Ok(Transaction {
        compare: body
            .compare
            .into_iter()
            .map(comparison)
            .collect::<Result<_, _>>()?,
        then: steps(body.then)?,
        otherwise: steps(body.otherwise)?,
    })
}

fn comparison(one: JsonComparison) -> Result<Comparison, Refusal> {
    let condition = match (one.value, one.revision, one.exists) {
        (Some(value), None, None) => Condition::Value(decoded("value", &value, one.encoding)?),
        (None, Some(revision), None) => Condition::Revision(revision),
        (None, None, Some(exists)) => Condition::Exists(exists),
        _ => {
            return Err(Refusal::bad(
                "a comparison needs exactly one of `value`, `revision` and `exists`",
            ));
        }
    };
    Ok(Comparison {
        key: key(one.key)?,
        condition,
    })
}

fn step(one: JsonStep, value_bytes_max: usize) -> Result<Step, Refusal> {
    match (one.set, one.value, one.delete, one.get) {
        (Some(set), Some(value), None, None) => {
            let value = decoded("value", &value, one.encoding)?;
            if value.len() > value_bytes_max {
                return Err(Refusal::too_large(value_bytes_max));
            }
            let lifetime = match (one.ttl_seconds, one.lease) {
                (None, None) => Lifetime::Forever,
                (Some(seconds), None) if seconds > 0 => Lifetime::Millis(u64::from(seconds) * 1000),
                (None, Some(lease)) => Lifetime::Lease(lease),
                _ => {
                    return Err(Refusal::bad(
                        "set either `ttlSeconds` (at least 1) or `lease`, not both",
                    ));
                }
            };
            Ok(Step::Set {
                key: key(set)?,
                value,
                lifetime,
            })
        }
        (None, None, Some(delete), None) => Ok(Step::Delete { key: key(delete)? }),
        (None, None, None, Some(get)) => Ok(Step::Get { key: key(get)? }),
        _ => Err(Refusal::bad(
            r#"an operation is {"set":"key","value":"…"}, {"delete":"key"} or {"get":"key"}"#,
        )),
    }
}

fn key(text: String) -> Result<Arc<str>, Refusal> {
    if text.is_empty() || text.len() > KEY_BYTES_MAX {
        return Err(Refusal::bad(format!(
            "a key has {} bytes: 1 to {KEY_BYTES_MAX} are allowed",
            text.len()
        )));
    }
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(body: &str) -> String {
        transaction(body.as_bytes(), 8).unwrap_err().sentence
    }

    #[test]
    fn transactions_are_read() {
        let body = r#"{"compare":[{"key":"a","value":"x"},{"key":"b","revision":0},{"key":"c","exists":true}],
            "then":[{"set":"a","value":"eQ==","encoding":"base64","ttlSeconds":2},{"delete":"b"}],"else":[{"get":"a"}]}"#;
        let read = transaction(body.as_bytes(), 8).unwrap();
        assert_eq!(read.compare[0].condition, Condition::Value("x".into()));
        assert_eq!(read.compare[1].condition, Condition::Revision(0));
        assert_eq!(read.compare[2].condition, Condition::Exists(true));
        let set = Step::Set {
            key: "a".into(),
            value: "y".into(),
            lifetime: Lifetime::Millis(2000),
        };
        assert_eq!(read.then, [set, Step::Delete { key: "b".into() }]);
        assert_eq!(read.otherwise, [Step::Get { key: "a".into() }]);
    }

    #[test]
    fn bad_transactions_are_refused_in_words() {
        assert!(refused("7").contains("the body of a transaction"));
        assert!(refused(r#"{"when":[]}"#).contains("unknown field `when`"));
        assert!(refused(r#"{"compare":[{"key":"a"}]}"#).contains("one of"));
        assert!(refused(r#"{"then":[{"set":"a"}]}"#).contains("an operation is"));
        assert!(refused(r#"{"then":[{"get":""}]}"#).contains("0 bytes"));
        assert!(refused(r#"{"then":[{"set":"a","value":"123456789"}]}"#).contains("8 bytes"));
        assert!(refused(r#"{"then":[{"set":"a","value":"1","ttlSeconds":0}]}"#).contains("ttlSeconds"));
        let many = vec![r#"{"get":"a"}"#; STEPS_MAX + 1].join(",");
        assert!(refused(&format!(r#"{{"then":[{many}]}}"#)).contains("129"));
    }

    #[test]
    fn swap_bodies_are_read() {
        let (old, new) = swap_values(br#"{"oldValue":"a","newValue":"b"}"#).unwrap();
        assert_eq!((old, new), ("a".into(), "b".into()));
        let (old, _) = swap_values(br#"{"oldValue":"/w==","newValue":"","encoding":"base64"}"#).unwrap();
        assert_eq!(old.as_ref(), [0xff]);
        for (body, words) in [
            (r#"{"oldValue":"a"}"#, "newValue"),
            (r#"{"oldValue":"a","newValue":1}"#, "expected a string"),
            (r#"{"oldValue":"a","newValue":"b","x":1}"#, "`x`"),
            (
                r#"{"oldValue":"?","newValue":"","encoding":"base64"}"#,
                "not valid base64",
            ),
            ("", "EOF"),
        ] {
            let error = swap_values(body.as_bytes()).unwrap_err();
            assert!(error.sentence.contains(words), "{error}");
            assert_eq!(error.status.as_u16(), 400);
        }
    }

    #[test]
    fn values_that_are_no_text_are_swapped_in_base64() {
        assert_eq!(
            Swap::of(b"a", b"b").into_json(),
            r#"{"newValue":"b","oldValue":"a"}"#
        );
        assert_eq!(
            Swap::of(b"", &[0xff]).into_json(),
            r#"{"encoding":"base64","newValue":"/w==","oldValue":""}"#
        );
    }
}
