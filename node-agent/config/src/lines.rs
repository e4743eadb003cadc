//! Finds the line of a JSON or YAML file that causes a validation error. Pure.
//!
//! Validation runs on typed values, which know no positions. So parts of the document are left out until the error
//! goes away.

use std::collections::BTreeMap;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_saphyr::Spanned;

/// The line, counted from 1, of the innermost value in `text` that causes `error`. `validate` returns the error of a
/// document. `None` if no single value causes it.
pub(super) fn of_error(
    text: &str,
    document: &Value,
    error: &str,
    validate: &dyn Fn(&Value) -> Option<String>,
) -> Option<u64> {
    // JSON is YAML, so one parser finds the lines of both.
    let (mut pointer, mut line, mut outline) =
        (String::new(), None, serde_saphyr::from_str::<Outline>(text).ok()?);
    loop {
        // Validates the document with the value at `pointer` changed.
        let with = |change: &dyn Fn(&mut Value)| {
            let mut changed = document.clone();
            changed.pointer_mut(&pointer).map(change);
            validate(&changed)
        };
        let culprit = if let Value::Array(items) = document.pointer(&pointer)? {
            // Errors name items by their number, so shorten the list from its end.
            let lengths = Vec::from_iter(0..items.len());
            let shorten =
                |length| move |list: &mut Value| list.as_array_mut().map_or((), |list| list.truncate(length));
            let last = lengths
                .partition_point(|length| with(&shorten(*length)).as_deref() != Some(error))
                .checked_sub(1);
            last.map(|index| index.to_string())
        } else {
            let found = outline.0.keys().find(|name| {
                let without = with(&|object| drop(object.as_object_mut().map(|object| object.remove(*name))));
                // Leaving out a required field causes a new error, whether or not the field is the culprit.
                without.is_none_or(|other| other != error && !other.contains("missing field"))
            });
            found.cloned()
        };
        let Some((name, (at, inner))) = culprit.and_then(|name| outline.0.remove_entry(&name)) else {
            return line;
        };
        pointer = format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
        (line, outline) = (Some(at), inner);
    }
}

/// The methods of a visitor that accepts every scalar, and keeps none.
macro_rules! visit_scalars {
    () => {
        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("any value")
        }
        fn visit_unit<E>(self) -> Result<Self, E> {
            Ok(self)
        }
        fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
            Ok(self)
        }
        fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
            Ok(self)
        }
        fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
            Ok(self)
        }
        fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
            Ok(self)
        }
        fn visit_str<E>(self, _: &str) -> Result<Self, E> {
            Ok(self)
        }
    };
}

pub(crate) use visit_scalars;

/// The line and the outline of each field or item of a value, by its name or index.
#[derive(Default)]
struct Outline(BTreeMap<String, (u64, Self)>);

impl<'de> Deserialize<'de> for Outline {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::default())
    }
}

impl<'de> Visitor<'de> for Outline {
    type Value = Self;

    visit_scalars!();

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some(item) = items.next_element::<Spanned<Self>>()? {
            self.0
                .insert(self.0.len().to_string(), (item.referenced.line(), item.value));
        }
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some((key, value)) = fields.next_entry::<Spanned<String>, Self>()? {
            self.0.insert(key.value, (key.referenced.line(), value));
        }
        Ok(self)
    }
}
