//! Three machines around [`next`], for an exhaustive search. Raft's elections and appends are atomic steps.
//!
//! Any response to a survey may be lost, and anything may happen between a decision and its effect. A fault stops a
//! machine and may harm its disk, or loses the response to a join. The steps assert the safety rules.

use wal::{Outline, Position, Run};

use super::tests::{member, seed_survey};
use super::*;
use crate::storage::inventory::{Inventory, Roster};
use crate::storage::types::MemberNode;

const FAULTS: u8 = 2;
const ALL: [usize; 3] = [0, 1, 2];

/// A log entry, with the membership that is in force after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    term: u16,
    leader: u8,
    /// Each machine's node id; 0 for none.
    ids: [u8; 3],
    votes: [bool; 3],
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Disk {
    #[default]
    Empty,
    Intact,
    /// The entry with this index is unreadable.
    Damaged(usize),
    /// The last entry and the vote are unreadable.
    EndLost,
    /// The leader has told the member that its node id is gone.
    Removed,
}

/// A decision that has not taken effect.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Pending {
    Bootstrap,
    Begin(u8),
    Join(u8),
    Resume(Vec<Entry>, u16),
}

/// The log and the term are what the node id has promised, even where the disk has lost them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Machine {
    is_down: bool,
    disk: Disk,
    planned: Option<u8>,
    group: u8,
    id: u8,
    term: u16,
    /// The newest term in which another member has counted on this one.
    promised: u16,
    log: Vec<Entry>,
    /// How many entries it knows to be committed.
    committed: usize,
    pending: Option<Pending>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct State {
    machines: [Machine; 3],
    leader: Option<usize>,
    committed: Vec<Entry>,
    groups: u8,
    faults: u8,
    /// How many faults have destroyed a promise.
    losses: u8,
}

/// The derived hash would take most of the search's time.
impl std::hash::Hash for Entry {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        hasher.write_u16(self.term << 4 | u16::from(self.leader));
    }
}

impl Entry {
    fn at(self, index: usize) -> Position {
        Position {
            term: self.term.into(),
            node: self.leader.into(),
            index: index as u64,
        }
    }

    fn is_quorum(self, has: impl Fn(usize) -> bool) -> bool {
        let voters = || ALL.into_iter().filter(|number| self.votes[*number]);
        2 * voters().filter(|number| has(*number)).count() > voters().count()
    }

    fn roster(self, index: usize) -> Roster {
        let listed = || ALL.into_iter().filter(|number| self.ids[*number] != 0);
        let node = |number: usize| MemberNode {
            name: number.to_string(),
            ..MemberNode::default()
        };
        let voters = listed().filter(|number| self.votes[*number]);
        Roster {
            at: Some(self.at(index)),
            voters: vec![voters.map(|number| self.ids[number].into()).collect()],
            nodes: listed()
                .map(|number| (self.ids[number].into(), node(number)))
                .collect(),
        }
    }
}

impl Machine {
    fn runs(&self) -> bool {
        !self.is_down && self.disk == Disk::Intact
    }

    fn promise(&mut self, term: u16) {
        (self.term, self.promised) = (term, term);
    }

    fn end(&self) -> Option<Position> {
        Some(self.log.last()?.at(self.log.len() - 1))
    }

    fn can_read(&self, index: usize) -> bool {
        self.disk != Disk::Damaged(index) && index + usize::from(self.disk == Disk::EndLost) < self.log.len()
    }

    fn inventory(&self, number: usize, has_leader: bool) -> Inventory {
        let readable = || (0..self.log.len()).filter(|index| self.can_read(*index));
        let at = |index: usize| self.log[index].at(index);
        let (intact, last) = (Run::join(readable().map(at)), readable().next_back());
        let is_known = matches!(self.disk, Disk::Intact | Disk::Damaged(_));
        Inventory {
            name: number.to_string(),
            node: (self.id != 0 && self.disk != Disk::Removed).then_some(self.id.into()),
            has_leader,
            log: Outline {
                stretches: vec![intact.clone()],
                intact,
                committed: (0..self.committed)
                    .filter(|index| Some(*index) <= last)
                    .map(at)
                    .collect(),
                last: last.map(at),
                is_end_known: is_known,
                term: if is_known { self.term.into() } else { 0 },
                is_term_known: is_known,
            },
            // `member.json` has a copy of the membership.
            roster: self
                .log
                .last()
                .map(|last| last.roster(self.log.len() - 1))
                .unwrap_or_default(),
            ..Inventory::default()
        }
    }
}

