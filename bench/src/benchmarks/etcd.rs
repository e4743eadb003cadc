//! Benchmark: Quorate's etcd API compared with etcd in the same run, using etcd's own load generator.

pub(crate) mod capacity;
mod history;
mod measurement;
mod scale;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use e2e::etcd::all_programs;
use serde::Deserialize;

use crate::cost::{allow_many_files, largest_resident_mib, serial_percent, thread_times, total_cpu_time};
use crate::members::DEPLOYED;
use crate::page::ResultWriter;
use crate::report::readable;
use crate::results::{Layout, Recorder, Results};
use crate::store::{Kind, Store};
use measurement::EtcdMeasurement;

/// How many keys are written.
const KEYS: &str = "10000";
/// The key that is read.
const READ_KEY: &str = "greeting";

/// Measures puts, reads and watches with etcd's `benchmark` tool.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of runs per case; the median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Number of puts, and of reads, per run with 1,000 clients. The cases of one client and of watchers do a twentieth.
    #[arg(long, default_value_t = 100_000)]
    puts: usize,
    /// Puts on 10,000 keys before memory is measured.
    #[arg(long, default_value_t = 250_000)]
    fill: usize,
    /// Number of keys of 100 bytes that are listed in pages.
    #[arg(long, default_value_t = 200_000)]
    listed: usize,
    /// Number of keys of 10 KB in the large store.
    #[arg(long, default_value_t = 100_000)]
    large: usize,
    /// Number of keys of 100 bytes in the store that a member rejoins.
    #[arg(long, default_value_t = 1_000_000)]
    rejoined: usize,
    /// Number of puts between an old revision and the reads at it.
    #[arg(long, default_value_t = 200_000)]
    changes: usize,
    /// Measures only the cases whose names contain one of these texts. The first ones are "puts, reads and events".
    #[arg(long)]
    only: Vec<String>,
    #[command(flatten)]
    writer: ResultWriter,
}

/// The directory of etcd's binaries.
struct Tools(PathBuf);

/// Number of idle watch streams beside which puts are measured.
const IDLE_WATCHERS: usize = 5000;

/// Many clients that share connections to the leader.
const MANY: [&str; 2] = ["--clients=1000", "--conns=100"];
/// One client at the leader.
const ONE: [&str; 1] = ["--clients=1"];
/// One client per watch stream.
const WATCHERS: [&str; 2] = ["--clients=100", "--conns=100"];

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    allow_many_files()?;
    let tools = Tools(all_programs()?);
    let mut results = Results::new(Layout::List, DEPLOYED);
    let etcd = tools.0.join("etcd");
    let kinds = Kind::all(Some(&etcd));
    let is_wanted =
        |case: &str| arguments.only.is_empty() || arguments.only.iter().any(|text| case.contains(text));
    if is_wanted("puts, reads and events") {
        side_by_side(&tools, &kinds, &arguments, &mut results)?;
    }
    // Each of the other cases starts from an empty store, while no other store runs.
    let mut alone = |case: String, measure: &dyn Fn(Kind<'_>, Recorder<'_>) -> anyhow::Result<()>| {
        let mut kinds = kinds.iter().filter(|_| is_wanted(&case));
        kinds.try_for_each(|kind| measure(*kind, results.of(kind.name(), &case)))
    };
    let Arguments {
        fill,
        listed,
        large,
        rejoined,
        changes,
        ..
    } = arguments;
    alone(
        format!("20 s after {} puts and a compaction", count(fill)),
        &|kind, mut figures| {
            figures.add("memory", "MiB", memory(&tools, kind, fill)?);
            Ok(())
        },
    )?;
    alone(
        format!("{} keys of 100 B", count(listed)),
        &|kind, mut figures| {
            figures.add(
                "list in pages of 500",
                "s",
                scale::paged_list(&tools, kind, listed)?,
            );
            Ok(())
        },
    )?;
    alone(format!("{} keys of 10 KB", count(large)), &|kind, figures| {
        scale::large_store(&tools, kind, large, figures)
    })?;
    alone(
        format!("rejoin with {} keys of 100 B", count(rejoined)),
        &|kind, mut figures| {
            figures.add(
                "peak anonymous memory",
                "MiB",
                history::rejoin(&tools, kind, rejoined)?,
            );
            Ok(())
        },
    )?;
    let reads = history::OLD_READS;
    alone(
        format!(
            "{reads} reads at an old revision, after {} changes",
            count(changes)
        ),
        &|kind, mut figures| {
            figures.add("CPU time", "ms", history::old_reads(&tools, kind, changes)?);
            Ok(())
        },
    )?;
    arguments.writer.save("etcd", results)
}

