//! Describes which entries a log has, without their payloads.

use serde::{Deserialize, Serialize};

use crate::types::Position;
use crate::wal::Wal;

/// Consecutive entries of one leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The index of the first entry.
    pub first: u64,
    /// The last entry.
    pub last: Position,
}

/// What is known about a log, which may be damaged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outline {
    /// The entries that can be read. In a damaged log, they include truncated and purged ones.
    pub intact: Vec<Run>,
    /// Each element lists, in order, entries that were in the log at the same time. Damage that may hide a truncation
    /// separates two elements.
    pub stretches: Vec<Vec<Run>>,
    /// Entries that are known to be committed; at least the newest of them.
    pub committed: Vec<Position>,
    /// The last entry, or the last purged one. Unless `is_end_known`, the log may have had later ones.
    pub last: Option<Position>,
    /// Whether `last` is certain.
    pub is_end_known: bool,
    /// The term of the last vote. Unless `is_term_known`, the member may have voted in a later one.
    pub term: u64,
    /// Whether `term` is certain.
    pub is_term_known: bool,
}

impl Run {
    /// A run of one entry.
    #[must_use]
    pub const fn of(position: Position) -> Self {
        Self {
            first: position.index,
            last: position,
        }
    }

    /// Joins ascending positions into runs.
    pub fn join(positions: impl IntoIterator<Item = Position>) -> Vec<Self> {
        let mut runs: Vec<Self> = Vec::new();
        for position in positions {
            match runs.last_mut() {
                Some(run) if run.at(run.last.index + 1) == position => run.last = position,
                _ => runs.push(Self::of(position)),
            }
        }
        runs
    }

    /// The position that this run's leader gives to the entry `index`.
    #[must_use]
    pub const fn at(self, index: u64) -> Position {
        Position { index, ..self.last }
    }

    /// Whether the entry is part of this run.
    #[must_use]
    pub fn contains(self, position: Position) -> bool {
        (self.at(self.first)..=self.last).contains(&position)
    }
}

impl Position {
    /// The term and the node id of the leader that proposed the entry.
    #[must_use]
    pub const fn leader(self) -> (u64, u64) {
        (self.term, self.node)
    }
}

impl Wal {
    /// Describes this log from memory, queued entries included.
    #[must_use]
    pub fn outline(&self) -> Outline {
        let state = self.handle.shared.lock();
        let intact = Run::join(state.index.positions());
        Outline {
            stretches: vec![intact.clone()],
            intact,
            committed: state.purged.into_iter().chain(state.committed).collect(),
            last: state.index.last().or(state.purged),
            is_end_known: true,
            term: state.vote.map_or(0, |vote| vote.term),
            is_term_known: true,
        }
    }
}
