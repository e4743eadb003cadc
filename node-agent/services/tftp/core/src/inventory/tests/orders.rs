//! Deadlines and profiles that install. The model draws the life of a machine room, and checks it from the disks.

use proptest::prelude::*;
use proptest::test_runner::{TestRng, TestRunner};

use super::declared::resource;
use super::*;

const HOUR_MS: u64 = 3_600_000;
/// The UUID of each board. The last two share one, which is no known placeholder.
const BOARDS: [&str; 4] = [UUID, OTHER_UUID, SHARED_UUID, SHARED_UUID];
const SHARED_UUID: &str = "77112233-4455-6677-8899-aabbccddeeff";
/// Machines with an even number are in a playbook of commands, and the others in manifests.
const MACHINES: usize = BOARDS.len();

fn always() -> Target {
    Target::Always("debian".parse().unwrap())
}

fn before(hour: u64) -> Terms {
    Terms {
        deadline_ms: Some(hour * HOUR_MS),
        ..Terms::default()
    }
}

impl Group {
    fn import(&mut self, target: Target, terms: Terms) -> Result<Vec<Edited>, Refusal> {
        self.import_row(row("a", &[1], Action::Import(target)), terms)
    }

    fn import_row(&mut self, row: Edit, terms: Terms) -> Result<Vec<Edited>, Refusal> {
        self.apply(Change::edits(vec![(row, terms)], self.index, false))
    }

    fn at_hour(&mut self, hour: u64) -> &mut Self {
        self.unix_ms = hour * HOUR_MS;
        self
    }
}

#[test]
fn ticket_is_refused_after_the_deadline_until_a_sheet_moves_that() {
    let (mut group, server) = (Group::new(), machine(1, "", ""));
    group.import(once(), before(2)).unwrap();
    let ticket = group.select(&server).unwrap();
    assert_eq!(group.reloaded(), group.inventory);
    assert_eq!(group.at_hour(2).apply(ticket), Err(Refusal::Void));
    assert_eq!(
        (group.choice(&server), group.inventory.next_deadline_ms()),
        (Choice::Local, None)
    );

    let (name, record) = group.inventory.device(&port(1)).unwrap();
    let mut cache = Group::former();
    cache
        .inventory
        .mirror(vec![(name.clone(), Some(record.for_cache()))], Vec::new());
    assert!(cache.select(&server).is_none());

    group.import(once(), Terms::default()).unwrap();
    assert!(!group.installs(&server));
    assert_eq!(group.import(once(), before(4)).unwrap()[0].assigned, Some(once()));
    assert!(group.installs(&server));
    group.import(once(), before(6)).unwrap();
    assert!(!group.installs(&server));
}

#[test]
fn ticket_with_the_right_generation_is_refused_for_other_variables() {
    let (mut group, server) = (Group::new(), machine(1, "", ""));
    group.import(once(), before(2)).unwrap();
    let Choice::Once(_, generation) = group.choice(&server) else {
        panic!("the machine has no order");
    };
    let outdated = group.inventory.nonce(&server, u64::MAX);
    let mut correction = Edit::of(port(1), Action::Keep);
    correction
        .variables
        .insert("disk".to_owned(), Some("/dev/sdb".to_owned()));
    group.edit(vec![correction]).unwrap();
    let (current, unmarked) = (group.inventory.nonce(&server, u64::MAX), u64::MAX - (1 << 62));
    let refused = [current, outdated, unmarked].map(|nonce| {
        let identity = server.clone();
        group.inventory.is_for_another_profile(&Confirmation::Ticket {
            identity,
            generation,
            nonce,
        })
    });
    assert_eq!(refused, [false, true, false]);
}

#[test]
fn order_that_arrives_expired_needs_more_than_a_new_deadline_and_cancels_no_command() {
    let (mut group, server) = (Group::new(), machine(1, "", ""));
    assert_eq!(
        group.at_hour(3).import(once(), before(2)).unwrap()[0].assigned,
        Some(Target::Local)
    );
    let mut by_command = group.clone();
    by_command.assign(port(1), once());
    by_command.import(once(), before(2)).unwrap();
    assert!(by_command.installs(&server));

    assert!(group.import(once(), before(4)).unwrap()[0].is_waiting);
    group.edit(vec![Edit::of(port(1), Action::Resume)]).unwrap();
    assert!(group.clone().installs(&server) && !group.at_hour(4).installs(&server));
}

