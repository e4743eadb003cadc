//! Turns a CSV file into a mapping from each row's key to its cells: finds the separator, the header and the key
//! column, and notices what spreadsheets do to values. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use minijinja::Value;

use super::csv::{Record, Records};
use super::map::{Keys, MapBuilder, Misses, Values};
use super::{SheetRows, parse_mac};
use crate::rules::template::error::shorten;

/// Of two separators that fit equally well, the later one is used.
const SEPARATORS: [u8; 4] = *b"|\t;,";
/// Number of rows at the start in which the header and the MAC addresses are looked for.
const SAMPLE_ROWS: usize = 20;
/// Maximum number of columns. Every row takes memory for each of them, however short its line is.
const COLUMNS_MAX: usize = 256;
/// Maximum number of columns that a message names.
const NAMED_COLUMNS_MAX: usize = 4;
/// Names of the column with the MAC addresses, after [`fold`].
const MAC_COLUMNS: [&str; 8] = [
    "mac",
    "macaddress",
    "macaddr",
    "macadresse",
    "adressemac",
    "hwaddr",
    "hwaddress",
    "hardwareaddress",
];
/// What Excel and LibreOffice write for a formula that fails.
const FORMULA_ERRORS: [&str; 8] = [
    "#N/A", "#REF!", "#VALUE!", "#NAME?", "#DIV/0!", "#NUM!", "#NULL!", "#SPILL!",
];

/// How a file is laid out, if it has a given separator.
struct Layout {
    separator: u8,
    header: Record,
    /// Whether each column has a name.
    is_named: Vec<bool>,
    /// The columns with MAC addresses that could be the key. A sheet should have at most one.
    macs: Vec<usize>,
}

/// Returns the rows by their keys, and a message about the first flawed row.
pub(super) fn parse(text: &str, misses: &Misses) -> Result<(Value, Option<String>), String> {
    let (layout, mut records) = Layout::find(text)?;
    let columns = layout.columns()?;
    let (mut rows, mut lines, mut flaw) = (MapBuilder::new(), BTreeMap::new(), layout.ambiguity());
    // The position of the row with each value of the first column; `None` if several rows have it.
    let mut by_first_cell = BTreeMap::new();
    // Likewise for the further MAC addresses of a row, so that no device depends on the order of the columns.
    let mut by_other_mac = BTreeMap::new();
    let mut has_skipped = false;
    records.find(|record| {
        record
            .as_ref()
            .is_ok_and(|record| record.line == layout.header.line)
    });
    for record in records {
        let record = record?;
        let (line, values) = (record.line, layout.values(&record)?);
        flaw = flaw.or_else(|| truncation(&record));
        let macs = layout.macs.iter().map(|column| cell(&record, *column));
        let mut macs = macs.filter(|text| !text.is_empty());
        let first = layout.macs.is_empty().then(|| cell(&record, 0));
        let Some(key) = macs.next().or(first) else {
            // An extension or a desk that has no device yet.
            has_skipped = true;
            continue;
        };
        flaw = flaw.or_else(|| layout.flaw(&record, key, &values));
        let (position, earlier) = rows.insert(key, columns.with_values(Values::Cells(values.into()), misses));
        if let Some(earlier) = earlier.and_then(|earlier| lines.get(&earlier)) {
            flaw.get_or_insert_with(|| {
                format!("lines {earlier} and {line} have the same key `{}`", shorten(key))
            });
        }
        lines.insert(position, line);
        let first = by_first_cell.entry(cell(&record, 0).to_owned());
        first.and_modify(|known| *known = None).or_insert(Some(position));
        for mac in macs.filter_map(parse_mac) {
            let other = by_other_mac.entry(mac.to_string());
            other.and_modify(|known| *known = None).or_insert(Some(position));
        }
    }
    if let Some(column) = layout.macs.first().filter(|_| has_skipped && lines.is_empty()) {
        let name = shorten(cell(&layout.header, *column));
        flaw = Some(format!("the column `{name}` is empty in every row"));
    }
    for (name, position) in by_first_cell {
        if let Some(position) = position.filter(|_| !name.is_empty()) {
            rows.alias(&name, position);
        }
    }
    for (mac, position) in by_other_mac {
        if let Some(position) = position {
            rows.alias_of_mac(mac, position);
        }
    }
    Ok((rows.finish(misses), flaw))
}

