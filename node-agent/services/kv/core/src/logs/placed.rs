//! Gives each line of a caller's copy its position. Only the first and the last enter the Raft log.

use jiff::Timestamp;
use kv_api::{Refusal, Value};
use sha2::{Digest as _, Sha256};

use super::positions::{Coverage, Position, Stretch};

/// The lines of a copy, with their positions. An unterminated last line is not among them, because it may still grow.
pub struct PlacedCopy<'a> {
    /// Each line's position and where it begins in `text`. Positions rise.
    lines: Vec<(Position, usize)>,
    text: &'a [u8],
    /// What the copy covers.
    pub coverage: Coverage,
}

/// The lines of a text that ends with a newline, each with where it begins.
fn lines(text: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    lines.scan(0, |end, line| {
        Some((std::mem::replace(end, *end + line.len()), line))
    })
}

/// The timestamp with which a line begins, in nanoseconds since 1970.
fn timestamp(line: &[u8]) -> Option<u64> {
    let word = str::from_utf8(line.split(u8::is_ascii_whitespace).next()?).ok()?;
    let timestamp: Timestamp = word.trim_start_matches('\u{feff}').parse().ok()?;
    u64::try_from(timestamp.as_nanosecond()).ok()
}

impl<'a> PlacedCopy<'a> {
    /// Places a copy that begins `offset` bytes into a file.
    ///
    /// # Errors
    /// If no file can be that long, or the copy has too many lines.
    pub fn in_file(copy: &'a [u8], identity: &str, offset: u64) -> Result<Self, Refusal> {
        let text = super::lines::bounded(super::lines::considered(copy, true))?;
        let end = offset
            .checked_add(text.len() as u64)
            .ok_or_else(|| Refusal::bad("`offset` is too large"))?;
        let digest = Sha256::digest(identity);
        Ok(Self {
            lines: lines(text).map(|(at, _)| ((offset + at as u64, 0), at)).collect(),
            text,
            coverage: Coverage {
                file: digest.first_chunk().copied().map(u64::from_le_bytes),
                stretch: ((offset, 0), (end, 0)),
                may_begin: offset == 0 || text.is_empty(),
            },
        })
    }

    /// Places a copy by its timestamps. `offset` lines with its first timestamp precede it. If that number is unknown, so are
    /// the positions of the lines with that timestamp, and they are left out.
    ///
    /// # Errors
    /// If the timestamps are missing or fall, or the copy has too many lines.
    pub fn by_timestamps(copy: &'a [u8], offset: Option<u64>) -> Result<Self, Refusal> {
        let text = super::lines::bounded(super::lines::considered(copy, true))?;
        let missing = |what| Refusal::bad(format!("{what} with a timestamp such as 2027-01-05T10:00:00Z"));
        let mut placed = Vec::<(Position, usize)>::new();
        for (number, (at, line)) in (1..).zip(lines(text)) {
            let position = match (placed.last().map(|(last, _)| *last), timestamp(line)) {
                (None, None) if offset.is_some() => return Err(missing("the first line does not begin")),
                (None, None) => continue,
                (None, Some(time)) => (time, offset.unwrap_or_default()),
                (Some((last, _)), Some(time)) if time > last => (time, 0),
                (Some((last, _)), Some(time)) if time < last => {
                    return Err(Refusal::bad(format!(
                        "line {number} has an earlier timestamp than the line before it: sort the lines, or give the position \
                         with `file` and `offset`"
                    )));
                }
                (Some((last, earlier)), _) => (last, earlier.saturating_add(1)),
            };
            placed.push((position, at));
        }
        let stretch = match placed.first().zip(placed.last()) {
            None if !text.is_empty() => return Err(missing("no line begins")),
            None => Stretch::default(),
            Some(((first, _), (last, _))) => {
                let start = if offset.is_some() {
                    *first
                } else {
                    (first.0.saturating_add(1), 0)
                };
                (start, (last.0, last.1.saturating_add(1)))
            }
        };
        Ok(Self {
            lines: placed,
            text,
            coverage: Coverage {
                file: None,
                stretch,
                may_begin: offset == Some(0) || text.is_empty(),
            },
        })
    }

    /// The lines in these stretches.
    #[must_use]
    pub fn select(&self, stretches: &[Stretch]) -> Value {
        let at = |position: &Position| {
            let line = self
                .lines
                .get(self.lines.partition_point(|(own, _)| own < position));
            line.map_or(self.text.len(), |(_, at)| *at)
        };
        let parts = stretches
            .iter()
            .map(|(start, end)| &self.text[at(start)..at(end)]);
        Value::from(&Vec::from_iter(parts).concat()[..])
    }
}
