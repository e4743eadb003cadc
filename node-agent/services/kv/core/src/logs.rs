//! Exactly-once extraction of log lines: several callers read the same server's log, and each line goes to one of them.
//!
//! - `placed`, `positions`: a copy whose lines have positions, and what has been handed out of such logs
//! - `lines`, and this file: a copy without positions, which a caller sends as one digest per line
//! - `legacy`: how such a copy was placed before log format 19
//!
//! For a server without positions, a *mark* records how far the log has been extracted. A copy that starts at the first line
//! is aligned with the mark by the hash of all lines before the mark. A copy whose start was truncated is aligned by the last
//! lines before the mark. Any other copy is refused.

mod legacy;
pub mod lines;
mod placed;
mod positions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{KvState, Outcome, Value};
pub use placed::PlacedCopy;
pub(crate) use positions::PositionedLogs;
pub use positions::{Coverage, Position, Stretch};

/// Maximum number of servers whose logs are tracked.
pub(crate) const SERVERS_MAX: usize = 4096;
/// Number of leading lines kept to identify a log file.
const HEAD_LINES_MAX: usize = 32;
/// How many of the last extracted lines are kept, to find the new lines in a copy of the log whose start was truncated.
const TAIL_LINES_MAX: usize = 256;

/// Why the store cannot tell where a copy lies in its log. Stored on disk, so only append variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Unplaced {
    /// The copy has neither the log's first lines nor its last extracted ones.
    #[error(
        "the copy neither begins as the known log does, nor has its last {TAIL_LINES_MAX} extracted lines: it is late, too short, \
         or from a rotated file. Post a longer one, or use a new server name with `file` and `offset`, or `timestamps`"
    )]
    NoOverlap,
    /// The last extracted lines fit in several ways.
    #[error(
        "the last extracted lines repeat, so the copy could continue the log in several places. Post the whole log, or use a new \
         server name with `file` and `offset`, or `timestamps`"
    )]
    Ambiguous,
    /// Earlier copies had another kind of position, or none.
    #[error(
        "earlier copies of this server's log gave their position in another way: do as they did, or use a new server name"
    )]
    OtherKind,
}

/// The extraction progress of each server.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Logs(BTreeMap<Arc<str>, LogMark>);

#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LogMark {
    /// Total number of extracted lines, across all log files of the server.
    lines: u64,
    /// The tracked log files, newest last. Only logs from before format 19 have more than one.
    generations: Vec<LogFile>,
}

/// One log file of a server, from the first line that was seen until its rotation.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LogFile {
    /// The number of lines extracted from this file so far.
    position: u64,
    /// Hash of all lines extracted from this file, in their order.
    chain: u64,
    /// Digests of the first lines, at most [`HEAD_LINES_MAX`].
    head: Vec<u64>,
    /// Digests of the last extracted lines, at most [`TAIL_LINES_MAX`].
    tail: Vec<u64>,
}

impl Logs {
    /// Claims the new lines of a copy. `digests` has 8 bytes for each line, little-endian.
    fn extract(
        &mut self,
        server: &Arc<str>,
        digests: &Value,
        place: fn(&mut LogMark, &[u64]) -> Outcome,
    ) -> Outcome {
        let (numbers, _) = digests.as_ref().as_chunks::<8>();
        let lines: Vec<u64> = numbers.iter().map(|bytes| u64::from_le_bytes(*bytes)).collect();
        if !self.0.contains_key(server) && self.0.len() >= SERVERS_MAX {
            return Outcome::Full;
        }
        if lines.is_empty() {
            let total = self.0.get(server).map_or(0, |mark| mark.lines);
            return extracted(0, false, total);
        }
        place(self.0.entry(server.clone()).or_default(), &lines)
    }

    /// Number of servers whose logs are tracked.
    pub(crate) fn servers(&self) -> usize {
        self.0.len()
    }
}

fn extracted(start: usize, gap: bool, total: u64) -> Outcome {
    Outcome::Extracted {
        start: start as u64,
        gap,
        total,
    }
}

