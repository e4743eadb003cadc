//! Splits CSV (RFC 4180) into records, with any separator and line ending. Pure.
//!
//! The `csv` crate accepts every input: after a quote that is never closed, it reads all further rows as one cell. Here
//! that is an error.

/// How far the end of a plain line is looked for, in bytes. A file may have no line feed at all.
const PLAIN_LINE_BYTES_MAX: usize = 4096;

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
    rest: &'a str,
    separator: char,
    line: usize,
    /// The number of cells in the row that was yielded last.
    width: usize,
}

impl<'a> Records<'a> {
    /// Reads `text`, which starts in `line` of its file.
    pub(super) const fn new(text: &'a str, separator: char, line: usize) -> Self {
        Self {
            rest: text,
            separator,
            line,
            width: 0,
        }
    }

    /// Reads a row that has no quotes and ends with a line feed. Most do, and this is several times faster.
    fn plain_record(&mut self) -> Option<Record> {
        let end = self.rest[..self.rest.floor_char_boundary(PLAIN_LINE_BYTES_MAX)].find('\n')?;
        let text = self.rest[..end].strip_suffix('\r').unwrap_or(&self.rest[..end]);
        if text.contains('"') || text.contains('\r') {
            return None;
        }
        let record = Record {
            line: self.line,
            cells: text
                .split(self.separator)
                .map(|cell| cell.trim().to_owned())
                .collect(),
            is_truncated: false,
        };
        (self.rest, self.line) = (&self.rest[end + 1..], self.line + 1);
        Some(record)
    }

    fn record(&mut self) -> Result<Record, String> {
        if let Some(record) = self.plain_record() {
            return Ok(record);
        }
        let (line, mut cells) = (self.line, vec![self.cell()?]);
        while let Some(rest) = self.rest.strip_prefix(self.separator) {
            self.rest = rest;
            cells.push(self.cell()?);
        }
        let is_truncated = self.rest.is_empty() && cells.len() < self.width;
        let rest = self.rest.strip_prefix('\r').unwrap_or(self.rest);
        self.rest = rest.strip_prefix('\n').unwrap_or(rest);
        self.line += 1;
        Ok(Record {
            line,
            cells,
            is_truncated,
        })
    }

    fn cell(&mut self) -> Result<String, String> {
        let (start, line) = (self.rest, self.line);
        let plain = self.until_cell_end().trim();
        if !plain.starts_with('"') {
            return Ok(plain.to_owned());
        }
        let mut rest = &start.trim_start()[1..];
        let mut cell = String::new();
        loop {
            let Some((text, after)) = rest.split_once('"') else {
                return Err(format!("line {line}: a quote is not closed"));
            };
            cell.push_str(text);
            self.rest = after;
            let Some(after_second) = after.strip_prefix('"') else {
                break;
            };
            cell.push('"');
            rest = after_second;
        }
        if !self.until_cell_end().trim().is_empty() {
            return Err(format!(
                "line {line}: a quote is not closed, or text follows it: write a quote inside a cell as two"
            ));
        }
        let cell = cell.replace("\r\n", "\n").replace('\r', "\n");
        self.line += cell.matches('\n').count();
        Ok(cell)
    }

    fn until_cell_end(&mut self) -> &'a str {
        let end = self.rest.find([self.separator, '\r', '\n']);
        let (text, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        text
    }
}

impl Iterator for Records<'_> {
    type Item = Result<Record, String>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.rest.is_empty() {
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
        None
    }
}
