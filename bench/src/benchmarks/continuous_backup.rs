//! Benchmark: what continuous backup costs a key-value store, and how fast its log is replayed.

use std::process::Command;

use anyhow::{Context, ensure};
use clap::Args;
use e2e::archive::{TestArchive, await_archived_by};
use e2e::clock::now;
use e2e::process::peak_resident_bytes;
use e2e::{Admin, Setup, Site as _};

use crate::members::{DEPLOYED, Members};
use crate::page::ResultWriter;
use crate::results::{Layout, OURS, Results};

/// The name of the store that has no continuous backup.
const WITHOUT: &str = "without backup";

/// Measures puts with and without continuous backup to S3, and a replay of all of them.
#[derive(Args)]
pub(crate) struct Arguments {
    /// How often each store is loaded.
    #[arg(long, default_value_t = 10)]
    rounds: u32,
    /// Puts in each round.
    #[arg(long, default_value_t = 100_000)]
    puts: u32,
    #[command(flatten)]
    writer: ResultWriter,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let (archive, generator) = (
        TestArchive::bucket()?,
        e2e::etcd::all_programs()?.join("benchmark"),
    );
    let archived = Members::start(&Setup::kv().archive(&archive))?;
    let (plain, admin) = (Members::start(&Setup::kv())?, Admin::new()?);
    let await_archived = || await_archived_by(&admin, || archived.member_status(archived.await_leader()?));
    await_archived()?;
    let load = |group: &Members| {
        let (mut command, began) = (Command::new(&generator), now());
        command.args(
            "put --clients=1000 --conns=100 --val-size=100 --sequential-keys --key-space-size=100000"
                .split(' '),
        );
        command.args([
            format!("--endpoints=127.0.0.1:{}", group.port()),
            format!("--total={}", arguments.puts),
        ]);
        let report = e2e::kubernetes::run(command, None)?;
        ensure!(!report.contains("Error distribution"), "{report}");
        let seconds = began.elapsed().as_secs_f64();
        // The last upload must not slow the other store down.
        await_archived().map(|_| seconds)
    };
    let rounds = (0..arguments.rounds)
        .map(|_| Ok([load(&archived)?, load(&plain)?]))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let bases = archive.run("backup --list")?.matches("PITR-base").count();
    ensure!(
        bases == 1,
        "a later base backup would shorten the replay: make fewer puts"
    );
    let (replay_seconds, replay_mib) = replay(&archive)?;
    let member_mib = (peak_resident_bytes(plain.pids()[plain.await_leader()? - 1])? >> 20) as f64;
    let puts = arguments.rounds * arguments.puts;
    let mut results = Results::new(Layout::List, DEPLOYED);
    for (side, server) in [OURS, WITHOUT].into_iter().enumerate() {
        let seconds: f64 = rounds.iter().map(|round| round[side]).sum();
        results
            .of(server, "puts")
            .add("rate", "1/s", f64::from(puts) / seconds);
    }
    let (case, memory) = (format!("replay of {puts} puts"), "peak memory, beside a member's");
    results
        .of(OURS, &case)
        .add("time", "s", replay_seconds)
        .add(memory, "MiB", replay_mib);
    results.of(WITHOUT, &case).add(memory, "MiB", member_mib);
    results.measurements = serde_json::json!({"rounds": rounds});
    arguments.writer.save("continuous-backup", results)
}

/// Replays the archive, and returns the seconds and the peak memory in MiB that it took.
fn replay(archive: &TestArchive) -> anyhow::Result<(f64, f64)> {
    let (mut replay, began) = (Command::new("/usr/bin/time"), now());
    let replay = replay
        .args(["-f", "%M"])
        .arg(e2e::program::agent()?)
        .args(["restore", "--check"])
        .args(archive.flags())
        .output()?;
    ensure!(replay.status.success(), "{replay:?}");
    let peak_kib: f64 = str::from_utf8(&replay.stderr)?
        .lines()
        .last()
        .context("no peak memory")?
        .parse()?;
    Ok((began.elapsed().as_secs_f64(), peak_kib / 1024.0))
}
