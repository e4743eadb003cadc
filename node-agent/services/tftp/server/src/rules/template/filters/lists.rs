//! Jinja2's filters for lists. Each list that they return can be changed. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use minijinja::value::{Enumerator, Object, ObjectRepr, Tuple, ValueKind};
use minijinja::{Error, State, Value, filters};

use crate::rules::template::arguments::{Argument, Filter, bind};
use crate::rules::template::error::{invalid, wrong_kind};
use crate::rules::template::mutable::{self, items, list};
use crate::rules::template::{operators, text};

pub(super) const FILTERS: &[(&str, Filter)] = &[
    ("batch", |state, value, rest| {
        let [count, filler] = bind(rest, ["linecount", "fill_with"])?;
        let batches = filters::batch(state, value.clone(), count.count(0)?, filler.value().cloned())?;
        mutable::own_each(state, &batches)
    }),
    ("chain", |state, value, rest| {
        engine(state, Value::from_function(filters::chain), value, rest)
    }),
    ("dictsort", dictsort),
    ("groupby", groupby),
    ("join", join),
    ("lines", |state, value, rest| {
        engine(state, Value::from_function(filters::lines), value, rest)
    }),
    ("list", |state, value, rest| {
        bind(rest, []).and_then(|[]| items(state, value).map(list))
    }),
    ("map", |state, value, rest| {
        engine(state, Value::from_function(filters::map), value, rest)
    }),
    ("max", |state, value, rest| extreme(state, value, rest, true)),
    ("min", |state, value, rest| extreme(state, value, rest, false)),
    ("reject", |state, value, rest| {
        engine(state, Value::from_function(filters::reject), value, rest)
    }),
    ("rejectattr", |state, value, rest| {
        engine(state, Value::from_function(filters::rejectattr), value, rest)
    }),
    ("reverse", |state, value, rest| match value.as_str() {
        Some(_) => engine(state, Value::from_function(filters::reverse), value, rest),
        None if value.is_none() => Err(wrong_kind("`reverse` needs a string or a list", value)),
        None => Ok(list(items(state, value)?.into_iter().rev().collect())),
    }),
    ("select", |state, value, rest| {
        engine(state, Value::from_function(filters::select), value, rest)
    }),
    ("selectattr", |state, value, rest| {
        engine(state, Value::from_function(filters::selectattr), value, rest)
    }),
    ("slice", |state, value, rest| {
        let [count, filler] = bind(rest, ["slices", "fill_with"])?;
        let slices = filters::slice(state, value.clone(), count.count(0)?, filler.value().cloned())?;
        mutable::own_each(state, &slices)
    }),
    ("sort", sort),
    ("split", |state, value, rest| {
        engine(state, Value::from_function(filters::split), value, rest)
    }),
    ("sum", |state, value, rest| {
        engine(state, Value::from_function(filters::sum), value, rest)
    }),
    ("unique", unique),
];

/// An item of `groupby`: a pair whose parts also have names.
#[derive(Debug)]
struct Group([Value; 2]);

/// Sorts items by the key that each comes with. Items with equal keys keep their order.
pub(in crate::rules::template) fn sorted(
    state: &State<'_, '_>,
    mut keyed: Vec<(Value, Value)>,
    is_reversed: bool,
) -> Result<Vec<(Value, Value)>, Error> {
    state.consume_fuel(keyed.len() as u64 * u64::from(keyed.len().max(1).ilog2()))?;
    keyed.sort_by(|(left, _), (right, _)| {
        if is_reversed {
            right.cmp(left)
        } else {
            left.cmp(right)
        }
    });
    // The engine orders all values, by their kind first. Two kinds that Python cannot compare are now neighbours.
    for pair in keyed.windows(2).filter(|pair| pair[0].0 != pair[1].0) {
        operators::order(state, &pair[0].0, &pair[1].0)?;
    }
    Ok(keyed)
}

/// Calls a filter of the engine, and makes its result changeable.
fn engine(state: &mut State<'_, '_>, filter: Value, value: &Value, rest: &[Value]) -> Result<Value, Error> {
    let result = filter.call(state, &[std::slice::from_ref(value), rest].concat())?;
    mutable::own(state, result)
}

/// The part of `item` that an attribute such as `lines.0.number` names.
fn part(item: &Value, attribute: Option<&Value>) -> Result<Value, Error> {
    match attribute.map(|attribute| (attribute, attribute.as_str())) {
        None => Ok(item.clone()),
        Some((index, None)) => item.get_item(index),
        Some((_, Some(path))) => path
            .split('.')
            .try_fold(item.clone(), |item, name| match name.parse() {
                Ok(index) => item.get_item_by_index(index),
                Err(_) => item.get_attr(name),
            }),
    }
}

