//! Benchmark: the key-value store compared with etcd, in the same run and with the same load generator.

mod case;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use e2e::program::agent;

use crate::cost::{Counters, Machine, allow_many_files, largest_resident_mib, load_average, program_mb};
use crate::kv_load::Operation;
use crate::kv_load::generator::{self, Load, Mix, Outcome, Pace, Protocol, Until};
use crate::members::DEPLOYED;
use crate::page::ResultWriter;
use crate::report::readable;
use crate::results::{Layout, Results};
use crate::store::{Kind, Store};
use crate::time_plot::{Chart, plot_over_time};
use case::{Case, KvMeasurement};

/// Compares the key-value store with etcd: 1 to 1,000 clients, fixed rates, memory, disk writes and CPU time.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Path of the `etcd` binary. Without it only Quorate is measured.
    #[arg(long)]
    reference: Option<PathBuf>,
    #[command(flatten)]
    writer: ResultWriter,
    /// Uses gRPC over 100 shared connections for Quorate, as for etcd, instead of one HTTP/1.1 connection per client.
    /// The load generator then has the same cost for both stores, so the rates can be compared.
    #[arg(long)]
    grpc: bool,
    /// Runs for a few minutes only: three members, short phases.
    #[arg(long)]
    quick: bool,
    /// Runs only the cases whose names contain this, such as `put, 1 clients` or `1000 clients, 256 B`;
    /// `none` runs none.
    #[arg(long, default_value = "")]
    only: String,
    /// Group sizes to measure.
    #[arg(long, value_delimiter = ',', default_values_t = [3, 5])]
    members: Vec<u16>,
    /// Seconds that each case is measured, after one second of warm-up.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Number of puts that fill the store before memory is measured, on the first group size.
    #[arg(long, default_value_t = 250_000)]
    fill: u64,
    /// Fixed rates to measure, in writes a second, on the last group size.
    #[arg(long, value_delimiter = ',', default_values_t = [2_500, 5_000, 10_000])]
    rates: Vec<u32>,
    /// Seconds for which each rate is held.
    #[arg(long, default_value_t = 30)]
    rate_seconds: u64,
}

impl Arguments {
    fn apply_quick(&mut self) {
        if self.quick {
            self.members = vec![3];
            self.seconds = 2;
            self.fill = 50_000;
            self.rates = vec![2_500, 10_000];
            self.rate_seconds = 8;
        }
    }
}

pub(crate) fn run(mut arguments: Arguments) -> anyhow::Result<()> {
    arguments.apply_quick();
    allow_many_files()?;
    let machine = Machine::look(&std::env::temp_dir())?;
    println!("{machine:?}");
    let mut bench = Bench {
        arguments: &arguments,
        turn: 0,
    };
    let (mut cases, mut rates, mut filled, mut idle_mib) = (Vec::new(), Vec::new(), None, Vec::new());
    for (place, members) in arguments.members.iter().enumerate() {
        let kinds = Kind::all(arguments.reference.as_deref());
        let sides = kinds
            .iter()
            .map(|kind| kind.start(*members))
            .collect::<anyhow::Result<Vec<_>>>()?;
        if filled.is_none() {
            for side in &sides {
                idle_mib.push((side.kind.name().to_owned(), largest_resident_mib(&side.pids)?));
            }
        }
        let fill = if place == 0 { arguments.fill } else { 20_000 };
        let case = bench.case(&sides, "fill", &fill_load(fill), Target::Leader)?;
        filled.get_or_insert(case);
        for (name, load, target) in plan(arguments.seconds) {
            let named = format!("{name}, {} clients, {} B", load.clients, load.value_bytes);
            if named.contains(&arguments.only) {
                cases.push(bench.case(&sides, &name, &load, target)?);
            }
        }
        if place + 1 == arguments.members.len() {
            for rate in &arguments.rates {
                let (name, load) = rate_load(*rate, arguments.rate_seconds);
                rates.push(bench.case(&sides, &name, &load, Target::Leader)?);
            }
        }
    }
    let mut programs = vec![("quorate".to_owned(), program_mb(&agent()?)?)];
    if let Some(reference) = &arguments.reference {
        programs.push(("etcd".to_owned(), program_mb(reference)?));
    }
    let filled = filled.context("no group size was given")?;
    let mut results = results(&filled, &cases, arguments.grpc);
    results.measurements = serde_json::json!({
        "machine": machine,
        "loadAfter": load_average()?,
        "programMb": programs,
        "idleMib": idle_mib,
        "filled": filled,
        "cases": cases,
        "rates": rates,
    });
    arguments.writer.save("kv", results)?;
    let charts: Vec<_> = rates.iter().map(chart).collect();
    if charts.is_empty() {
        return Ok(());
    }
    plot_over_time(&arguments.writer.results.join("kv-rates.svg"), &charts)
}

