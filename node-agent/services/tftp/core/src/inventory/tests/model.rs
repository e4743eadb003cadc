//! Draws histories of machines with two ports, and checks from outside that no assignment starts twice or after its
//! cancellation, and that an undisturbed one does start.

use proptest::prelude::*;

use super::*;

/// Machines 0 and 1 are linked by their UUID and by their serial number. Machines 2 and 3 share placeholders, so the
/// administrator declares their ports.
const MACHINES: u8 = 4;

#[derive(Debug, Clone)]
enum Step {
    /// Assigns a one-time boot to both ports, in one command or in two.
    Assign(u8, bool),
    /// Cancels by `local` or by `unassign`.
    Cancel(u8, bool),
    /// Powers on through a port, and asks a member that lags by some entries. The observation may be lost.
    Select {
        machine: u8,
        port: u8,
        lag: usize,
        is_observed: bool,
    },
    /// One of the boots in progress sends its ticket. Its response may be lost.
    Confirm { boot: usize, is_lost: bool },
    /// The next leader has its state from a snapshot.
    Failover,
    /// Restores the state of some entries ago.
    Restore(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let select = (0..MACHINES, 0..2_u8, 0..4_usize, any::<bool>());
    let step = prop_oneof![
        3 => (0..MACHINES, any::<bool>()).prop_map(|(machine, is_split)| Step::Assign(machine, is_split)),
        1 => (0..MACHINES, any::<bool>()).prop_map(|(machine, is_local)| Step::Cancel(machine, is_local)),
        6 => select.prop_map(|(machine, port, lag, is_observed)| Step::Select { machine, port, lag, is_observed }),
        6 => (0..8_usize, any::<bool>()).prop_map(|(boot, is_lost)| Step::Confirm { boot, is_lost }),
        1 => Just(Step::Failover),
        1 => (0..12_usize).prop_map(Step::Restore),
    ];
    prop::collection::vec(step, 0..80)
}

fn identity(number: u8, side: u8) -> Identity {
    let (uuid, serial) = match number {
        0 => (UUID, "Default string"),
        1 => ("00000000-0000-0000-0000-000000000000", "CZ1"),
        _ => ("03000200-0400-0500-0006-000700080009", "0123456789"),
    };
    machine(2 * number + side, uuid, serial)
}

/// The group, and what an observer in the machine room knows.
struct World {
    group: Group,
    history: Vec<Group>,
    /// For each machine, the log index after which its one allowed installation was assigned.
    allowed: BTreeMap<u8, u64>,
    /// The boots in progress: the machine, its ticket, and the generation that it loaded.
    boots: Vec<(u8, Change, u64)>,
}

impl World {
    fn new() -> Self {
        let mut group = Group::new();
        group
            .edit(vec![
                row("c", &[4, 5], Action::Keep),
                row("d", &[6, 7], Action::Keep),
            ])
            .unwrap();
        Self {
            history: vec![group.clone()],
            group,
            allowed: BTreeMap::new(),
            boots: Vec::new(),
        }
    }

    fn command(&mut self, machine: u8, action: &Action, is_split: bool) {
        let edits = [0, 1].map(|side| Edit::of(port(2 * machine + side), action.clone()));
        for edits in edits.chunks(if is_split { 1 } else { 2 }) {
            self.group.edit(edits.to_vec()).unwrap();
        }
    }

    fn past(&self, entries: usize) -> &Group {
        &self.history[self.history.len().saturating_sub(entries + 1)]
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Assign(machine, is_split) => {
                self.allowed.insert(machine, self.group.index);
                self.command(machine, &Action::Assign(once()), is_split);
            }
            Step::Cancel(machine, is_local) => {
                self.allowed.remove(&machine);
                let action = if is_local {
                    Action::Assign(Target::Local)
                } else {
                    Action::Unassign
                };
                self.command(machine, &action, true);
            }
            Step::Select {
                machine,
                port,
                lag,
                is_observed,
            } => self.select(machine, port, lag, is_observed),
            Step::Confirm { boot, is_lost } if !self.boots.is_empty() => {
                self.confirm(boot % self.boots.len(), is_lost)
            }
            Step::Confirm { .. } => {}
            Step::Failover => {
                let reloaded = self.group.reloaded();
                assert_eq!(reloaded, self.group.inventory);
                self.group.inventory = reloaded;
            }
            Step::Restore(entries) => {
                let index = self.group.index + 1000;
                self.group = Group {
                    index,
                    ..self.past(entries).clone()
                };
                self.group.inventory.note_restore(index);
                self.allowed.clear();
            }
        }
        self.history.push(self.group.clone());
    }

    fn select(&mut self, machine: u8, port: u8, lag: usize, is_observed: bool) {
        let identity = identity(machine, port);
        if let Choice::Once(_, generation) = self.past(lag).choice(&identity) {
            let ticket = Confirmation::Ticket {
                identity: identity.clone(),
                generation,
                nonce: self.history.len() as u64,
            };
            self.boots.push((machine, Change::Confirm(ticket), generation));
        }
        if is_observed {
            self.group.apply(Change::Observe(identity)).unwrap();
        }
    }

    fn confirm(&mut self, boot: usize, is_lost: bool) {
        let (machine, ticket, generation) = self.boots[boot].clone();
        let is_accepted = self.group.apply(ticket.clone()).is_ok();
        if is_lost {
            assert_eq!(
                self.group.clone().apply(ticket).is_ok(),
                is_accepted,
                "a retry gets another response"
            );
            return;
        }
        self.boots.remove(boot);
        if is_accepted {
            let assigned_after = self.allowed.remove(&machine);
            assert!(
                assigned_after.is_some(),
                "machine {machine} starts twice, or after a cancellation or restore"
            );
            assert!(
                assigned_after < Some(generation),
                "machine {machine} starts a replaced assignment"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_assignment_starts_twice_or_after_its_cancellation(steps in steps(), side in 0..2_u8) {
        let mut world = World::new();
        steps.into_iter().for_each(|step| world.take(step));
        for machine in 0..MACHINES {
            world.take(Step::Assign(machine, true));
        }
        for machine in 0..MACHINES {
            // Of two records for one machine, that of the port which has booted first holds its UUID.
            let starts = [side, 1 - side].map(|side| world.group.installs(&identity(machine, side)));
            prop_assert!(starts[0] != starts[1], "machine {machine}: {starts:?}");
        }
    }
}
