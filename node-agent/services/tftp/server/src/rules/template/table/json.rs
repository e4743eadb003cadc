//! Reads a JSON table in its own order, and notices duplicate keys. Pure.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use minijinja::Value;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::map::{Keys, MapBuilder, Misses, Values};
use crate::rules::template::error::shorten;

/// Maximum number of different lists of keys that objects share, and of keys in one.
const SHAPES_MAX: usize = 1024;
const SHAPE_KEYS_MAX: usize = 256;

/// Returns the document, and a message about its first duplicate key. The last of equal keys counts.
pub(super) fn parse(text: &str, misses: &Misses) -> Result<(Value, Option<String>), String> {
    let duplicate = OnceCell::new();
    let reader = Reader {
        misses,
        duplicate: &duplicate,
        shapes: &RefCell::default(),
    };
    let mut json = serde_json::Deserializer::from_str(text);
    let value = reader.deserialize(&mut json);
    let value = value.and_then(|value| json.end().map(|()| value));
    let value = value.map_err(|error| format!("invalid JSON: {error}"))?;
    let flaw = duplicate
        .get()
        .map(|key| format!("the key `{}` is there twice", shorten(key)));
    Ok((value, flaw))
}

#[derive(Clone, Copy)]
struct Reader<'a> {
    misses: &'a Misses,
    duplicate: &'a OnceCell<String>,
    /// Objects with the same keys share them, because keys take more memory than values.
    shapes: &'a RefCell<BTreeMap<Vec<String>, Arc<Keys>>>,
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(().into())
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(self)? {
            list.push(item);
        }
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let (mut names, mut values) = (Vec::new(), Vec::new());
        while let Some(name) = entries.next_key::<String>()? {
            names.push(name);
            values.push(entries.next_value_seed(self)?);
        }
        let mut shapes = self.shapes.borrow_mut();
        if let Some(keys) = shapes.get(&names) {
            return Ok(keys.with_values(Values::Any(values.into()), self.misses));
        }
        let (mut map, mut is_shareable) = (MapBuilder::new(), names.len() <= SHAPE_KEYS_MAX);
        for (name, value) in names.iter().zip(values) {
            if let (_, Some(_)) = map.insert(name, value) {
                self.duplicate.get_or_init(|| name.clone());
                is_shareable = false;
            }
        }
        let (keys, values) = map.into_parts();
        if is_shareable {
            // Objects that are keyed by a MAC address or a name each have a shape of their own.
            if shapes.len() == SHAPES_MAX {
                shapes.clear();
            }
            shapes.insert(names, keys.clone());
        }
        Ok(keys.with_values(values, self.misses))
    }
}
