//! Benchmark of elections. It measures the failover time of five members for several election timeouts, both simulated
//! and with real processes. It also checks that leadership is stable under CPU starvation, and compares fixed timeouts
//! with phi accrual failure detection.

mod plot;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use e2e::clock::{DEADLINE, now};
use e2e::group::detail;
use e2e::process::Process;
use e2e::{Group, GroupOptions};
use operator_api::{MemberStatus, Role};

use crate::results::ResultWriter;
use crate::results::elections::{Counts, Results, Setting, Starved};
use crate::results::suspicion::{DetectorResult, Network};

/// Measures elections.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Election timeouts to measure: a range in milliseconds such as `150-300`, or a timing profile.
    #[arg(long, value_delimiter = ',', default_values_t = SETTINGS.map(str::to_owned))]
    time_outs: Vec<String>,
    /// Number of simulated elections per timeout setting.
    #[arg(long, default_value_t = 1000)]
    simulated: u64,
    /// Number of elections with real processes per timeout setting.
    #[arg(long, default_value_t = 100)]
    real: usize,
    /// Duration of the CPU starvation test, in seconds.
    #[arg(long, default_value_t = 60)]
    starved: u64,
    /// Simulated hours per network model.
    #[arg(long, default_value_t = 20)]
    hours: u64,
    /// Path of the `simulation` binary.
    #[arg(long)]
    simulation: PathBuf,
    #[command(flatten)]
    writer: ResultWriter,
}

/// The election timeouts of the Raft paper, and both timing profiles.
const SETTINGS: [&str; 8] = [
    "150-150", "150-151", "150-155", "150-175", "150-200", "150-300", "lan", "edge",
];

/// Number of groups whose leaders are killed in turn. A killed member needs a second or more to restart, and the other
/// groups are measured meanwhile.
const GROUPS: usize = 4;

/// Number of busy loops that compete with the members for CPU.
const LOOPS: usize = 30;

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments {
        simulation, writer, ..
    } = &arguments;
    let networks = model(simulation, arguments.hours)?;
    println!("{}", writer.save(&networks)?);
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
    println!("Measuring real processes now: keep this machine otherwise idle.");
    for setting in &mut settings {
        setting.real = kill_leaders(&setting.time_outs, arguments.real)?;
        println!("{}: measured", setting.time_outs);
    }
    let results = Results {
        settings,
        starved: starve(arguments.starved)?,
    };
    println!("{}", writer.save(&results)?);
    plot::plot(&writer.results.join("elections.svg"), &results.settings)
}

/// Runs the simulation and returns its output: one line per result, split into words.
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

/// Simulates elections, and returns histograms of their duration in milliseconds and of their message count.
fn simulate(simulation: &Path, time_outs: &str, trials: u64) -> anyhow::Result<(Counts, Counts)> {
    let (mut missed, mut messages) = (Counts::new(), Counts::new());
    for line in ask(simulation, ["--elections", &trials.to_string()], time_outs)? {
        let [ms, sent] = line.as_slice() else {
            anyhow::bail!("the simulation printed {line:?}: expected a time and a message count");
        };
        *missed.entry(ms.parse()?).or_default() += 1;
        *messages.entry(sent.parse()?).or_default() += 1;
    }
    Ok((missed, messages))
}

/// Compares fixed timeouts with phi accrual on each network model.
fn model(simulation: &Path, hours: u64) -> anyhow::Result<Vec<Network>> {
    let lines = ask(simulation, ["--suspicion", &hours.to_string()], "lan")?;
    let detector = |line: &[String]| -> anyhow::Result<DetectorResult> {
        let number = |at: usize| -> anyhow::Result<f64> {
            let word = line.get(at).context("a number is missing")?;
            word.parse().with_context(|| format!("`{word}` is not a number"))
        };
        Ok(DetectorResult {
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
                fixed: detector(&pair[0])?,
                by_degrees: detector(&pair[1])?,
            })
        })
        .collect()
}

/// Kills the leaders of real groups, and returns a histogram of the milliseconds until a new leader commits.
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
            ensure!(
                killed.elapsed() < DEADLINE,
                "no leader was elected within {DEADLINE:?}"
            );
            // Polling faster would take CPU time from the members.
            std::thread::sleep(Duration::from_millis(1));
        }
        *missed
            .entry(u64::try_from(killed.elapsed().as_millis())?)
            .or_default() += 1;
    }
    Ok(missed)
}

/// Whether another member has succeeded `old`. A member reports itself as leader once it has committed an entry of its
/// own term.
fn has_successor(group: &Group, old: &MemberStatus) -> bool {
    let leads = |member: MemberStatus| {
        let serves = detail(&member).is_ok_and(|detail| detail.serving);
        member.role == Role::Leader && serves && member.term > old.term
    };
    group.statuses().into_iter().flatten().any(leads)
}

/// Counts leader changes among three members under CPU starvation.
fn starve(seconds: u64) -> anyhow::Result<Starved> {
    let moves = std::thread::spawn(move || -> anyhow::Result<u64> {
        // Applies to this thread and its children, so that other processes on this machine keep priority.
        rustix::process::nice(19).context("lowering the priority")?;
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
