//! Faults of members, disks, clocks and the network, drawn from the seed.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use turmoil::Sim;

use crate::delays::QUICK_LINK;
use crate::lost_vote::{self, Step};
use crate::staged::{Staged, StagedKind};
use crate::world::{World, event, lock};

/// Delay before a failed member is restarted.
const RESTARTED_AFTER: Duration = Duration::from_millis(150);
/// Maximum error of a member's clock: usually that of drift, sometimes that of a clock that was set wrongly.
const MINUTE_MS: i64 = 60_000;
const HOURS_MS: i64 = 12 * 3_600_000;
/// The caller abandons a membership step within this many milliseconds, usually in the middle of it.
const LEAVES_MS_MAX: u64 = 400;
const TRANSFER_MS: u64 = 15;
/// How long clients fill the logs of a seed that starts with damage.
const WRITES_BEFORE_DAMAGE: Duration = Duration::from_secs(1);

/// Injects faults, and ends those that have a duration.
pub(crate) struct Faults {
    world: Arc<World>,
    rng: StdRng,
    next: Duration,
    /// When a member that is down is started again.
    down: BTreeMap<usize, Duration>,
    /// When the network partition heals.
    cut_until: Option<Duration>,
    slow_until: Option<Duration>,
    full_until: BTreeMap<usize, Duration>,
    staged: Option<Staged>,
    /// A staged fault that starts once the group is healthy.
    wanted: Option<StagedKind>,
    /// Whether disks are damaged once the group is healthy.
    wants_damage: bool,
    stall: Option<Stall>,
    count: FaultCounts,
}

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct FaultCounts {
    pub(crate) faults: usize,
    pub(crate) lost_votes: usize,
    pub(crate) restarted_voters: usize,
    pub(crate) stalls: usize,
    pub(crate) damaged_disks: usize,
}

/// A stalled member, like a process that gets no CPU time.
struct Stall {
    number: usize,
    until: Duration,
    /// How far its clock jumps when it resumes, or `None` if it jumped at the start of the stall.
    jump: Option<Duration>,
}

fn ms(rng: &mut StdRng, range: std::ops::Range<u64>) -> Duration {
    Duration::from_millis(rng.random_range(range))
}

impl Faults {
    pub(crate) fn new(world: Arc<World>, rng: &mut StdRng) -> Self {
        Self {
            // Other faults rarely leave the group healthy, so every third seed starts with damage.
            wants_damage: world.plan.seed.is_multiple_of(3),
            world,
            rng: StdRng::seed_from_u64(rng.random()),
            next: Duration::ZERO,
            down: BTreeMap::new(),
            cut_until: None,
            slow_until: None,
            full_until: BTreeMap::new(),
            staged: None,
            wanted: None,
            stall: None,
            count: FaultCounts::default(),
        }
    }

    pub(crate) fn count(&self) -> FaultCounts {
        self.count
    }

    fn name(&self, number: usize) -> String {
        self.world.machines[number].name.clone()
    }

    /// Ends and injects the faults that are due at `now`.
    pub(crate) fn step(&mut self, sim: &mut Sim<'_>, now: Duration) {
        if self.cut_until.is_some_and(|until| until <= now) {
            self.heal(sim);
        }
        if self.slow_until.is_some_and(|until| until <= now) {
            self.quicken(sim);
        }
        self.full_until.retain(|number, until| {
            let over = *until <= now;
            if over {
                self.world.machines[*number].disk.set_full(false);
            }
            !over
        });
        if self.stall.as_ref().is_some_and(|stall| stall.until <= now) {
            self.resume(sim);
        }
        self.play(sim, now);
        let at_rest = self.down.is_empty() && self.cut_until.is_none() && self.stall.is_none();
        if let (Some(scene), None, true) = (self.wanted, &self.staged, at_rest) {
            self.staged = Staged::begin(scene, sim, &self.world, &mut self.rng, now);
            self.wanted = self.wanted.filter(|_| self.staged.is_none());
        }
        if self.wants_damage && self.next.is_zero() {
            self.next = now + WRITES_BEFORE_DAMAGE;
        }
        if self.wants_damage
            && now >= self.next
            && at_rest
            && self.staged.is_none()
            && self.world.whole.swap(false, Ordering::Relaxed)
        {
            self.wants_damage = false;
            self.damage_disks(sim, now);
        }
        if now >= self.next && self.staged.is_none() {
            self.next = now + ms(&mut self.rng, 50..900);
            self.happen(sim, now);
            self.count.faults += 1;
        }
    }

