//! Finds the line of a JSON file that causes a validation error. Pure.
//!
//! Validation runs on typed values, which know no positions. So parts of the document are left out until the error
//! goes away.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

/// The line, counted from 1, of the innermost value in `text` that causes `error`. `validate` returns the error of a
/// document. `None` if no single value causes it.
pub(super) fn of_error(
    text: &str,
    document: &Value,
    error: &str,
    validate: &dyn Fn(&Value) -> Option<String>,
) -> Option<usize> {
    let (mut pointer, mut raw): (_, &RawValue) = (String::new(), serde_json::from_str(text).ok()?);
    loop {
        // Validates the document with the value at `pointer` changed.
        let with = |change: &dyn Fn(&mut Value)| {
            let mut changed = document.clone();
            changed.pointer_mut(&pointer).map(change);
            validate(&changed)
        };
        let culprit = if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(raw.get()) {
            // Errors name items by their number, so shorten the list from its end.
            let lengths = Vec::from_iter(0..items.len());
            let shorten =
                |length| move |list: &mut Value| list.as_array_mut().map_or((), |list| list.truncate(length));
            let last = lengths
                .partition_point(|length| with(&shorten(*length)).as_deref() != Some(error))
                .checked_sub(1);
            last.map(|index| (index.to_string(), items[index]))
        } else {
            let fields = serde_json::from_str::<BTreeMap<String, &RawValue>>(raw.get()).unwrap_or_default();
            fields.into_iter().find(|(name, _)| {
                let without = with(&|object| drop(object.as_object_mut().map(|object| object.remove(name))));
                // Leaving out a required field causes a new error, whether or not the field is the culprit.
                without.is_none_or(|other| other != error && !other.contains("missing field"))
            })
        };
        let Some((name, value)) = culprit else { break };
        (pointer, raw) = (
            format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1")),
            value,
        );
    }
    let offset = raw.get().as_ptr().addr() - text.as_ptr().addr();
    (!pointer.is_empty()).then(|| text[..offset].matches('\n').count() + 1)
}