#[test]
fn undated_row_waits_after_a_restore_or_the_removal_of_its_installed_device() {
    let server = machine(1, "", "");
    let mut removed = Group::new();
    removed.assign(port(1), once());
    assert!(removed.installs(&server));
    removed.edit(vec![Edit::of(port(1), Action::Remove)]).unwrap();
    for mut group in [Group::new().restored(), removed] {
        group.import(once(), Terms::default()).unwrap();
        assert_eq!(group.choice(&server), Choice::Held(Hold::Installed));
    }
}

#[test]
fn pending_row_that_is_edited_to_name_an_installed_machine_waits() {
    let server = machine(2, "", "");
    for target in [once(), Target::Local] {
        let mut group = Group::new();
        group.assign(port(2), target.clone());
        assert_eq!(group.installs(&server), target == once());
        group.import(once(), before(2)).unwrap();
        group
            .import_row(row("a", &[2], Action::Import(once())), before(2))
            .unwrap();
        assert_eq!(group.choice(&server), Choice::Held(Hold::Installed));
    }
}

#[test]
fn unchanged_row_without_a_name_revives_no_cancelled_order() {
    let (mut group, unnamed) = (Group::new(), Edit::of(port(1), Action::Import(once())));
    group.import_row(unnamed.clone(), before(2)).unwrap();
    group.edit(vec![Edit::of(port(1), Action::Unassign)]).unwrap();
    group.import_row(unnamed, before(2)).unwrap();
    assert!(!group.installs(&machine(1, "", "")));
}

#[test]
fn order_that_a_sheet_has_withdrawn_waits_when_the_earlier_sheet_returns() {
    let mut group = Group::new();
    group.import(once(), before(2)).unwrap();
    group.import(Target::Local, Terms::default()).unwrap();
    assert!(group.import(once(), before(2)).unwrap()[0].is_waiting);
}

#[test]
fn installer_replaces_no_other_profile_that_a_device_boots_every_time() {
    let (mut group, name) = (Group::new(), "debian".parse().unwrap());
    let stored = group.inventory.profile(&name).unwrap().clone();
    let installer = Profile {
        start: Start::Script("installer".to_owned()),
        ..stored.clone()
    };
    assert_eq!(group.inventory.permanent_device(&name, &installer), None);
    group.assign(port(1), always());
    group.assign(port(2), once());
    assert_eq!(
        group.inventory.permanent_device(&name, &installer),
        Some(&port(1))
    );
    assert_eq!(group.inventory.permanent_device(&name, &stored), None);
    group.apply(Change::MarkInstaller(name.clone())).unwrap();
    assert_eq!(group.inventory.permanent_device(&name, &installer), None);
}

#[test]
fn profile_that_was_assigned_once_becomes_permanent_only_in_so_many_words() {
    let mut group = Group::former();
    group.import(once(), Terms::default()).unwrap();
    group.apply(Change::Adopt).unwrap();
    let declared = DeclaredDevice {
        macs: vec![mac(2)],
        target: always(),
        ..resource("web", 0)
    };
    for is_every_boot in [false, true] {
        let terms = Terms {
            is_every_boot,
            ..Terms::default()
        };
        assert_eq!(group.import(always(), terms).is_ok(), is_every_boot);
        assert_eq!(
            group
                .apply(Change::DeclareOnTerms(declared.clone(), terms))
                .is_ok(),
            is_every_boot
        );
    }
    let both = vec![
        row("a", &[1], Action::Import(always())),
        row("b", &[2], Action::Import(once())),
    ];
    assert!(matches!(Group::new().edit(both), Err(Refusal::Installs(..))));
}

/// One version of a machine's row or manifest. It names the card and the board that the machine had then.
#[derive(Debug, Clone)]
struct Version {
    machine: usize,
    card: u8,
    target: Target,
    installation: u32,
    deadline_ms: Option<u64>,
}

