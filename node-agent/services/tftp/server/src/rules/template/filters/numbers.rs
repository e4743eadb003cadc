//! Jinja2's filters for numbers. Pure.

use minijinja::value::{Kwargs, ValueKind};
use minijinja::{Error, State, Value, filters};

use crate::rules::template::arguments::{Filter, bind, integer};
use crate::rules::template::error::{invalid, undefined, wrong_kind};
use crate::rules::template::text::as_float;

pub(super) const FILTERS: &[(&str, Filter)] = &[
    ("abs", |_, value, rest| {
        bind(rest, []).and_then(|[]| filters::abs(number(value)?))
    }),
    ("filesizeformat", filesizeformat),
    ("float", |_, value, rest| {
        let [default] = bind(rest, ["default"])?;
        check_defined(value)?;
        Ok(float(value)
            .map(Value::from)
            .or(default.given)
            .unwrap_or(0.0.into()))
    }),
    ("int", int),
    ("round", round),
];

/// An undefined value is no number, even in a template that may print it.
fn check_defined(value: &Value) -> Result<(), Error> {
    if value.is_undefined() {
        return Err(undefined(value));
    }
    Ok(())
}

/// A number, with `true` as 1.
fn number(value: &Value) -> Result<Value, Error> {
    match value.kind() {
        ValueKind::Number => Ok(value.clone()),
        ValueKind::Bool => Ok(i64::from(value.is_true()).into()),
        _ => Err(wrong_kind("the filter needs a number", value)),
    }
}

/// Python's `float(value)`.
fn float(value: &Value) -> Option<f64> {
    match value.as_str() {
        Some(text) => without_underscores(text.trim(), 10)?.parse().ok(),
        None => as_float(value).or_else(|| integer(value).map(|number| number as f64)),
    }
}

/// Python allows one underscore between two digits.
fn without_underscores(text: &str, base: u32) -> Option<String> {
    let is_digit = |next: char| next.is_digit(base);
    let mut gaps = text.match_indices('_');
    gaps.all(|(at, _)| text[..at].ends_with(is_digit) && text[at + 1..].starts_with(is_digit))
        .then(|| text.replace('_', ""))
}

/// What is not a number, such as an empty cell, gives the default.
fn int(_: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [default, base] = bind(arguments, ["default", "base"])?;
    check_defined(value)?;
    let exact = match value.as_str() {
        Some(text) => parse_integer(text.trim(), base.number(10)?)?,
        None if value.is_integer() => return Ok(value.clone()),
        None => None,
    };
    match (exact, float(value).filter(|number| !number.is_nan())) {
        (Some(number), _) => Ok(number.into()),
        (None, Some(number)) => {
            let whole = format!("{:.0}", number.trunc()).parse::<i128>();
            whole.map(Value::from).map_err(|_| too_large())
        }
        (None, None) => Ok(default.given.unwrap_or(0.into())),
    }
}

/// Python's `int(text, base)`. With the base 0, the text's prefix gives the base.
fn parse_integer(text: &str, base: i64) -> Result<Option<i128>, Error> {
    let text = text.to_ascii_lowercase();
    let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let mut prefixes = [("0b", 2), ("0o", 8), ("0x", 16)].into_iter();
    let prefixed = prefixes.find(|(prefix, own)| digits.starts_with(prefix) && [0, *own].contains(&base));
    let (digits, base) = match prefixed {
        Some((_, own)) => (digits[2..].strip_prefix('_').unwrap_or(&digits[2..]), own),
        None => (digits, if base == 0 { 10 } else { base }),
    };
    let Ok(base @ 2..=36) = u32::try_from(base) else {
        return Ok(None);
    };
    let digits = without_underscores(digits, base);
    let digits = digits.filter(|digits| !digits.is_empty() && digits.chars().all(|next| next.is_digit(base)));
    let number = digits.map(|digits| i128::from_str_radix(&format!("{sign}{digits}"), base));
    number.transpose().map_err(|_| too_large())
}

fn too_large() -> Error {
    invalid("the number is too large")
}

fn round(_: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [precision, method] = bind(arguments, ["precision", "method"])?;
    let precision = i32::try_from(precision.number(0)?).map_err(|_| too_large())?;
    let (mut value, method) = (number(value)?, method.text()?);
    // Jinja2 divides for these methods, so their result is a float.
    if let (Some("ceil" | "floor"), Some(number)) = (method, float(&value)) {
        value = number.into();
    }
    filters::round(
        value,
        Some(precision),
        method,
        Kwargs::from_iter::<[(&str, Value); 0]>([]),
    )
}

fn filesizeformat(_: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [is_binary] = bind(arguments, ["binary"])?;
    let bytes = match float(value) {
        Some(bytes) if bytes.is_finite() => bytes,
        _ if value.is_undefined() => return Err(undefined(value)),
        _ => return Err(invalid("`filesizeformat` needs a number")),
    };
    let is_binary = is_binary.flag(false);
    if bytes != 1.0 && bytes < if is_binary { 1024.0 } else { 1000.0 } {
        // Adding 0 turns -0 into 0.
        return Ok(format!("{:.0} Bytes", bytes.trunc() + 0.0).into());
    }
    Ok(minijinja_contrib::filters::filesizeformat(bytes, Some(is_binary)).into())
}
