//! Lists and dictionaries that a template can change, as in Python. Every literal, operator, filter and method that
//! creates one gives these. Tables stay immutable, because all requests share them. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use minijinja::value::{Enumerator, Object, ObjectRepr, ValueKind, from_args};
use minijinja::{Error, ErrorKind, State, Value};
use parking_lot::Mutex;

use super::arguments::bind;
use super::error::{invalid, wrong_kind};
use super::text;

/// Maximum number of items in a list. They take 48 MB.
const ITEMS_MAX: usize = 2_000_000;
/// Number of items whose plain copy counts as one step. `list = list + [item]` in a loop copies very many.
const COPIES_PER_STEP: u64 = 64;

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

/// A changeable list.
pub(super) fn list(items: Vec<Value>) -> Value {
    Value::from_object(List(Mutex::new(items)))
}

/// A changeable dictionary.
pub(super) fn dictionary(pairs: Vec<(Value, Value)>) -> Result<Value, Error> {
    let dictionary = Dictionary::default();
    for (key, value) in pairs {
        dictionary.insert(key, value)?;
    }
    Ok(Value::from_object(dictionary))
}

pub(super) fn is_dictionary(value: &Value) -> bool {
    value.downcast_object_ref::<Dictionary>().is_some()
}

/// A changeable copy of a list or a mapping. Any other value, also a tuple, stays as it is.
pub(super) fn own(state: &State<'_, '_>, value: Value) -> Result<Value, Error> {
    match value.kind() {
        ValueKind::Map => merged(state, &[value]),
        ValueKind::Seq | ValueKind::Iterable if !value.is_tuple() => {
            let items = collect(&value)?;
            state.consume_fuel(items.len() as u64 / COPIES_PER_STEP)?;
            Ok(list(items))
        }
        _ => Ok(value),
    }
}

/// A changeable list with what [`own`] makes of each of the `values`.
pub(super) fn own_each(state: &State<'_, '_>, values: &Value) -> Result<Value, Error> {
    let values = values.try_iter()?.map(|value| own(state, value));
    values.collect::<Result<_, _>>().map(list)
}

/// Python's `dict(...)`: a dictionary with the entries of mappings and of lists of pairs.
pub(super) fn merged(state: &State<'_, '_>, sources: &[Value]) -> Result<Value, Error> {
    let dictionary = Dictionary::default();
    dictionary.update(state, sources)?;
    Ok(Value::from_object(dictionary))
}

/// Takes the steps for looking at `count` items, as the engine does.
pub(super) fn charge(state: &State<'_, '_>, count: usize) -> Result<(), Error> {
    state.consume_fuel(count as u64 / 2)
}

/// What a loop over `value` yields.
pub(super) fn items(state: &State<'_, '_>, value: &Value) -> Result<Vec<Value>, Error> {
    text::check_defined(state, value)?;
    let items = collect(value)?;
    charge(state, items.len())?;
    Ok(items)
}

fn collect(value: &Value) -> Result<Vec<Value>, Error> {
    check_length(value.len().unwrap_or(0))?;
    let items = value.try_iter()?.checked().take(ITEMS_MAX + 1);
    let items = items.collect::<Result<Vec<_>, _>>()?;
    check_length(items.len()).map(|()| items)
}

fn check_length(length: usize) -> Result<(), Error> {
    if length > ITEMS_MAX {
        return Err(invalid(format!("a list has more than {ITEMS_MAX} items")));
    }
    Ok(())
}

/// Fails for a value that can change, which Python does not take as a key.
pub(super) fn check_key(key: &Value) -> Result<(), Error> {
    if key.is_tuple() {
        return key.try_iter()?.try_for_each(|part| check_key(&part));
    }
    if key.as_object().is_some() {
        return Err(wrong_kind("a key must be a string, a number or a tuple", key));
    }
    Ok(())
}

/// The entries of a mapping, or the items of a list of pairs.
pub(super) fn pairs(value: &Value) -> Result<Vec<(Value, Value)>, Error> {
    let pair = |item: Value| match value.kind() {
        ValueKind::Map => Ok((item.clone(), value.get_item(&item)?)),
        _ if item.len() == Some(2) => Ok((item.get_item_by_index(0)?, item.get_item_by_index(1)?)),
        _ => Err(invalid("expected a mapping or a list of pairs")),
    };
    collect(value)?.into_iter().map(pair).collect()
}

