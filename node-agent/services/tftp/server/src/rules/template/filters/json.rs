//! Writes JSON as Python's `json.dumps` does, for Jinja2's `tojson` and Ansible's `to_json`. Pure.

use minijinja::value::{Tuple, ValueKind};
use minijinja::{Error, State, Value};

use super::sorted;
use crate::rules::template::arguments::{Argument, Filter, bind};
use crate::rules::template::error::{invalid, wrong_kind};
use crate::rules::template::mutable::{self, items};
use crate::rules::template::text::{self, as_float, charge, descend};

pub(super) const FILTERS: &[(&str, Filter)] = &[
    ("tojson", tojson),
    ("to_json", |state, value, rest| to_json(state, value, rest, false)),
    ("to_nice_json", |state, value, rest| {
        to_json(state, value, rest, true)
    }),
];

struct Writer {
    /// Spaces for each level; `None` writes one line.
    indent: Option<usize>,
    /// What stands between two items, and between a key and its value.
    separators: (String, String),
    is_ascii: bool,
    json: String,
}

/// A copy of `value` in which all mappings are sorted by their keys.
pub(super) fn with_sorted_keys(state: &State<'_, '_>, value: &Value, depth: usize) -> Result<Value, Error> {
    descend(state, depth)?;
    match value.kind() {
        ValueKind::Seq | ValueKind::Iterable => {
            let items = items(state, value)?.into_iter();
            let items = items.map(|item| with_sorted_keys(state, &item, depth + 1));
            let items = items.collect::<Result<Vec<_>, _>>()?;
            Ok(if super::is_tuple(value) {
                Tuple::from(items).into()
            } else {
                items.into()
            })
        }
        ValueKind::Map => {
            let mut pairs = sorted(state, mutable::pairs(value)?, false)?;
            for (_, item) in &mut pairs {
                *item = with_sorted_keys(state, item, depth + 1)?;
            }
            mutable::dictionary(pairs)
        }
        _ => Ok(value.clone()),
    }
}

/// The result is safe in XML and HTML.
fn tojson(state: &mut State<'_, '_>, value: &Value, arguments: &[Value]) -> Result<Value, Error> {
    let [indent] = bind(arguments, ["indent"])?;
    let indent = indent.value().map(|_| indent.count(0)).transpose()?;
    let json = dump(state, &with_sorted_keys(state, value, 0)?, (indent, None), true)?;
    let escape = |json: String, sign| json.replace(sign, &format!("\\u{:04x}", u32::from(sign)));
    Ok(Value::from_safe_string(
        ['<', '>', '&', '\''].into_iter().fold(json, escape),
    ))
}

fn to_json(state: &State<'_, '_>, value: &Value, arguments: &[Value], is_nice: bool) -> Result<Value, Error> {
    let [indent, sorts, is_ascii, separators] =
        bind(arguments, ["indent", "sort_keys", "ensure_ascii", "separators"])?;
    let has_lines = indent.value().is_some() || is_nice && indent.given.is_none();
    let indent = has_lines.then(|| indent.count(4)).transpose()?;
    let value = if sorts.flag(is_nice) {
        &with_sorted_keys(state, value, 0)?
    } else {
        value
    };
    dump(state, value, (indent, pair(&separators)?), is_ascii.flag(true)).map(Value::from)
}

fn pair(separators: &Argument) -> Result<Option<(String, String)>, Error> {
    let Some(given) = separators.value() else {
        return Ok(None);
    };
    match Vec::from_iter(given.try_iter()?.take(3)).as_slice() {
        [comma, colon] => Ok(Some((comma.to_string(), colon.to_string()))),
        _ => Err(invalid("`separators` must be two strings")),
    }
}

fn dump(
    state: &State<'_, '_>,
    value: &Value,
    (indent, separators): (Option<usize>, Option<(String, String)>),
    is_ascii: bool,
) -> Result<String, Error> {
    let comma = if indent.is_some() { "," } else { ", " };
    let mut writer = Writer {
        indent,
        separators: separators.unwrap_or_else(|| (comma.to_owned(), ": ".to_owned())),
        is_ascii,
        json: String::new(),
    };
    writer.value(state, value, 0)?;
    Ok(writer.json)
}

impl Writer {
    fn value(&mut self, state: &State<'_, '_>, value: &Value, depth: usize) -> Result<(), Error> {
        descend(state, depth)?;
        let (entries, [open, close]): (Vec<_>, _) = match value.kind() {
            ValueKind::Map => {
                let pairs = mutable::pairs(value)?.into_iter();
                (pairs.map(|(key, item)| (Some(key), item)).collect(), ['{', '}'])
            }
            ValueKind::Seq | ValueKind::Iterable => {
                let items = items(state, value)?.into_iter();
                (items.map(|item| (None, item)).collect(), ['[', ']'])
            }
            ValueKind::String => return self.string(state, value.as_str().unwrap_or_default()),
            _ => return scalar(value).map(|text| self.json.push_str(&text)),
        };
        self.json.push(open);
        for (index, (key, item)) in entries.iter().enumerate() {
            charge(state, self.separators.0.len() + self.separators.1.len())?;
            self.json
                .push_str(if index == 0 { "" } else { &self.separators.0 });
            self.new_line(state, depth + 1)?;
            if let Some(key) = key {
                let name = key
                    .as_str()
                    .map_or_else(|| scalar(key), |name| Ok(name.to_owned()))?;
                self.string(state, &name)?;
                self.json.push_str(&self.separators.1);
            }
            self.value(state, item, depth + 1)?;
        }
        if !entries.is_empty() {
            self.new_line(state, depth)?;
        }
        self.json.push(close);
        Ok(())
    }

    fn new_line(&mut self, state: &State<'_, '_>, depth: usize) -> Result<(), Error> {
        if let Some(spaces) = self.indent.map(|indent| indent.saturating_mul(depth)) {
            charge(state, spaces)?;
            self.json.push('\n');
            self.json.extend(std::iter::repeat_n(' ', spaces));
        }
        Ok(())
    }

    fn string(&mut self, state: &State<'_, '_>, text: &str) -> Result<(), Error> {
        charge(state, text.len())?;
        for character in serde_json::Value::from(text).to_string().chars() {
            if character < '\x7f' || !self.is_ascii {
                self.json.push(character);
                continue;
            }
            for unit in character.encode_utf16(&mut [0; 2]) {
                self.json.push_str(&format!("\\u{unit:04x}"));
            }
        }
        Ok(())
    }
}

fn scalar(value: &Value) -> Result<String, Error> {
    match (value.kind(), as_float(value)) {
        (ValueKind::None, _) => Ok("null".to_owned()),
        (ValueKind::Bool, _) => Ok(value.is_true().to_string()),
        (_, Some(number)) => Ok(text::float(number)
            .replace("nan", "NaN")
            .replace("inf", "Infinity")),
        (ValueKind::Number, _) => Ok(value.to_string()),
        _ => Err(wrong_kind("the value must be one that JSON has", value)),
    }
}