    /// Starts members again: those that are due, those that have failed by themselves, and, with an empty
    /// disk, those whose node id was removed.
    pub(crate) fn revive(&mut self, sim: &mut Sim<'_>, now: Duration) {
        let resets = std::mem::take(&mut *lock(&self.world.resets));
        for number in resets {
            if !self.down.contains_key(&number) {
                event(format!(
                    "{} restarts with an empty disk: its node id was removed",
                    self.name(number)
                ));
                self.crash_and_empty(sim, number, now + RESTARTED_AFTER);
            }
        }
        for number in 0..self.world.machines.len() {
            let name = self.name(number);
            match self.down.get(&number) {
                Some(until) if *until <= now => {
                    self.down.remove(&number);
                    event(format!("{name} starts"));
                    sim.bounce(name.as_str());
                }
                Some(_) => {}
                None if !sim.is_host_running(name.as_str()) => {
                    event(format!("{name} ended by itself"));
                    // This stops whatever still runs of the member, and restarts it from its synced data.
                    sim.bounce(name.as_str());
                    self.crash(sim, number, false, now + RESTARTED_AFTER);
                }
                None => {}
            }
        }
    }

    /// Ends all faults, and starts every member that is down.
    pub(crate) fn end(&mut self, sim: &mut Sim<'_>, now: Duration) {
        self.resume(sim);
        self.end_staged(sim);
        self.heal(sim);
        self.quicken(sim);
        for machine in &self.world.machines {
            machine.disk.set_full(false);
            machine.disk.heal_syncs();
        }
        self.full_until.clear();
        for until in self.down.values_mut() {
            *until = now;
        }
        self.revive(sim, now);
    }

    fn heal(&mut self, sim: &mut Sim<'_>) {
        if self.cut_until.take().is_some() {
            event("the network is whole");
        }
        self.repair(sim);
    }

    fn repair(&self, sim: &mut Sim<'_>) {
        for (a, b) in self.world.links() {
            sim.release(a, b);
            sim.repair(a, b);
            sim.repair_oneway(a, b);
            sim.repair_oneway(b, a);
        }
    }

    fn quicken(&mut self, sim: &mut Sim<'_>) {
        if self.slow_until.take().is_some() {
            for (a, b) in self.world.links() {
                sim.set_link_max_message_latency(a, b, QUICK_LINK);
            }
        }
    }

    /// Ends a member at once. With `power` its machine fails too, so that unsynced data is lost or torn.
    pub(crate) fn crash(&mut self, sim: &mut Sim<'_>, number: usize, power: bool, until: Duration) {
        let machine = self.world.machines[number].clone();
        sim.crash(machine.name.as_str());
        machine.close();
        let kept = if self.staged.is_some() {
            0.0
        } else {
            [0.0, 0.5, 0.9][self.rng.random_range(0..3)]
        };
        let rng = &mut self.rng;
        machine.disk.cut(&mut || !power || rng.random_bool(kept));
        let outbox = machine.directory.join("outbox");
        if power && self.rng.random_bool(0.3) && outbox.is_file() {
            // Append the start of a record that was never acknowledged.
            let torn = OpenOptions::new().append(true).open(outbox);
            torn.and_then(|mut file| file.write_all(&[9, 0, 0, 0, 1, 2]))
                .expect("files of a simulation can be written");
        }
        self.world.local.new_life(number);
        self.down.insert(number, until);
    }

    fn living(&mut self) -> Option<usize> {
        let up: Vec<_> = (0..self.world.machines.len())
            .filter(|number| !self.down.contains_key(number))
            .collect();
        (!up.is_empty()).then(|| up[self.rng.random_range(0..up.len())])
    }

