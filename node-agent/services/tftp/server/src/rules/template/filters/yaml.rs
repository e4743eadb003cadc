//! Ansible's `to_nice_yaml`. It has PyYAML's layout and YAML 1.1's quoting, which cloud-init and Ansible read. Unlike
//! PyYAML it writes every string in one line. Pure.

use std::sync::LazyLock;

use minijinja::value::ValueKind;
use minijinja::{Error, State, Value};
use regex_lite::Regex;

use super::json::with_sorted_keys;
use crate::rules::template::arguments::bind;
use crate::rules::template::error::wrong_kind;
use crate::rules::template::mutable::{self, items};
use crate::rules::template::text::{self, as_float, charge, descend};

/// The strings that YAML 1.1 reads as another type unless they are quoted (<https://yaml.org/type/>). A MAC address
/// such as `52:54:00:12:34:56` is a number in base 60.
static OTHER_TYPE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"(?x)^(?:
        yes|Yes|YES|no|No|NO|true|True|TRUE|false|False|FALSE|on|On|ON|off|Off|OFF | ~|null|Null|NULL | << | =
        | [-+]?(?: 0b[01_]+ | 0[0-7_]+ | 0 | [1-9][0-9_]*(?::[0-5]?[0-9])* | 0x[0-9a-fA-F_]+ )
        | (?: [-+]?[0-9][0-9_]*\.[0-9_]* | \.[0-9][0-9_]* ) (?:[eE][-+][0-9]+)?
        | [-+]?[0-9][0-9_]*(?::[0-5]?[0-9])+\.[0-9_]* | [-+]?\.(?:inf|Inf|INF) | \.(?:nan|NaN|NAN)
        | [0-9]{4}-[0-9]{2}-[0-9]{2}
        | [0-9]{4}-[0-9]{1,2}-[0-9]{1,2} (?:[Tt]|\s+) [0-9]{1,2}:[0-9]{2}:[0-9]{2} (?:\.[0-9]*)?
          (?:\s*(?:Z|[-+][0-9]{1,2}(?::[0-9]{2})?))?
    )$";
    Regex::new(pattern).expect("the pattern is valid")
});

struct Writer {
    /// Spaces for each level.
    indent: usize,
    yaml: String,
}

pub(super) fn to_nice_yaml(
    state: &mut State<'_, '_>,
    value: &Value,
    arguments: &[Value],
) -> Result<Value, Error> {
    // Templates set `width` to keep long strings in one line.
    let [indent, sorts, _width] = bind(arguments, ["indent", "sort_keys", "width"])?;
    let value = if sorts.flag(true) {
        &with_sorted_keys(state, value, 0)?
    } else {
        value
    };
    let mut writer = Writer {
        indent: Some(indent.count(4)?)
            .filter(|indent| (2..10).contains(indent))
            .unwrap_or(2),
        yaml: String::new(),
    };
    writer.value(state, value, 0, 0)?;
    Ok(writer.yaml.into())
}

impl Writer {
    /// Writes `value` up to the end of its last line. The first line is already indented to `column`.
    fn value(
        &mut self,
        state: &State<'_, '_>,
        value: &Value,
        column: usize,
        depth: usize,
    ) -> Result<(), Error> {
        descend(state, depth)?;
        if !is_block(value) {
            let text = scalar(value)?;
            charge(state, text.len())?;
            self.yaml.extend([&text, "\n"]);
        } else if value.kind() == ValueKind::Map {
            for (index, (key, item)) in mutable::pairs(value)?.iter().enumerate() {
                self.pad(if index == 0 { 0 } else { column });
                self.yaml
                    .extend([scalar(key)?.as_str(), if is_block(item) { ":\n" } else { ": " }]);
                // The dashes of a list stand below its key.
                let inner = column
                    + if item.kind() == ValueKind::Map {
                        self.indent
                    } else {
                        0
                    };
                self.pad(if is_block(item) { inner } else { 0 });
                self.value(state, item, inner, depth + 1)?;
            }
        } else {
            for (index, item) in items(state, value)?.iter().enumerate() {
                self.pad(if index == 0 { 0 } else { column });
                self.yaml.push('-');
                self.pad(if is_block(item) { self.indent - 1 } else { 1 });
                self.value(state, item, column + self.indent, depth + 1)?;
            }
        }
        Ok(())
    }

    fn pad(&mut self, spaces: usize) {
        self.yaml.extend(std::iter::repeat_n(' ', spaces));
    }
}

/// Whether `value` is a list or a mapping that has items.
fn is_block(value: &Value) -> bool {
    value.as_object().is_some() && value.try_iter().is_ok_and(|mut items| items.next().is_some())
}

fn scalar(value: &Value) -> Result<String, Error> {
    Ok(match (value.kind(), as_float(value).map(text::float)) {
        (ValueKind::String, _) => string(value.as_str().unwrap_or_default()),
        (ValueKind::None, _) => "null".to_owned(),
        (ValueKind::Bool, _) => value.is_true().to_string(),
        (_, Some(number)) if number.contains('.') => number,
        (_, Some(number)) => number
            .replace('e', ".0e")
            .replace("inf", ".inf")
            .replace("nan", ".nan"),
        (ValueKind::Number, _) => value.to_string(),
        (ValueKind::Map, _) if !is_block(value) => "{}".to_owned(),
        (ValueKind::Seq | ValueKind::Iterable, _) if !is_block(value) => "[]".to_owned(),
        _ => return Err(wrong_kind("the value must be one that YAML has", value)),
    })
}

fn string(text: &str) -> String {
    let is_special = |next: char| {
        next.is_control()
            || matches!(
                next,
                '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
            )
    };
    if text.contains(is_special) {
        let escaped = text.chars().map(|character| match character {
            '"' | '\\' | '\n' | '\r' | '\t' => character.escape_default().to_string(),
            _ if is_special(character) => format!("\\u{:04X}", u32::from(character)),
            _ => character.to_string(),
        });
        return format!("\"{}\"", String::from_iter(escaped));
    }
    let spaced = format!("{text} ");
    let needs_quotes = spaced.starts_with(|first| " #,[]{}&*!|>'\"%@`".contains(first))
        || ["- ", "? ", "---", "..."]
            .iter()
            .any(|start| spaced.starts_with(start))
        || spaced.contains(": ")
        || text.contains(" #")
        || text.ends_with(' ')
        || OTHER_TYPE.is_match(text);
    if needs_quotes {
        format!("'{}'", text.replace('\'', "''"))
    } else {
        text.to_owned()
    }
}
