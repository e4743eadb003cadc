//! Jinja2's filters for text. Pure.

use minijinja::value::ValueKind;
use minijinja::{Error, State, Value, filters};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::rules::template::arguments::{Filter, bind};
use crate::rules::template::error::{invalid, shorten, undefined, wrong_kind};
use crate::rules::template::text::{self, charge, escapes, is_word, like, string, text};
use crate::rules::template::{formats, methods, mutable};

/// All but the unreserved characters of RFC 3986 §2.3.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');
/// Python's `pprint` writes a value of up to this many characters in one line.
const PPRINT_WIDTH: usize = 80;

pub(super) const FILTERS: &[(&str, Filter)] = &[
    ("capitalize", |state, value, rest| {
        method(state, value, "capitalize", rest)
    }),
    ("center", |state, value, rest| {
        let [width] = bind(rest, ["width"])?;
        method(state, value, "center", &[width.number(80)?.into()])
    }),
    ("e", escape),
    ("escape", escape),
    ("forceescape", |state, value, rest| {
        escape(state, &text(state, value)?.into(), rest)
    }),
    ("format", |state, value, rest| {
        formats::percent(state, &string(state, value)?, rest)
    }),
    ("indent", indent),
    ("lower", |state, value, rest| method(state, value, "lower", rest)),
    ("pprint", pprint),
    ("replace", replace),
    ("safe", |state, value, rest| {
        let [] = bind(rest, [])?;
        Ok(Value::from_safe_string(text(state, value)?.into()))
    }),
    ("string", |state, value, rest| {
        bind(rest, []).and_then(|[]| string(state, value))
    }),
    ("title", |state, value, rest| {
        let [] = bind(rest, [])?;
        Ok(filters::title(text(state, value)?).into())
    }),
    ("trim", |state, value, rest| {
        let [characters] = bind(rest, ["chars"])?;
        method(state, value, "strip", characters.given.as_slice())
    }),
    ("truncate", truncate),
    ("upper", |state, value, rest| method(state, value, "upper", rest)),
    ("urlencode", urlencode),
    ("wordcount", |state, value, rest| {
        let ([], text) = (bind(rest, [])?, text(state, value)?);
        let words = text.split(|next| !is_word(next)).filter(|word| !word.is_empty());
        Ok(words.count().into())
    }),
    ("xmlattr", xmlattr),
];

/// The filter, and the method of strings.
pub(in crate::rules::template) fn replace(
    state: &mut State<'_, '_>,
    value: &Value,
    arguments: &[Value],
) -> Result<Value, Error> {
    let [old, new, count] = bind(arguments, ["old", "new", "count"])?;
    let (mut value, old, mut new) = (value.clone(), old.required()?, new.required()?.clone());
    let is_safe = escapes(state) && [&value, old, &new].into_iter().any(Value::is_safe);
    if is_safe {
        (value, new) = (escape(state, &value, &[])?, escape(state, &new, &[])?);
    }
    let (all, old, new) = (text(state, &value)?, text(state, old)?, text(state, &new)?);
    let count = all.matches(&*old).take(count.limit()?).count();
    charge(state, count.saturating_mul(new.len().saturating_sub(old.len())))?;
    let replaced = all.replacen(&*old, &new, count);
    Ok(if is_safe {
        Value::from_safe_string(replaced)
    } else {
        replaced.into()
    })
}

fn method(state: &mut State<'_, '_>, value: &Value, name: &str, arguments: &[Value]) -> Result<Value, Error> {
    methods::call(state, &string(state, value)?, name, arguments)
}

fn escape(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [] = bind(arguments, [])?;
    if value.is_safe() {
        return Ok(value.clone());
    }
    // An optional value may be printed with `|e`.
    let text = if value.is_undefined() {
        "".into()
    } else {
        text(state, value)?
    };
    Ok(Value::from_safe_string(text::escape(&text)))
}

