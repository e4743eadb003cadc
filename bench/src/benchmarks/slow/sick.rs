//! The cases in which one member of a key-value store is sick.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::Context as _;
use e2e::clock::eventually_slowly;
use e2e::machines::Machines;
use e2e::slow::Throttle;
use rustix::process::Signal;

use super::{Outcome, PAUSE_MAX, START_MAX, Trial, client_address, pause, put, served};
use crate::report::percentile;

const KILLS: usize = 5;
/// How long the member is sick before requests are counted.
const ONSET: Duration = Duration::from_secs(8);
/// A put that takes longer has failed.
const PUT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum Sickness {
    Flapping,
    Pausing,
    Starved,
    SlowingLeader,
    CutOff,
}

pub(super) const CASES: [(&str, Sickness); 5] = [
    ("a flapping follower", Sickness::Flapping),
    ("a pausing follower", Sickness::Pausing),
    ("a starved follower", Sickness::Starved),
    ("a leader that slows down", Sickness::SlowingLeader),
    ("a member that is cut off", Sickness::CutOff),
];

impl Sickness {
    /// Makes the member sick for a moment, and well again. `count` says how often that has happened before.
    fn strike(self, machines: &Machines, member: usize, count: i32) -> anyhow::Result<()> {
        let [sick, well] = match self {
            Self::Flapping => [3.0, 1.0],
            Self::Pausing => [1.0, 0.5],
            Self::SlowingLeader => [0.1 * 1.15_f64.powi(count), 0.05],
            Self::Starved | Self::CutOff => [0.1, 0.0],
        }
        .map(Duration::from_secs_f64);
        match self {
            Self::Flapping => {
                machines.plug(member, false)?;
                sleep(sick);
                machines.plug(member, true)?;
            }
            Self::Pausing | Self::SlowingLeader => e2e::slow::pause(machines.agent(member)?, sick)?,
            Self::Starved | Self::CutOff => sleep(sick),
        }
        sleep(well);
        Ok(())
    }
}

impl Trial {
    pub(super) fn fail_over_sick(
        &self,
        machines: &mut Machines,
        sickness: Sickness,
        outcome: &mut Outcome,
    ) -> anyhow::Result<()> {
        let mut pauses = Vec::new();
        for _ in 0..KILLS {
            let leader = eventually_slowly("all members serve", START_MAX, || {
                (1..=3).try_for_each(|member| self.request(machines, member))?;
                self.leader(machines)
            })?;
            let sick = if sickness == Sickness::SlowingLeader {
                leader
            } else {
                leader % 3 + 1
            };
            let throttle =
                Throttle::start(Some(machines.agent(sick)?.pid()).filter(|_| sickness == Sickness::Starved));
            outcome.served += served_beside(machines, sickness, sick)? / KILLS as f64;
            let leader = eventually_slowly("a member leads", PAUSE_MAX, || self.leader(machines))?;
            let asked = (1..=3)
                .find(|member| ![leader, sick].contains(member))
                .context("no member is left")?;
            machines.agent(leader)?.signal(Signal::KILL)?;
            pauses.push(
                pause(&|| self.request(machines, asked)).context("no request succeeds after the kill")?,
            );
            drop(throttle);
            self.start(machines, leader, None)?;
        }
        outcome.pause_seconds = percentile(&pauses, 0.5).map(|pause| pause.as_secs_f64());
        Ok(())
    }
}

/// The percentage of puts that succeed while a member is sick.
fn served_beside(machines: &Machines, sickness: Sickness, sick: usize) -> anyhow::Result<f64> {
    let addresses = (1..=3)
        .map(|member| client_address(machines, member))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let mut etcdctl = e2e::etcd::client(&[], "etcdctl", &[])?;
    etcdctl.env(
        "ETCDCTL_ENDPOINTS",
        Vec::from_iter(addresses.iter().map(ToString::to_string)).join(","),
    );
    let request = || match sickness {
        Sickness::CutOff => {
            let mut command = std::process::Command::new(etcdctl.get_program());
            command.envs(
                etcdctl
                    .get_envs()
                    .filter_map(|(name, value)| Some((name, value?))),
            );
            command.args(["put", "a", "1", &format!("--command-timeout={PUT_TIMEOUT:?}")]);
            e2e::process::run(command, None).map(drop)
        }
        _ => put(addresses[sick % 3], PUT_TIMEOUT),
    };
    // The clients' network stays connected.
    machines.plug(sick, sickness != Sickness::CutOff)?;
    let is_over = AtomicBool::new(false);
    let share = scope(|threads| {
        let strikes = threads.spawn(|| {
            (0..i32::MAX)
                .take_while(|_| !is_over.load(Relaxed))
                .try_for_each(|count| sickness.strike(machines, sick, count))
        });
        sleep(ONSET);
        let share = served(&request);
        is_over.store(true, Relaxed);
        strikes
            .join()
            .ok()
            .context("the sickness panicked")?
            .map(|()| share)
    });
    machines.plug(sick, true).and(share)
}
