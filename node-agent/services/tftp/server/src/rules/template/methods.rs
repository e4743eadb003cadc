//! Python's methods of strings, lists and dictionaries that leave them unchanged. Pure.

use minijinja::value::{Tuple, ValueKind, from_args};
use minijinja::{Error, State, Value};
use minijinja_contrib::pycompat::unknown_method_callback;

use super::arguments::bind;
use super::error::{invalid, wrong_kind};
use super::text::{self, charge, like};
use super::{filters, formats, mutable};

/// Calls `value.method(arguments)`. This adds to the methods that the engine's `pycompat` has, and corrects some.
pub(super) fn call(
    state: &mut State<'_, '_>,
    value: &Value,
    method: &str,
    arguments: &[Value],
) -> Result<Value, Error> {
    match (value.as_str(), value.kind(), method) {
        (Some(text), ..) => of_string(state, (value, text), method, arguments),
        (_, ValueKind::Seq, "index") => {
            let (wanted,): (&Value,) = from_args(arguments)?;
            let position = mutable::items(state, value)?
                .iter()
                .position(|item| item == wanted);
            position
                .map(Value::from)
                .ok_or_else(|| invalid("the list does not contain it"))
        }
        (_, ValueKind::Map, "get") => {
            let [key, default] = bind(arguments, ["key", "default"])?;
            let key = key.required()?;
            let found = value.as_object().and_then(|mapping| mapping.get_value(key));
            Ok(found.or(default.given).unwrap_or(().into()))
        }
        (_, ValueKind::Seq | ValueKind::Map, "copy") => mutable::own(state, value.clone()),
        (
            _,
            ValueKind::Seq,
            "append" | "extend" | "insert" | "pop" | "remove" | "reverse" | "sort" | "clear",
        )
        | (_, ValueKind::Map, "pop" | "setdefault" | "update" | "clear") => Err(invalid(format!(
            "`{method}` cannot change a table or a tuple: change its `.copy()`"
        ))),
        _ => unknown_method_callback(state, value, method, arguments),
    }
}

fn of_string(
    state: &mut State<'_, '_>,
    (value, text): (&Value, &str),
    method: &str,
    arguments: &[Value],
) -> Result<Value, Error> {
    match method {
        "zfill" | "ljust" | "rjust" | "center" => Ok(like(value, pad(state, text, method, arguments)?)),
        "upper" | "lower" | "capitalize" | "strip" | "lstrip" | "rstrip" => {
            let changed = unknown_method_callback(state, value, method, arguments)?;
            Ok(like(value, changed.to_string()))
        }
        "format" => formats::braces(state, text, arguments),
        "title" => bind(arguments, []).map(|[]| like(value, title(text))),
        "partition" | "rpartition" => {
            let (separator,): (&str,) = from_args(arguments)?;
            check_separator(Some(separator))?;
            let (found, otherwise) = if method == "partition" {
                (text.split_once(separator), [text, "", ""])
            } else {
                (text.rsplit_once(separator), ["", "", text])
            };
            let parts = found.map_or(otherwise, |(before, after)| [before, separator, after]);
            Ok(Tuple::from(parts.map(|part| like(value, part.to_owned()))).into())
        }
        "removeprefix" => {
            let (prefix,): (&str,) = from_args(arguments)?;
            Ok(text.strip_prefix(prefix).unwrap_or(text).into())
        }
        "removesuffix" => {
            let (suffix,): (&str,) = from_args(arguments)?;
            Ok(text.strip_suffix(suffix).unwrap_or(text).into())
        }
        "replace" => match arguments.iter().take(2).find(|part| part.as_str().is_none()) {
            Some(other) => Err(wrong_kind("`replace` needs strings", other)),
            None => filters::replace(state, value, arguments),
        },
        "split" | "rsplit" => split(state, value, arguments, method == "rsplit"),
        "splitlines" => {
            let [keeps_ends] = bind(arguments, ["keepends"])?;
            let lines = text::lines(text, keeps_ends.flag(false)).into_iter();
            mutable::own(state, lines.map(|line| like(value, line.to_owned())).collect())
        }
        "join" => {
            let (parts,): (&Value,) = from_args(arguments)?;
            state.apply_filter("join", &[parts.clone(), value.clone()])
        }
        "index" | "rindex" => {
            let find = if method == "index" { "find" } else { "rfind" };
            let found = unknown_method_callback(state, value, find, arguments)?;
            let is_found = found.as_usize().is_some();
            is_found
                .then_some(found)
                .ok_or_else(|| invalid("the text does not contain it"))
        }
        _ => unknown_method_callback(state, value, method, arguments),
    }
}

fn pad(state: &State<'_, '_>, text: &str, method: &str, arguments: &[Value]) -> Result<String, Error> {
    let (width, fill): (i64, Option<char>) = from_args(arguments)?;
    let width = usize::try_from(width).unwrap_or(0);
    let missing = width.saturating_sub(text.chars().count());
    charge(state, missing)?;
    let fill = |count| fill.unwrap_or(' ').to_string().repeat(count);
    Ok(match method {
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
    })
}

/// Unlike the filter `title`, the method starts a word after every character that is not a letter.
fn title(text: &str) -> String {
    let words = text.split_inclusive(|next: char| !next.is_lowercase() && !next.is_uppercase());
    words.map(|word| minijinja::filters::title(word.into())).collect()
}

/// Splits from the right by splitting the reversed text from the left.
fn split(
    state: &State<'_, '_>,
    value: &Value,
    arguments: &[Value],
    is_from_right: bool,
) -> Result<Value, Error> {
    let [separator, count] = bind(arguments, ["sep", "maxsplit"])?;
    check_separator(separator.text()?)?;
    let turned = |text: &str| match is_from_right {
        true => String::from_iter(text.chars().rev()),
        false => text.to_owned(),
    };
    let text = Value::from(turned(value.as_str().unwrap_or_default()));
    let separator = separator.text()?.map(|separator| turned(separator).into());
    let parts = minijinja::filters::split(&text, separator, Some(count.number(-1)?))?;
    let mut parts = mutable::items(state, &parts)?;
    for part in &mut parts {
        *part = like(value, turned(part.as_str().unwrap_or_default()));
    }
    if is_from_right {
        parts.reverse();
    }
    Ok(mutable::list(parts))
}

fn check_separator(separator: Option<&str>) -> Result<(), Error> {
    match separator {
        Some("") => Err(invalid("the separator is empty")),
        _ => Ok(()),
    }
}
