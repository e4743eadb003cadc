//! Validates the pod spec fragments in a resource. The CRD has no schema for them, because Kubernetes' own schema would
//! make it too large. Pure.

use operator_api::resources::PodPart;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::kinds::Invalid;

/// Parses a pod fragment from a field of the resource. A field that Kubernetes does not know is an error, because it
/// would otherwise be dropped silently.
pub(super) fn read<T: DeserializeOwned + Serialize>(field: &str, given: &PodPart) -> Result<T, Invalid> {
    let given = Value::Object(given.0.clone());
    let wrong = |why: String| {
        Invalid::Service(format!(
            "correct `{field}`, which must be valid for Kubernetes: {why}"
        ))
    };
    let read: T = serde_json::from_value(given.clone()).map_err(|error| wrong(error.to_string()))?;
    let known = serde_json::to_value(&read).unwrap_or_default();
    match unknown_field(&given, &known) {
        Some(field) => Err(wrong(format!("`{field}` is not a field that Kubernetes knows"))),
        None => Ok(read),
    }
}

/// Finds the first field of `given` that is missing from `known`, the same value after parsing. Kubernetes does not
/// know such a field.
fn unknown_field(given: &Value, known: &Value) -> Option<String> {
    match (given, known) {
        (Value::Object(given), Value::Object(known)) => {
            given.iter().find_map(|(name, value)| match known.get(name) {
                Some(known) => unknown_field(value, known),
                None => Some(name.clone()),
            })
        }
        (Value::Array(given), Value::Array(known)) => given
            .iter()
            .zip(known)
            .find_map(|(given, known)| unknown_field(given, known)),
        _ => None,
    }
}
