//! Reads the tables of templates: JSON, or CSV as spreadsheets save it. Pure.

mod csv;
mod json;
mod mac;
mod map;
mod sheet;

use std::collections::BTreeSet;

use minijinja::Value;
use minijinja::value::ValueKind;
use tftp_core::path::FilePath;

pub(super) use mac::parse_mac;
pub(super) use map::{Misses, has_same_cells, is_mapping, mapping};
pub(super) use sheet::fold;

/// How many levels below the top of a JSON table MAC addresses are looked for.
const DEVICE_DEPTH_MAX: usize = 3;

/// A parsed table. Clones share the data.
#[derive(Debug, Clone)]
pub(crate) struct Table {
    pub(super) value: Value,
    /// The first fault that affects only some rows, such as a duplicate.
    pub(super) flaw: Option<String>,
    misses: Misses,
    is_sheet: bool,
}

/// An entry of a table that may stand for a device.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) key: String,
    /// The first cell of a sheet's row, which finds the row too.
    pub(super) alias: Option<String>,
    pub(super) value: Value,
}

impl Table {
    /// Parses the file `path`. The error is meant for the table's author.
    pub(crate) fn parse(path: &FilePath, bytes: Vec<u8>) -> Result<Self, String> {
        let text = decode(bytes)?;
        let name = path.as_str().to_ascii_lowercase();
        let is_sheet = name.ends_with(".csv") || name.ends_with(".tsv");
        let is_json = name.ends_with(".json") || text.trim_start().starts_with(['{', '[']);
        let misses = Misses::default();
        let sheet = || sheet::parse(&text, &misses).map(|parsed| (parsed, true));
        let json = || json::parse(&text, &misses).map(|parsed| (parsed, false));
        let ((value, flaw), is_sheet) = match (is_sheet, is_json) {
            (true, _) => sheet(),
            (_, true) => json(),
            // A single string or number is JSON too.
            _ => json().or_else(|_| sheet()),
        }?;
        Ok(Self {
            value,
            flaw,
            misses,
            is_sheet,
        })
    }

    /// The number of entries at the top; `None` for a single string or number.
    pub(super) fn len(&self) -> Option<usize> {
        self.value.as_object()?.enumerator_len()
    }

    /// The entries at the top, and the entries further down that are keyed by a MAC address or are in a list and have
    /// one.
    pub(super) fn rows(&self) -> Vec<Row> {
        let top = map::entries(&self.value).map(|(key, value)| {
            let first = map::entries(&value).next().filter(|_| self.is_sheet);
            Row {
                key: key.to_string(),
                alias: first.map(|(_, cell)| cell.to_string()),
                value,
            }
        });
        let mut rows = Vec::from_iter(top);
        if !self.is_sheet {
            add_nested_rows(&self.value, 0, &mut rows);
        }
        rows
    }

    /// The columns that `successor` lacks. In JSON those are the keys that all rows had and none has, and only if
    /// another key is new: rows often have optional keys. A table without rows lacks none.
    pub(super) fn columns_missing_in(&self, successor: &Self) -> Vec<String> {
        let ((always, before), (_, after)) = (self.columns(), successor.columns());
        let folded =
            |names: &BTreeSet<Value>| BTreeSet::from_iter(names.iter().map(|name| fold(&name.to_string())));
        let (before, after) = (folded(&before), folded(&after));
        if after.is_empty() || !self.is_sheet && after.is_subset(&before) {
            return Vec::new();
        }
        let names = always.iter().map(Value::to_string);
        names.filter(|name| !after.contains(&fold(name))).collect()
    }

