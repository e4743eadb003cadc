//! One hub in the benchmark, ours or uhub, and what is measured of it with a number of users.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::adc::load::{Loss, Probes, Rate, broadcast, broadcast_beside, relay, resident, survive};
use e2e::adc::{Swarm, Uhub, unlimited};
use e2e::adc_user::AdcIdentity;
use e2e::clock::{PATIENCE, eventually, now};
use e2e::group::pid;
use e2e::process::processor_time;
use e2e::{AdcUser, Group, GroupOptions};
use operator_api::config::ServiceKind;
use serde::{Deserialize, Serialize};

/// Users on their way in at any time of a wave of logins.
const WAVE_AT_ONCE: usize = 100;

/// Users on their way in at any time of a storm, when all come back at the same moment.
const STORM_AT_ONCE: usize = 500;

/// Lines to all that are on their way at any time.
const BROADCAST_WINDOW: usize = 20;

/// Lines to one that are on their way at any time.
const RELAY_WINDOW: usize = 500;

/// Number of connections that say nothing, in the case of probes.
const PROBES: usize = 10_000;

/// In the case of slow readers, one user of so many does not read.
const ONE_SLOW_OF: usize = 100;

/// A hub that took longer than this for its first wave is not asked
/// for a storm and a loss of as many users again.
const PATIENCE_WITH_WAVES: Duration = Duration::from_secs(150);

/// A hub in the benchmark.
pub(crate) enum Hub {
    /// Ours, with one member or several.
    Quorate(Box<Group>, u16),
    /// Debian's uhub.
    Uhub(Uhub),
}

/// How long each case lasts, and on which processors.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    /// The seconds for which messages are sent in each case.
    pub(crate) seconds: u64,
    /// The seconds after which a wave of logins is given up.
    pub(crate) wave_seconds_max: u64,
    /// Processors of the hub, as `taskset -c` takes them.
    pub(crate) hub_cores: String,
    /// Processors of the users.
    pub(crate) swarm_cores: String,
    /// Threads of each of our members.
    pub(crate) threads: u16,
}

/// What was measured of one hub with one number of users. A field is
/// `None` when the measurement did not get so far.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Measured {
    /// Name of the hub, as tables have it.
    pub(crate) hub: String,
    /// Number of users.
    pub(crate) users: usize,
    /// From the first connection to the last own INF, in seconds.
    pub(crate) wave_seconds: Option<f64>,
    /// Processor time of the hub during the wave of logins, in seconds.
    pub(crate) wave_processor_seconds: Option<f64>,
    /// Resident memory that each idle user costs, of all members together, in KiB.
    pub(crate) idle_kib_per_user: Option<f64>,
    /// Resident memory by which the member that grew most has
    /// grown, divided by the users of one member, in KiB.
    pub(crate) idle_kib_per_user_of_a_member: Option<f64>,
    /// Delivery of lines to all users.
    pub(crate) broadcast: Option<Rate>,
    /// Delivery of lines to one user.
    pub(crate) relay: Option<Rate>,
    /// Lines to all while one user in a hundred does not read.
    pub(crate) broadcast_with_slow_readers: Option<Rate>,
    /// Lines to all while ten thousand connections come that say nothing.
    pub(crate) broadcast_with_probes: Option<Rate>,
    /// SIDs that the hub gave to those connections.
    pub(crate) sids_spent_on_probes: Option<u32>,
    /// Time in which all users log in after all connections were
    /// closed at once, to the last own INF, in seconds.
    pub(crate) storm_seconds: Option<f64>,
    /// Resident memory after the storm, in MiB.
    pub(crate) storm_mib: Option<f64>,
    /// What happened when the hub's process, or the leader's, was killed.
    pub(crate) loss: Option<Loss>,
    /// Why the fields that are `None` were not measured.
    pub(crate) failure: Option<String>,
}

impl Hub {
    /// Starts a group of ours that limits nothing.
    pub(crate) fn quorate(replicas: u16, plan: &Plan) -> anyhow::Result<Self> {
        pin_self(&plan.hub_cores)?;
        let group = Group::start_with(GroupOptions {
            replicas,
            service: ServiceKind::Adc,
            adc_options: Some(unlimited(plan.threads)),
            ..GroupOptions::default()
        });
        pin_self(&plan.swarm_cores)?;
        Ok(Self::Quorate(Box::new(group?), replicas))
    }

