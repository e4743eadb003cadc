//! Python's operators where the engine's differ. [`lower`](super::lower) writes them as these filters. Pure.

use std::cmp::Ordering;

use minijinja::value::{Tuple, ValueKind};
use minijinja::{Environment, Error, State, Value};

use super::arguments::{bind, function, integer};
use super::error::{invalid, undefined, wrong_kind};
use super::filters::is_tuple;
use super::formats;
use super::mutable::{self, items};
use super::text::{self, as_float};

/// The name under which a chain of comparisons keeps its middle operand.
const HELD: &str = "held operand";

type Comparison = fn(&State<'_, '_>, &Value, &Value) -> Result<bool, Error>;

/// Each comparison with its filter, and the names under which it is a test.
const COMPARISONS: [(&str, &[&str], Comparison); 8] = [
    ("_eq", &["eq", "equalto", "=="], equal),
    ("_ne", &["ne", "!="], |state, left, right| {
        Ok(!equal(state, left, right)?)
    }),
    ("_lt", &["lt", "lessthan", "<"], |state, left, right| {
        Ok(order(state, left, right)?.is_some_and(Ordering::is_lt))
    }),
    ("_le", &["le", "<="], |state, left, right| {
        Ok(order(state, left, right)?.is_some_and(Ordering::is_le))
    }),
    ("_gt", &["gt", "greaterthan", ">"], |state, left, right| {
        Ok(order(state, left, right)?.is_some_and(Ordering::is_gt))
    }),
    ("_ge", &["ge", ">="], |state, left, right| {
        Ok(order(state, left, right)?.is_some_and(Ordering::is_ge))
    }),
    ("_in", &["in"], is_in),
    ("_not_in", &[], |state, item, all| Ok(!is_in(state, item, all)?)),
];

pub(super) fn add_to(environment: &mut Environment<'_>) {
    for (filter, tests, compare) in COMPARISONS {
        let call = move |state: &State<'_, '_>, left: &Value, right: &Value| compare(state, left, right);
        environment.add_filter(filter, call);
        tests.iter().for_each(|test| environment.add_test(*test, call));
    }
    environment.add_filter("_hold", |state: &mut State<'_, '_>, value: Value| {
        state.set_temp(HELD, value.clone());
        value
    });
    environment.add_filter("_held", |state: &State<'_, '_>, _: Value| {
        state.get_temp(HELD).unwrap_or_default()
    });
    environment.add_filter("_concat", |state: &mut State<'_, '_>, parts: Value| {
        text::join(state, &Vec::from_iter(parts.try_iter()?), &"".into())
    });
    environment.add_filter("_percent", percent);
    environment.add_filter("_slice", function(slice));
    environment.add_filter("_own", mutable::own);
    environment.add_filter("_own_each", mutable::own_each);
    environment.add_filter("_real", |power: Value| match as_float(&power) {
        Some(number) if !number.is_finite() => Err(invalid("the power is too large, or not a real number")),
        _ => Ok(power),
    });
    environment.add_test("odd", |state: &mut State<'_, '_>, value: Value| {
        has_remainder(state, &value, &2.into(), 1)
    });
    environment.add_test("even", |state: &mut State<'_, '_>, value: Value| {
        has_remainder(state, &value, &2.into(), 0)
    });
    environment.add_test(
        "divisibleby",
        |state: &mut State<'_, '_>, value: Value, by: Value| has_remainder(state, &value, &by, 0),
    );
}

/// Python's order of two values; `None` if one is not a number (NaN). Values of different kinds have no order.
pub(super) fn order(state: &State<'_, '_>, left: &Value, right: &Value) -> Result<Option<Ordering>, Error> {
    use ValueKind::{Bool, Iterable, Number, Seq, String, Undefined};
    match (left.kind(), right.kind()) {
        (Bool | Number, Bool | Number) => {
            let has_nan = [left, right].into_iter().filter_map(as_float).any(f64::is_nan);
            Ok((!has_nan).then(|| left.cmp(right)))
        }
        (String, String) => Ok(Some(left.cmp(right))),
        (Seq | Iterable, Seq | Iterable) if is_tuple(left) == is_tuple(right) => {
            let (left, right) = (items(state, left)?, items(state, right)?);
            match left.iter().zip(&right).find(|(left, right)| left != right) {
                Some((left, right)) => order(state, left, right),
                None => Ok(Some(left.len().cmp(&right.len()))),
            }
        }
        (Undefined, _) => Err(undefined(left)),
        (_, Undefined) => Err(undefined(right)),
        (String, Number) | (Number, String) => Err(invalid(
            "a string and a number have no order: convert the string with `|int`",
        )),
        (left, right) => Err(invalid(format!(
            "values of the types {left} and {right} have no order"
        ))),
    }
}

