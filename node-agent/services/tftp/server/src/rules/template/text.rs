//! Turns values into text as Python's `str` and `repr` do, and escapes text as Jinja2 does. Pure.

use std::borrow::Cow;

use minijinja::value::{StringInput, ValueKind};
use minijinja::{AutoEscape, Error, State, Value};

use super::error::{invalid, undefined};
use super::{filters, mutable, table};

/// Bytes of created data that count as one step, as in the engine.
const BYTES_PER_STEP: u64 = 64;
/// Maximum depth of a value that is written. JSON tables have at most 128 levels.
const NESTING_MAX: usize = 200;

/// Takes the steps for creating `bytes`. Call it first where a small input can give a large text.
pub(super) fn charge(state: &State<'_, '_>, bytes: usize) -> Result<(), Error> {
    state.consume_fuel(bytes as u64 / BYTES_PER_STEP)
}

/// Takes a step for a value that is `depth` levels inside another, and stops at one that contains itself.
pub(super) fn descend(state: &State<'_, '_>, depth: usize) -> Result<(), Error> {
    if depth > NESTING_MAX {
        return Err(invalid(
            "it has a value that contains itself or is nested too deeply",
        ));
    }
    state.consume_fuel(1)
}

/// Fails for an undefined value, unless the template allows printing those.
pub(super) fn check_defined(state: &State<'_, '_>, value: &Value) -> Result<(), Error> {
    if value.is_undefined() {
        StringInput::new(state, value)?;
    }
    Ok(())
}

/// Python's `str(value)`.
pub(super) fn text<'a>(state: &State<'_, '_>, value: &'a Value) -> Result<Cow<'a, str>, Error> {
    check_defined(state, value)?;
    match value.as_str() {
        Some(text) => Ok(text.into()),
        None if value.is_undefined() => Ok("".into()),
        None => repr(state, value).map(Cow::from),
    }
}

/// Python's `repr(value)`.
pub(super) fn repr(state: &State<'_, '_>, value: &Value) -> Result<String, Error> {
    let mut text = String::new();
    write(state, value, 0, &mut text)?;
    Ok(text)
}

/// `value` as a string, which stays safe if it is.
pub(super) fn string(state: &State<'_, '_>, value: &Value) -> Result<Value, Error> {
    match value.as_str() {
        Some(_) => Ok(value.clone()),
        None => text(state, value).map(Value::from),
    }
}

/// `text`, which is safe if the value that it was made from is.
pub(super) fn like(original: &Value, text: String) -> Value {
    if original.is_safe() {
        Value::from_safe_string(text)
    } else {
        text.into()
    }
}

/// Whether printed values are escaped at this point of the template.
pub(super) fn escapes(state: &State<'_, '_>) -> bool {
    *state.auto_escape() != AutoEscape::None
}

/// Joins values. Where values are escaped, a safe one makes the result safe, and the others are escaped.
pub(super) fn join(state: &mut State<'_, '_>, items: &[Value], separator: &Value) -> Result<Value, Error> {
    let is_safe = escapes(state) && items.iter().chain([separator]).any(Value::is_safe);
    let mut joined = String::new();
    for (index, item) in items.iter().enumerate() {
        for part in [separator, item].into_iter().skip(usize::from(index == 0)) {
            let part = match is_safe {
                true => state.format(part.clone())?.into(),
                false => text(state, part)?,
            };
            // The engine takes the steps for the result afterwards. This only keeps it from growing beyond them.
            let left = state.fuel_levels().map_or(u64::MAX, |(_, left)| left);
            if (joined.len() + part.len()) as u64 / BYTES_PER_STEP > left {
                state.consume_fuel(left + 1)?;
            }
            joined.push_str(&part);
        }
    }
    Ok(if is_safe {
        Value::from_safe_string(joined)
    } else {
        joined.into()
    })
}

/// Escapes text for XML and HTML. The engine's own function also escapes `/`, which makes URLs hard to read.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&#34;"),
            '\'' => escaped.push_str("&#39;"),
            other => escaped.push(other),
        }
    }
    escaped
}