    fn happen(&mut self, sim: &mut Sim<'_>, now: Duration) {
        let Some(number) = self.living() else {
            return;
        };
        let name = self.name(number);
        let until = now + ms(&mut self.rng, 50..2000);
        let others: Vec<_> = (0..self.world.machines.len())
            .filter(|other| *other != number)
            .collect();
        match self.rng.random_range(0..160) {
            0..14 => {
                event(format!("{name} loses power"));
                self.crash(sim, number, true, until);
            }
            14..22 => {
                event(format!("{name} is killed"));
                self.crash(sim, number, false, until);
            }
            22..36 => {
                event("all lose power");
                for number in 0..self.world.machines.len() {
                    if !self.down.contains_key(&number) {
                        let until = now + ms(&mut self.rng, 50..600);
                        self.crash(sim, number, true, until);
                    }
                }
            }
            36..44 => {
                event(format!("only {name} has power"));
                for other in others {
                    if !self.down.contains_key(&other) {
                        self.crash(sim, other, true, until);
                    }
                }
            }
            44..68 => self.cut(sim, number, until),
            68..74 => {
                event(format!("{name} is slow to reach"));
                self.slow_until = Some(until);
                let slow = ms(&mut self.rng, 20..400);
                for other in others {
                    sim.set_link_max_message_latency(name.as_str(), self.name(other).as_str(), slow);
                }
            }
            74..80 => {
                self.world.wishes.fetch_add(1, Ordering::Relaxed);
            }
            80..86 => {
                event(format!("the disk of {name} is full"));
                self.world.machines[number].disk.set_full(true);
                self.full_until.insert(number, until);
            }
            86..90 => {
                event(format!("the next sync of {name} fails"));
                self.world.machines[number].disk.fail_syncs();
            }
            90..95 => self.set_clock_wrong(number),
            95..100 => self.lose_disk(sim, number, until),
            100..110 => self.wanted = Some(StagedKind::LostVote),
            110..122 => self.wanted = Some(StagedKind::RestartedVoter),
            122..130 => {
                // A transfer takes some milliseconds, an admission longer.
                let most = if self.rng.random_bool(0.5) {
                    TRANSFER_MS
                } else {
                    LEAVES_MS_MAX
                };
                let leaves = self.rng.random_range(1..most);
                self.world.leaves_ms.store(leaves, Ordering::Relaxed);
                // Without a transfer, the abandoned step is the next one that the group needs.
                if self.rng.random_bool(0.7) {
                    self.world.wishes.fetch_add(1, Ordering::Relaxed);
                }
            }
            130..140 => self.wants_damage = true,
            140..150 => {
                for machine in &self.world.machines {
                    machine.check_states();
                }
            }
            _ => self.stall(sim, number, until),
        }
    }

    pub(crate) fn set_clock_wrong(&mut self, number: usize) {
        let by = if self.rng.random_bool(0.3) {
            HOURS_MS
        } else {
            MINUTE_MS
        };
        let skew = self.rng.random_range(-by..by);
        event(format!("the clock of {} jumps to {skew} ms", self.name(number)));
        self.world.machines[number].skew_ms.store(skew, Ordering::Relaxed);
    }

    /// Destroys a member's disk, but only while all others are intact, so that a majority keeps its disks.
    fn lose_disk(&mut self, sim: &mut Sim<'_>, number: usize, until: Duration) {
        if !self.world.whole.swap(false, Ordering::Relaxed) || !self.down.is_empty() {
            return;
        }
        event(format!("{} loses its disk", self.name(number)));
        self.crash_and_empty(sim, number, until);
    }

    /// Cuts the power of all members, and damages most disks. Only one member loses a whole file, and the others one
    /// record each, so that every entry almost certainly keeps an intact copy.
    fn damage_disks(&mut self, sim: &mut Sim<'_>, now: Duration) {
        let machines = self.world.machines.clone();
        let worst = self.rng.random_range(0..machines.len());
        for (number, machine) in machines.iter().enumerate() {
            let until = now + ms(&mut self.rng, 50..600);
            self.crash(sim, number, true, until);
            let file = ["snapshot", "identity.json", "member.json"][self.rng.random_range(0..3)];
            let path = machine.directory.join(file);
            let mut bytes = fs::read(&path).unwrap_or_default();
            let (half, kind) = (bytes.len() / 2, self.rng.random_range(0..4));
            let (what, done) = match kind {
                _ if number != worst || half == 0 || kind == 0 => {
                    if !machine.disk.damage(self.rng.random()) {
                        continue;
                    }
                    ("a bit of the log flips".to_owned(), Ok(()))
                }
                1 => (format!("{file} disappears"), fs::remove_file(path)),
                2 => (format!("{file} is truncated"), fs::write(path, &bytes[..half])),
                _ => {
                    bytes[half] ^= 1;
                    (format!("a bit of {file} flips"), fs::write(path, bytes))
                }
            };
            done.expect("files of a simulation can be changed");
            event(format!("{} loses power, and {what}", machine.name));
            machine.note_damage();
            self.count.damaged_disks += 1;
        }
    }

