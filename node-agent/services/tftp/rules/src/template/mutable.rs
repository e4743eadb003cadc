//! Lists and dictionaries that a template can change, as in Python. Tables stay immutable, because all requests share
//! them. Pure.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use minijinja::value::{Enumerator, Object, ObjectRepr, ValueKind, from_args};
use minijinja::{Error, ErrorKind, State, Value};

use super::error::invalid;
use super::lock;

/// The methods that change a list or a dictionary.
pub(super) const CHANGING_METHODS: [&str; 7] = [
    "append",
    "extend",
    "insert",
    "pop",
    "remove",
    "setdefault",
    "update",
];

/// No method compares or prints an item while it holds the lock, because the item may be the list itself.
#[derive(Debug)]
struct List(Mutex<Vec<Value>>);

#[derive(Debug, Default)]
struct Dictionary(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// Each value, with a number that gives the order of insertion.
    values: BTreeMap<Value, (u64, Value)>,
    inserted: u64,
}

/// A changeable copy of a list or a mapping.
pub(super) fn copy(state: &State<'_, '_>, value: &Value) -> Result<Value, Error> {
    state.consume_fuel(value.len().unwrap_or(0) as u64)?;
    if value.kind() != ValueKind::Map {
        return Ok(Value::from_object(List(Mutex::new(value.try_iter()?.collect()))));
    }
    let dictionary = Dictionary::default();
    for (key, value) in pairs(value)? {
        dictionary.insert(key, value)?;
    }
    Ok(Value::from_object(dictionary))
}

/// The entries of a mapping, or the items of a list of pairs.
pub(super) fn pairs(value: &Value) -> Result<Vec<(Value, Value)>, Error> {
    let pair = |item: Value| match value.kind() {
        ValueKind::Map => Ok((item.clone(), value.get_item(&item)?)),
        _ if item.len() == Some(2) => Ok((item.get_item_by_index(0)?, item.get_item_by_index(1)?)),
        _ => Err(invalid("expected a mapping or a list of pairs")),
    };
    value.try_iter()?.map(pair).collect()
}

impl Object for List {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Seq
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let index = key.as_usize()?;
        lock(&self.0).get(index).cloned()
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Seq(lock(&self.0).len())
    }

    fn call_method(
        self: &Arc<Self>,
        state: &mut State<'_, '_>,
        method: &str,
        arguments: &[Value],
    ) -> Result<Value, Error> {
        let length = lock(&self.0).len();
        // A negative index counts from the end.
        let position = |index: isize| usize::try_from(index).ok().or(length.checked_add_signed(index));
        match method {
            "append" => {
                let (item,): (Value,) = from_args(arguments)?;
                lock(&self.0).push(item);
            }
            "extend" => {
                let (items,): (Value,) = from_args(arguments)?;
                state.consume_fuel(items.len().unwrap_or(0) as u64)?;
                let items = Vec::from_iter(items.try_iter()?);
                lock(&self.0).extend(items);
            }
            "insert" => {
                let (index, item): (isize, Value) = from_args(arguments)?;
                lock(&self.0).insert(position(index).unwrap_or(0).min(length), item);
            }
            "pop" => {
                let (index,): (Option<isize>,) = from_args(arguments)?;
                let index = position(index.unwrap_or(-1)).filter(|index| *index < length);
                let index = index.ok_or_else(|| invalid("the list has no such item"))?;
                return Ok(lock(&self.0).remove(index));
            }
            "remove" => {
                let (wanted,): (&Value,) = from_args(arguments)?;
                let items = lock(&self.0).clone();
                let index = items.iter().position(|item| item == wanted);
                lock(&self.0).remove(index.ok_or_else(|| invalid("the list does not contain it"))?);
            }
            _ => return Err(ErrorKind::UnknownMethod.into()),
        }
        Ok(Value::from(()))
    }
}

impl Dictionary {
    fn insert(&self, key: Value, value: Value) -> Result<(), Error> {
        if key.as_object().is_some() && !key.is_tuple() {
            return Err(invalid("a list or a mapping cannot be a key"));
        }
        let mut entries = lock(&self.0);
        entries.inserted += 1;
        let order = entries
            .values
            .get(&key)
            .map_or(entries.inserted, |(order, _)| *order);
        entries.values.insert(key, (order, value));
        Ok(())
    }
}

impl Object for Dictionary {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        lock(&self.0).values.get(key).map(|(_, value)| value.clone())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        let entries = lock(&self.0);
        let keys = entries
            .values
            .iter()
            .map(|(key, (order, _))| (*order, key.clone()));
        Enumerator::Values(BTreeMap::from_iter(keys).into_values().collect())
    }

    fn enumerator_len(self: &Arc<Self>) -> Option<usize> {
        Some(lock(&self.0).values.len())
    }

    fn call_method(
        self: &Arc<Self>,
        state: &mut State<'_, '_>,
        method: &str,
        arguments: &[Value],
    ) -> Result<Value, Error> {
        match (method, arguments) {
            ("update", _) => {
                for argument in arguments {
                    state.consume_fuel(argument.len().unwrap_or(0) as u64)?;
                    for (key, value) in pairs(argument)? {
                        self.insert(key, value)?;
                    }
                }
                Ok(Value::from(()))
            }
            ("setdefault", [key, default @ ..]) => {
                let value = self.get_value(key).or(default.first().cloned());
                let value = value.unwrap_or(Value::from(()));
                self.insert(key.clone(), value.clone()).map(|()| value)
            }
            ("pop", [key, default @ ..]) => {
                let removed = lock(&self.0).values.remove(key).map(|(_, value)| value);
                let value = removed.or(default.first().cloned());
                value.ok_or_else(|| invalid("the mapping has no such key"))
            }
            _ => Err(ErrorKind::UnknownMethod.into()),
        }
    }
}
