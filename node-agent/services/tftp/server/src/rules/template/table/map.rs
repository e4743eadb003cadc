//! The mappings of a table. They keep the file's order, and find a key in other spellings too. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use minijinja::Value;
use minijinja::value::{Enumerator, Object};
use parking_lot::Mutex;

use super::parse_mac;

/// Maximum number of different keys that [`Misses`] holds, and the length in bytes to which it cuts each.
const MISSES_MAX: usize = 1024;
const MISS_BYTES_MAX: usize = 512;

/// The keys that a template has looked up in vain in any mapping of one table. Clones share them.
#[derive(Debug, Clone, Default)]
pub(in crate::rules::template) struct Misses(Arc<Mutex<BTreeSet<String>>>);

/// The keys of a mapping. The rows of a table share one.
#[derive(Debug)]
pub(super) struct Keys {
    /// In the file's order and spelling.
    names: Vec<Value>,
    /// The position in `names` for each key.
    exact: BTreeMap<Value, usize>,
    /// The position in `names` for each result of `fold`.
    folded: BTreeMap<String, usize>,
    /// Returns the text that all spellings of a key have in common; `None` if it has only one.
    fold: fn(&str) -> Option<String>,
}

/// A mapping that is being read.
pub(super) struct MapBuilder {
    keys: Keys,
    values: Vec<Value>,
}

#[derive(Debug)]
struct Map {
    keys: Arc<Keys>,
    values: Values,
    misses: Misses,
}

/// The values of a mapping, in the order of its keys.
#[derive(Debug, PartialEq)]
pub(super) enum Values {
    Any(Box<[Value]>),
    /// Texts, with a NUL character between two. That takes a fraction of the memory, and no table contains one.
    Cells(Box<str>),
}

impl Misses {
    pub(in crate::rules::template) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub(in crate::rules::template) fn take(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.0.lock())
    }

    fn add(&self, key: &Value) {
        if key.as_object().is_some() {
            return;
        }
        let mut key = key.to_string();
        key.truncate(key.floor_char_boundary(MISS_BYTES_MAX));
        let mut misses = self.0.lock();
        if misses.len() < MISSES_MAX {
            misses.insert(key);
        }
    }
}

impl Keys {
    pub(super) const fn new(fold: fn(&str) -> Option<String>) -> Self {
        Self {
            names: Vec::new(),
            exact: BTreeMap::new(),
            folded: BTreeMap::new(),
            fold,
        }
    }

    /// The position of `key`. Its exact spelling wins over others.
    pub(super) fn find(&self, key: &Value) -> Option<usize> {
        let folded = || self.folded.get(&(self.fold)(key.as_str()?)?);
        self.exact.get(key).or_else(folded).copied()
    }

    /// Adds `name` unless it is there in this spelling, and returns its position.
    pub(super) fn insert(&mut self, name: &str) -> usize {
        let key = Value::from(name);
        let position = *self.exact.entry(key.clone()).or_insert(self.names.len());
        if position == self.names.len() {
            self.names.push(key);
        }
        if let Some(folded) = (self.fold)(name) {
            self.folded.insert(folded, position);
        }
        position
    }

    /// A mapping with these keys. `values` has one item for each.
    pub(super) fn with_values(self: &Arc<Self>, values: Values, misses: &Misses) -> Value {
        Value::from_object(Map {
            keys: self.clone(),
            values,
            misses: misses.clone(),
        })
    }
}

impl MapBuilder {
    /// Starts a mapping in which any spelling of a MAC address finds its entry.
    pub(super) fn new() -> Self {
        Self {
            keys: Keys::new(|key| parse_mac(key).map(|mac| mac.to_string())),
            values: Vec::new(),
        }
    }

    /// Sets the value of `name`. Returns its position, and that of an earlier entry with this key in any spelling.
    pub(super) fn insert(&mut self, name: &str, value: Value) -> (usize, Option<usize>) {
        let earlier = self.keys.find(&name.into());
        let position = self.keys.insert(name);
        match self.values.get_mut(position) {
            Some(old) => *old = value,
            None => self.values.push(value),
        }
        (position, earlier)
    }

    /// Lets `name` find the entry at `position` too, unless it is a key.
    pub(super) fn alias(&mut self, name: &str, position: usize) {
        self.keys.exact.entry(name.into()).or_insert(position);
    }

    /// Like [`MapBuilder::alias`], for all spellings of `mac`.
    pub(super) fn alias_of_mac(&mut self, mac: String, position: usize) {
        self.keys.folded.entry(mac).or_insert(position);
    }

    pub(super) fn finish(self, misses: &Misses) -> Value {
        let (keys, values) = self.into_parts();
        keys.with_values(values, misses)
    }

    pub(super) fn into_parts(self) -> (Arc<Keys>, Values) {
        (Arc::new(self.keys), Values::Any(self.values.into()))
    }
}

/// Whether `value` is a mapping of a table or of a request.
pub(in crate::rules::template) fn is_mapping(value: &Value) -> bool {
    value.downcast_object_ref::<Map>().is_some()
}

/// Whether two rows have the same values in the same order, whatever their columns are named.
pub(in crate::rules::template) fn has_same_cells(left: &Value, right: &Value) -> bool {
    match (
        left.downcast_object_ref::<Map>(),
        right.downcast_object_ref::<Map>(),
    ) {
        (Some(left), Some(right)) => left.values == right.values,
        _ => left == right,
    }
}

/// The keys of a mapping.
pub(super) fn names(value: &Value) -> Option<&[Value]> {
    value
        .downcast_object_ref::<Map>()
        .map(|map| map.keys.names.as_slice())
}

/// The keys of a mapping, each with its value. Unlike a loop over it, this looks up no key.
pub(super) fn entries(value: &Value) -> impl Iterator<Item = (&Value, Value)> {
    let map = value.downcast_object_ref::<Map>().into_iter();
    map.flat_map(|map| {
        let names = map.keys.names.iter().enumerate();
        names.filter_map(|(position, name)| Some((name, map.values.get(position)?)))
    })
}

impl Values {
    fn get(&self, position: usize) -> Option<Value> {
        match self {
            Self::Any(values) => values.get(position).cloned(),
            Self::Cells(cells) => cells.split('\0').nth(position).map(Value::from),
        }
    }
}

/// A mapping of texts that records its misses. The last of equal keys wins.
pub(in crate::rules::template) fn mapping(pairs: &[(String, String)], misses: &Misses) -> Value {
    let mut map = MapBuilder::new();
    for (name, text) in pairs {
        map.insert(name, text.as_str().into());
    }
    map.finish(misses)
}

impl Object for Map {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let position = self.keys.find(key);
        if position.is_none() {
            self.misses.add(key);
        }
        self.values.get(position?)
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        let keys = self.keys.clone();
        let names = (0..keys.names.len()).map(move |position| keys.names[position].clone());
        Enumerator::RevIter(Box::new(names))
    }

    fn enumerator_len(self: &Arc<Self>) -> Option<usize> {
        Some(self.keys.names.len())
    }
}
