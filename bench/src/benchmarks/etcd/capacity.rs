//! Benchmark: stores of gigabytes, whose members each run under a memory limit.

use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use e2e::Setup;
use e2e::clock::now;
use e2e::etcd::all_programs;
use serde_json::json;

use super::scale::{FILLERS, all_serve, fill, list, longest_put, runtime};
use super::{Tools, stdout_of};
use crate::cost::{allow_many_files, peak_anonymous_mib};
use crate::members::{DEPLOYED, Members};
use crate::page::ResultWriter;
use crate::results::{Layout, OURS, Recorder, Results};

const VALUE_BYTES: usize = 10_000;
/// How long a member may take to serve again.
const STEP_MAX: Duration = Duration::from_secs(900);

/// Fills a store with values of 10 KB, and times what its members do with all of them.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The sizes of the values together, in MiB.
    #[arg(long, value_delimiter = ',', default_value = "819,8192")]
    sizes: Vec<usize>,
    /// The memory limit of each member's control group, in MiB. The page cache counts against it.
    #[arg(long, default_value_t = 1024)]
    limit: u64,
    #[command(flatten)]
    writer: ResultWriter,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    allow_many_files()?;
    let (tools, limit) = (Tools(all_programs()?), arguments.limit);
    let note = format!("Each member had a memory limit of {limit} MiB. {DEPLOYED}");
    let mut results = Results::new(Layout::List, note);
    for mebibytes in arguments.sizes {
        let setup = Setup::kv().members(3).options(json!({"storageBytesMax": "64Gi"}));
        let mut group = Members::start_limited(&setup, limit << 20)?;
        let case = format!("{} MiB", super::count(mebibytes));
        measure(
            &tools,
            &mut group,
            (mebibytes << 20) / VALUE_BYTES,
            results.of(OURS, &case),
        )?;
    }
    arguments.writer.save("capacity", results)
}

fn measure(tools: &Tools, group: &mut Members, keys: usize, mut figures: Recorder<'_>) -> anyhow::Result<()> {
    let (runtime, port, ports) = (runtime()?, group.port(), group.member_ports());
    let mut step = |name: &str, group: &Members, work: &dyn Fn() -> anyhow::Result<()>| {
        let (began, pids) = (now(), group.pids());
        let ((), peak) = peak_anonymous_mib(&pids, work).context(name.to_owned())?;
        let seconds = began.elapsed().as_secs_f64();
        println!("{name}: {seconds:.1} s, {peak:.0} MiB");
        figures.add(&format!("{name}: time"), "s", seconds).add(
            &format!("{name}: peak anonymous memory"),
            "MiB",
            peak,
        );
        anyhow::Ok(())
    };
    let serving = async || tokio::time::timeout(STEP_MAX, all_serve(&ports)).await;
    step("fill", group, &|| {
        let mut benchmark = tools.program("benchmark");
        benchmark.arg(format!("--endpoints=127.0.0.1:{port}"));
        benchmark.args(FILLERS).args(fill(keys, VALUE_BYTES));
        stdout_of(benchmark).map(drop)
    })?;
    step("list in pages of 500", group, &|| list(port, keys).map(drop))?;
    group.kill_all();
    group.revive()?;
    step("restart of all members", group, &|| {
        Ok(runtime.block_on(serving())?)
    })?;
    // A member without its files must get the whole store.
    let follower = group.ready()? % 3 + 1;
    group.kill(follower);
    std::fs::remove_dir_all(group.data(follower))?;
    group.revive()?;
    step("rejoin beside a writer", group, &|| {
        std::thread::scope(|threads| {
            let rejoining = threads.spawn(|| anyhow::Ok(super::scale::runtime()?.block_on(serving())?));
            runtime.block_on(longest_put(port, || rejoining.is_finished()))?;
            rejoining.join().ok().context("the wait has panicked")?
        })
    })?;
    let backup = group.scratch().join("backup");
    step("backup", group, &|| {
        group.succeed(&["backup", "--service", "kv", &backup.to_string_lossy()])
    })
}
