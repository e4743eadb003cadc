//! The CSV files from which `devices import` and `profiles import` read, as spreadsheets save them.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, anyhow, ensure};

/// Size limit of a sheet in bytes, which is that of all devices in a group.
const BYTES_MAX: u64 = tftp::boot::inventory::BYTES_MAX as u64;

/// A header, and at least one row.
pub(crate) struct Sheet {
    /// The names in lower case, with `_` for anything but letters and digits. Empty for a column without a name.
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
        let rows = tftp::sheet_rows(bytes).map_err(|reason| anyhow!(reason))?;
        let mut rows = rows.into_iter().map(|(line, cells)| Row { line, cells });
        let header = rows.next().context("the file is empty")?;
        let sheet = Self {
            columns: header.cells.iter().map(|name| column_name(name)).collect(),
            rows: rows.collect(),
        };
        let mut seen = BTreeSet::new();
        for column in sheet.columns() {
            ensure!(seen.insert(column), "two columns are named `{column}`");
        }
        ensure!(!sheet.rows.is_empty(), "the sheet has a header, but no rows");
        for Row { line, cells } in &sheet.rows {
            let is_named = |index| {
                sheet
                    .columns
                    .get(index)
                    .is_some_and(|name: &String| !name.is_empty())
            };
            let stray = cells
                .iter()
                .enumerate()
                .find(|(index, cell)| !cell.is_empty() && !is_named(*index));
            ensure!(
                stray.is_none(),
                "line {line} has a cell in a column without a name: quote a cell that contains the separator"
            );
        }
        Ok(sheet)
    }

    /// The names of the columns.
    pub(crate) fn columns(&self) -> impl Iterator<Item = &str> {
        self.columns
            .iter()
            .map(String::as_str)
            .filter(|name| !name.is_empty())
    }

    /// Each column's name with the row's cell, which is empty if the row ends before it.
    pub(crate) fn cells<'a>(&'a self, row: &'a Row) -> impl Iterator<Item = (&'a str, &'a str)> {
        let cells = row.cells.iter().map(String::as_str).chain(std::iter::repeat(""));
        self.columns
            .iter()
            .map(String::as_str)
            .zip(cells)
            .filter(|(name, _)| !name.is_empty())
    }
}

fn column_name(header: &str) -> String {
    let words = header.split(|character: char| !character.is_alphanumeric());
    Vec::from_iter(words.filter(|word| !word.is_empty()))
        .join("_")
        .to_lowercase()
}
