//! Benchmark: how many TFTP downloads survive a server failure, and how long they stall.
//!
//! It compares a Quorate group of three with Debian's tftpd-hpa under a supervisor, in one run on one machine.
//! Quorate's leader either gets SIGKILL at a random block or transfers its leadership.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use e2e::clock::{DEADLINE, eventually, now};
use e2e::data::{MIB, random_bytes};
use e2e::{Client, Link, Proxy, Setup};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::Serialize;

use crate::members::{DEPLOYED, Members};
use crate::page::ResultWriter;
use crate::reference::Reference;
use crate::report::{milliseconds, percentile_ms, plot_distribution};
use crate::results::{Layout, OURS, Results};

/// Measures how many downloads survive a failover, and how long they stall.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of downloads during which the leader is killed.
    #[arg(long, default_value_t = 100)]
    downloads: u32,
    /// Number of downloads during which leadership is transferred.
    #[arg(long, default_value_t = 50)]
    planned: u32,
    /// Number of downloads from the reference server, which is killed meanwhile; 0 leaves it out.
    #[arg(long, default_value_t = 20)]
    reference_downloads: u32,
    /// The size of the file in MiB.
    #[arg(long, default_value_t = 4)]
    size: usize,
    /// Seed of all random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Path of tftpd-hpa's `in.tftpd`, the reference server. Without it only Quorate is measured.
    #[arg(long)]
    reference: Option<PathBuf>,
    #[command(flatten)]
    writer: ResultWriter,
}

/// Timeout of a whole download. curl waits 72 s before it retransmits.
const DOWNLOAD_WITHIN: Duration = Duration::from_secs(150);

/// How long a client of the killed reference server may try to recover: twice the five seconds of the demonstration.
const REFERENCE_RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// systemd's pause before it restarts a service (`RestartSec`, 100 ms unless configured).
const SUPERVISOR_PAUSE: Duration = Duration::from_millis(100);

/// The name of the file on the servers.
const NAME: &str = "image.bin";

/// How a server is disturbed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum Event {
    /// The leader gets SIGKILL.
    Killed,
    /// Leadership is transferred.
    Transferred,
    /// tftpd-hpa gets SIGKILL.
    ReferenceKilled,
}

/// One download.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
struct Trial {
    /// What happened to the server.
    event: Event,
    /// The client and its options.
    client: String,
    /// The block at which the event happened.
    at_block: u64,
    /// Number of blocks of the file.
    blocks: u64,
    /// Whether the client received an identical file.
    identical: bool,
    /// The longest gap between two new blocks that ended after the event. For the reference server: the time from the
    /// event to the complete file, restarting the client if it gave up.
    without_data: Option<Duration>,
    /// Number of retransmissions by the client.
    client_time_outs: u32,
    /// Number of blocks that the server retransmitted.
    server_repeats: u32,
    /// Why the download failed.
    problem: Option<String>,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let content = random_bytes(arguments.seed, arguments.size * MIB);
    let mut rng = StdRng::seed_from_u64(arguments.seed);
    println!(
        "seed {}, {} MiB, {} kills",
        arguments.seed, arguments.size, arguments.downloads
    );
    let mut trials = Vec::new();
    if arguments.downloads + arguments.planned > 0 {
        trials.extend(quorate_trials(&arguments, &content, &mut rng)?);
    }
    if let (Some(program), true) = (&arguments.reference, arguments.reference_downloads > 0) {
        trials.extend(reference_trials(
            program,
            arguments.reference_downloads,
            &content,
            &mut rng,
        )?);
    }
    arguments
        .writer
        .save("tftp-failover", results(arguments.size, &trials)?)?;
    plot(&arguments.writer.results.join("tftp-failover.svg"), &trials)
}

fn results(size_mib: usize, trials: &[Trial]) -> anyhow::Result<Results> {
    let mut results = Results::new(Layout::List, format!("The file had {size_mib} MiB. {DEPLOYED}"));
    for (server, case, event) in [
        (OURS, "server killed", Event::Killed),
        ("tftpd-hpa", "server killed", Event::ReferenceKilled),
        (OURS, "leadership transfer", Event::Transferred),
    ] {
        let all = Vec::from_iter(trials.iter().filter(|trial| trial.event == event));
        let intact = all.iter().filter(|trial| trial.identical).count();
        let stalls = pauses(trials, event);
        results
            .of(server, case)
            .add(
                "files intact",
                "%",
                (!all.is_empty()).then(|| 100.0 * intact as f64 / all.len() as f64),
            )
            .add("stall, median", "ms", percentile_ms(&stalls, 0.5))
            .add("stall, max", "ms", percentile_ms(&stalls, 1.0));
    }
    results.measurements = serde_json::to_value(trials)?;
    Ok(results)
}

/// The stall durations of the trials with this event.
fn pauses(trials: &[Trial], event: Event) -> Vec<Duration> {
    let trials = trials.iter().filter(|trial| trial.event == event);
    trials.filter_map(|trial| trial.without_data).collect()
}

fn quorate_trials(arguments: &Arguments, content: &[u8], rng: &mut StdRng) -> anyhow::Result<Vec<Trial>> {
    let mut group = Members::start(&Setup::tftp())?;
    group.put(NAME, content)?;
    let mut trials = Vec::new();
    let events = (0..arguments.downloads)
        .map(|number| (Event::Killed, number))
        .chain((0..arguments.planned).map(|number| (Event::Transferred, number)));
    for (event, number) in events {
        let client = usual(number);
        let trial = quorate_trial(&mut group, event, client, content, rng)?;
        println!("{event:?} {:3} {}", number + 1, summary(&trial));
        trials.push(trial);
    }
    Ok(trials)
}