/// Returns the names of the columns, and each row's line with its cells in them. A flawed cell is an error.
pub(super) fn rows(text: &str) -> Result<SheetRows, String> {
    let (layout, records) = Layout::find(text)?;
    layout.columns()?;
    let named = |record: &Record| {
        let cells = layout.values(record)?;
        Ok::<_, String>(Vec::from_iter(cells.split('\0').map(str::to_owned)))
    };
    let mut rows = Vec::new();
    for record in records {
        let record = record?;
        if record.line > layout.header.line {
            truncation(&record)
                .or_else(|| layout.flawed_cell(&record))
                .map_or(Ok(()), Err)?;
            rows.push((record.line, named(&record)?));
        }
    }
    Ok((named(&layout.header)?, rows))
}

impl Layout {
    /// Returns the layout with the separator that fits best, and the file's records.
    fn find(text: &str) -> Result<(Self, Records<'_>), String> {
        // Excel reads the separator from such a first line.
        let declared = text.strip_prefix("sep=").and_then(|rest| {
            let mut characters = rest.chars();
            let separator = characters.next()?;
            characters
                .as_str()
                .starts_with(['\r', '\n'])
                .then_some((separator, characters.as_str()))
        });
        let (separators, text) = match declared {
            Some((separator, rest)) if separator.is_ascii() => (vec![separator as u8], rest),
            Some(_) => {
                return Err("line 1: the separator must be ASCII, such as a comma or a semicolon".to_owned());
            }
            None => (SEPARATORS.to_vec(), text),
        };
        let layouts = separators
            .into_iter()
            .map(|separator| Self::with(text, separator));
        // A header of one column is what any wrong separator gives, so another separator's error says more.
        let best = layouts.max_by_key(|layout| match layout {
            Ok(layout) => (!layout.macs.is_empty(), 2 * layout.header.cells.len()),
            Err(_) => (false, 3),
        });
        let layout = best.expect("there is at least one separator")?;
        let records = Records::new(text, layout.separator);
        Ok((layout, records))
    }

    fn with(text: &str, separator: u8) -> Result<Self, String> {
        let mut records = Records::new(text, separator);
        let first = records.next().ok_or("it has no rows")??;
        let mut sample = vec![first];
        sample.extend(records.take(SAMPLE_ROWS).map_while(Result::ok));
        let has_mac = |record: &Record| record.cells.iter().any(|cell| parse_mac(cell).is_some());
        // Titles may stand above a header that is known by its MAC column.
        let above_data = sample.iter().take_while(|record| !has_mac(record));
        let named = above_data.enumerate().filter_map(|(row, record)| {
            let columns = columns_named(record, &MAC_COLUMNS);
            let plain = columns_named(record, &["mac"]);
            (!columns.is_empty()).then_some((row, if plain.is_empty() { columns } else { plain }))
        });
        let (row, macs) = named.last().unwrap_or_else(|| (0, columns_of_macs(&sample)));
        let header = sample.swap_remove(row);
        Ok(Self {
            separator,
            is_named: header.cells.iter().map(|name| !name.trim().is_empty()).collect(),
            header,
            macs,
        })
    }

    /// The flaw of a sheet in which several columns could be the key.
    fn ambiguity(&self) -> Option<String> {
        let names = self
            .macs
            .iter()
            .map(|column| shorten(cell(&self.header, *column)));
        let names = Vec::from_iter(names.take(NAMED_COLUMNS_MAX)).join("` and `");
        (self.macs.len() > 1)
            .then(|| format!("the columns `{names}` could each be the key: rename that one to `mac`"))
    }

    /// The names of the columns that have one.
    fn columns(&self) -> Result<Arc<Keys>, String> {
        let (line, mut columns) = (self.header.line, Keys::new(fold));
        let names = self.header.cells.iter().map(|name| name.trim());
        for (count, name) in names.filter(|name| !name.is_empty()).enumerate() {
            if count == COLUMNS_MAX {
                return Err(format!("line {line} has more than {COLUMNS_MAX} columns"));
            }
            if parse_mac(name).is_some() {
                return Err(format!(
                    "line {line} has a MAC address, but the first row must name the columns"
                ));
            }
            if columns.find(&name.into()).is_some() {
                return Err(format!("line {line}: two columns are named `{}`", shorten(name)));
            }
            columns.insert(name);
        }
        Ok(Arc::new(columns))
    }

