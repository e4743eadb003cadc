//! Exactly-once extraction of log lines: several callers read the same server's log, and each line goes to one of them.
//!
//! A caller sends its whole copy of the log as one digest per line. For each server, a *mark* records how far the log
//! has been extracted. A copy that starts at the first line is aligned with the mark by the hash of all lines before
//! the mark. A copy whose start was truncated is aligned by the last lines before the mark. A stale copy yields no new
//! lines, even if its log has been rotated since.

pub mod lines;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{KvState, Outcome, Value};

/// Maximum number of servers whose logs are tracked.
pub(crate) const SERVERS_MAX: usize = 4096;
/// Number of log files tracked per server: the current one and the most recently rotated ones.
const GENERATIONS_MAX: usize = 4;
/// Number of leading lines kept to identify a log file.
const HEAD_LINES_MAX: usize = 32;
/// How many of the last extracted lines are kept, to find the new lines in a copy of the log whose start was truncated.
const TAIL_LINES_MAX: usize = 256;
/// A copy of a log that ends shortly before the last extracted line counts as stale if at least this many of its lines
/// match. Fewer suffice if the copy or the list of kept lines is shorter.
const EVIDENCE_LINES: usize = 8;

/// The extraction progress of each server.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Logs(BTreeMap<Arc<str>, LogMark>);