    /// Starts uhub.
    pub(crate) fn uhub(plan: &Plan) -> anyhow::Result<Self> {
        pin_self(&plan.swarm_cores)?;
        Ok(Self::Uhub(Uhub::start_on(Some(&plan.hub_cores))?))
    }

    /// What it is called in tables.
    #[must_use]
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Quorate(_, 1) => "quorate, 1 member".to_owned(),
            Self::Quorate(_, replicas) => format!("quorate, {replicas} members"),
            Self::Uhub(_) => "uhub".to_owned(),
        }
    }

    fn ports(&self) -> Vec<u16> {
        match self {
            Self::Quorate(group, _) => group.adc_member_ports(),
            Self::Uhub(uhub) => vec![uhub.port()],
        }
    }

    fn pids(&self) -> anyhow::Result<Vec<u32>> {
        match self {
            Self::Quorate(group, replicas) => eventually("all members answer", PATIENCE, || {
                // A member with much to do answers late.
                let found = group
                    .statuses()
                    .iter()
                    .flatten()
                    .map(pid)
                    .collect::<anyhow::Result<Vec<_>>>()?;
                ensure!(
                    found.len() == usize::from(*replicas),
                    "{} members answer",
                    found.len()
                );
                Ok(found)
            }),
            Self::Uhub(uhub) => Ok(vec![uhub.pid().context("uhub does not run")?]),
        }
    }

    /// Kills the hub, or the leader. It is started again at once, as a supervisor does.
    fn strike(&mut self, leader: Option<u32>) -> anyhow::Result<()> {
        match (self, leader) {
            (Self::Uhub(uhub), _) => uhub.launch(),
            (Self::Quorate(..), Some(leader)) => e2e::process::signal(leader, rustix::process::Signal::KILL),
            (Self::Quorate(..), None) => anyhow::bail!("no leader"),
        }
    }

    fn leader(&self) -> anyhow::Result<Option<u32>> {
        match self {
            Self::Quorate(group, _) => Ok(Some(pid(&group.all_ready()?)?)),
            Self::Uhub(_) => Ok(None),
        }
    }
}

/// Measures everything, as far as it gets.
pub(crate) fn measure(hub: &mut Hub, users: usize, plan: &Plan) -> Measured {
    let mut measured = Measured {
        hub: hub.name(),
        users,
        ..Measured::default()
    };
    if let Err(error) = cases(hub, plan, &mut measured) {
        measured.failure = Some(format!("{error:#}"));
    }
    measured
}

fn cases(hub: &mut Hub, plan: &Plan, measured: &mut Measured) -> anyhow::Result<()> {
    let users = measured.users;
    let mut swarm = Swarm::new(hub.ports(), users)?;
    let within = Duration::from_secs(plan.wave_seconds_max);
    let lasts = Duration::from_secs(plan.seconds);
    let pids = hub.pids()?;
    let processor_time = || {
        pids.iter()
            .copied()
            .map(processor_time)
            .sum::<anyhow::Result<Duration>>()
    };
    let empty = memory(&pids)?;
    let used = processor_time()?;
    let wave = swarm
        .log_in_all(WAVE_AT_ONCE, within)
        .context("the wave of logins")?;
    measured.wave_seconds = Some(wave.as_secs_f64());
    measured.wave_processor_seconds = Some(processor_time()?.saturating_sub(used).as_secs_f64());
    settle(&mut swarm)?;
    let full = memory(&pids)?;
    let growth: Vec<u64> = full
        .iter()
        .zip(&empty)
        .map(|(full, empty)| full.saturating_sub(*empty))
        .collect();
    measured.idle_kib_per_user = Some(kib(growth.iter().sum()) / count(users));
    let most = growth.iter().max().copied().unwrap_or(0);
    measured.idle_kib_per_user_of_a_member = Some(kib(most) / count(users.div_ceil(growth.len().max(1))));
    let all: Vec<usize> = (0..users).collect();
    measured.broadcast = Some(broadcast(&mut swarm, &all, BROADCAST_WINDOW, lasts).context("lines to all")?);
    measured.relay = Some(relay(&mut swarm, RELAY_WINDOW, lasts).context("lines to one")?);
    let (slow, fast): (Vec<usize>, Vec<usize>) = all.iter().partition(|user| *user % ONE_SLOW_OF == 0);
    for user in &slow {
        swarm.set_reading(*user, false)?;
    }
    let with_slow = broadcast(&mut swarm, &fast, BROADCAST_WINDOW, lasts).context("slow readers")?;
    measured.broadcast_with_slow_readers = Some(with_slow);
    for user in &slow {
        swarm.set_reading(*user, true)?;
    }
    settle(&mut swarm)?;
    probe(&mut swarm, hub.ports()[0], &all, lasts, measured).context("probes")?;
    if wave > PATIENCE_WITH_WAVES {
        return Ok(());
    }
    swarm.leave_all();
    let storm = swarm.log_in_all(STORM_AT_ONCE, within).context("the storm")?;
    measured.storm_seconds = Some(storm.as_secs_f64());
    measured.storm_mib = Some(kib(resident(&pids)?) / 1024.0);
    settle(&mut swarm)?;
    let leader = hub.leader()?;
    let loss = survive(&mut swarm, within, || hub.strike(leader)).context("the loss")?;
    measured.loss = Some(loss);
    Ok(())
}

