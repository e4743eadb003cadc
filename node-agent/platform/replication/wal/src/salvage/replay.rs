//! Works out what the remaining records of a damaged log prove about it. Does no I/O.

use std::collections::BTreeMap;

use crate::outline::{Outline, Run};
use crate::record::{Batch, Record};
use crate::types::Position;

/// The end of the log after the records so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Known(Option<Position>),
    /// The last entry has this index, but is damaged, so its leader is unknown.
    Damaged(u64),
    Unknown,
}

pub(super) struct Replay {
    outline: Outline,
    end: End,
    /// The entries since the last gap.
    stretch: Vec<Run>,
    /// The newest committed entry of each leader.
    committed: BTreeMap<(u64, u64), Position>,
    /// The next batch's number.
    number: Option<u64>,
    /// The oldest segment that the log needs.
    oldest: u64,
}

impl Replay {
    pub(super) fn new(oldest: u64) -> Self {
        Self {
            outline: Outline::default(),
            end: End::Known(None),
            stretch: Vec::new(),
            committed: BTreeMap::new(),
            number: None,
            oldest,
        }
    }

    /// Notes that records of any kind may be missing here.
    pub(super) fn gap(&mut self) {
        self.end_stretch();
        self.end = End::Unknown;
        self.outline.is_term_known = false;
    }

    /// The index that the next entry must have.
    pub(super) fn next_index(&self) -> Option<u64> {
        match self.end {
            End::Known(last) => last.map(|last| last.index + 1),
            End::Damaged(index) => Some(index + 1),
            End::Unknown => None,
        }
    }

    pub(super) fn damaged_entry(&mut self) {
        self.end = self.next_index().map_or(End::Unknown, End::Damaged);
    }

    /// `header` is `None` if it is damaged.
    pub(super) fn begin_batch(&mut self, header: Option<Batch>) {
        let number = header.map(|header| header.number).or(self.number);
        if self.number.is_some() && number != self.number {
            self.gap();
        }
        self.number = number.map(|number| number + 1);
    }

    pub(super) fn record(&mut self, record: &Record<'_>) {
        match *record {
            Record::Entry(position, _) => {
                if self.next_index().is_some_and(|next| next != position.index) {
                    self.gap();
                }
                self.ends_with(position);
            }
            Record::Vote(vote) => self.has_term(vote.term),
            Record::Truncate(None) => (self.stretch, self.end) = (Vec::new(), End::Known(None)),
            Record::Truncate(Some(keep)) => {
                self.stretch.retain(|run| run.first <= keep.index);
                self.ends_with(keep);
            }
            Record::Purge(upto) => {
                self.commit(upto);
                if self.end != End::Unknown && self.next_index().is_none_or(|next| next <= upto.index + 1) {
                    self.end_stretch();
                    self.end = End::Known(Some(upto));
                }
            }
        }
    }

    pub(super) fn end_batch(&mut self, header: &Batch) {
        self.oldest = header.oldest;
        if let Some(term) = header.term {
            self.has_term(term);
        }
        let Some(committed) = header.committed else { return };
        self.commit(committed);
        if self.end == End::Damaged(committed.index) {
            self.ends_with(committed);
        }
        // The committed entry may be damaged, but it still vouches for the entries before it.
        let before = self.stretch.iter().rfind(|run| run.first <= committed.index);
        if let Some(run) = before.filter(|_| Some(committed.index) < self.next_index()) {
            self.commit(run.at(run.last.index.min(committed.index)));
        }
    }

    /// `first` is the sequence number of the oldest segment on the disk. The result lists no intact entries.
    pub(super) fn finish(mut self, first: u64, must_reach: Option<u64>) -> Outline {
        let may_end_in_lost_segment = self.oldest < first && self.stretch.is_empty();
        if may_end_in_lost_segment || self.next_index().map(|next| next - 1) < must_reach {
            self.gap();
        }
        self.end_stretch();
        let ends = self.outline.stretches.iter().flatten().map(|run| run.last);
        Outline {
            last: match self.end {
                End::Known(last) => last,
                End::Damaged(_) | End::Unknown => ends.max(),
            },
            is_end_known: matches!(self.end, End::Known(_)),
            committed: self.committed.into_values().collect(),
            ..self.outline
        }
    }

    fn ends_with(&mut self, position: Position) {
        match self.stretch.last_mut() {
            // The entries between two of one leader are that leader's too.
            Some(run) if run.last.leader() == position.leader() => run.last = position,
            _ => self.stretch.push(Run::of(position)),
        }
        self.end = End::Known(Some(position));
    }

    fn end_stretch(&mut self) {
        if !self.stretch.is_empty() {
            self.outline.stretches.push(std::mem::take(&mut self.stretch));
        }
    }

    fn has_term(&mut self, term: u64) {
        (self.outline.term, self.outline.is_term_known) = (term, true);
    }

    fn commit(&mut self, position: Position) {
        let newest = self.committed.entry(position.leader()).or_insert(position);
        *newest = position.max(*newest);
    }
}
