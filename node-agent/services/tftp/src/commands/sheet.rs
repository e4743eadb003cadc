//! The CSV files from which `devices import` and `profiles import` read, as spreadsheets save them.

use std::path::Path;

use anyhow::{Context, anyhow, ensure};

/// Size limit of a sheet in bytes, which is that of all devices in a group.
const BYTES_MAX: u64 = tftp_server::boot::inventory::BYTES_MAX as u64;

/// A header, and at least one row.
pub(crate) struct Sheet {
    /// The names in lower case, with `_` for anything but letters and digits.
    columns: Vec<String>,
    pub(crate) rows: Vec<Row>,
}

pub(crate) struct Row {
    /// Counted from 1.
    pub(crate) line: usize,
    cells: Vec<String>,
}

impl Sheet {
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let read = || {
            ensure!(
                std::fs::metadata(path)?.len() <= BYTES_MAX,
                "it has more than {BYTES_MAX} bytes"
            );
            Self::parse(std::fs::read(path)?)
        };
        read().with_context(|| format!("reading {}", path.display()))
    }

    pub(crate) fn parse(bytes: Vec<u8>) -> anyhow::Result<Self> {
        let (header, rows) =
            tftp_server::rules::template::sheet_rows(bytes).map_err(|reason| anyhow!(reason))?;
        ensure!(!rows.is_empty(), "the sheet has a header, but no rows");
        Ok(Self {
            columns: header.iter().map(|name| column_name(name)).collect(),
            rows: Vec::from_iter(rows.into_iter().map(|(line, cells)| Row { line, cells })),
        })
    }

    /// The names of the columns.
    pub(crate) fn columns(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(String::as_str)
    }

    /// Each column's name with the row's cell.
    pub(crate) fn cells<'a>(&'a self, row: &'a Row) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.columns().zip(row.cells.iter().map(String::as_str))
    }
}

fn column_name(header: &str) -> String {
    let words = header.split(|character: char| !character.is_alphanumeric());
    Vec::from_iter(words.filter(|word| !word.is_empty()))
        .join("_")
        .to_lowercase()
}

/// Reads a cell as spreadsheets and their users write truth values.
pub(crate) fn yes_or_no(cell: &str) -> Option<bool> {
    match cell.to_lowercase().as_str() {
        "yes" | "y" | "true" | "1" | "x" => Some(true),
        "no" | "n" | "false" | "0" => Some(false),
        _ => None,
    }
}