fn indent(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [width, first, blank] = bind(arguments, ["width", "first", "blank"])?;
    if value.is_undefined() {
        return Err(undefined(value));
    }
    let all = format!("{}\n", text(state, value)?);
    let lines = text::lines(&all, false);
    let (unit, count) = match width.value().and_then(Value::as_str) {
        Some(unit) => (unit, 1),
        None => (" ", width.count(4)?),
    };
    charge(
        state,
        lines.len().saturating_mul(count).saturating_mul(unit.len()),
    )?;
    let indentation = unit.repeat(count);
    let lines = lines.iter().enumerate().map(|(index, line)| {
        let is_indented = match index {
            0 => first.flag(false),
            _ => blank.flag(false) || !line.is_empty(),
        };
        [if is_indented { indentation.as_str() } else { "" }, line].concat()
    });
    Ok(like(value, Vec::from_iter(lines).join("\n")))
}

/// Python breaks a longer value into lines in its own way. The engine's way is kept for those.
fn pprint(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [] = bind(arguments, [])?;
    let line = text::repr(state, &super::json::with_sorted_keys(state, value, 0)?)?;
    let fits = line.chars().count() <= PPRINT_WIDTH;
    Ok(if fits { line } else { filters::pprint(value) }.into())
}

fn truncate(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [length, kills_words, end, leeway] = bind(arguments, ["length", "killwords", "end", "leeway"])?;
    let (length, end) = (length.count(255)?, end.text()?.unwrap_or("..."));
    let kept = length.checked_sub(end.chars().count());
    let kept = kept.ok_or_else(|| invalid("`length` is less than the length of `end`"))?;
    if leeway.number(0)? < 0 {
        return Err(invalid("`leeway` cannot be negative"));
    }
    let all = match value.kind() {
        // An optional value stays undefined where that may be printed.
        ValueKind::Undefined if text::check_defined(state, value).is_ok() => return Ok(value.clone()),
        ValueKind::None | ValueKind::Undefined => return Ok("".into()),
        _ => value.as_str(),
    };
    let all = all.ok_or_else(|| wrong_kind("`truncate` needs a string", value))?;
    if all.chars().count() <= length.saturating_add(leeway.count(5)?) {
        return Ok(value.clone());
    }
    let mut start = String::from_iter(all.chars().take(kept));
    if let Some(space) = start.rfind(' ').filter(|_| !kills_words.flag(false)) {
        start.truncate(space);
    }
    let end = if value.is_safe() {
        text::escape(end)
    } else {
        end.to_owned()
    };
    charge(state, end.len())?;
    Ok(like(value, start + &end))
}

/// Encodes text for a URL's path, and a mapping or a list of pairs as a query.
fn urlencode(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [] = bind(arguments, [])?;
    if value.as_object().is_none() {
        return Ok(utf8_percent_encode(&text(state, value)?, IN_PATH)
            .to_string()
            .into());
    }
    let encode = |part: &Value| {
        let part = if part.is_undefined() {
            "".into()
        } else {
            text(state, part)?
        };
        Ok::<_, Error>(
            utf8_percent_encode(&part, IN_QUERY)
                .to_string()
                .replace("%20", "+"),
        )
    };
    let mut parameters = Vec::new();
    for (name, value) in mutable::pairs(value)? {
        parameters.push(format!("{}={}", encode(&name)?, encode(&value)?));
    }
    Ok(parameters.join("&").into())
}

fn xmlattr(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [starts_with_space] = bind(arguments, ["autospace"])?;
    if value.kind() != ValueKind::Map {
        return Err(wrong_kind("`xmlattr` needs a mapping", value));
    }
    let mut attributes = String::new();
    for (name, value) in mutable::pairs(value)? {
        if value.is_none() || value.is_undefined() {
            continue;
        }
        let is_separator = |next: char| next.is_whitespace() || matches!(next, '/' | '>' | '=');
        if name.as_str().is_none_or(|name| name.contains(is_separator)) {
            return Err(invalid(format!(
                "`{}` cannot be an attribute's name",
                shorten(&name.to_string())
            )));
        }
        if starts_with_space.flag(true) || !attributes.is_empty() {
            attributes.push(' ');
        }
        let (name, value) = (escape(state, &name, &[])?, escape(state, &value, &[])?);
        attributes.push_str(&format!("{name}=\"{value}\""));
    }
    Ok(if escapes(state) {
        Value::from_safe_string(attributes)
    } else {
        attributes.into()
    })
}
