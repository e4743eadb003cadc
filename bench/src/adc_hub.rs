//! Starts an ADC hub (Quorate or uhub) and measures it with a given number of users.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::adc::load::{FailoverImpact, Probes, Rate, broadcast, broadcast_beside, relay, resident, survive};
use e2e::adc::{Swarm, Uhub, unlimited};
use e2e::adc_user::AdcIdentity;
use e2e::clock::now;
use e2e::{AdcUser, Setup};
use serde::Serialize;

use crate::members::Members;

/// Concurrent logins during the initial login wave.
const WAVE_AT_ONCE: usize = 100;

/// Concurrent logins during a reconnect storm, when all users reconnect at once.
const STORM_AT_ONCE: usize = 500;

/// Maximum number of broadcast messages in flight.
const BROADCAST_WINDOW: usize = 20;

/// Maximum number of private messages in flight.
const RELAY_WINDOW: usize = 500;

/// Number of connections that send nothing, as port scanners do.
const PROBES: usize = 10_000;

/// In the slow-reader case, one in this many users stops reading.
const ONE_SLOW_OF: usize = 100;

/// If the first login wave took longer than this, the reconnect storm and the failover are skipped.
const SLOW_WAVE: Duration = Duration::from_secs(150);

/// A hub in the benchmark.
pub(crate) enum Hub {
    /// A Quorate group and its number of members.
    Quorate(Box<Members>, u16),
    /// Debian's uhub.
    Uhub(Uhub),
}

/// The duration of each case, and the CPUs that it runs on.
#[derive(Debug, Clone)]
pub(crate) struct HubPlan {
    /// The seconds for which messages are sent in each case.
    pub(crate) seconds: u64,
    /// Timeout of a login wave, in seconds.
    pub(crate) wave_seconds_max: u64,
    /// CPUs of the hub, in the syntax of `taskset -c`.
    pub(crate) hub_cores: String,
    /// CPUs of the simulated users.
    pub(crate) swarm_cores: String,
    /// Number of threads of each Quorate member.
    pub(crate) threads: u16,
    /// Whether users connect with TLS.
    pub(crate) tls: bool,
}

/// Measurements of one hub with one number of users. A field is `None` if the run failed before reaching it.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HubMeasurement {
    /// Name of the hub in tables.
    pub(crate) hub: String,
    /// Number of users.
    pub(crate) users: usize,
    /// Seconds from the first connection until the last user has received its own INF.
    pub(crate) wave_seconds: Option<f64>,
    /// CPU time of the hub during the login wave, in seconds.
    pub(crate) wave_cpu_seconds: Option<f64>,
    /// Resident memory per idle user, summed over all members, in KiB.
    pub(crate) idle_kib_per_user: Option<f64>,
    /// Memory growth of the member that grew most, divided by the users per member, in KiB.
    pub(crate) idle_kib_per_user_of_a_member: Option<f64>,
    /// Delivery of broadcast messages.
    pub(crate) broadcast: Option<Rate>,
    /// Delivery of private messages.
    pub(crate) relay: Option<Rate>,
    /// Delivery of broadcast messages while 1 % of the users do not read.
    pub(crate) broadcast_with_slow_readers: Option<Rate>,
    /// Delivery of broadcast messages while 10,000 connections are opened that send nothing.
    pub(crate) broadcast_with_probes: Option<Rate>,
    /// Number of SIDs that the hub assigned to the connections that sent nothing.
    pub(crate) sids_spent_on_probes: Option<u32>,
    /// Seconds until all users have logged in again after all connections were closed at once.
    pub(crate) storm_seconds: Option<f64>,
    /// Resident memory after the reconnect storm, in MiB.
    pub(crate) storm_mib: Option<f64>,
    /// The effect of killing uhub's process or Quorate's leader.
    pub(crate) loss: Option<FailoverImpact>,
    /// Why the fields that are `None` were not measured.
    pub(crate) failure: Option<String>,
}

impl Hub {
    /// Starts a Quorate group without rate or connection limits.
    pub(crate) fn quorate(replicas: u16, plan: &HubPlan) -> anyhow::Result<Self> {
        pin_self(&plan.hub_cores)?;
        let group = Members::start(
            &Setup::adc()
                .members(replicas.into())
                .options(unlimited(plan.threads)),
        );
        pin_self(&plan.swarm_cores)?;
        Ok(Self::Quorate(Box::new(group?), replicas))
    }