/// Unlike the engine's operator, this accepts undefined values.
fn equal(state: &State<'_, '_>, left: &Value, right: &Value) -> Result<bool, Error> {
    if left.as_object().is_some() && right.as_object().is_some() {
        mutable::charge(state, left.len().min(right.len()).unwrap_or(0))?;
    }
    Ok(left == right)
}

fn is_in(state: &State<'_, '_>, item: &Value, all: &Value) -> Result<bool, Error> {
    match (all.kind(), all.as_str(), all.as_object()) {
        (ValueKind::Undefined, ..) => Ok(false),
        (_, Some(text), _) => {
            text::charge(state, text.len())?;
            let wrong = || wrong_kind("only a string can be in a string", item);
            Ok(text.contains(item.as_str().ok_or_else(wrong)?))
        }
        (ValueKind::Map, _, Some(mapping)) => {
            mutable::check_key(item)?;
            Ok(mapping.get_value(item).is_some())
        }
        (ValueKind::Seq | ValueKind::Iterable, ..) => {
            let position = all.try_iter()?.position(|other| other == *item);
            mutable::charge(state, position.or(all.len()).unwrap_or(0))?;
            Ok(position.is_some())
        }
        _ => Err(wrong_kind("`in` needs a string, a list or a mapping", all)),
    }
}

fn percent(state: &mut State<'_, '_>, left: Value, right: Value) -> Result<Value, Error> {
    match left.as_str() {
        Some(_) if is_tuple(&right) => formats::percent(state, &left, &Vec::from_iter(right.try_iter()?)),
        Some(_) => formats::percent(state, &left, &[right]),
        None => remainder(&left, &right),
    }
}

fn has_remainder(state: &mut State<'_, '_>, value: &Value, by: &Value, wanted: i64) -> Result<bool, Error> {
    Ok(percent(state, value.clone(), by.clone())? == wanted.into())
}

/// The remainder has the sign of the divisor.
fn remainder(left: &Value, right: &Value) -> Result<Value, Error> {
    let number = |value: &Value| {
        let number = as_float(value).or_else(|| integer(value).map(|number| number as f64));
        number.ok_or_else(|| wrong_kind("`%` needs numbers", value))
    };
    let (dividend, divisor) = (number(left)?, number(right)?);
    if divisor == 0.0 {
        return Err(invalid("division by zero"));
    }
    if let (Some(dividend), Some(divisor)) = (integer(left), integer(right)) {
        let rest = dividend.wrapping_rem_euclid(divisor);
        return Ok(Value::from(if rest != 0 && divisor < 0 {
            rest + divisor
        } else {
            rest
        }));
    }
    Ok(Value::from(match dividend % divisor {
        0.0 => 0.0_f64.copysign(divisor),
        rest if (rest < 0.0) != (divisor < 0.0) => rest + divisor,
        rest => rest,
    }))
}

/// `value[start:stop:step]`. The engine's own slice is a view that changes with its list, and is empty for an
/// undefined value.
fn slice(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [start, stop, step] = bind(arguments, ["start", "stop", "step"])?;
    let step = step.number(1)?;
    let (Some(length), false) = (value.len(), value.kind() == ValueKind::Map) else {
        return match value.kind() {
            ValueKind::Iterable => slice(state, &items(state, value)?.into(), arguments),
            _ => Err(wrong_kind("only a string or a list has slices", value)),
        };
    };
    if step == 0 {
        return Err(invalid("the step of a slice cannot be 0"));
    }
    let length = i64::try_from(length).unwrap_or(i64::MAX);
    let (low, high) = if step > 0 { (0, length) } else { (-1, length - 1) };
    let place = |index: i64| if index < 0 { index + length } else { index }.clamp(low, high);
    let (first, end) = if step > 0 {
        (0, length)
    } else {
        (length, -length - 1)
    };
    let (first, end) = (place(start.number(first)?), place(stop.number(end)?));
    let positions = std::iter::successors(Some(first), |position| position.checked_add(step))
        .take_while(|position| {
            if step > 0 {
                *position < end
            } else {
                *position > end
            }
        })
        .filter_map(|position| usize::try_from(position).ok());
    if let Some(text) = value.as_str() {
        let characters = Vec::from_iter(text.chars());
        return Ok(text::like(
            value,
            positions.map(|position| characters[position]).collect(),
        ));
    }
    // An iterator has no fast access by position.
    let all = if value.kind() == ValueKind::Seq {
        value.clone()
    } else {
        items(state, value)?.into()
    };
    let part = positions.map(|position| all.get_item_by_index(position));
    let part = part.collect::<Result<Vec<_>, _>>()?;
    mutable::charge(state, part.len())?;
    Ok(if value.is_tuple() {
        Tuple::from(part).into()
    } else {
        mutable::list(part)
    })
}
