//! Filters and functions that the engine lacks, or in which it differs from Jinja2. Pure.

use std::sync::Arc;

use minijinja::value::{Kwargs, ValueKind};
use minijinja::{Environment, Error, ErrorKind, HtmlEscape, State, Value};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::error::{decline, invalid, shorten};
use super::request::Asked;
use super::table::parse_mac;
use super::{methods, mutable};

/// All but the unreserved characters of RFC 3986 §2.3.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

pub(super) fn add_to(environment: &mut Environment<'_>, asked: Arc<Asked>) {
    minijinja_contrib::add_to_environment(environment);
    environment.add_filter("e", escape);
    environment.add_filter("escape", escape);
    environment.add_filter("tojson", tojson);
    environment.add_filter("urlencode", urlencode);
    environment.add_filter("center", center);
    environment.add_filter("mac", move |text: String, separator: Option<String>| {
        mac(&asked, &text, separator.as_deref().unwrap_or(":"))
    });
    environment.add_function("not_found", || -> Result<Value, Error> {
        Err(decline("it calls not_found()".to_owned()))
    });
    // Only `dialect` writes these two.
    environment.add_filter("_percent", percent);
    environment.add_filter("_mutable", mutable::copy);
}

/// Writes the same entities in every file. The engine's filter would switch to those of automatic escaping in XML.
fn escape(value: &Value) -> Value {
    if value.is_safe() {
        return value.clone();
    }
    Value::from_safe_string(HtmlEscape(&value.to_string()).to_string())
}

/// Like Jinja2's filter, this sorts keys and writes only ASCII.
fn tojson(
    state: &State<'_, '_>,
    value: &Value,
    indent: Option<Value>,
    options: Kwargs,
) -> Result<Value, Error> {
    let json = minijinja::filters::tojson(&sorted(state, value)?, indent, options)?;
    let mut ascii = String::new();
    for character in json.as_str().unwrap_or_default().chars() {
        if character < '\x7f' {
            ascii.push(character);
            continue;
        }
        for unit in character.encode_utf16(&mut [0; 2]) {
            ascii.push_str(&format!("\\u{unit:04x}"));
        }
    }
    Ok(Value::from_safe_string(ascii))
}

fn sorted(state: &State<'_, '_>, value: &Value) -> Result<Value, Error> {
    state.consume_fuel(1)?;
    match value.kind() {
        ValueKind::Undefined => Err(undefined(value)),
        ValueKind::Seq | ValueKind::Iterable => value.try_iter()?.map(|item| sorted(state, &item)).collect(),
        ValueKind::Map => {
            let mut pairs = mutable::pairs(value)?;
            pairs.sort_by(|left, right| left.0.cmp(&right.0));
            for (_, item) in &mut pairs {
                *item = sorted(state, item)?;
            }
            Ok(Value::from_pairs(pairs))
        }
        _ => Ok(value.clone()),
    }
}

/// Encodes text for a URL's path, and a mapping or a list of pairs as a query.
fn urlencode(value: &Value) -> Result<String, Error> {
    match value.kind() {
        ValueKind::Undefined => Err(undefined(value)),
        ValueKind::Map | ValueKind::Seq | ValueKind::Iterable => {
            let encode = |part: Value| {
                let encoded = utf8_percent_encode(&part.to_string(), IN_QUERY).to_string();
                encoded.replace("%20", "+")
            };
            let pairs = mutable::pairs(value)?.into_iter();
            let pairs = pairs.map(|(name, value)| format!("{}={}", encode(name), encode(value)));
            Ok(Vec::from_iter(pairs).join("&"))
        }
        _ => Ok(utf8_percent_encode(&value.to_string(), IN_PATH).to_string()),
    }
}

/// The engine's error for an undefined value. Only the engine can say in it which expression was undefined.
fn undefined(value: &Value) -> Error {
    let error = value.get_attr("").err();
    error.unwrap_or_else(|| ErrorKind::UndefinedError.into())
}

fn center(state: &mut State<'_, '_>, text: String, width: Option<i64>) -> Result<Value, Error> {
    methods::call(state, &text.into(), "center", &[width.unwrap_or(80).into()])
}

/// Writes a MAC address in lower case. A dot separates groups of four digits, and any other text groups of two.
fn mac(asked: &Asked, text: &str, separator: &str) -> Result<String, Error> {
    let Some(mac) = parse_mac(text) else {
        let reason = format!("`{}` is not a MAC address", shorten(text));
        return Err(if asked.has(text) {
            decline(reason)
        } else {
            invalid(reason)
        });
    };
    let groups = mac.0.chunks(if separator == "." { 2 } else { 1 });
    Ok(Vec::from_iter(groups.map(hex::encode)).join(separator))
}

/// Python's `text % values`.
fn percent(state: &mut State<'_, '_>, text: Value, values: Value) -> Result<Value, Error> {
    let mut arguments = vec![text];
    if values.is_tuple() {
        arguments.extend(values.try_iter()?);
    } else {
        arguments.push(values);
    }
    if let Some(missing) = arguments.iter().find(|argument| argument.is_undefined()) {
        return Err(undefined(missing));
    }
    state.apply_filter("format", &arguments)
}