#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LogMark {
    /// Total number of extracted lines, across all log files of the server.
    lines: u64,
    /// The tracked log files, newest last.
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
    pub(crate) fn extract(&mut self, server: &Arc<str>, digests: &Value) -> Outcome {
        let (numbers, _) = digests.as_ref().as_chunks::<8>();
        let lines: Vec<u64> = numbers.iter().map(|bytes| u64::from_le_bytes(*bytes)).collect();
        if !self.0.contains_key(server) && self.0.len() >= SERVERS_MAX {
            return Outcome::Full;
        }
        if lines.is_empty() {
            let total = self.0.get(server).map_or(0, |mark| mark.lines);
            return extracted(0, false, total);
        }
        self.0.entry(server.clone()).or_default().extract(&lines)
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
        let newest_first = || self.generations.iter().enumerate().rev();
        let placed = newest_first()
            .find_map(|(at, log)| Some((at, log.continued_by(lines)?)))
            .or_else(|| newest_first().find_map(|(at, log)| Some((at, log.overlapped_by(lines)?))));
        let (start, gap) = match placed {
            Some((at, start)) => {
                if let Some(log) = self.generations.get_mut(at) {
                    log.take(&lines[start..]);
                }
                (start, false)
            }
            None => {
                let gap = !self.generations.is_empty();
                let mut log = LogFile::default();
                log.take(lines);
                if self.generations.len() == GENERATIONS_MAX {
                    self.generations.remove(0);
                }
                self.generations.push(log);
                (0, gap)
            }
        };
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

    /// For a copy whose start was truncated, the index of its first new line; `None` if it overlaps `tail` too little.
    fn overlapped_by(&self, lines: &[u64]) -> Option<usize> {
        let tail = &self.tail[..];
        // The copy starts `skipped` lines after (`later`) or before (`earlier`) the start of the tail.
        let later = (0..tail.len()).map(|skipped| (&tail[skipped..], lines, 0));
        let earlier = (1..lines.len()).map(|skipped| (tail, &lines[skipped..], skipped));
        let mut best: Option<(usize, usize)> = None;
        for (tail, lines_there, skipped) in later.chain(earlier) {
            let common = tail.len().min(lines_there.len());
            let evidence = if common < tail.len() {
                EVIDENCE_LINES.min(lines.len()).min(tail.len())
            } else {
                1
            };
            let (length, start) = best.unwrap_or_default();
            let is_better = (common, skipped + common) > (length, start);
            if common >= evidence && is_better && tail[..common] == lines_there[..common] {
                best = Some((common, skipped + common));
            }
        }
        best.map(|(_, start)| start)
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
        self.logs.servers()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Extracts a copy in which each character stands for a line. Returns the new lines, and whether there is
    /// a gap.
    fn extract(logs: &mut Logs, copy: &str) -> (String, bool) {
        let digests: Vec<u8> = copy
            .chars()
            .flat_map(|line| (line as u64).to_le_bytes())
            .collect();
        match logs.extract(&"server".into(), &Value::from(&digests[..])) {
            Outcome::Extracted { start, gap, .. } => {
                (copy.chars().skip(usize::try_from(start).unwrap()).collect(), gap)
            }
            other => panic!("{other:?}"),
        }
    }

    fn new(text: &str) -> (String, bool) {
        (text.to_owned(), false)
    }

    fn after_a_gap(text: &str) -> (String, bool) {
        (text.to_owned(), true)
    }

    #[test]
    fn growing_log_is_extracted_once() {
        let mut logs = Logs::default();
        assert_eq!(extract(&mut logs, ""), new(""));
        assert_eq!(extract(&mut logs, "abc"), new("abc"));
        assert_eq!(extract(&mut logs, "abc"), new(""));
        assert_eq!(extract(&mut logs, "abcde"), new("de"));
        // A caller with a stale copy.
        assert_eq!(extract(&mut logs, "abcd"), new(""));
        assert_eq!(extract(&mut logs, "a"), new(""));
        assert_eq!(extract(&mut logs, "abcdef"), new("f"));
    }

    #[test]
    fn repeated_lines_are_counted() {
        let mut logs = Logs::default();
        let lines = "a".repeat(1000);
        assert_eq!(extract(&mut logs, &lines[..100]), new(&lines[..100]));
        assert_eq!(extract(&mut logs, &lines[..103]), new("aaa"));
        assert_eq!(extract(&mut logs, &lines[..50]), new(""));
        assert_eq!(extract(&mut logs, &lines), new(&lines[..897]));
    }

    /// A log whose lines all differ.
    fn letters(from: u32, to: u32) -> String {
        (from..to)
            .filter_map(|letter| char::from_u32(0x4e00 + letter))
            .collect()
    }

    #[test]
    fn truncated_log_continues_at_the_mark() {
        let mut logs = Logs::default();
        assert_eq!(extract(&mut logs, &letters(0, 500)), new(&letters(0, 500)));
        assert_eq!(
            extract(&mut logs, &letters(300, 510)),
            new(&letters(500, 510)),
            "in the last lines"
        );
        assert_eq!(
            extract(&mut logs, &letters(100, 520)),
            new(&letters(510, 520)),
            "from before them"
        );
        assert_eq!(
            extract(&mut logs, &letters(519, 530)),
            new(&letters(520, 530)),
            "one line is left"
        );
        assert_eq!(
            extract(&mut logs, &letters(0, 540)),
            new(&letters(530, 540)),
            "whole"
        );
        // Stale copies.
        assert_eq!(extract(&mut logs, &letters(400, 500)), new(""));
        assert_eq!(extract(&mut logs, &letters(200, 420)), new(""));
        // A copy that starts at the first line and ends before the tail.
        assert_eq!(extract(&mut logs, &letters(0, 100)), new(""));
        assert_eq!(
            extract(&mut logs, &letters(541, 550)),
            after_a_gap(&letters(541, 550)),
            "a line is missing"
        );
    }

    #[test]
    fn rotated_log_is_reported_and_the_old_one_is_not_extracted_again() {
        let mut logs = Logs::default();
        assert_eq!(extract(&mut logs, &letters(0, 40)), new(&letters(0, 40)));
        assert_eq!(extract(&mut logs, "xy"), after_a_gap("xy"));
        assert_eq!(extract(&mut logs, "xyz"), new("z"));
        // Two callers read before the rotation: one has nothing new, the other has lines that were not extracted yet.
        assert_eq!(extract(&mut logs, &letters(0, 40)), new(""));
        assert_eq!(extract(&mut logs, &letters(0, 45)), new(&letters(40, 45)));
        assert_eq!(extract(&mut logs, &letters(0, 45)), new(""));
        assert_eq!(extract(&mut logs, "xyzw"), new("w"));
        // After enough rotations, the old log file is no longer tracked.
        for name in ["b", "c", "d", "e"] {
            assert_eq!(extract(&mut logs, name), after_a_gap(name));
        }
        assert_eq!(extract(&mut logs, "xyzw"), after_a_gap("xyzw"));
    }

    #[test]
    fn log_whose_past_was_changed_is_a_gap() {
        let mut logs = Logs::default();
        assert_eq!(extract(&mut logs, "abcd"), new("abcd"));
        assert_eq!(extract(&mut logs, "abXde"), after_a_gap("abXde"));
    }

    #[test]
    fn servers_are_bounded() {
        let mut logs = Logs::default();
        let line = Value::from(&1_u64.to_le_bytes()[..]);
        for number in 0..SERVERS_MAX {
            logs.extract(&format!("{number}").into(), &line);
        }
        assert_eq!(logs.extract(&"one more".into(), &line), Outcome::Full);
        assert_eq!(logs.extract(&"0".into(), &line), extracted(1, false, 1));
        assert_eq!(logs.servers(), SERVERS_MAX);
    }
}