#[derive(Debug, Clone)]
enum Step {
    /// The administrator orders an installation within so many hours.
    Order(usize, u64),
    /// The administrator changes `once` to `no`, or the profile to `local`, and drops the deadline.
    Edit(usize, bool),
    /// Some version of any file is applied again, perhaps under another name.
    Reapply(usize, bool),
    /// The administrator removes a device or its resource.
    Remove(usize, bool),
    /// The administrator resumes a device without a look at it.
    Resume(usize),
    IgnoreSharedUuid,
    SwapCards(usize, usize),
    /// A machine gets its assignment, and takes so many hours to load it.
    Boot(usize, u64),
    Wait(u64),
    /// Restores the state of so many steps ago.
    Restore(usize),
    Rebuild,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let machine = || 0..MACHINES;
    let step = prop_oneof![
        5 => (machine(), 1..6_u64).prop_map(|(machine, hours)| Step::Order(machine, hours)),
        2 => (machine(), any::<bool>()).prop_map(|(machine, is_local)| Step::Edit(machine, is_local)),
        5 => (0..64_usize, prop::bool::weighted(0.2)).prop_map(|(at, is_renamed)| Step::Reapply(at, is_renamed)),
        1 => (machine(), any::<bool>()).prop_map(|(machine, is_by_hand)| Step::Remove(machine, is_by_hand)),
        2 => machine().prop_map(Step::Resume),
        1 => Just(Step::IgnoreSharedUuid),
        1 => (machine(), machine()).prop_map(|(one, other)| Step::SwapCards(one, other)),
        10 => (machine(), 0..2_u64).prop_map(|(machine, hours)| Step::Boot(machine, hours)),
        2 => (1..4_u64).prop_map(Step::Wait),
        1 => (0..16_usize).prop_map(Step::Restore),
        1 => Just(Step::Rebuild),
    ];
    prop::collection::vec(step, 0..60)
}

struct Room {
    /// Whether the group has the rules of log formats 11 to 13, which know neither deadlines nor marks.
    is_former: bool,
    group: Group,
    history: Vec<Group>,
    /// The network card in each machine.
    cards: [u8; MACHINES],
    versions: Vec<Version>,
    /// The number of times that any disk was installed.
    installations: usize,
}

impl Room {
    fn new(is_former: bool) -> Self {
        let mut room = Self {
            is_former,
            group: Group::default(),
            history: Vec::new(),
            cards: [0, 1, 2, 3],
            versions: Vec::new(),
            installations: 0,
        };
        room.take(Step::Rebuild).unwrap();
        room
    }

    fn write(&mut self, machine: usize, target: Target, deadline_ms: Option<u64>) {
        let orders = self
            .versions
            .iter()
            .filter(|own| own.machine == machine && own.deadline_ms.is_some());
        let version = Version {
            machine,
            card: self.cards[machine],
            target,
            installation: u32::try_from(orders.count() + 1).unwrap(),
            deadline_ms,
        };
        self.apply(&version, false);
        self.versions.push(version);
    }

    /// The group may refuse any version.
    fn apply(&mut self, version: &Version, is_renamed: bool) {
        let name = format!("{}{}", if is_renamed { "renamed" } else { "m" }, version.machine);
        // Two devices cannot declare the same UUID.
        let uuid = BOARDS[version.machine]
            .parse()
            .ok()
            .filter(|_| BOARDS[version.machine] != SHARED_UUID);
        let terms = Terms {
            deadline_ms: version.deadline_ms.filter(|_| !self.is_former),
            ..Terms::default()
        };
        if version.machine.is_multiple_of(2) {
            let action = match &version.target {
                target if self.is_former => Action::Import(target.clone()),
                Target::Once(profile) => Action::Order(profile.clone(), Some(version.installation)),
                _ => Action::Assign(Target::Local),
            };
            let mut row = row(&name, &[version.card], action);
            row.uuid = uuid.map(Some);
            self.group.import_row(row, terms).ok();
        } else {
            let device = DeclaredDevice {
                macs: vec![mac(version.card)],
                uuid,
                target: version.target.clone(),
                ..resource(&name, version.installation)
            };
            self.group.apply(Change::DeclareOnTerms(device, terms)).ok();
        }
    }

    fn take(&mut self, step: Step) -> Result<(), String> {
        let (now_ms, name) = (self.group.unix_ms, |machine| {
            format!("m{machine}").parse().unwrap()
        });
        match step {
            Step::Order(machine, hours) => self.write(machine, once(), Some(now_ms + hours * HOUR_MS)),
            Step::Edit(machine, is_local) => {
                self.write(machine, if is_local { Target::Local } else { always() }, None)
            }
            Step::Reapply(at, is_renamed) if !self.versions.is_empty() => {
                self.apply(&self.versions[at % self.versions.len()].clone(), is_renamed);
            }
            Step::Remove(machine, true) => {
                drop(self.group.edit(vec![Edit::of(name(machine), Action::Remove)]))
            }
            Step::Remove(machine, false) => drop(
                self.group
                    .apply(Change::Declare(Declared::ReleaseDevice(name(machine)))),
            ),
            Step::Resume(machine) => drop(self.group.edit(vec![Edit::of(name(machine), Action::Resume)])),
            Step::IgnoreSharedUuid if !self.is_former => {
                drop(self.group.apply(Change::Ignore(SHARED_UUID.parse().unwrap())))
            }
            Step::Reapply(..) | Step::IgnoreSharedUuid => {}
            Step::SwapCards(one, other) => self.cards.swap(one, other),
            Step::Boot(machine, hours) => self.boot(machine, hours)?,
            Step::Wait(hours) => self.group.unix_ms += hours * HOUR_MS,
            Step::Restore(steps) => {
                let backup = &self.history[self.history.len().saturating_sub(steps + 1)];
                self.group = Group {
                    inventory: backup.reloaded(),
                    ..self.group.clone()
                }
                .restored();
            }
            Step::Rebuild if self.is_former => {
                self.group = Group {
                    unix_ms: now_ms,
                    ..Group::former()
                }
            }
            Step::Rebuild => {
                self.group = Group {
                    unix_ms: now_ms,
                    ..Group::new()
                };
                self.group
                    .apply(Change::MarkInstaller("debian".parse().unwrap()))
                    .unwrap();
                self.history.clear();
            }
        }
        self.history.push(self.group.clone());
        Ok(())
    }

