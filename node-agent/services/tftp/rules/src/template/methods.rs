//! Python's methods of strings, lists and dictionaries that leave them unchanged. Pure.

use minijinja::value::{Tuple, ValueKind, from_args};
use minijinja::{Error, State, Value};
use minijinja_contrib::pycompat::unknown_method_callback;

use super::error::invalid;
use super::mutable;

/// Bytes of created data that count as one step, as in the engine.
const BYTES_PER_STEP: u64 = 64;

/// Calls `value.method(arguments)`. This adds to the methods that the engine's `pycompat` has.
pub(super) fn call(
    state: &mut State<'_, '_>,
    value: &Value,
    method: &str,
    arguments: &[Value],
) -> Result<Value, Error> {
    match (value.as_str(), value.kind(), method) {
        (Some(text), _, "zfill" | "ljust" | "rjust" | "center") => pad(state, text, method, arguments),
        (Some(text), _, "partition" | "rpartition") => {
            let (separator,): (&str,) = from_args(arguments)?;
            let (found, otherwise) = if method == "partition" {
                (text.split_once(separator), [text, "", ""])
            } else {
                (text.rsplit_once(separator), ["", "", text])
            };
            let parts = found.map_or(otherwise, |(before, after)| [before, separator, after]);
            Ok(Tuple::from(parts.map(Value::from)).into())
        }
        (Some(text), _, "removeprefix") => {
            let (prefix,): (&str,) = from_args(arguments)?;
            Ok(text.strip_prefix(prefix).unwrap_or(text).into())
        }
        (Some(text), _, "removesuffix") => {
            let (suffix,): (&str,) = from_args(arguments)?;
            Ok(text.strip_suffix(suffix).unwrap_or(text).into())
        }
        (Some(text), _, "rsplit") => rsplit(state, text, arguments),
        (Some(_), _, "index" | "rindex") => {
            let find = if method == "index" { "find" } else { "rfind" };
            let found = unknown_method_callback(state, value, find, arguments)?;
            let is_found = found.as_usize().is_some();
            is_found
                .then_some(found)
                .ok_or_else(|| invalid("the text does not contain it"))
        }
        (_, ValueKind::Seq, "index") => {
            let (wanted,): (&Value,) = from_args(arguments)?;
            let position = value.try_iter()?.position(|item| item == *wanted);
            position
                .map(Value::from)
                .ok_or_else(|| invalid("the list does not contain it"))
        }
        (_, ValueKind::Seq | ValueKind::Map, "copy") => mutable::copy(state, value),
        _ => unknown_method_callback(state, value, method, arguments),
    }
}

fn pad(state: &State<'_, '_>, text: &str, method: &str, arguments: &[Value]) -> Result<Value, Error> {
    let (width, fill): (i64, Option<char>) = from_args(arguments)?;
    let width = usize::try_from(width).unwrap_or(0);
    let missing = width.saturating_sub(text.chars().count());
    state.consume_fuel(missing as u64 / BYTES_PER_STEP)?;
    let fill = |count| fill.unwrap_or(' ').to_string().repeat(count);
    Ok(Value::from(match method {
        "ljust" => format!("{text}{}", fill(missing)),
        "rjust" => format!("{}{text}", fill(missing)),
        "center" => {
            // Python puts an odd character on the left only if the width is odd.
            let left = missing / 2 + (missing & width & 1);
            format!("{}{text}{}", fill(left), fill(missing - left))
        }
        _ => {
            let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
            format!("{sign}{}{digits}", "0".repeat(missing))
        }
    }))
}

/// Splits from the right, by splitting the reversed text from the left.
fn rsplit(state: &mut State<'_, '_>, text: &str, arguments: &[Value]) -> Result<Value, Error> {
    let reversed = |value: &Value| match value.as_str() {
        Some(text) => Value::from(String::from_iter(text.chars().rev())),
        None => value.clone(),
    };
    let arguments = Vec::from_iter(arguments.iter().map(reversed));
    let parts = unknown_method_callback(state, &reversed(&text.into()), "split", &arguments)?;
    let mut parts = Vec::from_iter(parts.try_iter()?.map(|part| reversed(&part)));
    parts.reverse();
    Ok(parts.into())
}
