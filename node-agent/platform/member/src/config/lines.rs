//! Finds the line of a JSON or YAML file that causes a validation error. Pure.
//!
//! Validation runs on typed values, which know no positions. `serde_path_to_error` cannot name the field either: its
//! path ends at a tagged union or a flattened struct, and a service's options are inside both. So parts of the document
//! are left out until the error goes away.

use std::collections::BTreeMap;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use serde_saphyr::Spanned;

/// The search stops at an object with more fields than any valid one has, because it validates once for each.
pub(super) const FIELDS_MAX: usize = 100;

/// The line, counted from 1, and the path of the innermost value that causes `error`. `validate` returns the
/// error of a document. `None` if no single value causes it.
pub(super) fn of_error(
    mut outline: Outline,
    document: &Value,
    error: &str,
    validate: &dyn Fn(&Value) -> Option<String>,
) -> Option<(u64, String)> {
    let (mut pointer, mut line) = (String::new(), None);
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
            let found = outline
                .0
                .keys()
                .filter(|_| outline.0.len() <= FIELDS_MAX)
                .find(|name| {
                    let without =
                        with(&|object| drop(object.as_object_mut().map(|object| object.remove(*name))));
                    // Leaving out a required field causes a new error, whether or not the field is the culprit.
                    without.is_none_or(|other| other != error && !other.contains("missing field"))
                });
            found.cloned()
        };
        let Some((name, (at, _, inner))) = culprit.and_then(|name| outline.0.remove_entry(&name)) else {
            return line;
        };
        pointer = format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
        (line, outline) = (Some((at, pointer[1..].replace('/', "."))), inner);
    }
}

/// The path of the first field in a YAML `text` that has no value. A written `null` is one, except inside a list.
pub(super) fn field_without_value(
    text: &str,
    outline: Option<&Outline>,
    fields: &Map<String, Value>,
) -> Option<String> {
    fn below(value: &Value, outline: Option<&Outline>, text: &[char]) -> Option<String> {
        match value {
            Value::Null => Some(String::new()),
            Value::Object(fields) => Some(format!(".{}", among(fields, outline, text)?)),
            Value::Array(items) => items
                .iter()
                .enumerate()
                .find_map(|(index, item)| Some(format!("[{index}]{}", below(item, None, text)?))),
            _ => None,
        }
    }
    fn among(fields: &Map<String, Value>, outline: Option<&Outline>, text: &[char]) -> Option<String> {
        fields.iter().find_map(|(name, value)| {
            let place = outline.and_then(|outline| outline.0.get(name));
            let after_key = place
                .and_then(|(_, key_end, _)| text.get(*key_end..))
                .unwrap_or_default();
            match after_key.iter().find(|next| !matches!(next, ':' | ' ' | '\t')) {
                Some('n' | 'N' | '~') if value.is_null() => None,
                _ => Some(format!(
                    "{name}{}",
                    below(value, place.map(|(.., inner)| inner), text)?
                )),
            }
        })
    }
    among(fields, outline, &Vec::from_iter(text.chars()))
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

/// For each field or item of a value, by its name or index: its line, the characters up to the end of its key, and its outline.
#[derive(Default)]
pub(super) struct Outline(BTreeMap<String, (u64, usize, Self)>);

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
                .insert(self.0.len().to_string(), (item.referenced.line(), 0, item.value));
        }
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<Self, A::Error> {
        while let Some((key, value)) = fields.next_entry::<Spanned<String>, Self>()? {
            let span = key.referenced.span();
            let end = usize::try_from(span.offset() + span.len()).unwrap_or(usize::MAX);
            self.0.insert(key.value, (key.referenced.line(), end, value));
        }
        Ok(self)
    }
}