/// Lets probes come while people talk, and counts the SIDs that they cost.
fn probe(
    swarm: &mut Swarm,
    port: u16,
    readers: &[usize],
    lasts: Duration,
    measured: &mut Measured,
) -> anyhow::Result<()> {
    let sid = |nick: &str| {
        let user = AdcUser::log_in(port, &AdcIdentity::new(nick))?;
        sid_number(&user.sid).context("a SID is base32")
    };
    let before = sid("before the probes")?;
    settle(swarm)?;
    let mut probes = Probes::new(port, PROBES);
    let rate = broadcast_beside(swarm, readers, BROADCAST_WINDOW, lasts, &mut probes)?;
    measured.broadcast_with_probes = Some(rate);
    let after = sid("after the probes")?;
    settle(swarm)?;
    // A hub that gives SIDs again does not show how many the probes took.
    measured.sids_spent_on_probes = after.checked_sub(before + 1);
    Ok(())
}

/// The number of a SID; numbers are given in order.
fn sid_number(sid: &str) -> Option<u32> {
    let digits = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    sid.bytes().try_fold(0, |number, byte| {
        let digit = digits.iter().position(|digit| *digit == byte)?;
        Some(number << 5 | u32::try_from(digit).ok()?)
    })
}

/// Waits until nothing has come for a moment, and the hub has nothing to do.
fn settle(swarm: &mut Swarm) -> anyhow::Result<()> {
    let (started, mut quiet, mut lines) = (now(), now(), swarm.lines);
    while quiet.elapsed() < Duration::from_secs(2) {
        swarm.turn(Duration::from_millis(50), &mut |_, _, _| {})?;
        if swarm.lines != lines {
            (quiet, lines) = (now(), swarm.lines);
        }
        ensure!(
            started.elapsed() < Duration::from_secs(120),
            "the hub never becomes quiet"
        );
    }
    Ok(())
}

fn memory(pids: &[u32]) -> anyhow::Result<Vec<u64>> {
    pids.iter().map(|pid| resident(&[*pid])).collect()
}

#[expect(clippy::cast_precision_loss, reason = "bytes far below 2^52")]
fn kib(bytes: u64) -> f64 {
    bytes as f64 / 1024.0
}

#[expect(clippy::cast_precision_loss, reason = "some thousand users")]
fn count(users: usize) -> f64 {
    users as f64
}

/// Runs this process, and what it starts from now on, on these processors only.
pub(crate) fn pin_self(cores: &str) -> anyhow::Result<()> {
    let own = std::process::id().to_string();
    let output = Command::new("taskset")
        .args(["-a", "-c", "-p", cores, &own])
        .output()
        .context("running taskset")?;
    ensure!(
        output.status.success(),
        "taskset -c -p {cores}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
