//! Benchmark of elections. It measures the failover time of five members for several election timeouts, both simulated
//! and with real processes. It also checks that leadership is stable under CPU starvation, and compares fixed timeouts
//! with phi accrual failure detection.

mod plot;
mod published;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use e2e::clock::{DEADLINE, now};
use e2e::group::detail;
use e2e::process::Process;
use e2e::{Setup, Site as _};
use operator_api::{MemberStatus, Role};
use serde::Serialize;

use crate::members::{DEPLOYED, Members};
use crate::page::ResultWriter;
use crate::report::percentile_ms;
use crate::results::{Layout, OURS, Results};
use published::PAPER;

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

/// A histogram: the number of occurrences of each value.
type Counts = BTreeMap<u64, usize>;

/// The elections of one timeout setting.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Setting {
    /// The election timeout: a range in milliseconds, or a timing profile.
    time_outs: String,
    /// Milliseconds until a new leader committed, in the simulation.
    simulated: Counts,
    /// Number of requests and responses that the members exchanged to elect the new leader.
    messages: Counts,
    /// Milliseconds until a new leader committed, with real processes.
    real: Counts,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments {
        simulation, writer, ..
    } = &arguments;
    writer.save("suspicion", model(simulation, arguments.hours)?)?;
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
    let mut results = results(&settings)?;
    let (seconds, moves) = (arguments.starved, starve(arguments.starved)?);
    if seconds > 0 {
        results.note +=
            &format!(" Leader changes in {seconds} s of CPU starvation by {LOOPS} busy loops: {moves}.");
    }
    writer.save("elections", results)?;
    plot::plot(&writer.results.join("elections.svg"), &settings)
}

fn results(settings: &[Setting]) -> anyhow::Result<Results> {
    let mut results = Results::new(Layout::Grid, DEPLOYED);
    let at = |counts: &Counts, part| percentile_ms(&durations(counts), part);
    for setting in settings {
        let case = &setting.time_outs;
        results
            .of(OURS, case)
            .add("simulated, median", "ms", at(&setting.simulated, 0.5))
            .add("simulated, max", "ms", at(&setting.simulated, 1.0))
            .add("real, median", "ms", at(&setting.real, 0.5))
            .add("real, max", "ms", at(&setting.real, 1.0))
            .add("messages, min", "", at(&setting.messages, 0.0))
            .add("messages, median", "", at(&setting.messages, 0.5));
        if let Some(paper) = PAPER.iter().find(|line| line.name == case) {
            let published = |part| paper.points.iter().find(|(of, _)| *of == part).map(|(_, ms)| *ms);
            results
                .of("Raft paper", case)
                .add("simulated, median", "ms", published(0.5))
                .add("simulated, max", "ms", published(1.0));
        }
    }
    results.measurements = serde_json::to_value(settings)?;
    Ok(results)
}

/// Expands a histogram of milliseconds into a list of durations.
fn durations(counts: &Counts) -> Vec<Duration> {
    let each = counts.iter();
    each.flat_map(|(ms, count)| std::iter::repeat_n(Duration::from_millis(*ms), *count))
        .collect()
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
fn model(simulation: &Path, hours: u64) -> anyhow::Result<Results> {
    let mut results = Results::new(
        Layout::Grid,
        "The columns before \"fixed\" are those of phi accrual.",
    );
    let lines = ask(simulation, ["--suspicion", &hours.to_string()], "lan")?;
    // Each network has a line for each failure detector.
    for (line, detector) in lines.iter().zip(["fixed", OURS].into_iter().cycle()) {
        let number = |at: usize| -> anyhow::Result<f64> {
            let word = line.get(at).context("a number is missing")?;
            word.parse().with_context(|| format!("`{word}` is not a number"))
        };
        results
            .of(detector, &line[0].to_lowercase())
            .add("spurious elections", "1/h", number(2)?)
            .add("failover, median", "ms", number(3)?)
            .add("failover, p99", "ms", number(4)?);
    }
    Ok(results)
}

/// Kills the leaders of real groups, and returns a histogram of the milliseconds until a new leader commits.
fn kill_leaders(time_outs: &str, trials: usize) -> anyhow::Result<Counts> {
    let start = |_| Members::start_with_time_outs(&Setup::tftp().members(5), Some(time_outs));
    let mut groups = (0..GROUPS.min(trials))
        .map(start)
        .collect::<anyhow::Result<Vec<_>>>()?;
    let mut missed = Counts::new();
    for trial in 0..trials {
        let group = &mut groups[trial % GROUPS];
        let number = group.ready()?;
        let (leader, killed) = (group.member_status(number)?, now());
        group.kill(number);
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
        group.revive()?;
    }
    Ok(missed)
}

/// Whether another member has succeeded `old`. A member reports itself as leader once it has committed an entry of its
/// own term.
fn has_successor(group: &Members, old: &MemberStatus) -> bool {
    let leads = |member: MemberStatus| {
        let serves = detail(&member).is_ok_and(|detail| detail.serving);
        member.role == Role::Leader && serves && member.term > old.term
    };
    (1..=group.size()).any(|member| group.member_status(member).is_ok_and(leads))
}

/// Counts leader changes among three members under CPU starvation.
fn starve(seconds: u64) -> anyhow::Result<u64> {
    let moves = std::thread::spawn(move || -> anyhow::Result<u64> {
        // Applies to this thread and its children, so that other processes on this machine keep priority.
        rustix::process::nice(19).context("lowering the priority")?;
        let group = Members::start(&Setup::tftp())?;
        let term = || anyhow::Ok(group.member_status(group.await_leader()?)?.term);
        let before = term()?;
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
        Ok(term()? - before)
    });
    moves.join().expect("the thread does not panic")
}