/// Strings are compared in lower case by default.
fn folded(key: Value, is_case_sensitive: &Argument) -> Value {
    match key.as_str() {
        Some(text) if !is_case_sensitive.flag(false) => text.to_lowercase().into(),
        _ => key,
    }
}

/// The items of `value`, each after its key.
fn keyed(state: &State<'_, '_>, value: &Value, rest: &[Value]) -> Result<Vec<(Value, Value)>, Error> {
    let [case, attribute] = bind(rest, ["case_sensitive", "attribute"])?;
    let with_key = |item| Ok((folded(part(&item, attribute.value())?, &case), item));
    items(state, value)?.into_iter().map(with_key).collect()
}

fn sort(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [reverse, case, attribute] = bind(arguments, ["reverse", "case_sensitive", "attribute"])?;
    let several = attribute
        .value()
        .and_then(Value::as_str)
        .filter(|names| names.contains(','));
    let mut keyed = Vec::new();
    for item in items(state, value)? {
        let key = |attribute: Option<&Value>| part(&item, attribute).map(|key| folded(key, &case));
        let key = match several {
            Some(names) => names
                .split(',')
                .map(|name| key(Some(&name.trim().into())))
                .collect(),
            None => key(attribute.value()),
        };
        keyed.push((key?, item));
    }
    let sorted = sorted(state, keyed, reverse.flag(false))?;
    Ok(list(sorted.into_iter().map(|(_, item)| item).collect()))
}

fn dictsort(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [case, by, reverse] = bind(arguments, ["case_sensitive", "by", "reverse"])?;
    let position = match by.text()? {
        _ if value.kind() != ValueKind::Map => return Err(wrong_kind("`dictsort` needs a mapping", value)),
        None | Some("key") => 0,
        Some("value") => 1,
        Some(_) => return Err(invalid("`by` must be 'key' or 'value'")),
    };
    let pairs = mutable::pairs(value)?.into_iter().map(<[Value; 2]>::from);
    let keyed = pairs.map(|pair| (folded(pair[position].clone(), &case), Tuple::from(pair).into()));
    let sorted = sorted(state, keyed.collect(), reverse.flag(false))?;
    Ok(list(sorted.into_iter().map(|(_, pair)| pair).collect()))
}

fn groupby(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [attribute, default, case] = bind(arguments, ["attribute", "default", "case_sensitive"])?;
    let attribute = attribute.required()?;
    let grouper = |item: &Value| match (part(item, Some(attribute)), default.value()) {
        (Ok(found), _) if !found.is_undefined() => Ok(found),
        (found, default) => default.cloned().map_or(found, Ok),
    };
    let with_key = |item| Ok((folded(grouper(&item)?, &case), item));
    let keyed = items(state, value)?.into_iter().map(with_key);
    let sorted = sorted(state, keyed.collect::<Result<_, Error>>()?, false)?;
    let groups = sorted.chunk_by(|left, right| left.0 == right.0).map(|group| {
        let members = list(group.iter().map(|(_, item)| item.clone()).collect());
        Ok(Value::from_object(Group([grouper(&group[0].1)?, members])))
    });
    groups.collect::<Result<_, _>>().map(list)
}

/// Whether Python has `value` as a tuple, as it has the items of `groupby`.
pub(in crate::rules::template) fn is_tuple(value: &Value) -> bool {
    value.is_tuple() || value.downcast_object_ref::<Group>().is_some()
}

fn extreme(state: &mut State<'_, '_>, value: &Value, rest: &[Value], is_max: bool) -> Result<Value, Error> {
    let mut keyed = keyed(state, value, rest)?.into_iter();
    let Some(mut best) = keyed.next() else {
        return Ok(Value::UNDEFINED);
    };
    for next in keyed {
        let order = operators::order(state, &next.0, &best.0)?;
        if order.is_some_and(|order| if is_max { order.is_gt() } else { order.is_lt() }) {
            best = next;
        }
    }
    Ok(best.1)
}

fn unique(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let mut seen = BTreeSet::new();
    let keyed = keyed(state, value, arguments)?.into_iter();
    Ok(list(
        keyed
            .filter_map(|(key, item)| seen.insert(key).then_some(item))
            .collect(),
    ))
}

fn join(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [separator, attribute] = bind(arguments, ["d", "attribute"])?;
    let mut parts = Vec::new();
    for item in items(state, value)? {
        // An optional attribute is empty, as in Jinja2.
        let part = part(&item, attribute.value())?;
        parts.push(if part.is_undefined() { "".into() } else { part });
    }
    text::join(state, &parts, &separator.given.unwrap_or_else(|| "".into()))
}

impl Object for Group {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Seq
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let index = match key.as_str() {
            Some(name) => ["grouper", "list"].iter().position(|own| *own == name),
            None => key.as_usize(),
        };
        self.0.get(index?).cloned()
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Seq(2)
    }
}
