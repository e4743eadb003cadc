//! Python's `text % values` and `text.format(values)`. The engine writes the fields, after this module has corrected
//! their widths, which the engine counts in bytes, and their values. Pure.

use minijinja::formatting::{FormatStyle, format};
use minijinja::{Error, State, Value};

use super::error::{invalid, shorten, undefined};
use super::text::{self, as_float, charge};

/// Python's `text % values`.
pub(super) fn percent(state: &mut State<'_, '_>, text: &Value, values: &[Value]) -> Result<Value, Error> {
    let (mut rest, mut corrected) = (text.as_str().unwrap_or_default(), String::new());
    let (mut arguments, mut unused) = (Vec::new(), values.iter());
    while let Some((before, field)) = rest.split_once('%') {
        let named = field.strip_prefix('(').and_then(|field| field.split_once(')'));
        let options = named.map_or(field, |(_, options)| options);
        // The engine reports a field without an end.
        let Some(end) = options.find(|next: char| next.is_ascii_alphabetic() || next == '%') else {
            break;
        };
        let kind = &options[end..=end];
        let mut value = match named {
            _ if kind == "%" => None,
            Some((name, _)) => {
                let found = values
                    .first()
                    .and_then(Value::as_object)
                    .and_then(|all| all.get_value(&name.into()));
                Some(found.ok_or_else(|| invalid(format!("the format has no value `{}`", shorten(name))))?)
            }
            None => Some(
                unused
                    .next()
                    .ok_or_else(|| invalid("the format has more fields than there are values"))?
                    .clone(),
            ),
        };
        let mut written = options[..end].to_owned();
        match (kind, &mut value) {
            ("s", Some(value)) => {
                *value = text::string(state, value)?;
                written = widened(&written, value.as_str().unwrap_or_default()).0;
            }
            ("d" | "i", Some(value)) if as_float(value).is_some() => {
                *value = state.apply_filter("int", std::slice::from_ref(value))?;
            }
            (_, Some(value)) if value.is_undefined() => return Err(undefined(value)),
            _ => {}
        }
        arguments.extend(value);
        corrected.extend([before, "%", &written, kind]);
        rest = &options[end + 1..];
    }
    let is_mapping = matches!(values, [value] if value.as_object().is_some());
    if unused.len() > 0 && !is_mapping {
        return Err(invalid("the format has fewer fields than there are values"));
    }
    arguments.insert(0, text::like(text, corrected + rest));
    Value::from_function(minijinja::filters::format).call(state, &arguments)
}

/// Python's `text.format(values)`.
pub(super) fn braces(state: &State<'_, '_>, text: &str, values: &[Value]) -> Result<Value, Error> {
    let (mut rest, mut corrected, mut used) = (text, String::new(), 0);
    while let Some((before, field)) = rest.split_once('{') {
        if let Some(after) = field.strip_prefix('{') {
            corrected.extend([before, "{{"]);
            rest = after;
            continue;
        }
        let Some((field, after)) = field.split_once('}') else {
            break;
        };
        let (name, options) = field.split_once(':').unwrap_or((field, ""));
        let mut path = name.to_owned();
        if name.is_empty() || name.starts_with(['.', '[']) {
            path.insert_str(0, &used.to_string());
            used += 1;
        }
        let plain = format(FormatStyle::StrFormat, &format!("{{{path}}}"), values)?;
        // Any character before an alignment is the filler, also a digit.
        let alignment = options
            .char_indices()
            .take(2)
            .filter(|(_, sign)| "<>^=".contains(*sign))
            .last();
        let (alignment, options) = options.split_at(alignment.map_or(0, |(at, _)| at + 1));
        let (options, width) = widened(options, &plain);
        charge(state, width.saturating_add(plain.len()))?;
        corrected.extend([before, "{", name, ":", alignment, &options, "}"]);
        rest = after;
    }
    format(FormatStyle::StrFormat, &(corrected + rest), values).map(Value::from)
}

/// A field's flags, width and precision, with the width in bytes that it has for `text`. Also returns that width.
fn widened(options: &str, text: &str) -> (String, usize) {
    let unflagged = options.trim_start_matches(['-', '+', ' ', '#', '0']);
    let rest = unflagged.trim_start_matches(|next: char| next.is_ascii_digit());
    let Ok(width) = unflagged[..unflagged.len() - rest.len()].parse::<usize>() else {
        return (options.to_owned(), 0);
    };
    let precision = rest
        .strip_prefix('.')
        .and_then(|digits| digits.trim_end_matches('s').parse().ok());
    let shown = text.chars().take(precision.unwrap_or(usize::MAX));
    let width = width.saturating_add(shown.map(|character| character.len_utf8() - 1).sum());
    (
        format!("{}{width}{rest}", &options[..options.len() - unflagged.len()]),
        width,
    )
}