/// The main cases of the first group size, whose stores `filled` has filled.
fn results(filled: &Case, cases: &[Case], is_grpc: bool) -> Results {
    let clients = if is_grpc {
        "All clients used gRPC."
    } else {
        "Quorate's clients used HTTP/1.1 and etcd's gRPC, which costs the load generator more: the rates favour Quorate."
    };
    let note = format!("Each store had {} members. {DEPLOYED}\n{clients}", filled.members);
    let mut results = Results::new(Layout::List, note);
    for case in cases {
        let is_main = matches!((case.name.as_str(), case.clients), ("put", _) | ("get", 64));
        if !is_main || case.members != filled.members || case.value_bytes != 256 {
            continue;
        }
        let name = format!("{} of 256 B, {} at once", case.name, case.clients);
        for side in &case.sides {
            results
                .of(&side.store, &name)
                .add("rate", "1/s", side.per_second)
                .add("latency, p99", "ms", side.latency.p99)
                .add("CPU time each", "us", side.cpu_us_per_request);
        }
    }
    let puts = filled.sides.iter().map(|side| side.right).max();
    let name = format!("after {} puts of 1 KiB", readable(puts.map(|puts| puts as f64)));
    for side in &filled.sides {
        results
            .of(&side.store, &name)
            .add("memory", "MiB", side.resident_mib);
    }
    results
}

/// The members that receive the requests.
#[derive(Debug, Clone, Copy)]
enum Target {
    Leader,
    All,
}

struct Bench<'a> {
    arguments: &'a Arguments,
    /// Number of cases so far. The stores alternate in going first, so that neither always runs on a warm machine.
    turn: usize,
}

impl Bench<'_> {
    /// The protocol that the load generator uses for this store.
    fn protocol(&self, store: Kind<'_>) -> Protocol {
        match store {
            Kind::Etcd(_) | Kind::EtcdPeerTls(_) => Protocol::Etcd,
            Kind::Quorate if self.arguments.grpc => Protocol::Grpc,
            Kind::Quorate => Protocol::Http,
        }
    }

    fn case(&mut self, sides: &[Store<'_>], name: &str, load: &Load, target: Target) -> anyhow::Result<Case> {
        self.turn += 1;
        let measure = |side: &Store<'_>| {
            let measured = measure(side, self.protocol(side.kind), load, target)
                .with_context(|| format!("{}: {name}, {} clients", side.kind.name(), load.clients))?;
            println!(
                "{} members, {name}, {} clients, {} B: {} {:.0}/s, p50 {:.2} ms, p99 {:.2} ms, {:.1} us CPU, {} wrong",
                side.members.len(),
                load.clients,
                load.value_bytes,
                side.kind.name(),
                measured.per_second,
                measured.latency.p50,
                measured.latency.p99,
                measured.cpu_us_per_request,
                measured.wrong + measured.lost,
            );
            Ok(measured)
        };
        let mut measured = if self.turn.is_multiple_of(2) {
            sides.iter().map(measure).collect::<anyhow::Result<Vec<_>>>()?
        } else {
            sides
                .iter()
                .rev()
                .map(measure)
                .collect::<anyhow::Result<Vec<_>>>()?
        };
        measured.sort_by(|one, other| one.store.cmp(&other.store));
        Ok(Case {
            name: name.to_owned(),
            members: u16::try_from(sides[0].members.len())?,
            clients: load.clients,
            value_bytes: load.value_bytes,
            sides: measured,
        })
    }
}

