//! Decides from the members' inventories how a member in quarantine gets a log again. Does no I/O.
//!
//! A leader and an index identify an entry's content, so any member's copy will do. The question is where the rebuilt
//! log must end, for the member to keep what it has promised under its node id:
//!
//! 1. If the member still knows its last entry and its term, it rebuilds that log. It needs only intact copies.
//!    It does so even if a leader could admit it again, because the group would lack its vote meanwhile.
//! 2. Otherwise, and without a leader, it adopts the newest log whose end is known. That log has all committed entries
//!    unless a majority has lost its end. All voters must respond, because one may still count a lost acknowledgement.
//! 3. If a majority lost power with relaxed durability, the lost end was never promised. One member creates a new
//!    group with all entries, so that no index or revision is used twice.
//!
//! The design follows Alagappan and others, "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018.

use wal::Position;

use crate::contract::group::NodeId;
use crate::membership::recovery::disk::TERM_MARGIN;
use crate::membership::repair::assembly::{Assembly, newest_committed};
use crate::storage::inventory::{Inventory, Roster};

/// After this many failed repairs, a leader may admit the member instead. A busy group can compact its log faster than
/// a repair copies it.
const FAILED_REPAIRS_MAX: u32 = 3;

/// The inventories of the members that have responded. The first is this member's.
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) inventories: Vec<Inventory>,
    /// The newest membership in them.
    pub(crate) roster: Roster,
    /// How often this process has failed to rebuild its files.
    pub(crate) failed_repairs: u32,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The group has a leader, which admits this member under a new node id.
    Rejoin,
    /// Rebuild the log, and resume under the same node id, with a vote in `term`.
    Resume { log: Assembly, term: u64 },
    /// Create a new group from these entries.
    Merge(Assembly),
    /// Nothing can be done without the administrator or another member, for this reason.
    Wait(String),
}

impl Survey {
    pub(crate) fn add(&mut self, inventory: Inventory) {
        self.roster.update(&inventory.roster);
        self.inventories.push(inventory);
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.inventories.iter().any(|inventory| inventory.has_leader)
    }

    /// Whether this member can be repaired in place, so that no leader should remove its node id. If copies are
    /// missing now, any leader has them.
    pub(crate) fn keeps_node_id(&self) -> bool {
        let own = &self.inventories[0];
        own.knows_promises()
            && self.roster.nodes.iter().any(|(id, _)| Some(*id) == own.node)
            && self.failed_repairs < FAILED_REPAIRS_MAX
    }

    pub(crate) fn decide(&self) -> Decision {
        let own = &self.inventories[0];
        if self.has_leader() && !self.keeps_node_id() {
            return Decision::Rejoin;
        }
        if own.node.is_none() {
            return Decision::Wait("only a leader can admit this member again".to_owned());
        }
        if own.knows_promises()
            && let Some(resume) = self.resume(own.log.last, 1)
        {
            return resume;
        }
        if let Some(silent) = self.silent_voters() {
            return Decision::Wait(format!("there is no response from {silent}"));
        }
        let incomplete = || Decision::Wait("some data has no intact copy on any member".to_owned());
        if self.is_end_certain() {
            let known = self
                .inventories
                .iter()
                .filter(|inventory| inventory.log.is_end_known);
            let end = known.filter_map(|inventory| inventory.log.last).max();
            return self.resume(end, TERM_MARGIN).unwrap_or_else(incomplete);
        }
        let is_unsynced = |id| self.of(id).is_some_and(|inventory| inventory.is_unsynced);
        if !self.roster.has_majority(is_unsynced) {
            return Decision::Wait("a majority of the voters has lost the end of its log".to_owned());
        }
        let first = self
            .roster
            .voting_nodes()
            .map(|(id, _)| *id)
            .find(|id| is_unsynced(*id));
        match self.salvage() {
            log if !log.lost.is_empty() => incomplete(),
            log if first == own.node => Decision::Merge(log),
            _ => Decision::Wait("another member is about to resume the group".to_owned()),
        }
    }

    /// All that is left of the newest log.
    pub(crate) fn salvage(&self) -> Assembly {
        let ends = self.inventories.iter().map(|inventory| {
            // A commit index can be stored before its entry.
            let committed = inventory
                .log
                .committed
                .iter()
                .copied()
                .max()
                .filter(|_| !inventory.is_unsynced);
            inventory.log.last.max(inventory.snapshot).max(committed)
        });
        Assembly::up_to(ends.flatten().max(), &self.inventories, &self.roster)
    }

    /// Says what disaster recovery would lose.
    pub(crate) fn loss(&self) -> String {
        let salvage = self.salvage();
        let mut losses = Vec::from_iter(salvage.describe_loss());
        if !self.is_end_certain() {
            losses.push(format!(
                "any writes after log entry {}",
                salvage.last.map_or(0, |last| last.index)
            ));
        }
        if losses.is_empty() {
            "nothing".to_owned()
        } else {
            losses.join(", and ")
        }
    }

    /// The highest term that any member knows.
    pub(crate) fn term(&self) -> u64 {
        let of = |inventory: &Inventory| {
            let last = inventory.log.last.max(inventory.snapshot);
            inventory.log.term.max(last.map_or(0, |last| last.term))
        };
        self.inventories.iter().map(of).max().unwrap_or(0)
    }

    fn resume(&self, end: Option<Position>, term_margin: u64) -> Option<Decision> {
        let end = end.max(newest_committed(&self.inventories));
        let log = Assembly::up_to(end, &self.inventories, &self.roster);
        let term = self.term() + term_margin;
        (end.is_some() && log.lost.is_empty()).then_some(Decision::Resume { log, term })
    }

    fn of(&self, id: NodeId) -> Option<&Inventory> {
        self.inventories
            .iter()
            .find(|inventory| inventory.node == Some(id))
    }

    /// Whether each quorum has a member that knows where its log ends.
    fn is_end_certain(&self) -> bool {
        let is_uncertain = |id| self.of(id).is_none_or(|inventory| !inventory.log.is_end_known);
        !self.roster.voters.is_empty() && !self.roster.has_majority(is_uncertain)
    }

    /// The names of the voters that have not responded, not even with an empty disk.
    fn silent_voters(&self) -> Option<String> {
        let silent = self.roster.voting_nodes().filter(|(id, node)| {
            self.of(*id).is_none()
                && self
                    .inventories
                    .iter()
                    .all(|inventory| inventory.name != node.name)
        });
        silent
            .map(|(_, node)| node.name.clone())
            .reduce(|all, name| format!("{all}, {name}"))
    }
}

#[cfg(test)]
mod tests;