fn quorate_trial(
    group: &mut Members,
    event: Event,
    client: Client,
    content: &[u8],
    rng: &mut StdRng,
) -> anyhow::Result<Trial> {
    group.revive()?;
    let leader = group.ready()?;
    let blocks = block_count(client, content);
    let at_block = rng.random_range(0..blocks * 9 / 10);
    let proxy = Proxy::start(group.port(), Link::default())?;
    let passed = proxy.at_block(at_block);
    let local = group.scratch().join("download");
    std::fs::remove_file(&local).ok();
    let mut download = client.start(proxy.port(), NAME, &local)?;
    passed
        .recv_timeout(DEADLINE)
        .with_context(|| format!("block {at_block} never passed"))?;
    let since = now();
    match event {
        Event::Transferred => group.transfer()?,
        _ => group.kill(leader),
    }
    let outcome = download.ends_identical(content, DOWNLOAD_WITHIN);
    let seen = proxy.conversation()?;
    Ok(Trial {
        event,
        client: client.name(),
        at_block,
        blocks,
        identical: outcome.is_ok(),
        without_data: outcome.is_ok().then(|| seen.longest_silence_since(since)),
        client_time_outs: seen.client_time_outs,
        server_repeats: seen.server_repeats,
        problem: outcome.err().map(|error| format!("{error:#}")),
    })
}

fn reference_trials(
    program: &Path,
    count: u32,
    content: &[u8],
    rng: &mut StdRng,
) -> anyhow::Result<Vec<Trial>> {
    let mut server = Reference::start(program)?;
    server.put(NAME, content)?;
    let scratch = tempfile::tempdir().context("creating a directory")?;
    let local = scratch.path().join("download");
    let mut trials = Vec::new();
    for number in 0..count {
        let client = usual(number);
        let trial = reference_trial(&mut server, client, content, &local, rng)?;
        println!("{:?} {:3} {}", trial.event, number + 1, summary(&trial));
        trials.push(trial);
    }
    Ok(trials)
}

fn reference_trial(
    server: &mut Reference,
    client: Client,
    content: &[u8],
    local: &Path,
    rng: &mut StdRng,
) -> anyhow::Result<Trial> {
    let blocks = block_count(client, content);
    let at_block = rng.random_range(0..blocks * 9 / 10);
    std::fs::remove_file(local).ok();
    let mut download = client.start(server.address().port(), NAME, local)?;
    let bytes = at_block * client.block_size() as u64;
    eventually("the download reaches the chosen block", DEADLINE, || {
        ensure!(
            download.arrived() >= bytes,
            "{} bytes have arrived",
            download.arrived()
        );
        Ok(())
    })?;
    let since = now();
    server.kill()?;
    // Not a wait for a state: the supervisor's own pause is part of what is measured.
    std::thread::sleep(SUPERVISOR_PAUSE);
    server.launch()?;
    let outcome = download.ends_identical(content, REFERENCE_RECOVERY_TIMEOUT);
    drop(download);
    let finished = match &outcome {
        Ok(()) => None,
        Err(_) => Some(again(server, client, content, local, since)?),
    };
    Ok(Trial {
        event: Event::ReferenceKilled,
        client: client.name(),
        at_block,
        blocks,
        identical: outcome.is_ok(),
        without_data: finished,
        client_time_outs: 0,
        server_repeats: 0,
        problem: outcome.err().map(|error| format!("{error:#}")),
    })
}

/// Restarts the client, as its user would have to, and returns the time from the event to the complete file.
fn again(
    server: &Reference,
    client: Client,
    content: &[u8],
    local: &Path,
    since: Instant,
) -> anyhow::Result<Duration> {
    std::fs::remove_file(local).ok();
    client.fetch(server.address().port(), NAME, local, content, DOWNLOAD_WITHIN)?;
    Ok(since.elapsed())
}

fn usual(number: u32) -> Client {
    Client::USUAL[number as usize % Client::USUAL.len()]
}

fn block_count(client: Client, content: &[u8]) -> u64 {
    (content.len() / client.block_size() + 1) as u64
}

fn summary(trial: &Trial) -> String {
    let end = if trial.identical { "identical" } else { "FAILED" };
    let gap = milliseconds(trial.without_data);
    let problem = trial
        .problem
        .as_deref()
        .unwrap_or_default()
        .lines()
        .next()
        .unwrap_or_default();
    let Trial {
        client,
        at_block,
        blocks,
        client_time_outs,
        ..
    } = trial;
    format!(
        "{client}, block {at_block} of {blocks}: {end}, {gap} without data, {client_time_outs} timeouts {problem}"
    )
}

fn plot(path: &Path, trials: &[Trial]) -> anyhow::Result<()> {
    let killed = |client: Client| {
        let trials = trials.iter().filter(|trial| trial.client == client.name());
        let trials: Vec<_> = trials.cloned().collect();
        (
            format!("{}, killed", client.name()),
            pauses(&trials, Event::Killed),
        )
    };
    let mut series = Client::USUAL.map(killed).to_vec();
    series.extend([
        ("all, transferred".to_owned(), pauses(trials, Event::Transferred)),
        (
            "tftpd-hpa, client restarted".to_owned(),
            pauses(trials, Event::ReferenceKilled),
        ),
    ]);
    series.retain(|(_, gaps)| !gaps.is_empty());
    plot_distribution(path, "Stall of a TFTP download when its server fails", &series)
}