#[expect(clippy::cast_precision_loss, reason = "figures for display")]
fn measure(
    side: &Store<'_>,
    protocol: Protocol,
    load: &Load,
    target: Target,
) -> anyhow::Result<KvMeasurement> {
    let ports = match target {
        Target::Leader => vec![side.leader],
        Target::All => side.members.clone(),
    };
    let data = std::env::temp_dir();
    let before = Counters::read(&side.pids, &data)?;
    let outcome: Outcome = generator::run(protocol, &ports, load)?;
    let cost = Counters::read(&side.pids, &data)?.since(before);
    let requests = outcome.right.max(1) as f64;
    let by_second = match load.pace {
        Pace::Open(_) => outcome.by_second.clone(),
        Pace::Closed => Vec::new(),
    };
    Ok(KvMeasurement {
        store: side.kind.name().to_owned(),
        per_second: outcome.rate(),
        latency: outcome.latencies.spread(),
        cpu_seconds: cost.cpu.as_secs_f64(),
        cpu_us_per_request: cost.cpu.as_secs_f64() * 1e6 / requests,
        written_kib_per_request: cost.written as f64 / 1024.0 / requests,
        device_kib_per_request: cost.device as f64 / 1024.0 / requests,
        resident_mib: largest_resident_mib(&side.pids)?,
        right: outcome.right,
        wrong: outcome.wrong,
        lost: outcome.lost,
        by_second,
    })
}

fn closed(mix: Mix, clients: usize, value_bytes: usize, until: Until) -> Load {
    Load {
        mix,
        value_bytes,
        clients,
        pace: Pace::Closed,
        warm_up: match until {
            Until::Time(_) => Duration::from_secs(1),
            Until::Count(_) => Duration::ZERO,
        },
        until,
    }
}

fn fill_load(puts: u64) -> Load {
    closed(Mix::Only(Operation::Put), 1000, 1024, Until::Count(puts))
}

fn rate_load(rate: u32, seconds: u64) -> (String, Load) {
    let load = Load {
        pace: Pace::Open(rate),
        warm_up: Duration::ZERO,
        ..closed(
            Mix::Only(Operation::Put),
            1000,
            256,
            Until::Time(Duration::from_secs(seconds)),
        )
    };
    (format!("put at {rate} a second"), load)
}

/// The cases of one group size.
fn plan(seconds: u64) -> Vec<(String, Load, Target)> {
    let until = Until::Time(Duration::from_secs(seconds));
    let mut plan = Vec::new();
    let mut add = |name: &str, mix, clients, bytes, target| {
        plan.push((name.to_owned(), closed(mix, clients, bytes, until), target));
    };
    let all_clients = [1, 64, 1000];
    for bytes in [256, 1024] {
        for clients in all_clients {
            add("put", Mix::Only(Operation::Put), clients, bytes, Target::Leader);
        }
    }
    for (name, operation) in [("get", Operation::Get), ("local get", Operation::LocalGet)] {
        for clients in all_clients {
            add(name, Mix::Only(operation), clients, 256, Target::Leader);
        }
    }
    for clients in [64, 1000] {
        add("half get, half put", Mix::Half, clients, 256, Target::Leader);
    }
    add(
        "put, any member",
        Mix::Only(Operation::Put),
        1000,
        256,
        Target::All,
    );
    add(
        "get, any member",
        Mix::Only(Operation::Get),
        1000,
        256,
        Target::All,
    );
    plan
}

fn chart(case: &Case) -> Chart {
    let curve = |side: &KvMeasurement| {
        let points = side
            .by_second
            .iter()
            .enumerate()
            .map(|(second, count)| (second as f64, *count as f64));
        (side.store.clone(), points.collect())
    };
    Chart {
        title: format!("{}, {} members", case.name, case.members),
        unit: "responses per second",
        curves: case.sides.iter().map(curve).collect(),
    }
}
