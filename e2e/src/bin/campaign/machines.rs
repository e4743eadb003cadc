//! Campaigns on emulated machines. Each bootstrap must yield exactly one group, whichever machine is killed during it.
//! Each download from the virtual IP must end with an identical file, however the leader fails.

use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use e2e::data::{MIB, random_bytes};
use e2e::firmware::Firmware;
use e2e::latency::Latencies;
use e2e::machines::{MachineFault, Machines};
use e2e::namespace::run_isolated;
use e2e::{Client, Setup, Site as _};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Bootstraps groups on emulated machines, and fails their leaders during downloads and network boots.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of groups to bootstrap.
    #[arg(long, alias = "foundings", default_value_t = 100)]
    bootstraps: u32,
    /// Number of failovers during a download, for each kind of leader failure.
    #[arg(long, default_value_t = 50)]
    losses: u32,
    /// Number of network boots for each kind of leader failure, alternating between UEFI and GRUB.
    #[arg(long, default_value_t = 50)]
    boots: u32,
    /// Seed of all random choices; by default a random one, which is printed.
    #[arg(long)]
    seed: Option<u64>,
}

/// All machines, by their numbers.
const ALL: [usize; 3] = [1, 2, 3];

/// The group's virtual IP.
const ADDRESS: &str = Setup::VIRTUAL_IP;

/// A bootstrap takes less than this, so a machine is killed before, during or after it.
const KILLED_WITHIN_MS: u64 = 1500;

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let words: Vec<_> = std::env::args_os().skip(1).collect();
    run_isolated(&words, || {
        let mut machines = Setup::tftp().connect()?;
        let secret = machines.secret_file()?.display().to_string();
        let seeds = "10.0.0.1,10.0.0.2,10.0.0.3";
        let line =
            format!("run tftp --seeds {seeds} --address {ADDRESS}/24 --virtual-mac --secret-file {secret}");
        let line = Vec::from_iter(line.split(' '));
        let seed = arguments.seed.unwrap_or_else(rand::random);
        println!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        for run in 1..=arguments.bootstraps {
            bootstrap(&mut machines, &line, &mut random).with_context(|| format!("bootstrap {run}"))?;
        }
        println!("{} bootstraps formed one group each", arguments.bootstraps);
        machines.reset()?;
        ALL.iter().try_for_each(|number| machines.start(*number, &line))?;
        lose(&mut machines, &line, arguments.losses)?;
        boot(&mut machines, &line, arguments.boots)
    })
}

/// Starts three machines at random moments, and kills one during the bootstrap.
fn bootstrap(machines: &mut Machines, line: &[&str], random: &mut StdRng) -> anyhow::Result<()> {
    machines.reset()?;
    for number in ALL {
        machines.start(number, line)?;
        std::thread::sleep(Duration::from_millis(
            random.random_range(0..KILLED_WITHIN_MS / 3),
        ));
    }
    let killed = random.random_range(1..=ALL.len());
    std::thread::sleep(Duration::from_millis(random.random_range(0..KILLED_WITHIN_MS)));
    machines.kill(killed);
    machines.start(killed, line)?;
    machines.await_whole()?;
    Ok(())
}

/// Fails the leader `times` times in each way while a file is downloaded.
fn lose(machines: &mut Machines, line: &[&str], times: u32) -> anyhow::Result<()> {
    let leader = machines.await_whole()?;
    let content = random_bytes(1, 11 * MIB);
    machines.put(leader, "image", &content)?;
    for how in MachineFault::ALL {
        let mut pauses = Latencies::default();
        for time in 0..times {
            let client = match time % 2 {
                0 => Client::TftpHpa,
                _ => Client::Curl { block_size: 1428 },
            };
            pauses.add(machines.lose_leader(how, line, client, (ADDRESS, "image", &content))?);
        }
        tell(&format!("{how:?}, {times} downloads"), &pauses);
    }
    Ok(())
}

/// Boots machines alternately with UEFI's PXE client and GRUB, and fails the leader halfway, in each way.
fn boot(machines: &mut Machines, line: &[&str], times: u32) -> anyhow::Result<()> {
    let mut failed = 0;
    for how in MachineFault::ALL {
        let mut pauses = Latencies::default();
        for time in 0..times {
            let firmware = match time % 2 {
                0 => Firmware::Uefi,
                _ => Firmware::Grub,
            };
            match machines.boot(how, line, firmware, ADDRESS) {
                Ok(pause) => {
                    println!("{firmware:?}, {how:?}: without progress for {pause:?} at most");
                    pauses.add(pause);
                }
                Err(error) => {
                    failed += 1;
                    println!("{error:#}");
                }
            }
        }
        tell(&format!("{how:?}, {times} boots"), &pauses);
    }
    ensure!(failed == 0, "{failed} boots failed");
    Ok(())
}

fn tell(what: &str, pauses: &Latencies) {
    let spread = pauses.spread();
    println!(
        "{what}: without progress for {:.0} ms (median), {:.0} ms (p99), {:.0} ms at most",
        spread.p50, spread.p99, spread.max
    );
}
