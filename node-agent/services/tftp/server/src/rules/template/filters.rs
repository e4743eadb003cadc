//! Filters, tests and functions that the engine lacks, or in which it differs from Jinja2. Pure.

mod ansible;
mod json;
mod lists;
mod numbers;
mod strings;
#[cfg(test)]
mod tests;
mod wrap;
mod yaml;

use minijinja::value::{Rest, ValueKind, ValueOrKwargs};
use minijinja::{Environment, Error, State, Value};

use super::arguments::{Filter, bind, function};
use super::error::{decline, not_a_mac};
use super::mutable;
use super::table::parse_mac;
use super::text::text;

pub(super) use ansible::SKIPS_HASHING;
pub(super) use lists::{is_tuple, sorted};
pub(super) use strings::replace;

const FILTERS: [(&str, Filter); 5] = [
    ("default", default),
    ("d", default),
    ("mac", mac),
    ("wordwrap", wrap::wordwrap),
    ("to_nice_yaml", yaml::to_nice_yaml),
];

pub(super) fn add_to(environment: &mut Environment<'_>) {
    minijinja_contrib::add_to_environment(environment);
    let families = [
        &FILTERS[..],
        ansible::FILTERS,
        json::FILTERS,
        lists::FILTERS,
        numbers::FILTERS,
        strings::FILTERS,
    ];
    for (name, filter) in families.into_iter().flatten() {
        environment.add_filter(*name, function(*filter));
    }
    environment.add_test("sequence", |value: &Value| {
        use ValueKind::{Map, Seq, String, Undefined};
        matches!(value.kind(), Map | Seq | String | Undefined)
    });
    environment.add_test("iterable", |value: &Value| {
        !value.is_none() && value.try_iter().is_ok()
    });
    environment.add_function("dict", |state: &State<'_, '_>, sources: Rest<ValueOrKwargs>| {
        mutable::merged(state, &sources.into_values())
    });
    environment.add_function("not_found", || -> Result<Value, Error> {
        Err(decline("it calls not_found()".to_owned()))
    });
}

fn default(_: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [other, boolean] = bind(arguments, ["default_value", "boolean"])?;
    if value.is_undefined() || boolean.flag(false) && !value.is_true() {
        return Ok(other.given.unwrap_or_else(|| "".into()));
    }
    Ok(value.clone())
}

/// Writes a MAC address in lower case. A dot separates groups of four digits, and any other text groups of two.
fn mac(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [separator] = bind(arguments, ["separator"])?;
    let (text, separator) = (text(state, value)?, separator.text()?.unwrap_or(":"));
    let mac = parse_mac(&text).ok_or_else(|| not_a_mac(&text))?;
    let groups = mac.0.chunks(if separator == "." { 2 } else { 1 });
    Ok(Vec::from_iter(groups.map(hex::encode)).join(separator).into())
}
