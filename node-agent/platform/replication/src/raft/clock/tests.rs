//! A model of machines whose wall clocks are set at random, checked against the true time.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const HOUR: i64 = 3_600_000_000;
const START: i64 = 500_000 * HOUR;
/// How long a message takes.
const DELAY: i64 = 2 * MS;
/// How far a reading of another machine's clock can be off.
const ERROR: i64 = 2 * DELAY + 2 * MS;

struct Machine {
    clock: Clock,
    booted_at: i64,
    ahead: i64,
}

struct Model {
    time: i64,
    machines: Vec<Machine>,
    leader: usize,
    log: (u64, Facts),
}

impl Model {
    fn new(size: usize) -> Self {
        let machines = (1..).take(size).map(|age| Machine {
            clock: Clock::default(),
            booted_at: START - age * HOUR,
            ahead: 0,
        });
        let mut model = Self {
            time: START,
            machines: machines.collect(),
            leader: 0,
            log: Default::default(),
        };
        (0..size).for_each(|id| model.restart(id));
        model
    }

    fn now(&self, id: usize) -> Now {
        let Machine { booted_at, ahead, .. } = self.machines[id];
        Now {
            wall_us: self.time + ahead,
            uptime_us: self.time - booted_at,
            boot: Some(i128::from(booted_at).to_le_bytes()),
        }
    }

    fn at<T>(&mut self, id: usize, call: impl FnOnce(&mut Clock, Now) -> T) -> T {
        let (now, clock) = (self.now(id), &mut self.machines[id].clock);
        clock.set_applied(self.log.0, self.log.1);
        call(clock, now)
    }

    fn restart(&mut self, id: usize) {
        let voters = (0..).take(self.machines.len()).collect();
        self.machines[id].clock = Clock::default();
        self.machines[id].clock.set_voters(id as u64, voters);
    }

    fn reboot(&mut self, id: usize) {
        self.time += MS;
        self.machines[id].booted_at = self.time;
        self.restart(id);
    }

    fn ask(&mut self, id: usize, peer: usize) {
        let (sent_us, from) = (self.now(id).uptime_us, (peer as u64, peer == self.leader));
        self.time += DELAY;
        let reading = self.at(peer, Clock::reading);
        self.time += DELAY;
        self.at(id, |clock, now| clock.hear(now, sent_us, from, reading));
    }

    fn exchange(&mut self) {
        let all = 0..self.machines.len();
        for id in all.clone() {
            all.clone()
                .filter(|peer| *peer != id)
                .for_each(|peer| self.ask(id, peer));
        }
    }

    /// Commits a command, and returns how far the log's clock and the wall time are ahead of the true time.
    fn write(&mut self) -> [i64; 2] {
        self.at(self.leader, Clock::settle);
        self.log.1 = self
            .at(self.leader, |clock, now| clock.new_facts(now, 13))
            .unwrap_or(self.log.1);
        let stamp = self.at(self.leader, |clock, now| clock.stamp(now, u64::MAX));
        self.log.0 = stamp.clock_ms;
        [stamp.clock_ms, stamp.wall_ms].map(|ms| ms.cast_signed() * MS - self.time)
    }

    fn wrong(&self) -> BTreeSet<u64> {
        let wrong = (0..)
            .zip(&self.machines)
            .filter(|(_, machine)| machine.ahead != 0);
        wrong.map(|(id, _)| id).collect()
    }

    fn is_majority_right(&self) -> bool {
        2 * self.wrong().len() < self.machines.len()
    }

    fn disturb(&mut self, random: &mut StdRng) {
        let (all, was_right) = (0..self.machines.len(), self.is_majority_right());
        let one = random.random_range(all.clone());
        self.time += random.random_range(0..HOUR / MS) * MS;
        self.leader = random.random_range(all.clone());
        self.machines[one].ahead = [0, 0, 0, 2 * HOUR, -2 * HOUR, -20_000 * MS][random.random_range(0..6)];
        match random.random_range(0..4) {
            0 => all.for_each(|id| self.restart(id)),
            // No machine measures this outage, so it takes a majority of right clocks.
            1 if was_right && self.is_majority_right() => all.for_each(|id| self.reboot(id)),
            2 if all.len() > 1 => self.reboot(one),
            _ => {}
        }
    }
}

#[test]
fn log_clock_counts_elapsed_time_and_wall_time_follows_the_majority_whatever_clocks_are_set_to() {
    for (seed, size) in (0..300).zip([1, 3, 5].into_iter().cycle()) {
        let (mut random, mut model) = (StdRng::seed_from_u64(seed), Model::new(size));
        let mut before = model.write()[0];
        for step in 0..40 {
            model.exchange();
            model.disturb(&mut random);
            model.exchange();
            let [log, wall] = model.write();
            let gained = log - std::mem::replace(&mut before, log);
            assert!(
                gained.unsigned_abs() <= AGREED_US,
                "seed {seed}, step {step}: the log gained {gained} µs"
            );
            if model.is_majority_right() {
                assert!(
                    (wall.abs() - ERROR) <= AGREED_US.cast_signed(),
                    "seed {seed}, step {step}: {wall} µs"
                );
                let named = model
                    .at(model.leader, Clock::wrong_clocks)
                    .into_iter()
                    .map(|(id, _)| id);
                assert_eq!(
                    BTreeSet::from_iter(named),
                    model.wrong(),
                    "seed {seed}, step {step}"
                );
            }
        }
    }
}

#[test]
fn right_clocks_lose_no_time_in_failovers_and_reboots() {
    let mut model = Model::new(3);
    for step in 0..100 {
        (0..step % 4).for_each(|id| model.reboot(id));
        model.leader = step % 3;
        model.exchange();
        assert_eq!(model.write(), [0, 0]);
    }
}

#[test]
fn outage_counts_only_as_far_as_both_remaining_clocks_confirm_it() {
    for ahead in [[2 * HOUR, 0], [0, 2 * HOUR], [-2 * HOUR, 0]] {
        let mut model = Model::new(3);
        model.write();
        model.time += HOUR;
        for (id, ahead) in ahead.into_iter().enumerate() {
            model.machines[id].ahead = ahead;
            model.reboot(id);
        }
        model.ask(0, 1);
        let (log, uncounted) = (model.write()[0], if ahead[0] < 0 { HOUR } else { 0 });
        assert!((-ERROR..=0).contains(&(log + uncounted)), "{ahead:?}: {log}");
        // The third clock corrects the wall time, and shortens no TTL that has begun meanwhile.
        model.reboot(2);
        model.exchange();
        let [later, wall] = model.write();
        assert!(later == log && wall.abs() <= ERROR, "{ahead:?}: {later}, {wall}");
    }
}

#[test]
fn bare_quorum_with_one_clock_far_behind_dates_by_the_other_and_names_only_the_first() {
    let mut model = Model::new(3);
    model.write();
    model.time += HOUR;
    model.machines[0].ahead = -24 * HOUR;
    (0..2).for_each(|id| model.reboot(id));
    model.ask(0, 1);
    assert!(model.write()[1].abs() <= ERROR);
    assert!(matches!(model.at(0, Clock::wrong_clocks)[..], [(0, _)]));
}

#[test]
fn log_that_an_older_version_left_ahead_gets_the_right_wall_time_with_its_first_facts() {
    let mut model = Model::new(1);
    model.log.0 = ((START + 2 * HOUR) / MS).cast_unsigned();
    let stamp = model.at(0, |clock, now| clock.stamp(now, u64::MAX));
    assert_eq!(stamp, Stamp::new(model.log.0, 0));
    assert_eq!(model.write(), [2 * HOUR, 0]);
}
