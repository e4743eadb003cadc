//! Benchmark: whether memory, descriptors and disk use level off while the three services run for a long time.
//!
//! The run consists of rounds. Each round has new clients, each group changes its leader in the middle of it, and every
//! member is sampled at its end.

mod clients;

use std::thread::{ScopedJoinHandle, scope, sleep};
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use e2e::adc::unlimited;
use e2e::clock::now;
use e2e::data::{MIB, random_bytes};
use e2e::process::resident_bytes;
use e2e::{Setup, Site as _};

use crate::cost::{allow_many_files, descriptors, disk_bytes};
use crate::members::{DEPLOYED, Members};
use crate::page::ResultWriter;
use crate::report::readable;
use crate::results::{Layout, OURS, Results};
use crate::time_plot::{Chart, plot_over_time};

/// Runs the three services side by side, with churn of clients and leaders, and plots each member's resource usage.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Duration of the run, in seconds.
    #[arg(long, default_value_t = 3600, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// Number of rounds, and so of leader changes and samples.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u32).range(4..))]
    rounds: u32,
    #[command(flatten)]
    writer: ResultWriter,
}

/// The figures of a [`Sample`], and their units.
const FIGURES: [(&str, &str); 3] = [("memory", "MiB"), ("descriptors", ""), ("disk use", "MiB")];

/// The only member that is killed. A restart would hide a leak, so the others run from the start to the end.
const KILLED_MEMBER: usize = 1;

/// One member's resource usage at the end of a round.
#[derive(serde::Serialize)]
struct Sample {
    member: usize,
    seconds: u64,
    /// In the order of [`FIGURES`].
    values: [f64; 3],
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    allow_many_files()?;
    let mut groups = [
        Members::start(&Setup::tftp())?,
        Members::start(&Setup::kv())?,
        Members::start(&Setup::adc().options(unlimited(1)))?,
    ];
    let [_, store, _] = &groups;
    clients::fill(&store.member_ports())?;
    let lasts = Duration::from_secs(arguments.seconds.into()) / arguments.rounds;
    let (began, mut samples, mut totals) = (now(), [const { Vec::new() }; 3], clients::Totals::default());
    for number in 1..=arguments.rounds {
        round(&mut groups, number, lasts, &mut totals).with_context(|| format!("round {number}"))?;
        for (group, samples) in groups.iter().zip(&mut samples) {
            group.ready()?;
            samples.extend(sample(group, began.elapsed())?);
        }
        println!("round {number} of {}: {totals}", arguments.rounds);
    }
    let took = readable(Some(began.elapsed().as_secs_f64().round()));
    let note = format!(
        "{DEPLOYED} In {took} s, each group changed its leader {} times.\n{totals}.\n",
        arguments.rounds
    );
    let mut results = Results::new(Layout::Grid, note);
    for (group, samples) in groups.iter().zip(&samples) {
        let service = group.service().name();
        record(&mut results, service, samples);
        results.measurements[service] = serde_json::to_value(samples)?;
        results.note += &format!("\n![Resource usage of each {service} member](results/soak-{service}.svg)");
    }
    arguments.writer.save("soak", results)?;
    for (group, samples) in groups.iter().zip(&samples) {
        let path = arguments
            .writer
            .results
            .join(format!("soak-{}.svg", group.service()));
        plot_over_time(&path, &charts(group, samples))?;
    }
    Ok(())
}

/// Loads all groups with new clients for the time `lasts`, and changes their leaders meanwhile.
fn round(
    groups: &mut [Members; 3],
    number: u32,
    lasts: Duration,
    totals: &mut clients::Totals,
) -> anyhow::Result<()> {
    let [tftp, kv, adc] = &*groups;
    // Each round replaces the file, so that the boot server has old content to free. The trash would keep it for a week.
    let content = random_bytes(number.into(), MIB);
    tftp.put(clients::FILE, &content)?;
    tftp.succeed(&["files", "purge", "--all"])?;
    let (server, store, hub) = (tftp.client_address()?, kv.member_ports(), adc.member_ports());
    scope(|threads| {
        let downloads = threads.spawn(|| clients::download(server, &content, lasts));
        let requests = threads.spawn(|| clients::put_and_get(&store, lasts));
        let logins = threads.spawn(|| clients::chat(hub, lasts));
        sleep(lasts / 2);
        groups.iter_mut().try_for_each(change_leader)?;
        totals.downloads += join(downloads).context("downloading")?;
        totals.logins += join(logins).context("chatting")?;
        let requests = join(requests).context("loading the store")?;
        totals.requests += requests.right;
        totals.failed_requests += requests.wrong + requests.lost;
        Ok(())
    })
}

fn join<T>(thread: ScopedJoinHandle<'_, anyhow::Result<T>>) -> anyhow::Result<T> {
    thread.join().ok().context("the clients panicked")?
}

/// Kills and restarts the leader if it is [`KILLED_MEMBER`]. Otherwise the next member gets the leadership.
fn change_leader(group: &mut Members) -> anyhow::Result<()> {
    let leader = group.await_leader()?;
    if leader != KILLED_MEMBER {
        return group.make_leader(leader % group.size() + 1);
    }
    group.kill(leader);
    group.await_leader()?;
    group.revive()
}

fn sample(group: &Members, at: Duration) -> anyhow::Result<Vec<Sample>> {
    let mib = |bytes: u64| bytes as f64 / MIB as f64;
    let sample = |(member, pid)| {
        Ok(Sample {
            member,
            seconds: at.as_secs(),
            values: [
                mib(resident_bytes(pid)?),
                descriptors(pid)? as f64,
                mib(disk_bytes(&group.data(member))),
            ],
        })
    };
    (1..).zip(group.pids()).map(sample).collect()
}

/// Compares the peaks of the last quarter of the run with those of the second. In the first, caches and logs still fill.
fn record(results: &mut Results, service: &str, samples: &[Sample]) {
    for (name, quarter) in [(OURS, 3), ("second quarter", 1)] {
        let samples = &samples[samples.len() * quarter / 4..samples.len() * (quarter + 1) / 4];
        for (index, (figure, unit)) in FIGURES.into_iter().enumerate() {
            let peak = samples.iter().map(|sample| sample.values[index]).reduce(f64::max);
            results.of(name, service).add(figure, unit, peak);
        }
    }
}

/// A chart for each figure, with a curve for each member.
fn charts(group: &Members, samples: &[Sample]) -> Vec<Chart> {
    let chart = |(index, (figure, unit)): (usize, (&str, &'static str))| {
        let curve = |member: usize| {
            let own = samples.iter().filter(|sample| sample.member == member);
            let points = own.map(|sample| (sample.seconds as f64, sample.values[index]));
            let fate = if member == KILLED_MEMBER {
                ", killed when it leads"
            } else {
                ""
            };
            (format!("member {member}{fate}"), points.collect())
        };
        Chart {
            title: format!("{}: {figure}", group.service()),
            unit,
            curves: (1..=group.size()).map(curve).collect(),
        }
    };
    FIGURES.into_iter().enumerate().map(chart).collect()
}