    pub(crate) fn crash_and_empty(&mut self, sim: &mut Sim<'_>, number: usize, until: Duration) {
        let machine = self.world.machines[number].clone();
        self.crash(sim, number, true, until);
        machine.disk.empty();
        machine.note_damage();
        fs::remove_dir_all(&machine.directory).expect("files of a simulation can be removed");
        self.world.local.disk_lost(number);
    }

    /// Pauses a member: messages and requests wait. Its clock
    /// jumps at the beginning or at the end of the pause.
    fn stall(&mut self, sim: &mut Sim<'_>, number: usize, until: Duration) {
        if self.cut_until.is_some() || self.stall.is_some() {
            return;
        }
        event(format!("{} stalls", self.name(number)));
        self.count.stalls += 1;
        self.world.note_jump();
        let machine = &self.world.machines[number];
        let jump = ms(&mut self.rng, 20..2000);
        let at_once = self.rng.random_bool(0.5);
        if at_once {
            machine.jump(jump);
        }
        machine.stall(true);
        for (a, b) in self.world.links() {
            if a == machine.name || b == machine.name {
                sim.hold(a, b);
            }
        }
        self.stall = Some(Stall {
            number,
            until,
            jump: (!at_once).then_some(jump),
        });
    }

    fn resume(&mut self, sim: &mut Sim<'_>) {
        let Some(stall) = self.stall.take() else {
            return;
        };
        let machine = self.world.machines[stall.number].clone();
        event(format!("{} resumes", machine.name));
        self.world.note_jump();
        for (a, b) in self.world.links() {
            if a == machine.name || b == machine.name {
                sim.release(a, b);
            }
        }
        machine.stall(false);
        if let Some(by) = stall.jump {
            machine.jump(by);
        }
    }

    /// Continues the staged fault, if there is one.
    fn play(&mut self, sim: &mut Sim<'_>, now: Duration) {
        let Some(staged) = &mut self.staged else {
            return;
        };
        match staged.step(&self.world, &mut self.rng, now) {
            Step::Nothing => {}
            Step::Cut {
                number,
                power,
                sides: (one, other),
            } => {
                let name = self.name(number);
                let until = if power {
                    event(format!("{name} loses its power and its vote"));
                    self.count.lost_votes += 1;
                    now + ms(&mut self.rng, 30..80)
                } else {
                    event(format!("{name} is restarted"));
                    self.count.restarted_voters += 1;
                    now + ms(&mut self.rng, 1..20)
                };
                if !self.down.contains_key(&number) {
                    self.crash(sim, number, power, until);
                }
                self.repair(sim);
                lost_vote::part(sim, &self.world, &one, &other);
                if let Some(staged) = &self.staged {
                    staged.quicken(&self.world);
                }
            }
            Step::End => self.end_staged(sim),
        }
    }

    fn end_staged(&mut self, sim: &mut Sim<'_>) {
        if let Some(staged) = self.staged.take() {
            staged.quicken(&self.world);
            event("the network is whole");
            self.repair(sim);
        }
    }

    fn cut(&mut self, sim: &mut Sim<'_>, number: usize, until: Duration) {
        if self.cut_until.is_some() || self.stall.is_some() {
            return;
        }
        self.cut_until = Some(until);
        let name = self.name(number);
        let members = self.world.machines.len();
        let others: Vec<_> = (0..members)
            .filter(|other| *other != number)
            .map(|other| self.name(other))
            .collect();
        let kind = self.rng.random_range(0..5);
        let what = [
            "is cut off",
            "is not heard",
            "receives nothing",
            "is held up",
            "does not reach one other",
        ][kind];
        event(format!("{name} {what}"));
        for other in &others {
            let (name, other) = (name.as_str(), other.as_str());
            match kind {
                0 => sim.partition(name, other),
                1 => sim.partition_oneway(name, other),
                2 => sim.partition_oneway(other, name),
                3 => sim.hold(name, other),
                _ => {
                    sim.partition(name, other);
                    return;
                }
            }
        }
    }
}