impl State {
    /// The states after one step of the machines that are up.
    pub(super) fn after_progress(&self) -> Vec<Self> {
        let mut after = Vec::new();
        for (number, machine) in self
            .machines
            .iter()
            .enumerate()
            .filter(|(_, machine)| !machine.is_down)
        {
            let others = ALL
                .into_iter()
                .filter(|other| *other != number && !self.machines[*other].is_down);
            let others = Vec::from_iter(others);
            if machine.pending.is_some() {
                after.push(self.with(|state| state.act(number)));
            } else if self.leader == Some(number) {
                after.extend(
                    others
                        .iter()
                        .map(|other| self.with(|state| state.replicate(number, *other))),
                );
            } else {
                for reached in others
                    .chunks(1)
                    .chain(Some(&others[..]).filter(|all| all.len() == 2))
                    .chain([&[][..]])
                {
                    after.extend(match machine.disk {
                        Disk::Intact => self.elect(number, reached),
                        _ => self.decide(number, reached),
                    });
                }
            }
        }
        after
    }

    pub(super) fn after_restart(&self) -> Vec<Self> {
        let down = ALL.into_iter().filter(|number| self.machines[*number].is_down);
        down.map(|number| self.with(|state| state.machines[number].is_down = false))
            .collect()
    }

    pub(super) fn after_fault(&self) -> Vec<Self> {
        let mut after = Vec::new();
        // The last two machines are interchangeable until the first fault.
        let victims = match self.faults {
            0 => 2,
            FAULTS => 0,
            _ => 3,
        };
        for (number, machine) in self.machines.iter().enumerate().take(victims) {
            let mut disks = vec![machine.disk, Disk::Empty];
            if machine.disk == Disk::Intact {
                // This entry has the fewest copies of all that leave the end known.
                disks.extend(machine.log.len().checked_sub(2).map(Disk::Damaged));
                disks.push(Disk::EndLost);
            }
            after.extend(
                disks
                    .into_iter()
                    .map(|disk| self.with(|state| state.stop(number, disk))),
            );
            if let Some(Pending::Join(group)) = machine.pending {
                after.push(self.with(|state| {
                    state.admit(number, group);
                    state.machines[number].pending = None;
                    state.faults += 1;
                }));
            }
        }
        after
    }

    /// Whether a leader has committed its whole log, and reaches a quorum.
    pub(super) fn serves(&self) -> bool {
        self.leader.is_some_and(|leader| {
            self.machines[leader].log == self.committed
                && self
                    .membership(leader)
                    .is_quorum(|other| self.follows(leader, other))
        })
    }

    pub(super) fn is_whole(&self) -> bool {
        self.serves()
            && self.leader.is_some_and(|leader| {
                ALL.into_iter()
                    .all(|other| self.membership(leader).votes[other] && self.follows(leader, other))
            })
    }

    /// Whether a majority is up, knows all its promises, and has an intact copy of each of its entries.
    pub(super) fn has_repairable_quorum(&self) -> bool {
        let up = Vec::from_iter(
            self.machines
                .iter()
                .filter(|machine| !machine.is_down && machine.id != 0),
        );
        self.losses == 0 && up.len() >= 2 && up.iter().all(|machine| has_copies(&machine.log, &up))
    }

    /// Whether the bootstrap is over or unharmed, one disk at most has lost a promise, and each entry has an intact copy.
    pub(super) fn is_repairable(&self) -> bool {
        let all = self.machines.each_ref();
        let mut needed = all.iter().filter(|machine| machine.disk != Disk::EndLost);
        let has_begun = self.faults == 0 || all.iter().all(|machine| machine.planned.is_none());
        has_begun && self.losses <= 1 && needed.all(|machine| has_copies(&machine.log, &all))
    }

    fn with(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut state = self.clone();
        change(&mut state);
        let groups = state
            .machines
            .iter()
            .filter(|machine| machine.id != 0)
            .map(|machine| machine.group);
        assert_eq!(groups.clone().min(), groups.max(), "two groups after {self:?}");
        state
    }

