//! Renders a service's part of the status generically: a list of objects becomes a table, and an object becomes a list
//! of values and further tables.
//!
//! A field's name selects its format: `bytes`, `size` and names ending in `Bytes` are sizes, `unixMs` is a time, and
//! names ending in `Alarm` are highlighted.

use std::fmt::{self, Write};
use std::time::Duration;

use serde_json::{Map, Value};

use super::Now;
use super::text::{Text, ago, count, size};

/// Rows of a table that the page shows. The JSON status has all of them.
const ROWS_MAX: usize = 200;

/// Maximum number of columns. Wider tables are unreadable.
const COLUMNS_MAX: usize = 16;

/// Pairs of fields that are shown as one progress bar (part, total), and its label.
const PARTS: [(&str, &str, &str); 2] = [("bytes", "size", "done"), ("bytes", "quotaBytes", "used")];

/// A value as HTML.
struct Cell {
    label: String,
    html: String,
    is_number: bool,
}

/// Renders the service-specific section of the status page, if the service reports any details.
pub(super) fn write(page: &mut String, title: &str, detail: &Value, now: Now) -> fmt::Result {
    page.write_str("<section id=\"service\">")?;
    match detail {
        Value::Null => {}
        Value::Array(rows) => write_table(page, title, rows, now)?,
        Value::Object(fields) => {
            let mut cells = cells(fields, now);
            cells.sort_by_key(|cell| !cell.is_number);
            if !cells.is_empty() {
                write!(page, "<h2>{title}</h2>\n<dl class=\"card\">")?;
                for Cell { label, html, .. } in cells {
                    write!(page, "<div><dt>{label}</dt><dd>{html}</dd></div>")?;
                }
                page.write_str("</dl>\n")?;
            }
            for (name, value) in fields {
                if let Value::Array(rows) = value {
                    write_table(page, &words(name), rows, now)?;
                }
            }
        }
        other => write!(page, "<h2>{title}</h2>\n<p class=\"card\">{}</p>", plain(other))?,
    }
    page.write_str("</section>\n")
}

/// `title` is HTML, so special characters in it must be escaped already.
pub fn write_table(page: &mut String, title: &str, rows: &[Value], now: Now) -> fmt::Result {
    writeln!(
        page,
        "<h2>{title} <span class=\"soft\">({})</span></h2>",
        count(u64::try_from(rows.len()).unwrap_or(u64::MAX))
    )?;
    if rows.is_empty() {
        return writeln!(page, "<p class=\"card soft\">none</p>");
    }
    let shown: Vec<Vec<Cell>> = rows
        .iter()
        .take(ROWS_MAX)
        .map(|row| row_cells(row, now))
        .collect();
    let columns = columns(&shown);
    page.write_str("<div class=\"card scroll\" tabindex=\"0\"><table>\n<thead><tr>")?;
    for (label, is_number) in &columns {
        write!(page, "<th{}>{label}</th>", class(*is_number))?;
    }
    page.write_str("</tr></thead>\n<tbody>\n")?;
    for row in &shown {
        page.write_str("<tr>")?;
        for (label, is_number) in &columns {
            let html = row.iter().find(|cell| cell.label == *label);
            let html = html.map_or("", |cell| cell.html.as_str());
            write!(page, "<td{}>{html}</td>", class(*is_number))?;
        }
        page.write_str("</tr>\n")?;
    }
    page.write_str("</tbody></table></div>\n")?;
    match rows.len().checked_sub(ROWS_MAX) {
        None | Some(0) => Ok(()),
        Some(more) => writeln!(page, "<p class=\"soft\">and {more} more, see the JSON</p>"),
    }
}

const fn class(is_number: bool) -> &'static str {
    if is_number { " class=\"number\"" } else { "" }
}

/// Collects the column names of the displayed rows: text columns first, then numeric ones.
fn columns(rows: &[Vec<Cell>]) -> Vec<(&str, bool)> {
    let mut columns: Vec<(&str, bool)> = Vec::new();
    for cell in rows.iter().flatten() {
        if columns.len() < COLUMNS_MAX && columns.iter().all(|(label, _)| *label != cell.label) {
            columns.push((&cell.label, cell.is_number));
        }
    }
    columns.sort_by_key(|(_, is_number)| *is_number);
    columns
}

fn row_cells(row: &Value, now: Now) -> Vec<Cell> {
    match row {
        Value::Object(fields) => cells(fields, now),
        other => vec![Cell {
            label: String::new(),
            html: plain(other),
            is_number: false,
        }],
    }
}

/// Flattens an object and its nested objects into cells, skipping lists of objects and absent values.
fn cells(fields: &Map<String, Value>, now: Now) -> Vec<Cell> {
    let part = PARTS.iter().find_map(|(part, whole, label)| {
        let number = |name: &str| fields.get(name).and_then(Value::as_u64);
        Some((*part, *whole, *label, number(part)?, number(whole)?))
    });
    let mut cells = Vec::new();
    for (name, value) in fields {
        match (value, part) {
            (_, Some((part, _, label, done, all))) if name == part => cells.push(Cell {
                label: label.to_owned(),
                html: format!(
                    "{} of {} <progress max=\"{whole_bytes}\" value=\"{done}\"></progress>",
                    size(done),
                    size(all),
                    whole_bytes = all.max(1),
                ),
                is_number: true,
            }),
            (_, Some((_, whole, ..))) if name == whole => {}
            (Value::Null | Value::Array(_), _) => {}
            (Value::Object(inner), _) => cells.extend(self::cells(inner, now).into_iter().map(|cell| Cell {
                label: format!("{} {}", words(name), cell.label),
                ..cell
            })),
            _ => cells.push(cell(name, value, now)),
        }
    }
    cells
}

fn cell(name: &str, value: &Value, now: Now) -> Cell {
    let words = words(name);
    let (label, html) = match value.as_u64() {
        Some(number) if name == "unixMs" => {
            let age = Duration::from_millis(now.unix_ms.saturating_sub(number));
            ("when".to_owned(), ago(age))
        }
        Some(number) if matches!(name, "size" | "bytes") => (words, size(number)),
        Some(number) if name.ends_with("Bytes") => (words.replace(" bytes", " size"), size(number)),
        Some(number) => (words, count(number)),
        None if name == "alarm" || name.ends_with("Alarm") => {
            (words, format!("<span class=\"bad\">{}</span>", plain(value)))
        }
        None => (words, plain(value)),
    };
    Cell {
        label,
        html,
        is_number: value.is_number() && name != "unixMs",
    }
}

/// Renders a JSON value as HTML, without the special formats that some field names select.
fn plain(value: &Value) -> String {
    match value {
        Value::Null => "–".to_owned(),
        Value::String(text) => Text(text).to_string(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        other => Text(&other.to_string()).to_string(),
    }
}

/// Turns `clientAddress` into `client address`, and escapes it for HTML.
fn words(name: &str) -> String {
    let mut words = String::with_capacity(name.len() + 2);
    for character in name.chars() {
        if character.is_ascii_uppercase() {
            words.push(' ');
        }
        words.push(character.to_ascii_lowercase());
    }
    Text(words.trim()).to_string()
}