/// Measures the cases in which the stores take turns.
fn side_by_side(
    tools: &Tools,
    kinds: &[Kind<'_>],
    arguments: &Arguments,
    results: &mut Results,
) -> anyhow::Result<()> {
    let stores = kinds
        .iter()
        .map(|kind| kind.start(3))
        .collect::<anyhow::Result<Vec<_>>>()?;
    for store in &stores {
        tools.etcdctl(store, &["put", READ_KEY, &"x".repeat(256)])?;
    }
    scale::idle(&stores, results)?;
    let mut measure = |case: &str, clients: &[&str], load: &[String]| -> anyhow::Result<()> {
        let medians = tools.rounds(&stores, arguments.rounds, clients, load)?;
        for (store, measured) in stores.iter().zip(medians) {
            let serial = measured.serial_percent.filter(|_| clients == MANY);
            results
                .of(store.kind.name(), case)
                .add("rate", "1/s", measured.per_second)
                .add("CPU time each", "us", measured.cpu_us)
                .add(
                    "latency, median",
                    "ms",
                    (clients == ONE).then_some(measured.p50_ms),
                )
                .add("latency, p99", "ms", (clients == ONE).then_some(measured.p99_ms))
                .add("leader's CPU time on its busiest serial thread", "%", serial);
        }
        Ok(())
    };
    let (total, few) = (arguments.puts.to_string(), (arguments.puts / 20).max(1));
    let reads = |consistency| {
        words(
            &["range", READ_KEY, "--total", &total],
            &["--consistency", consistency],
        )
    };
    // Each put notifies a hundred watchers.
    let watched = words(
        &[
            "watch",
            "--streams=100",
            "--watch-per-stream=100",
            "--watched-key-total=100",
        ],
        &[
            "--sequential-keys",
            "--key-space-size=100",
            &format!("--put-total={few}"),
        ],
    );
    measure("puts of 1,000 clients", &MANY, &puts(arguments.puts))?;
    measure("puts of 1 client", &ONE, &puts(few))?;
    measure("reads of 1,000 clients", &MANY, &reads("l"))?;
    measure("serializable reads of 1,000 clients", &MANY, &reads("s"))?;
    measure("events for 10,000 watchers", &WATCHERS, &watched)?;
    let watchers = stores
        .iter()
        .map(|store| scale::idle_watchers(store, IDLE_WATCHERS));
    let _watchers = watchers.collect::<anyhow::Result<Vec<_>>>()?;
    measure("puts of 1 client beside 5,000 idle watchers", &ONE, &puts(few))
}

fn puts(total: usize) -> Vec<String> {
    words(
        &["put", "--val-size=256", "--total", &total.max(1).to_string()],
        &["--sequential-keys", "--key-space-size", KEYS],
    )
}

fn count(number: usize) -> String {
    readable(Some(number as f64))
}

fn words(first: &[&str], then: &[&str]) -> Vec<String> {
    first.iter().chain(then).map(|word| (*word).to_owned()).collect()
}

/// Delay between a compaction and the memory measurement. Both stores release memory gradually.
const REST: Duration = Duration::from_secs(20);

/// Memory of a fresh store after this many puts and a compaction, in MiB.
fn memory(tools: &Tools, kind: Kind<'_>, total: usize) -> anyhow::Result<f64> {
    let store = kind.start(3)?;
    tools.load(&store, &MANY, &puts(total))?;
    let read = tools.etcdctl(&store, &["get", "none", "--write-out=json"])?;
    let Read { header } = serde_json::from_str(&read).context("reading what etcdctl printed")?;
    tools.etcdctl(
        &store,
        &["compaction", "--physical", &header.revision.to_string()],
    )?;
    std::thread::sleep(REST);
    largest_resident_mib(&store.pids)
}

/// What `etcdctl get` prints as JSON.
#[derive(Deserialize)]
struct Read {
    header: Header,
}

#[derive(Deserialize)]
struct Header {
    revision: u64,
}

impl Tools {
    /// Loads the stores in turn, and returns each one's run with the median rate.
    fn rounds(
        &self,
        stores: &[Store<'_>],
        rounds: usize,
        clients: &[&str],
        load: &[String],
    ) -> anyhow::Result<Vec<EtcdMeasurement>> {
        let mut runs = vec![Vec::new(); stores.len()];
        for round in 0..rounds {
            // Rotate the order, so that no store always runs on a warm machine.
            for turn in 0..stores.len() {
                let index = (turn + round) % stores.len();
                runs[index].push(self.load(&stores[index], clients, load)?);
            }
        }
        runs.into_iter().map(median).collect()
    }

    fn program(&self, name: &str) -> Command {
        Command::new(self.0.join(name))
    }

    /// Puts a load on one store.
    fn load(&self, store: &Store<'_>, clients: &[&str], load: &[String]) -> anyhow::Result<EtcdMeasurement> {
        let mut benchmark = if clients == WATCHERS {
            self.command("benchmark", store)
        } else {
            let mut benchmark = self.program("benchmark");
            benchmark.arg(format!("--endpoints=127.0.0.1:{}", store.leader));
            benchmark
        };
        benchmark.arg("--precise").args(clients).args(load);
        let cpu = || total_cpu_time(&store.pids);
        let (before, threads) = (cpu()?, thread_times(&store.pids)?);
        let output = stdout_of(benchmark)?;
        let spent = cpu()? - before;
        let mut measured =
            EtcdMeasurement::of_report(&output, spent).with_context(|| format!("no figures in {output}"))?;
        measured.serial_percent = serial_percent(&threads, &thread_times(&store.pids)?);
        println!("{} {}: {measured:?}", store.kind.name(), load.join(" "));
        Ok(measured)
    }

    fn etcdctl(&self, store: &Store<'_>, words: &[&str]) -> anyhow::Result<String> {
        let mut etcdctl = self.command("etcdctl", store);
        // etcd's physical compaction can take longer than the default of 5 s.
        etcdctl.arg("--command-timeout=120s").args(words);
        stdout_of(etcdctl)
    }

    /// Returns a command that runs one of etcd's tools against this store.
    fn command(&self, program: &str, store: &Store<'_>) -> Command {
        let endpoints = store.members.iter().map(|port| format!("127.0.0.1:{port}"));
        let mut command = self.program(program);
        command.args(["--endpoints", &endpoints.collect::<Vec<_>>().join(",")]);
        command
    }
}

/// Runs a command, which must succeed, and returns its standard output.
fn stdout_of(mut command: Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("running {command:?}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    // The earlier lines of stderr are progress bars.
    let last = errors.lines().last().unwrap_or_default();
    ensure!(output.status.success(), "{command:?}: {}: {last}", output.status);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn median(mut rounds: Vec<EtcdMeasurement>) -> anyhow::Result<EtcdMeasurement> {
    rounds.sort_by(|one, other| one.per_second.total_cmp(&other.per_second));
    let middle = rounds.len() / 2;
    rounds.into_iter().nth(middle).context("no run was measured")
}
