//! Benchmark: Quorate's etcd API compared with etcd in the same run, using etcd's own load generator.

mod scale;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use e2e::etcd::{RunningStore, Store, all_programs};
use e2e::process::cpu_time;
use serde::Deserialize;

use crate::cost::{allow_many_files, largest_resident_mib};
use crate::cost::{serial_percent, thread_times};
use crate::results::ResultWriter;
use crate::results::etcd::{EtcdMeasurement, Pair, Results};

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
    /// Number of puts, and of reads, per run with 1,000 clients. The single-client case does a twentieth.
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
    #[command(flatten)]
    writer: ResultWriter,
}

/// The two running stores and etcd's tools.
struct Bench {
    quorate: RunningStore,
    etcd: RunningStore,
    tools: Tools,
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
    let large = one_by_one(|kind| scale::large_store(&tools, kind, arguments.large))?;
    let list_seconds = one_by_one(|kind| scale::paged_list(&tools, kind, arguments.listed))?;
    let bench = Bench::start()?;
    let puts = |total: usize| {
        let keys = ["--sequential-keys", "--key-space-size", KEYS];
        let total = total.max(1).to_string();
        words(&["put", "--val-size=256", "--total", &total], &keys)
    };
    let total = arguments.puts.to_string();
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
        &["--sequential-keys", "--key-space-size=100", "--put-total=5000"],
    );
    bench.on_both(|store| {
        bench
            .tools
            .etcdctl(store, &["put", READ_KEY, &"x".repeat(256)])
            .map(drop)
    })?;
    let measure = |clients: &[&str], load: Vec<String>| bench.rounds(arguments.rounds, clients, &load);
    let results = Results {
        idle_cpu: Some(bench.on_both(scale::idle_cpu)?),
        many_puts: measure(&MANY, puts(arguments.puts))?,
        lone_puts: measure(&ONE, puts(arguments.puts / 20))?,
        reads: measure(&MANY, reads("l"))?,
        serializable_reads: measure(&MANY, reads("s"))?,
        events: measure(&WATCHERS, watched)?,
        watched_puts: {
            let _watchers = bench.on_both(|store| scale::idle_watchers(store, IDLE_WATCHERS))?;
            Some(measure(&ONE, puts(arguments.puts / 20))?)
        },
        compacted_mib: {
            drop(bench);
            memory(&puts(arguments.fill))?
        },
        list_seconds: Some(list_seconds),
        large: Some(large),
    };
    println!("\n{}", arguments.writer.save(&results)?);
    Ok(())
}

/// Measures each store while the other does not run.
fn one_by_one<T>(measure: impl Fn(Store) -> anyhow::Result<T>) -> anyhow::Result<Pair<T>> {
    Ok(Pair {
        quorate: measure(Store::Quorate)?,
        etcd: measure(Store::Etcd)?,
    })
}

fn words(first: &[&str], then: &[&str]) -> Vec<String> {
    first.iter().chain(then).map(|word| (*word).to_owned()).collect()
}

/// Delay between a compaction and the memory measurement. Both stores release memory gradually.
const REST: Duration = Duration::from_secs(20);

/// Memory of fresh stores after these puts and a compaction, in MiB.
fn memory(puts: &[String]) -> anyhow::Result<Pair<f64>> {
    let bench = Bench::start()?;
    bench.on_both(|store| {
        bench.tools.load(store, &MANY, puts)?;
        let read = bench.tools.etcdctl(store, &["get", "none", "--write-out=json"])?;
        let Read { header } = serde_json::from_str(&read).context("reading what etcdctl printed")?;
        bench
            .tools
            .etcdctl(store, &["compaction", "--physical", &header.revision.to_string()])?;
        std::thread::sleep(REST);
        largest_resident_mib(&store.pids)
    })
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

impl Bench {
    fn start() -> anyhow::Result<Self> {
        Ok(Self {
            quorate: Store::Quorate.start(3)?,
            etcd: Store::Etcd.start(3)?,
            tools: Tools(all_programs()?),
        })
    }

    fn on_both<T>(&self, act: impl Fn(&RunningStore) -> anyhow::Result<T>) -> anyhow::Result<Pair<T>> {
        Ok(Pair {
            quorate: act(&self.quorate)?,
            etcd: act(&self.etcd)?,
        })
    }

    /// Loads the stores alternately, and returns the median run of each.
    fn rounds(
        &self,
        rounds: usize,
        clients: &[&str],
        load: &[String],
    ) -> anyhow::Result<Pair<EtcdMeasurement>> {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for round in 0..rounds {
            // Alternate the order, so that neither store always runs on a warm machine.
            if round % 2 == 0 {
                ours.push(self.tools.load(&self.quorate, clients, load)?);
                theirs.push(self.tools.load(&self.etcd, clients, load)?);
            } else {
                theirs.push(self.tools.load(&self.etcd, clients, load)?);
                ours.push(self.tools.load(&self.quorate, clients, load)?);
            }
        }
        Ok(Pair {
            quorate: median(ours)?,
            etcd: median(theirs)?,
        })
    }
}

impl Tools {
    fn program(&self, name: &str) -> Command {
        Command::new(self.0.join(name))
    }

    /// Puts a load on one store.
    fn load(
        &self,
        store: &RunningStore,
        clients: &[&str],
        load: &[String],
    ) -> anyhow::Result<EtcdMeasurement> {
        let mut benchmark = if clients == WATCHERS {
            self.command("benchmark", store)
        } else {
            let mut benchmark = self.program("benchmark");
            benchmark.arg(format!("--endpoints=127.0.0.1:{}", store.leader));
            benchmark
        };
        benchmark.arg("--precise").args(clients).args(load);
        let cpu = || -> anyhow::Result<Duration> { store.pids.iter().copied().map(cpu_time).sum() };
        let (before, threads) = (cpu()?, thread_times(&store.pids)?);
        let output = stdout_of(benchmark)?;
        let spent = cpu()? - before;
        let mut measured =
            EtcdMeasurement::of_report(&output, spent).with_context(|| format!("no figures in {output}"))?;
        measured.serial_percent = serial_percent(&threads, &thread_times(&store.pids)?);
        println!("{} {}: {measured:?}", store.kind.name(), load.join(" "));
        Ok(measured)
    }

    fn etcdctl(&self, store: &RunningStore, words: &[&str]) -> anyhow::Result<String> {
        let mut etcdctl = self.command("etcdctl", store);
        // etcd's physical compaction can take longer than the default of 5 s.
        etcdctl.arg("--command-timeout=120s").args(words);
        stdout_of(etcdctl)
    }

    /// Returns a command that runs one of etcd's tools against this store.
    fn command(&self, program: &str, store: &RunningStore) -> Command {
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