    fn stop(&mut self, number: usize, disk: Disk) {
        let machine = &mut self.machines[number];
        self.faults += 1;
        self.losses += u8::from(matches!(disk, Disk::Empty | Disk::EndLost));
        if disk == Disk::Empty {
            *machine = Machine::default();
        }
        (machine.is_down, machine.disk, machine.pending) = (true, disk, None);
        self.leader.take_if(|leader| *leader == number);
    }

    fn membership(&self, number: usize) -> Entry {
        *self.machines[number].log.last().unwrap()
    }

    fn accepts_call(&self, from: usize, to: usize) -> bool {
        self.machines[to].runs() && self.membership(from).ids[to] == self.machines[to].id
    }

    fn follows(&self, leader: usize, other: usize) -> bool {
        self.accepts_call(leader, other) && self.machines[other].term == self.machines[leader].term
    }

    fn elect(&self, number: usize, reached: &[usize]) -> Option<Self> {
        let candidate = &self.machines[number];
        let last = *candidate
            .log
            .last()
            .filter(|last| last.votes[number] && self.leader.is_none())?;
        let voters = [reached, &[number]].concat();
        let grants = |voter: &usize| {
            self.accepts_call(number, *voter) && self.machines[*voter].end() <= candidate.end()
        };
        if !voters.iter().all(grants) || !last.is_quorum(|voter| voters.contains(&voter)) {
            return None;
        }
        assert!(
            candidate.log.starts_with(&self.committed),
            "{number} loses a write in {self:?}"
        );
        let term = 1 + voters.iter().map(|voter| self.machines[*voter].term).max()?;
        Some(self.with(|state| {
            voters
                .iter()
                .for_each(|voter| state.machines[*voter].promise(term));
            state.machines[number].log.push(Entry {
                term,
                leader: candidate.id,
                ..last
            });
            state.leader = Some(number);
        }))
    }

    /// Copies the leader's log, and promotes a learner that has it.
    fn replicate(&mut self, leader: usize, to: usize) {
        let Machine { term, log, .. } = self.machines[leader].clone();
        let mut last = self.membership(leader);
        if !self.accepts_call(leader, to) {
            if self.serves() && self.machines[to].runs() {
                self.machines[to].disk = Disk::Removed;
            }
            return;
        }
        if self.machines[to].term > term {
            (self.leader, self.machines[leader].term) = (None, self.machines[to].term);
            return;
        }
        self.machines[to].promise(term);
        self.machines[to].log.clone_from(&log);
        if last
            .is_quorum(|other| self.machines[other].id == last.ids[other] && self.machines[other].log == log)
        {
            self.machines[leader].committed = log.len();
            self.committed = log;
            if !std::mem::replace(&mut last.votes[to], true) {
                self.machines[leader].log.push(last);
            }
        }
        self.machines[to].committed = self.machines[leader].committed;
    }

    fn survey(&self, sources: &[usize]) -> Survey {
        let mut survey = Survey::default();
        for source in sources {
            let has_leader = self.serves() && self.leader.is_some_and(|leader| self.follows(leader, *source));
            survey.add(self.machines[*source].inventory(*source, has_leader));
        }
        survey
    }

    fn seed_survey(&self, number: usize, reached: &[usize]) -> SeedSurvey {
        let response = |other: usize| match &self.machines[other] {
            _ if !reached.contains(&other) => Err(String::new()),
            machine if machine.runs() => Ok(member(other + 1, &uuid(machine.group).to_string())),
            _ => Ok(member(other + 1, "")),
        };
        let responses = ALL.into_iter().filter(|other| *other != number).map(response);
        SeedSurvey {
            disk_allows_bootstrap: (self.machines[number].id == 0)
                .then_some(())
                .ok_or_else(String::new),
            ..seed_survey(number + 1, self.machines[number].planned.map(uuid), responses)
        }
    }

