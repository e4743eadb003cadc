//! Splits CSV (RFC 4180) into records, with any separator and line ending. Pure.
//!
//! `csv-core` is asked for one cell at a time, because it has no option for two things that typed files need. A space
//! may precede a quote, as in `a, "b, c"`. And a quote that is never closed must be an error, where the library reads
//! all further rows as one cell.

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};

/// One row of a file.
#[derive(Debug)]
pub(super) struct Record {
    /// The line in which the row starts, counted from 1.
    pub(super) line: usize,
    /// Without quotes, and without whitespace outside them.
    pub(super) cells: Vec<String>,
    /// Whether the file ends in the middle of this row: it has no line ending, and fewer cells than the row before it.
    pub(super) is_truncated: bool,
}

/// Yields the records that have any text, and ends after an error.
pub(super) struct Records<'a> {
    reader: Reader,
    text: &'a str,
    separator: char,
    /// The part of `text` that is not read yet.
    rest: &'a str,
    /// An offset into `text`, and its line. The library counts only line feeds.
    counted: (usize, usize),
    /// The number of cells in the row that was yielded last.
    width: usize,
}

impl<'a> Records<'a> {
    pub(super) fn new(text: &'a str, separator: u8) -> Self {
        Self {
            reader: ReaderBuilder::new().delimiter(separator).build(),
            text,
            separator: separator.into(),
            rest: text,
            counted: (0, 1),
            width: 0,
        }
    }

    /// Skips whitespace other than the separator and the characters in `kept`.
    fn skip_whitespace(&mut self, kept: &[char]) {
        let is_skipped = |next: char| next.is_whitespace() && next != self.separator && !kept.contains(&next);
        self.rest = self.rest.trim_start_matches(is_skipped);
    }

    /// The line in which `rest`, an end of the text, starts.
    fn line_of(&mut self, rest: &str) -> usize {
        let ((start, line), end) = (self.counted, self.text.len() - rest.len());
        let passed = &self.text[start..end];
        let lone_returns = passed
            .split('\r')
            .skip(1)
            .filter(|after| !after.starts_with('\n'));
        self.counted = (end, line + passed.matches('\n').count() + lone_returns.count());
        self.counted.1
    }

    fn record(&mut self) -> Result<Record, String> {
        let (line, mut cells) = (self.line_of(self.rest), Vec::new());
        loop {
            self.skip_whitespace(&LINE_ENDS);
            let start = self.rest;
            let (written, ends_record) = self.next_cell();
            let trimmed =
                written.trim_end_matches(|last: char| last.is_whitespace() || last == self.separator);
            cells.push(unquoted(trimmed).ok_or_else(|| {
                format!(
                    "line {}: a quote is not closed, or text follows it: write a quote inside a cell as two",
                    self.line_of(start)
                )
            })?);
            if ends_record {
                let is_truncated = !written.ends_with(LINE_ENDS) && cells.len() < self.width;
                return Ok(Record {
                    line,
                    cells,
                    is_truncated,
                });
            }
        }
    }

    /// Returns the next cell as it is written, with the character that ends it, and whether its row ends there.
    fn next_cell(&mut self) -> (&'a str, bool) {
        let mut length = 0;
        let ends_record = loop {
            let (result, read, _) = self
                .reader
                .read_field(&self.rest.as_bytes()[length..], &mut [0; 64]);
            length += read;
            match result {
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => {}
                ReadFieldResult::Field { record_end } => break record_end,
                ReadFieldResult::End => break true,
            }
        };
        let (written, rest) = self.rest.split_at(length);
        self.rest = rest;
        (written, ends_record)
    }
}

impl Iterator for Records<'_> {
    type Item = Result<Record, String>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            self.skip_whitespace(&[]);
            if self.rest.is_empty() {
                return None;
            }
            match self.record() {
                Ok(record) if record.cells.iter().all(|cell| cell.trim().is_empty()) => {}
                Ok(record) => {
                    self.width = record.cells.len();
                    return Some(Ok(record));
                }
                Err(reason) => {
                    self.rest = "";
                    return Some(Err(reason));
                }
            }
        }
    }
}

/// A cell's value; `None` if it starts with a quote that does not close at its end.
fn unquoted(cell: &str) -> Option<String> {
    let Some(quoted) = cell.strip_prefix('"') else {
        return Some(cell.to_owned());
    };
    let inner = quoted.strip_suffix('"')?;
    let is_closed = inner.split("\"\"").all(|part| !part.contains('"'));
    is_closed.then(|| {
        inner
            .replace("\"\"", "\"")
            .replace("\r\n", "\n")
            .replace('\r', "\n")
    })
}

const LINE_ENDS: [char; 2] = ['\r', '\n'];
