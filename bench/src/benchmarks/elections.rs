//! Benchmark: how long a killed leader is missed, by the time-outs of the five members, in virtual time and with real
//! processes; whether leadership stays when processors are busy; and fixed time-outs beside suspicion by degrees.

mod plot;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use e2e::clock::{PATIENCE, now};
use e2e::group::detail;
use e2e::process::Process;
use e2e::{Group, GroupOptions};
use operator_api::{MemberStatus, Role};

use crate::results::Keeper;
use crate::results::elections::{Counts, Results, Setting, Starved};
use crate::results::suspicion::{Network, Patience};

/// Measures elections.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The members' time-outs: the shortest and the longest silence in milliseconds after which a member stands for
    /// election, or a profile.
    #[arg(long, value_delimiter = ',', default_values_t = SETTINGS.map(str::to_owned))]
    time_outs: Vec<String>,
    /// Number of elections in virtual time for each of them.
    #[arg(long, default_value_t = 1000)]
    simulated: u64,
    /// Number of elections of real processes for each of them.
    #[arg(long, default_value_t = 100)]
    real: usize,
    /// Seconds for which leadership is watched on busy processors.
    #[arg(long, default_value_t = 60)]
    starved: u64,
    /// Hours on each modelled network.
    #[arg(long, default_value_t = 20)]
    hours: u64,
    /// The program `simulation`.
    #[arg(long)]
    simulation: PathBuf,
    #[command(flatten)]
    keeper: Keeper,
}

/// The time-outs of the Raft paper, and both profiles.
const SETTINGS: [&str; 8] = [
    "150-150", "150-151", "150-155", "150-175", "150-200", "150-300", "lan", "edge",
];

/// Groups whose leaders are killed in turn. A killed member is back after a second or more, and the others need not wait
/// for that.
const GROUPS: usize = 4;

/// Busy loops beside the members.
const LOOPS: usize = 30;

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments {
        simulation, keeper, ..
    } = &arguments;
    let networks = model(simulation, arguments.hours)?;
    println!("{}", keeper.keep(&networks)?);
    let in_virtual_time = arguments.time_outs.iter().map(|time_outs| {
        let (simulated, messages) = simulate(simulation, time_outs, arguments.simulated)?;
        anyhow::Ok(Setting {
            time_outs: time_outs.clone(),
            simulated,
            messages,
            real: Counts::new(),
        })
    });
    let mut settings = in_virtual_time.collect::<anyhow::Result<Vec<_>>>()?;
    println!("Real processes follow: this machine should do nothing else.");
    for setting in &mut settings {
        setting.real = kill_leaders(&setting.time_outs, arguments.real)?;
        println!("{}: measured", setting.time_outs);
    }
    let results = Results {
        settings,
        starved: starve(arguments.starved)?,
    };
    println!("{}", keeper.keep(&results)?);
    plot::plot(&keeper.results.join("elections.svg"), &results.settings)
}

/// What the simulation prints: a line of words for each result.
fn ask(simulation: &Path, arguments: [&str; 2], time_outs: &str) -> anyhow::Result<Vec<Vec<String>>> {
    let mut command = Command::new(simulation);
    command.args(arguments).env("QUORATE_TIME_OUTS", time_outs);
    let output = command
        .output()
        .with_context(|| format!("running {}", simulation.display()))?;
    let said = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "the simulation failed: {said}");
    let words = |line: &str| line.split(' ').map(str::to_owned).collect();
    Ok(said.lines().map(words).collect())
}

/// Milliseconds and messages of elections in virtual time.
fn simulate(simulation: &Path, time_outs: &str, trials: u64) -> anyhow::Result<(Counts, Counts)> {
    let (mut missed, mut messages) = (Counts::new(), Counts::new());
    for line in ask(simulation, ["--elections", &trials.to_string()], time_outs)? {
        let [ms, sent] = line.as_slice() else {
            anyhow::bail!("the simulation says {line:?}: a time and a number of messages are expected");
        };
        *missed.entry(ms.parse()?).or_default() += 1;
        *messages.entry(sent.parse()?).or_default() += 1;
    }
    Ok((missed, messages))
}

/// Fixed time-outs and suspicion by degrees on each network.
fn model(simulation: &Path, hours: u64) -> anyhow::Result<Vec<Network>> {
    let lines = ask(simulation, ["--suspicion", &hours.to_string()], "lan")?;
    let patience = |line: &[String]| -> anyhow::Result<Patience> {
        let number = |at: usize| -> anyhow::Result<f64> {
            let word = line.get(at).context("a number is missing")?;
            word.parse().with_context(|| format!("`{word}` is no number"))
        };
        Ok(Patience {
            needless: number(2)?,
            missed_p50: number(3)?,
            missed_p99: number(4)?,
        })
    };
    let pairs = lines.chunks_exact(2);
    pairs
        .map(|pair| {
            Ok(Network {
                name: pair[0][0].to_lowercase(),
                fixed: patience(&pair[0])?,
                by_degrees: patience(&pair[1])?,
            })
        })
        .collect()
}

/// Kills leaders of real processes, and counts the milliseconds until others had committed.
fn kill_leaders(time_outs: &str, trials: usize) -> anyhow::Result<Counts> {
    let start = |_| {
        Group::start_with(GroupOptions {
            replicas: 5,
            time_outs: Some(time_outs.to_owned()),
            ..GroupOptions::default()
        })
    };
    let groups = (0..GROUPS.min(trials))
        .map(start)
        .collect::<anyhow::Result<Vec<_>>>()?;
    let mut missed = Counts::new();
    for group in groups.iter().cycle().take(trials) {
        let leader = group.all_ready()?;
        let killed = now();
        group.kill(&leader)?;
        while !has_successor(group, &leader) {
            ensure!(killed.elapsed() < PATIENCE, "nobody leads after {PATIENCE:?}");
            // Looks cost processor time, which the members need.
            std::thread::sleep(Duration::from_millis(1));
        }
        *missed
            .entry(u64::try_from(killed.elapsed().as_millis())?)
            .or_default() += 1;
    }
    Ok(missed)
}

/// Whether another member leads after `old`. It says so once it has committed an entry of its own.
fn has_successor(group: &Group, old: &MemberStatus) -> bool {
    let leads = |member: MemberStatus| {
        let serves = detail(&member).is_ok_and(|detail| detail.serving);
        member.role == Role::Leader && serves && member.term > old.term
    };
    group.statuses().into_iter().flatten().any(leads)
}

/// How often leadership moves among three members while processors are busy.
fn starve(seconds: u64) -> anyhow::Result<Starved> {
    let moves = std::thread::spawn(move || -> anyhow::Result<u64> {
        // Counts for this thread and for what it starts: others on this machine go first.
        rustix::process::nice(19).context("being nice")?;
        let group = Group::start()?;
        let before = group.leader()?.term;
        let busy = |number: usize| {
            let mut command = Command::new("sh");
            command.args(["-c", "while :; do :; done"]);
            Process::start(
                "a busy loop",
                command,
                group.scratch().join(format!("busy-{number}")),
            )
        };
        let busy = (0..LOOPS).map(busy).collect::<anyhow::Result<Vec<_>>>()?;
        std::thread::sleep(Duration::from_secs(seconds));
        drop(busy);
        Ok(group.leader()?.term - before)
    });
    Ok(Starved {
        loops: LOOPS,
        seconds,
        moves: moves.join().expect("the thread does not panic")?,
    })
}