impl LogMark {
    fn extract(&mut self, lines: &[u64]) -> Outcome {
        if self.generations.is_empty() {
            self.generations.push(LogFile::default());
        }
        let newest_first = || self.generations.iter().enumerate().rev();
        let whole = newest_first().find_map(|(at, log)| Some(Ok((at, log.continued_by(lines)?))));
        let mut truncated = newest_first().map(|(at, log)| Ok((at, log.ended_in(lines)?)));
        match whole.or_else(|| truncated.find(|placed| *placed != Err(Unplaced::NoOverlap))) {
            Some(Ok((at, start))) => self.take(at, lines, start, false),
            Some(Err(why)) => Outcome::Unplaced(why),
            None => Outcome::Unplaced(Unplaced::NoOverlap),
        }
    }

    /// Hands out the lines from `start` on, which continue the generation `at`.
    fn take(&mut self, at: usize, lines: &[u64], start: usize, gap: bool) -> Outcome {
        self.generations[at].take(&lines[start..]);
        self.lines += (lines.len() - start) as u64;
        extracted(start, gap, self.lines)
    }
}

impl LogFile {
    /// For a copy that starts at the first line of this log file, the index of its first new line; otherwise `None`.
    fn continued_by(&self, lines: &[u64]) -> Option<usize> {
        let common = self.head.len().min(lines.len());
        if self.head[..common] != lines[..common] {
            return None;
        }
        let position = usize::try_from(self.position).unwrap_or(usize::MAX);
        if let Some(before) = lines.get(..position) {
            return (chain(0, before) == self.chain).then_some(position);
        }
        // The copy ends before the last extracted line. Where the copy overlaps `tail`, the lines must match.
        let first = position - self.tail.len();
        let seen = lines.get(first..).unwrap_or_default();
        (seen == &self.tail[..seen.len()]).then_some(lines.len())
    }

    /// For a copy whose start was truncated, the index of its first new line. The copy must have the whole `tail`, and that must
    /// fit in only one way.
    fn ended_in(&self, lines: &[u64]) -> Result<usize, Unplaced> {
        let tail = &self.tail[..];
        let mut ends = (TAIL_LINES_MAX..)
            .zip(lines.windows(TAIL_LINES_MAX))
            .filter(|(_, window)| *window == tail);
        let (end, _) = ends.next().ok_or(Unplaced::NoOverlap)?;
        // A tail of mostly equal lines may occur elsewhere in the log, so finding it does not show where the copy lies.
        let repeats = BTreeSet::from_iter(tail).len() <= TAIL_LINES_MAX / 2;
        match repeats || ends.next().is_some() {
            true => Err(Unplaced::Ambiguous),
            false => Ok(end),
        }
    }

    /// Records `lines` as extracted from this file.
    fn take(&mut self, lines: &[u64]) {
        self.position += lines.len() as u64;
        self.chain = chain(self.chain, lines);
        let room = HEAD_LINES_MAX - self.head.len();
        self.head.extend(lines.iter().take(room));
        let last = lines.len().saturating_sub(TAIL_LINES_MAX);
        self.tail.extend(&lines[last..]);
        let surplus = self.tail.len().saturating_sub(TAIL_LINES_MAX);
        self.tail.drain(..surplus);
    }
}

/// Extends a running hash with more line digests. They are already hashes, so this only has to mix in their order.
fn chain(from: u64, lines: &[u64]) -> u64 {
    lines.iter().fold(from, |hash, line| {
        let mixed = (hash ^ line).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed ^ (mixed >> 32)
    })
}

impl KvState {
    /// Number of servers whose logs have been extracted from.
    #[must_use]
    pub fn log_servers(&self) -> usize {
        self.logs.servers() + self.positioned_logs.servers()
    }

    pub(crate) fn extract(&mut self, server: &Arc<str>, digests: &Value) -> Outcome {
        match (self.has_format_19(), self.positioned_logs.has(server)) {
            (false, _) => self.logs.extract(server, digests, LogMark::guess),
            (true, false) => self.logs.extract(server, digests, LogMark::extract),
            (true, true) => Outcome::Unplaced(Unplaced::OtherKind),
        }
    }

    pub(crate) fn extract_at(&mut self, server: Arc<str>, copy: &Coverage) -> Outcome {
        match self.logs.0.contains_key(&server) {
            true => Outcome::Unplaced(Unplaced::OtherKind),
            false => self.positioned_logs.extract(server, copy),
        }
    }
}

#[cfg(test)]
mod tests;