    fn decide(&self, number: usize, reached: &[usize]) -> Option<Self> {
        let (machine, sources) = (&self.machines[number], [&[number], reached].concat());
        let survey = (machine.id != 0).then(|| self.survey(&sources));
        let quarantine = survey.as_ref().map(|survey| Quarantine {
            identity: Identity {
                group_id: uuid(machine.group),
                node_id: machine.id.into(),
            },
            survey,
            is_recovery_requested: false,
        });
        let pending = match next(Some(&self.seed_survey(number, reached)), quarantine) {
            Next::Idle | Next::Wait(_) => return None,
            Next::Bootstrap(_) => Pending::Bootstrap,
            Next::Begin { group } => Pending::Begin(group.as_bytes()[15]),
            Next::Join { group, .. } => Pending::Join(group.as_bytes()[15]),
            Next::Resume { log, term } => {
                let entries = log.pieces.iter().flat_map(|(source, run)| {
                    let entries = self.machines[sources[*source]].log.iter().enumerate();
                    entries
                        .filter(|(index, entry)| run.contains(entry.at(*index)))
                        .map(|(_, entry)| *entry)
                });
                Pending::Resume(entries.collect(), term.try_into().unwrap())
            }
            Next::Merge | Next::Salvage => panic!("{number} creates a second group in {self:?}"),
        };
        // The other steps check their conditions again, so a delay changes nothing.
        let is_delayed = matches!(pending, Pending::Join(_) | Pending::Resume(..));
        Some(self.with(|state| {
            state.machines[number].pending = Some(pending);
            if !is_delayed {
                state.act(number);
            }
        }))
    }

    fn act(&mut self, number: usize) {
        let intact = |group, id, log| Machine {
            disk: Disk::Intact,
            group,
            id,
            log,
            ..Machine::default()
        };
        match self.machines[number].pending.take() {
            Some(Pending::Bootstrap) if self.machines.iter().all(|seed| !seed.is_down && seed.id == 0) => {
                self.groups += u8::from(self.machines[number].planned.is_none());
                self.machines
                    .iter_mut()
                    .for_each(|seed| seed.planned = Some(self.groups));
                self.machines[number].pending = Some(Pending::Begin(self.groups));
                self.committed.clear();
            }
            Some(Pending::Begin(group)) if self.machines[number].planned == Some(group) => {
                let first = Entry {
                    term: 0,
                    leader: 0,
                    ids: [1, 2, 3],
                    votes: [true; 3],
                };
                self.machines[number] = intact(group, first.ids[number], vec![first]);
            }
            Some(Pending::Join(group)) => {
                if let Some(id) = self.admit(number, group) {
                    self.machines[number] = intact(group, id, Vec::new());
                }
            }
            Some(Pending::Resume(log, term)) => {
                let old = &self.machines[number];
                let kept = old
                    .log
                    .iter()
                    .zip(&self.committed)
                    .take_while(|(own, committed)| own == committed);
                let keeps_promises = term > old.promised && log.starts_with(&old.log[..kept.count()]);
                assert!(
                    keeps_promises,
                    "{number} resumes with {log:?} in term {term} in {self:?}"
                );
                self.machines[number] = Machine {
                    term,
                    promised: old.promised,
                    ..intact(old.group, old.id, log)
                };
            }
            _ => {}
        }
    }

    /// Lets the leader remove the machine's former node id. Once that is committed, returns a new one.
    fn admit(&mut self, number: usize, group: u8) -> Option<u8> {
        let leader = self
            .leader
            .filter(|leader| self.serves() && self.machines[*leader].group == group)?;
        let mut entry = self.membership(leader);
        let id = (entry.ids[number] == 0).then(|| 3 + u8::try_from(self.committed.len()).unwrap());
        (entry.ids[number], entry.votes[number]) = (id.unwrap_or(0), false);
        self.machines[leader].log.push(entry);
        if id.is_some() {
            self.replicate(leader, 3 - leader - number);
        }
        id
    }
}

/// Whether each entry is readable somewhere. Only a commit or the next entry proves that a copy is the right one.
fn has_copies(log: &[Entry], machines: &[&Machine]) -> bool {
    let has = |machine: &Machine, index| {
        let shares = |index| machine.can_read(index) && machine.log.get(index) == log.get(index);
        shares(index) && (index + 1 == log.len() || index < machine.committed || shares(index + 1))
    };
    (0..log.len()).all(|index| machines.iter().any(|machine| has(machine, index)))
}

fn uuid(group: u8) -> Uuid {
    Uuid::from_u128(group.into())
}
