//! Benchmark: many machines download a large file over TFTP at once, with packet loss. It runs once undisturbed and
//! once with the leader killed halfway.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use e2e::clock::eventually;
use e2e::data::{MIB, random_bytes};
use e2e::{Setup, Site as _};
use serde_json::json;

use crate::members::{DEPLOYED, Members};
use crate::page::ResultWriter;
use crate::results::{Layout, OURS, Results};
use crate::tftp_swarm::Swarm;

/// Measures many concurrent downloads of one file, with and without a failover.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of clients.
    #[arg(long, default_value_t = 1000)]
    clients: usize,
    /// Size of the file in MiB.
    #[arg(long, default_value_t = 20)]
    size: usize,
    /// Packet loss in each direction, per 1,000 packets.
    #[arg(long, default_value_t = 10)]
    lost: u32,
    /// Random seed of the packet loss.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    #[command(flatten)]
    writer: ResultWriter,
}

/// Timeout for receiving half of the bytes, generous enough for any machine.
const HALF_WITHIN: Duration = Duration::from_secs(1800);

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let sessions = 2 * arguments.clients;
    let options = json!({"sessionsMax": sessions, "sessionsPerClientMax": sessions});
    let mut group = Members::start(&Setup::tftp().options(options))?;
    let content = random_bytes(arguments.seed, arguments.size * MIB + 123);
    group.put("image", &content)?;
    let swarm = Swarm {
        server: group.client_address()?,
        file: "image",
        content: &content,
        clients: arguments.clients,
        block_size: 1428,
        window: 8,
        lost_per_mille: arguments.lost,
        seed: arguments.seed,
    };
    let undisturbed = swarm
        .download(&AtomicU64::new(0))
        .context("the undisturbed storm")?;
    println!("undisturbed: {undisturbed:?}");
    let (arrived, half) = (AtomicU64::new(0), (content.len() * arguments.clients / 2) as u64);
    let killed = std::thread::scope(|scope| {
        let storm = scope.spawn(|| swarm.download(&arrived));
        eventually("half of the bytes have arrived", HALF_WITHIN, || {
            let bytes = arrived.load(Ordering::Relaxed);
            ensure!(
                bytes >= half || storm.is_finished(),
                "{bytes} bytes of {half} have arrived"
            );
            Ok(())
        })?;
        group.kill(group.await_leader()?);
        group.await_leader()?;
        group.revive()?;
        storm
            .join()
            .map_err(|_| anyhow::anyhow!("the clients panicked"))?
    });
    let killed = killed.context("the storm whose leader was killed")?;
    println!("leader killed: {killed:?}");
    let (clients, size, lost) = (
        arguments.clients,
        arguments.size,
        f64::from(arguments.lost) / 10.0,
    );
    let case = format!("{clients} clients, {size} MiB each, {lost} % packet loss");
    let mut results = Results::new(Layout::Grid, DEPLOYED);
    for (server, took) in [(OURS, killed), ("undisturbed", undisturbed)] {
        results
            .of(server, &case)
            .add("all downloads with the leader killed", "s", took.as_secs_f64());
    }
    arguments.writer.save("boot-storm", results)
}