    /// The keys that all rows have, and those that any has.
    fn columns(&self) -> (BTreeSet<Value>, BTreeSet<Value>) {
        let rows = match self.is_sheet {
            true => Vec::from_iter(map::entries(&self.value).take(1).map(|(_, row)| row)),
            false => self.rows().into_iter().map(|row| row.value).collect(),
        };
        let (mut always, mut any, mut last) = (None::<BTreeSet<Value>>, BTreeSet::new(), &[][..]);
        for names in rows.iter().filter_map(map::names) {
            // Skip a row that shares its keys with the one before, and a mapping of devices.
            if std::ptr::eq(names, last) || names.iter().take(1).any(is_mac) {
                continue;
            }
            last = names;
            let names = BTreeSet::from_iter(names.iter().cloned());
            always
                .get_or_insert_with(|| names.clone())
                .retain(|name| names.contains(name));
            any.extend(names);
        }
        (always.unwrap_or_default(), any)
    }

    /// The keys that were looked up in vain since the last call.
    pub(super) fn take_misses(&self) -> impl Iterator<Item = String> + use<> {
        self.misses.take().into_iter()
    }
}

fn is_mac(value: &Value) -> bool {
    value.as_str().and_then(parse_mac).is_some()
}

fn add_nested_rows(value: &Value, depth: usize, rows: &mut Vec<Row>) {
    let items = (value.kind() == ValueKind::Seq).then(|| value.try_iter().ok());
    let items = items.into_iter().flatten().flatten().map(|item| {
        let mac = map::entries(&item).map(|(_, cell)| cell).find(is_mac);
        (mac, item)
    });
    let entries = map::entries(value).map(|(key, item)| (Some(key.clone()).filter(is_mac), item));
    for (mac, item) in entries.chain(items) {
        match mac {
            // The caller has the entries at the top.
            Some(_) if depth == 0 && is_mapping(value) => {}
            Some(mac) => rows.push(Row {
                key: mac.to_string(),
                alias: None,
                value: item,
            }),
            None if depth < DEVICE_DEPTH_MAX && item.as_object().is_some() => {
                add_nested_rows(&item, depth + 1, rows)
            }
            None => {}
        }
    }
}

/// The names of a sheet's columns, and for each row the number of its line and one cell for each column.
pub type SheetRows = (Vec<String>, Vec<(usize, Vec<String>)>);

/// Reads a CSV file as a spreadsheet saves it, with the checks of a table.
///
/// # Errors
/// When the file is no CSV text, or has a flawed cell. The message is meant for its author.
pub fn sheet_rows(bytes: Vec<u8>) -> Result<SheetRows, String> {
    sheet::rows(&decode(bytes)?)
}

/// Decodes UTF-8 or UTF-16. Nothing in a file says which code page it has, and a wrong guess would garble names.
fn decode(mut bytes: Vec<u8>) -> Result<String, String> {
    let byte_order_mark: &[u8] = match bytes[..] {
        // The signatures of ZIP (xlsx, ods) and of a compound file (xls).
        [b'P', b'K', 3, 4, ..] | [0xD0, 0xCF, 0x11, 0xE0, ..] => {
            return Err("it is a spreadsheet's own file: save it as \"CSV UTF-8\"".to_owned());
        }
        [1..=0x7F, 0, ..] => &[0xFF, 0xFE],
        [0, 1..=0x7F, ..] => &[0xFE, 0xFF],
        _ => &[],
    };
    bytes.splice(..0, byte_order_mark.iter().copied());
    let line = |before: &[u8]| 1 + before.iter().filter(|byte| **byte == b'\n').count();
    let text = String::from_utf8(base::strip_bom(bytes)).map_err(|error| {
        let line = line(&error.as_bytes()[..error.utf8_error().valid_up_to()]);
        format!("line {line} is not UTF-8: save the file as UTF-8, in Excel as \"CSV UTF-8\"")
    })?;
    if let Some(offset) = text.find('\0') {
        let line = line(&text.as_bytes()[..offset]);
        return Err(format!(
            "line {line} has a NUL character: save the file as UTF-8 text"
        ));
    }
    if text.trim().is_empty() {
        return Err("the file is empty".to_owned());
    }
    Ok(text)
}