    /// A row's [`Values::Cells`] for [`Layout::columns`]. Some programs omit empty cells at the end of a row.
    fn values(&self, record: &Record) -> Result<String, String> {
        let is_named = |column: &usize| self.is_named.get(*column) == Some(&true);
        let mut unnamed = (0..record.cells.len()).filter(|column| !is_named(column));
        if let Some(column) = unnamed.find(|column| !cell(record, *column).is_empty()) {
            return Err(format!(
                "line {} has a value in column {}, which has no name in line {}: the first row must name all columns, \
                 and a cell with `{}` needs quotes",
                record.line,
                column + 1,
                self.header.line,
                self.separator.escape_ascii(),
            ));
        }
        let named = (0..self.header.cells.len()).filter(is_named);
        let values = named.map(|column| record.cells.get(column).map_or("", String::as_str));
        Ok(Vec::from_iter(values).join("\0"))
    }

    /// What is wrong with a row. The message quotes no cell but the key, because others may hold passwords.
    fn flaw(&self, record: &Record, key: &str, values: &str) -> Option<String> {
        let line = record.line;
        if !self.macs.is_empty() && parse_mac(key).is_none() {
            let is_number = key.bytes().all(|byte| byte.is_ascii_digit()) || is_rounded(key);
            let advice = if is_number {
                ": format its column as text, and enter it again"
            } else {
                ""
            };
            return Some(format!(
                "line {line}: `{}` is not a MAC address{advice}",
                shorten(key)
            ));
        }
        if key.is_empty() {
            return Some(format!("line {line} has no key in its first column"));
        }
        if !values.contains('#') && !values.contains("E+") {
            return None;
        }
        self.flawed_cell(record)
    }

    /// What a spreadsheet has written instead of a cell's value.
    fn flawed_cell(&self, record: &Record) -> Option<String> {
        let line = record.line;
        record.cells.iter().enumerate().find_map(|(column, text)| {
            let what = match text.as_str() {
                text if FORMULA_ERRORS.contains(&text) => "a formula's error",
                text if is_rounded(text) => "a number with an exponent: format the column as text",
                _ => return None,
            };
            let name = shorten(cell(&self.header, column));
            Some(format!("line {line}: the column `{name}` has {what}"))
        })
    }
}

fn truncation(record: &Record) -> Option<String> {
    let line = record.line;
    record.is_truncated.then(|| {
        format!(
            "the file ends in the middle of line {line}: copy it again, or end that line with a line break"
        )
    })
}

fn columns_named(header: &Record, names: &[&str]) -> Vec<usize> {
    let is_named = |column: &usize| fold(&header.cells[*column]).is_some_and(|name| names.contains(&&*name));
    (0..header.cells.len()).filter(is_named).collect()
}

/// The columns with MAC addresses below the first row, if most rows have one in some column. The first such column
/// leads. Twelve decimal digits prove nothing, since phone numbers have them too.
fn columns_of_macs(sample: &[Record]) -> Vec<usize> {
    let Some((header, rows)) = sample.split_first() else {
        return Vec::new();
    };
    let columns = (0..header.cells.len().min(COLUMNS_MAX)).filter_map(|column| {
        let cells = rows.iter().map(|row| cell(row, column));
        let macs = Vec::from_iter(cells.filter(|text| parse_mac(text).is_some()));
        let is_sparse = 2 * macs.len() <= rows.len();
        macs.iter()
            .any(|text| text.parse::<u64>().is_err())
            .then_some((is_sparse, column))
    });
    let columns = BTreeSet::from_iter(columns);
    if columns.first().is_some_and(|(is_sparse, _)| *is_sparse) {
        return Vec::new();
    }
    columns.into_iter().map(|(_, column)| column).collect()
}

fn cell(record: &Record, column: usize) -> &str {
    record.cells.get(column).map_or("", |cell| cell.trim())
}

/// Whether a spreadsheet has shortened a long number, as in `4.91235E+11`.
fn is_rounded(text: &str) -> bool {
    text.contains("E+") && text.replace(',', ".").parse::<f64>().is_ok()
}

/// A column's letters and digits in lower case, so that `display_name` finds `Display Name`.
pub(in crate::rules::template) fn fold(name: &str) -> Option<String> {
    let kept = name.chars().filter(|character| character.is_alphanumeric());
    Some(String::from_iter(kept.flat_map(char::to_lowercase))).filter(|folded| !folded.is_empty())
}
