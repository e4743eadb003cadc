//! Puts one log together from the intact parts of several disks. Does no I/O.

use std::collections::BTreeMap;
use std::ops::Range;

use wal::{Position, Run};

use crate::storage::bootstrap_plan::FIRST_INDEX;
use crate::storage::inventory::{Inventory, Roster};

/// The position of the empty snapshot from which seeds bootstrap a group.
pub(crate) const BOOTSTRAP: Position = Position {
    term: 0,
    node: 0,
    index: FIRST_INDEX,
};
/// Maximum number of lost ranges that a message lists.
const LISTED_MAX: usize = 8;

/// Where to get each part of a log. A source is an index into the inventories.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Assembly {
    pub(crate) base: Base,
    /// The entries after the base, in order, each run with its source.
    pub(crate) pieces: Vec<(usize, Run)>,
    /// The indexes after the base of which no source has the right entry.
    pub(crate) lost: Vec<Range<u64>>,
    pub(crate) last: Option<Position>,
}

/// The state that precedes the entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Base {
    /// The log starts with entry 0.
    Nothing,
    /// The snapshot at [`BOOTSTRAP`], which any member can write again.
    Bootstrap,
    /// A source's snapshot, and its last entry.
    Snapshot(usize, Position),
}

impl Base {
    pub(crate) const fn position(self) -> Option<Position> {
        match self {
            Self::Nothing => None,
            Self::Bootstrap => Some(BOOTSTRAP),
            Self::Snapshot(_, position) => Some(position),
        }
    }
}

impl Assembly {
    /// Assembles the log that ends with `last`. No snapshot may be newer than that.
    pub(crate) fn up_to(last: Option<Position>, inventories: &[Inventory], roster: &Roster) -> Self {
        let history = last.map_or_else(Vec::new, |last| history(last, inventories));
        let from = |base| Self::from_base(base, last, &history, inventories);
        let snapshots = inventories.iter().enumerate();
        let snapshots =
            snapshots.filter_map(|(source, inventory)| Some(Base::Snapshot(source, inventory.snapshot?)));
        // A restored group may have a snapshot at the same position, but its first leader has a higher node id.
        let is_bootstrapped = matches!(history[..], [first, second, ..] if first.last == BOOTSTRAP && second.last.node <= FIRST_INDEX)
            && roster.at.is_some()
            && roster.at <= newest_committed(inventories);
        let empty = if is_bootstrapped {
            Base::Bootstrap
        } else {
            Base::Nothing
        };
        // Of equally good ones, the first wins: this member's own snapshot.
        let best = snapshots.chain([empty]).map(from).min_by_key(Self::lost_entries);
        best.expect("there is at least the empty base")
    }

    fn from_base(base: Base, last: Option<Position>, history: &[Run], inventories: &[Inventory]) -> Self {
        let mut copies = Vec::new();
        for (source, inventory) in inventories.iter().enumerate() {
            for intact in &inventory.log.intact {
                if let Ok(at) = history.binary_search_by_key(&intact.last.leader(), |run| run.last.leader()) {
                    let (first, last) = (
                        intact.first.max(history[at].first),
                        intact.last.min(history[at].last),
                    );
                    copies.extend((first <= last.index).then_some((source, Run { first, last })));
                }
            }
        }
        copies.sort_by_key(|(source, run)| (run.first, *source));
        let (mut pieces, mut lost) = (Vec::new(), Vec::new());
        let mut next = base.position().map_or(0, |base| base.index + 1);
        for (source, run) in copies {
            if run.last.index >= next {
                lost.push(next..run.first);
                pieces.push((
                    source,
                    Run {
                        first: run.first.max(next),
                        ..run
                    },
                ));
                next = run.last.index + 1;
            }
        }
        lost.push(next..last.map_or(0, |last| last.index + 1));
        // The entry `last` itself may have been overruled.
        if lost.iter().all(Range::is_empty)
            && pieces.last().map(|(_, run)| run.last).or(base.position()) != last
        {
            lost.extend(last.map(|last| last.index..last.index + 1));
        }
        lost.retain(|range| !range.is_empty());
        Self {
            base,
            pieces,
            lost,
            last,
        }
    }

    fn lost_entries(&self) -> u64 {
        self.lost.iter().map(|range| range.end - range.start).sum()
    }

    /// Names the lost entries for the administrator; `None` if there are none.
    pub(crate) fn describe_loss(&self) -> Option<String> {
        let listed = self
            .lost
            .iter()
            .take(LISTED_MAX)
            .map(|range| match (range.start, range.end - 1) {
                (0, last) => format!(
                    "everything up to log entry {last}, including any configuration, users and access rules"
                ),
                (first, last) if first == last => format!("log entry {first}"),
                (first, last) => format!("log entries {first} to {last}"),
            });
        let more = (self.lost.len() > LISTED_MAX).then(|| format!("{} entries in all", self.lost_entries()));
        listed.chain(more).reduce(|all, one| format!("{all}, {one}"))
    }
}

fn committed(inventories: &[Inventory]) -> impl Iterator<Item = Position> {
    let all = inventories.iter();
    all.flat_map(|inventory| inventory.log.committed.iter().copied().chain(inventory.snapshot))
}

pub(crate) fn newest_committed(inventories: &[Inventory]) -> Option<Position> {
    committed(inventories).max()
}

/// The entries that provably precede `last` in its log, and `last` itself: one run for each leader, in order.
///
/// A disk may also hold entries that a later leader has overwritten. An entry counts only if it is committed, or if it
/// precedes one that counts, in some member's log or among those of its own leader (Raft paper, §5.3).
fn history(last: Position, inventories: &[Inventory]) -> Vec<Run> {
    let logs = || inventories.iter().map(|inventory| &inventory.log);
    let mut candidates = BTreeMap::new();
    let add = |candidates: &mut BTreeMap<_, Position>, position: Position| {
        let newest = candidates.entry(position.leader()).or_insert(position);
        *newest = position.max(*newest);
    };
    for position in committed(inventories)
        .filter(|position| *position < last)
        .chain([last])
    {
        add(&mut candidates, position);
    }
    let mut history: Vec<Run> = Vec::new();
    while let Some((leader, last)) = candidates.pop_last() {
        let runs = logs().flat_map(|log| log.stretches.iter().flatten().chain(&log.intact));
        let firsts = runs
            .filter(|run| run.last.leader() == leader)
            .map(|run| run.first);
        for pair in logs()
            .flat_map(|log| &log.stretches)
            .flat_map(|stretch| stretch.windows(2))
        {
            if pair[1].last.leader() == leader && pair[0].last.leader() < leader {
                add(&mut candidates, pair[0].last);
            }
        }
        // A committed entry overrules later leaders' entries that contradict it (Raft paper, §5.4.2).
        if history.last().is_some_and(|later| later.first <= last.index) {
            history.clear();
        }
        history.push(Run {
            first: firsts.fold(last.index, u64::min),
            last,
        });
    }
    history.reverse();
    history
}