    /// Starts uhub.
    pub(crate) fn uhub(plan: &HubPlan) -> anyhow::Result<Self> {
        pin_self(&plan.swarm_cores)?;
        let mut uhub = Uhub::start_on(Some(&plan.hub_cores))?;
        if plan.tls {
            let made = rcgen::generate_simple_self_signed(["hub".to_owned()])?;
            uhub.enable_tls(&(made.cert.pem() + &made.signing_key.serialize_pem()))?;
        }
        Ok(Self::Uhub(uhub))
    }

    /// The name of the hub in tables.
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
            Self::Quorate(group, _) => group.member_ports(),
            Self::Uhub(uhub) => vec![uhub.port()],
        }
    }

    fn pids(&self) -> anyhow::Result<Vec<u32>> {
        match self {
            Self::Quorate(group, _) => Ok(group.pids()),
            Self::Uhub(uhub) => Ok(vec![uhub.pid().context("uhub does not run")?]),
        }
    }

    /// Kills uhub or Quorate's leader. The process is restarted at once, as a supervisor would.
    fn kill_leader(&mut self, leader: Option<usize>, plan: &HubPlan) -> anyhow::Result<()> {
        match (self, leader) {
            (Self::Uhub(uhub), _) => uhub.launch(),
            (Self::Quorate(group, _), Some(leader)) => {
                group.kill(leader);
                pin_self(&plan.hub_cores)?;
                group.revive()?;
                pin_self(&plan.swarm_cores)
            }
            (Self::Quorate(..), None) => anyhow::bail!("no leader"),
        }
    }

    fn leader(&self) -> anyhow::Result<Option<usize>> {
        match self {
            Self::Quorate(group, _) => group.ready().map(Some),
            Self::Uhub(_) => Ok(None),
        }
    }
}

/// Runs all cases, and stops at the first one that fails.
pub(crate) fn measure(hub: &mut Hub, users: usize, plan: &HubPlan) -> HubMeasurement {
    let mut measured = HubMeasurement {
        hub: hub.name() + if plan.tls { ", TLS" } else { "" },
        users,
        ..HubMeasurement::default()
    };
    if let Err(error) = cases(hub, plan, &mut measured) {
        measured.failure = Some(format!("{error:#}"));
    }
    measured
}

fn cases(hub: &mut Hub, plan: &HubPlan, measured: &mut HubMeasurement) -> anyhow::Result<()> {
    let users = measured.users;
    let mut swarm = Swarm::new(hub.ports(), users)?;
    swarm.tls = plan.tls.then(|| e2e::adc::tls::client_config(None)).transpose()?;
    let within = Duration::from_secs(plan.wave_seconds_max);
    let lasts = Duration::from_secs(plan.seconds);
    let pids = hub.pids()?;
    let cpu_time = || crate::cost::total_cpu_time(&pids);
    let empty = memory(&pids)?;
    let used = cpu_time()?;
    let wave = swarm
        .log_in_all(WAVE_AT_ONCE, within)
        .context("the wave of logins")?;
    measured.wave_seconds = Some(wave.as_secs_f64());
    measured.wave_cpu_seconds = Some(cpu_time()?.saturating_sub(used).as_secs_f64());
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
    measured.broadcast =
        Some(broadcast(&mut swarm, &all, BROADCAST_WINDOW, lasts).context("broadcast messages")?);
    measured.relay = Some(relay(&mut swarm, RELAY_WINDOW, lasts).context("private messages")?);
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
    if wave > SLOW_WAVE {
        return Ok(());
    }
    swarm.leave_all();
    let storm = swarm.log_in_all(STORM_AT_ONCE, within).context("the storm")?;
    measured.storm_seconds = Some(storm.as_secs_f64());
    measured.storm_mib = Some(kib(resident(&pids)?) / 1024.0);
    settle(&mut swarm)?;
    let leader = hub.leader()?;
    let loss = survive(&mut swarm, within, || hub.kill_leader(leader, plan)).context("the loss")?;
    measured.loss = Some(loss);
    Ok(())
}

/// Opens idle connections while users chat, and counts the SIDs that the hub spends on them.
fn probe(
    swarm: &mut Swarm,
    port: u16,
    readers: &[usize],
    lasts: Duration,
    measured: &mut HubMeasurement,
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
    // If the hub reuses SIDs, the number that the probes consumed is unknown.
    measured.sids_spent_on_probes = after.checked_sub(before + 1);
    Ok(())
}

/// Decodes a SID into its number. Hubs assign these numbers in ascending order.
fn sid_number(sid: &str) -> Option<u32> {
    let digits = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    sid.bytes().try_fold(0, |number, byte| {
        let digit = digits.iter().position(|digit| *digit == byte)?;
        Some(number << 5 | u32::try_from(digit).ok()?)
    })
}

/// Waits until the hub is idle and no message has arrived for a moment.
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

/// Pins this process and its future children to these CPUs.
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
