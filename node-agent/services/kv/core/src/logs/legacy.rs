//! How a copy was placed before log format 19: by its best overlap with the last extracted lines, or else as a new file.
//! Archives replay such logs, so these rules never change.

use super::{LogFile, LogMark};
use crate::Outcome;

/// Number of log files tracked per server: the current one and the most recently rotated ones.
const GENERATIONS_MAX: usize = 4;
/// A copy of a log that ends shortly before the last extracted line counts as stale if at least this many of its lines
/// match. Fewer suffice if the copy or the list of kept lines is shorter.
const EVIDENCE_LINES: usize = 8;

impl LogMark {
    pub(super) fn guess(&mut self, lines: &[u64]) -> Outcome {
        let newest_first = || self.generations.iter().enumerate().rev();
        let placed = newest_first()
            .find_map(|(at, log)| Some((at, log.continued_by(lines)?)))
            .or_else(|| newest_first().find_map(|(at, log)| Some((at, log.overlapped_by(lines)?))));
        if let Some((at, start)) = placed {
            return self.take(at, lines, start, false);
        }
        let gap = !self.generations.is_empty();
        if self.generations.len() == GENERATIONS_MAX {
            self.generations.remove(0);
        }
        self.generations.push(LogFile::default());
        self.take(self.generations.len() - 1, lines, 0, gap)
    }
}

impl LogFile {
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Value;
    use crate::logs::{Logs, SERVERS_MAX, extracted};

    /// Extracts a copy in which each character stands for a line. Returns the new lines, and whether there is
    /// a gap.
    fn extract(logs: &mut Logs, copy: &str) -> (String, bool) {
        let digests: Vec<u8> = copy
            .chars()
            .flat_map(|line| (line as u64).to_le_bytes())
            .collect();
        match logs.extract(&"server".into(), &Value::from(&digests[..]), LogMark::guess) {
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
            logs.extract(&format!("{number}").into(), &line, LogMark::guess);
        }
        assert_eq!(
            logs.extract(&"one more".into(), &line, LogMark::guess),
            Outcome::Full
        );
        assert_eq!(
            logs.extract(&"0".into(), &line, LogMark::guess),
            extracted(1, false, 1)
        );
        assert_eq!(logs.servers(), SERVERS_MAX);
    }
}