/// Python's `text.splitlines(keeps_ends)`.
pub(super) fn lines(mut text: &str, keeps_ends: bool) -> Vec<&str> {
    let is_break = |next| matches!(next, '\n'..='\r' | '\x1c'..='\x1e' | '\u{85}' | '\u{2028}' | '\u{2029}');
    let mut lines = Vec::new();
    while let Some((start, sign)) = text.match_indices(is_break).next() {
        let end = start
            + if text[start..].starts_with("\r\n") {
                2
            } else {
                sign.len()
            };
        lines.push(&text[..if keeps_ends { end } else { start }]);
        text = &text[end..];
    }
    lines.extend(Some(text).filter(|rest| !rest.is_empty()));
    lines
}

/// Whether `character` matches `\w` in Python.
pub(super) fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The number, if `value` is a float.
pub(super) fn as_float(value: &Value) -> Option<f64> {
    let is_float = value.is_number() && !value.is_integer();
    is_float.then(|| f64::try_from(value.clone()).ok()).flatten()
}

/// Python's `repr(number)`, which has an exponent for very large and very small numbers.
pub(super) fn float(number: f64) -> String {
    let shortest = format!("{number:?}").to_lowercase();
    match shortest.split_once('e') {
        Some((digits, exponent)) => match exponent.strip_prefix('-') {
            Some(exponent) => format!("{digits}e-{exponent:0>2}"),
            None => format!("{digits}e+{exponent:0>2}"),
        },
        None => shortest,
    }
}

fn write(state: &State<'_, '_>, value: &Value, depth: usize, out: &mut String) -> Result<(), Error> {
    descend(state, depth)?;
    match value.kind() {
        ValueKind::Undefined => return Err(undefined(value)),
        ValueKind::String => {
            let text = value.as_str().unwrap_or_default();
            charge(state, text.len())?;
            out.push_str(&if value.is_safe() {
                format!("Markup({})", quoted(text))
            } else {
                quoted(text)
            });
        }
        ValueKind::Seq | ValueKind::Iterable => {
            let is_tuple = filters::is_tuple(value);
            out.push(if is_tuple { '(' } else { '[' });
            for (index, item) in value.try_iter()?.checked().enumerate() {
                out.push_str(if index == 0 { "" } else { ", " });
                write(state, &item?, depth + 1, out)?;
            }
            out.push_str(match value.len() {
                _ if !is_tuple => "]",
                Some(1) => ",)",
                _ => ")",
            });
        }
        // Macros, loops and imported templates are mappings too, but have their own text.
        ValueKind::Map if mutable::is_dictionary(value) || table::is_mapping(value) => {
            out.push('{');
            for (index, (key, item)) in mutable::pairs(value)?.iter().enumerate() {
                out.push_str(if index == 0 { "" } else { ", " });
                write(state, key, depth + 1, out)?;
                out.push_str(": ");
                write(state, item, depth + 1, out)?;
            }
            out.push('}');
        }
        _ => out.push_str(&as_float(value).map_or_else(|| value.to_string(), float)),
    }
    Ok(())
}

fn quoted(text: &str) -> String {
    let quote = if text.contains('\'') && !text.contains('"') {
        '"'
    } else {
        '\''
    };
    let mut quoted = String::from(quote);
    for character in text.chars() {
        let is_invisible = character.is_control()
            || character.is_whitespace() && character != ' '
            || matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{feff}');
        match (character, u32::from(character)) {
            ('\\' | '\n' | '\r' | '\t', _) => quoted.extend(character.escape_default()),
            _ if character == quote => quoted.extend(['\\', quote]),
            (_, code @ ..0x100) if is_invisible => quoted.push_str(&format!("\\x{code:02x}")),
            (_, code) if is_invisible => quoted.push_str(&format!("\\u{code:04x}")),
            _ => quoted.push(character),
        }
    }
    quoted.push(quote);
    quoted
}