impl Object for List {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Seq
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let index = key.as_usize()?;
        self.0.lock().get(index).cloned()
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Seq(self.0.lock().len())
    }

    fn call_method(
        self: &Arc<Self>,
        state: &mut State<'_, '_>,
        method: &str,
        arguments: &[Value],
    ) -> Result<Value, Error> {
        let length = self.0.lock().len();
        // A negative index counts from the end.
        let position = |index: isize| usize::try_from(index).ok().or(length.checked_add_signed(index));
        match method {
            "append" => {
                let (item,): (Value,) = from_args(arguments)?;
                self.0.lock().push(item);
            }
            "extend" => {
                let (items,): (Value,) = from_args(arguments)?;
                let items = self::items(state, &items)?;
                check_length(length + items.len())?;
                self.0.lock().extend(items);
            }
            "insert" => {
                let (index, item): (isize, Value) = from_args(arguments)?;
                self.0
                    .lock()
                    .insert(position(index).unwrap_or(0).min(length), item);
            }
            "pop" => {
                let (index,): (Option<isize>,) = from_args(arguments)?;
                let index = position(index.unwrap_or(-1)).filter(|index| *index < length);
                let index = index.ok_or_else(|| invalid("the list has no such item"))?;
                return Ok(self.0.lock().remove(index));
            }
            "remove" => {
                let (wanted,): (&Value,) = from_args(arguments)?;
                let items = self.0.lock().clone();
                let index = items.iter().position(|item| item == wanted);
                self.0
                    .lock()
                    .remove(index.ok_or_else(|| invalid("the list does not contain it"))?);
            }
            "sort" => {
                let [reverse] = bind(arguments, ["reverse"])?;
                let keyed = self
                    .0
                    .lock()
                    .iter()
                    .map(|item| (item.clone(), item.clone()))
                    .collect();
                let sorted = super::filters::sorted(state, keyed, reverse.flag(false))?;
                *self.0.lock() = sorted.into_iter().map(|(_, item)| item).collect();
            }
            "reverse" => self.0.lock().reverse(),
            "clear" => self.0.lock().clear(),
            _ => return Err(ErrorKind::UnknownMethod.into()),
        }
        Ok(Value::from(()))
    }
}

impl Dictionary {
    fn update(&self, state: &State<'_, '_>, sources: &[Value]) -> Result<(), Error> {
        for source in sources {
            state.consume_fuel(source.len().unwrap_or(0) as u64)?;
            for (key, value) in pairs(source)? {
                self.insert(key, value)?;
            }
        }
        Ok(())
    }

    fn insert(&self, key: Value, value: Value) -> Result<(), Error> {
        check_key(&key)?;
        let mut entries = self.0.lock();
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
        self.0.lock().values.get(key).map(|(_, value)| value.clone())
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        let entries = self.0.lock();
        let keys = entries
            .values
            .iter()
            .map(|(key, (order, _))| (*order, key.clone()));
        Enumerator::Values(BTreeMap::from_iter(keys).into_values().collect())
    }

    fn enumerator_len(self: &Arc<Self>) -> Option<usize> {
        Some(self.0.lock().values.len())
    }

    fn call_method(
        self: &Arc<Self>,
        state: &mut State<'_, '_>,
        method: &str,
        arguments: &[Value],
    ) -> Result<Value, Error> {
        match (method, arguments) {
            ("update", _) => self.update(state, arguments).map(Value::from),
            ("clear", []) => {
                self.0.lock().values.clear();
                Ok(Value::from(()))
            }
            ("setdefault", [key, default @ ..]) => {
                let value = self.get_value(key).or(default.first().cloned());
                let value = value.unwrap_or(Value::from(()));
                self.insert(key.clone(), value.clone()).map(|()| value)
            }
            ("pop", [key, default @ ..]) => {
                let removed = self.0.lock().values.remove(key).map(|(_, value)| value);
                let value = removed.or(default.first().cloned());
                value.ok_or_else(|| invalid("the mapping has no such key"))
            }
            _ => Err(ErrorKind::UnknownMethod.into()),
        }
    }
}
