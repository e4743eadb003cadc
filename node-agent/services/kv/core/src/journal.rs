//! Journals: named, append-only logs of bounded size. New entries evict the oldest ones.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use replication::LogTime;
use serde::{Deserialize, Serialize};

use crate::keyspace::off_memory;
use crate::{Blob, Compacted, KvState, Outcome, Value};

/// Maximum number of journals.
pub(crate) const JOURNALS_MAX: usize = 1024;
/// Maximum number of entries in a journal.
const ENTRIES_MAX: usize = 10_000;
/// Maximum total size of a journal's entries.
const BYTES_MAX: usize = 4 << 20;
/// A log index or revision at or above this value shows that the group was restored from a backup. A restored group continues its
/// indexes from the time of the restore in microseconds since the Unix epoch, and that time passed this value in
/// 2005.
const RESTORED_COUNTER_MIN: u64 = 1 << 50;

/// An entry of a journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Time of the Raft log entry that appended it, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// Content of the entry.
    pub value: Blob,
}

/// Jumps in a journal's numbering, caused by restores from backups. Maps the number of a retained entry to the number
/// of the next entry, so there is at most one gap per entry.
pub(crate) type Gaps = BTreeMap<u64, u64>;

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(crate) struct Journals {
    journals: BTreeMap<Arc<str>, Journal>,
    #[serde(skip)]
    bytes: u64,
    #[serde(skip)]
    entries: u64,
    #[serde(skip)]
    off_memory: u64,
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Journal {
    /// The number of the oldest retained entry, minus one.
    dropped: u64,
    entries: VecDeque<Entry>,
    /// Jumps in the entry numbers, caused by restores from backups. Snapshots store them in a separate section.
    #[serde(skip)]
    gaps: Gaps,
    #[serde(skip)]
    bytes: usize,
    /// The sum of [`off_memory`] over the entries.
    #[serde(skip)]
    off_memory: u64,
}

impl Journals {
    /// Recomputes the derived fields, which snapshots do not store, after the journals were loaded from one.
    pub(crate) fn index(&mut self) {
        for journal in self.journals.values_mut() {
            journal.bytes = journal.entries.iter().map(Entry::bytes).sum();
            journal.off_memory = journal.entries.iter().map(|entry| off_memory(&entry.value)).sum();
        }
        self.off_memory = self.journals.values().map(|journal| journal.off_memory).sum();
        self.bytes = self.journals.values().map(|journal| journal.bytes as u64).sum();
        self.entries = self.journals.values().map(Journal::count).sum();
    }

    /// Whether a snapshot can leave the journals out.
    pub(crate) fn is_empty(&self) -> bool {
        self.journals.is_empty()
    }

    /// Total size of all entries in bytes.
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The part of [`Journals::bytes`] that takes no memory.
    pub(crate) const fn off_memory(&self) -> u64 {
        self.off_memory
    }

    /// How many entries there are in all journals.
    pub(crate) const fn entries(&self) -> u64 {
        self.entries
    }

    pub(crate) fn count(&self) -> usize {
        self.journals.len()
    }

    /// Makes the numbers of all later entries greater than `number`. Stored entries keep theirs.
    pub(crate) fn count_from(&mut self, number: u64) {
        for journal in self.journals.values_mut() {
            if journal.number_at(journal.entries.len()) <= number {
                journal.gaps.insert(journal.last(), number + 1);
            }
        }
    }

    /// The gaps of the journals that have any.
    pub(crate) fn gaps(&self) -> BTreeMap<Arc<str>, Gaps> {
        let restored = self
            .journals
            .iter()
            .filter(|(_, journal)| !journal.gaps.is_empty());
        restored
            .map(|(name, journal)| (name.clone(), journal.gaps.clone()))
            .collect()
    }

    /// The inverse of [`Journals::gaps`].
    pub(crate) fn set_gaps(&mut self, mut gaps: BTreeMap<Arc<str>, Gaps>) {
        for (name, journal) in &mut self.journals {
            journal.gaps = gaps.remove(name).unwrap_or_default();
        }
    }

    /// Appends an entry. If this creates the journal, its numbering starts at `start` + 1.
    pub(crate) fn append(&mut self, name: Arc<str>, entry: Entry, start: u64) -> Outcome {
        if self.journals.len() >= JOURNALS_MAX && !self.journals.contains_key(&name) {
            return Outcome::Full;
        }
        let journal = self.journals.entry(name).or_insert_with(|| Journal {
            dropped: start,
            ..Journal::default()
        });
        self.bytes -= journal.bytes as u64;
        self.entries -= journal.count();
        self.off_memory -= journal.off_memory;
        journal.append(entry);
        self.bytes += journal.bytes as u64;
        self.entries += journal.count();
        self.off_memory += journal.off_memory;
        Outcome::Appended {
            index: journal.last(),
        }
    }

    /// Removes a journal. Returns whether there was one.
    pub(crate) fn remove(&mut self, name: &str) -> bool {
        let Some(journal) = self.journals.remove(name) else {
            return false;
        };
        self.bytes -= journal.bytes as u64;
        self.entries -= journal.count();
        self.off_memory -= journal.off_memory;
        true
    }

    /// A journal's entries with their numbers; see [`KvState::journal`].
    pub(crate) fn read(
        &self,
        name: &str,
        from: Option<u64>,
    ) -> Option<Result<impl Iterator<Item = (u64, &Entry)>, Compacted>> {
        self.journals.get(name).map(|journal| journal.read(from))
    }

    /// The number of a journal's last entry; 0 when there is none.
    pub(crate) fn last(&self, name: &str) -> u64 {
        self.journals.get(name).map_or(0, Journal::last)
    }

    /// The last entries of all journals together, the oldest first.
    pub(crate) fn tail(&self, most: usize) -> Vec<(&str, u64, &Entry)> {
        let ends = self.journals.iter().flat_map(|(name, journal)| {
            let skipped = journal.entries.len().saturating_sub(most);
            let end = journal.entries.iter().enumerate().skip(skipped);
            end.map(move |(index, entry)| (&**name, journal.number_at(index), entry))
        });
        let mut tail: Vec<_> = ends.collect();
        tail.sort_by_key(|(_, _, entry)| entry.unix_ms);
        tail.split_off(tail.len().saturating_sub(most))
    }
}

impl Journal {
    fn count(&self) -> u64 {
        self.entries.len() as u64
    }

    fn last(&self) -> u64 {
        self.entries
            .len()
            .checked_sub(1)
            .map_or(self.dropped, |index| self.number_at(index))
    }

    /// The number of the entry at `index` in `entries`.
    fn number_at(&self, index: usize) -> u64 {
        let skip = |number, (&before, &after): (&u64, &u64)| match number > before {
            true => number + (after - before - 1),
            false => number,
        };
        self.gaps.iter().fold(self.dropped + 1 + index as u64, skip)
    }

    fn append(&mut self, entry: Entry) {
        self.bytes += entry.bytes();
        self.off_memory += off_memory(&entry.value);
        self.entries.push_back(entry);
        // A single entry that is larger than the limit stays until the next one comes.
        while self.entries.len() > ENTRIES_MAX || (self.bytes > BYTES_MAX && self.entries.len() > 1) {
            if let Some(oldest) = self.entries.pop_front() {
                self.bytes -= oldest.bytes();
                self.off_memory -= off_memory(&oldest.value);
                let number = self.dropped + 1;
                self.dropped = self.gaps.remove(&number).map_or(number, |next| next - 1);
            }
        }
    }

    fn read(&self, from: Option<u64>) -> Result<impl Iterator<Item = (u64, &Entry)>, Compacted> {
        let oldest = self.dropped + 1;
        let from = from.unwrap_or(oldest);
        if from < oldest {
            return Err(Compacted { oldest });
        }
        let gaps = self.gaps.range(..from);
        let unused: u64 = gaps.map(|(before, after)| from.min(*after) - before - 1).sum();
        let skipped = usize::try_from(from - oldest - unused)
            .unwrap_or(usize::MAX)
            .min(self.entries.len());
        let numbers = (skipped..).map(|index| self.number_at(index));
        Ok(numbers.zip(self.entries.range(skipped..)))
    }
}

impl Entry {
    fn bytes(&self) -> usize {
        self.value.len()
    }
}

impl KvState {
    /// A journal's entries with their numbers, starting at `from` or at the oldest one. `None` if the journal does not
    /// exist, and an error if `from` has been evicted.
    pub fn journal(
        &self,
        name: &str,
        from: Option<u64>,
    ) -> Option<Result<impl Iterator<Item = (u64, &Entry)>, Compacted>> {
        self.journals.read(name, from)
    }

    /// The number of a journal's last entry; 0 if it has none.
    #[must_use]
    pub fn journal_last(&self, name: &str) -> u64 {
        self.journals.last(name)
    }

    /// The last `most` entries across all journals, oldest first, as journal name, number and entry.
    #[must_use]
    pub fn journal_tail(&self, most: usize) -> Vec<(&str, u64, &Entry)> {
        self.journals.tail(most)
    }

    /// Number of journals.
    #[must_use]
    pub fn journals(&self) -> usize {
        self.journals.count()
    }

    pub(crate) fn append(&mut self, at: LogTime, journal: Arc<str>, value: Value) -> Outcome {
        let entry = Entry {
            unix_ms: self.wall_ms(at.unix_ms),
            value: Blob::new(value),
        };
        // In a restored group, number a new journal's entries from a counter that has jumped to the time of the restore.
        // The original group may have had a journal of the same name, and its entry numbers must not be reused.
        let start = [self.revision, at.index]
            .into_iter()
            .find(|counter| *counter >= RESTORED_COUNTER_MIN);
        self.journals.append(journal, entry, start.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn append(journals: &mut Journals, name: &str, text: &str) -> Outcome {
        let entry = Entry {
            unix_ms: 1,
            value: text.into(),
        };
        journals.append(name.into(), entry, 0)
    }

    fn numbers(journals: &Journals, from: Option<u64>) -> Result<Vec<u64>, Compacted> {
        let entries = journals.read("j", from).unwrap()?;
        Ok(entries.map(|(number, _)| number).collect())
    }

    #[test]
    fn entries_are_numbered_and_read_from_a_number_on() {
        let mut journals = Journals::default();
        assert!(journals.read("j", None).is_none());
        for number in 1..=3 {
            assert_eq!(
                append(&mut journals, "j", "entry"),
                Outcome::Appended { index: number }
            );
        }
        assert_eq!(numbers(&journals, None), Ok(vec![1, 2, 3]));
        assert_eq!(numbers(&journals, Some(3)), Ok(vec![3]));
        assert_eq!(numbers(&journals, Some(9)), Ok(vec![]));
        assert_eq!(numbers(&journals, Some(0)), Err(Compacted { oldest: 1 }));
        assert_eq!((journals.bytes(), journals.last("j")), (15, 3));
        append(&mut journals, "k", "newest");
        let tail: Vec<_> = journals
            .tail(2)
            .into_iter()
            .map(|(name, number, _)| (name, number))
            .collect();
        assert_eq!(tail, [("j", 3), ("k", 1)]);
        assert!(journals.remove("j") && !journals.remove("j"));
        assert_eq!(journals.bytes(), 6);
    }

    #[test]
    fn readers_continue_across_the_gaps_of_restores() {
        let mut journals = Journals::default();
        for restored_at in [&[100][..], &[150, 200]] {
            append(&mut journals, "j", "x");
            append(&mut journals, "j", "x");
            let last = journals.last("j");
            restored_at.iter().for_each(|at| journals.count_from(*at));
            assert_eq!(journals.last("j"), last);
            assert_eq!(numbers(&journals, Some(last + 1)), Ok(vec![]));
        }
        assert_eq!(append(&mut journals, "j", "x"), Outcome::Appended { index: 201 });
        let all = [1, 2, 101, 102, 201];
        for from in (1..=203).chain([u64::MAX]) {
            let expected = all.into_iter().filter(|number| *number >= from).collect();
            assert_eq!(numbers(&journals, Some(from)), Ok(expected), "from {from}");
        }
        assert_eq!(journals.tail(1)[0].1, 201);
        // The first two entries are evicted, and their gap with them.
        for _ in 0..ENTRIES_MAX - 3 {
            append(&mut journals, "j", "x");
        }
        assert_eq!(numbers(&journals, Some(2)), Err(Compacted { oldest: 101 }));
        assert_eq!(numbers(&journals, None).unwrap()[..4], [101, 102, 201, 202]);
        assert_eq!(journals.gaps()["j"], Gaps::from([(102, 201)]));
    }

    #[test]
    fn oldest_entries_make_room() {
        let mut journals = Journals::default();
        for _ in 0..ENTRIES_MAX + 2 {
            append(&mut journals, "j", "x");
        }
        assert_eq!(numbers(&journals, Some(2)), Err(Compacted { oldest: 3 }));
        assert_eq!(numbers(&journals, None).unwrap().len(), ENTRIES_MAX);
        for _ in 0..3 {
            append(&mut journals, "j", &"x".repeat(BYTES_MAX / 2));
        }
        assert_eq!(numbers(&journals, None).unwrap().len(), 2);
        assert_eq!(journals.bytes(), BYTES_MAX as u64);
        let mut back: Journals = postcard::from_bytes(&postcard::to_allocvec(&journals).unwrap()).unwrap();
        back.index();
        assert_eq!((back.bytes(), back.last("j")), (journals.bytes(), 10_005));
        for number in 1..JOURNALS_MAX {
            append(&mut journals, &number.to_string(), "");
        }
        assert_eq!(append(&mut journals, "one more", ""), Outcome::Full);
    }
}