    fn boot(&mut self, number: usize, hours: u64) -> Result<(), String> {
        let identity = machine(self.cards[number], BOARDS[number], "");
        let is_permanent = matches!(self.group.choice(&identity), Choice::Always(_));
        let ticket = self.group.select(&identity);
        self.group.unix_ms += hours * HOUR_MS;
        if !is_permanent && ticket.is_none_or(|ticket| self.group.apply(ticket).is_err()) {
            return Ok(());
        }
        self.installations += 1;
        // An order that cannot name its board is for the machine that has its card.
        let is_named = |order: &Version| order.machine == number || BOARDS[order.machine] == SHARED_UUID;
        let mut orders = self
            .versions
            .iter()
            .filter(|order| order.deadline_ms > Some(self.group.unix_ms));
        match orders.any(|order| order.card == self.cards[number] && is_named(order)) {
            true => Ok(()),
            false => Err(format!(
                "the disk of machine {number} is installed without a valid order"
            )),
        }
    }
}

/// Returns how many disks were installed in all histories, or the shortest one that erases a disk without an order.
fn run(is_former: bool) -> Result<usize, String> {
    let config = ProptestConfig {
        cases: 500,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let (random, installations) = (
        TestRng::deterministic_rng(config.rng_algorithm),
        std::cell::Cell::new(0),
    );
    let outcome = TestRunner::new_with_rng(config, random).run(&steps(), |steps| {
        let mut room = Room::new(is_former);
        steps
            .into_iter()
            .try_for_each(|step| room.take(step))
            .map_err(TestCaseError::fail)?;
        installations.set(installations.get() + room.installations);
        Ok(())
    });
    outcome
        .map(|()| installations.get())
        .map_err(|error| error.to_string())
}

#[test]
fn no_disk_is_installed_without_a_valid_order_for_its_machine() {
    let installations = run(false).unwrap();
    assert!(
        installations > 250,
        "the group is safe because it installs too little: {installations}"
    );
}

#[test]
fn model_finds_a_disk_that_the_former_rules_erase() {
    assert!(run(true).unwrap_err().contains("without a valid order"));
}

/// Logs and snapshots of format 15 hold these bytes.
#[test]
fn safeguards_keep_their_bytes() {
    let mut group = Group::former();
    let every_boot = Terms {
        is_every_boot: true,
        ..Terms::default()
    };
    let declared = DeclaredDevice {
        macs: vec![mac(2)],
        target: always(),
        ..resource("b", 0)
    };
    let changes = [
        Change::Adopt,
        Change::Ignore("serial:A".parse().unwrap()),
        Change::edits(
            vec![(row("a", &[1], Action::Import(once())), before(1))],
            7,
            false,
        ),
        Change::DeclareOnTerms(declared, every_boot),
        Change::MarkInstaller("p".parse().unwrap()),
        Change::Expire,
    ];
    let mut text = String::new();
    for change in changes {
        text += &(hex::encode(postcard::to_stdvec(&change).unwrap()) + "\n");
        group.apply(change).unwrap();
    }
    group.put_profile("debian", true);
    text += &hex::encode(postcard::to_stdvec(&group.inventory.safeguards().unwrap()).unwrap());
    expect![[r#"
        08
        09020141
        0a0100016100010152540000000100000002030664656269616e0180dddb01000700
        0b000162016401525400000002000001046469736b03736461020664656269616e00000001
        0c0170
        0d
        01020141020664656269616e0170010664656269616e0001046d656e7500000100016180dddb010400"#]]
    .assert_eq(&text);
}
