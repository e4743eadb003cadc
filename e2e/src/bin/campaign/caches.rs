//! A long run of an edge cache behind a lossy WAN link. It must keep serving and catch up after each outage. The
//! traffic is counted.

use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use e2e::clock::{DEADLINE, now};
use e2e::data::{MIB, random_bytes};
use e2e::machines::Machines;
use e2e::namespace::run_isolated;
use e2e::wan::{LinkQuality, LinkTraffic, WanLink};
use e2e::{Setup, Site as _, eventually};

/// Takes the WAN link of an edge cache down several times while files change.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of outages, each in the middle of fetching a new file.
    #[arg(long, default_value_t = 3)]
    outages: u64,
    /// Length of each outage in seconds.
    #[arg(long, default_value_t = 120)]
    outage_seconds: u64,
    /// Size of each new file in MiB.
    #[arg(long, default_value_t = 8)]
    mib: usize,
    /// Fraction of packets that is lost in each direction.
    #[arg(long, default_value_t = 0.05)]
    loss: f64,
    /// Round-trip time of the link in milliseconds.
    #[arg(long, default_value_t = 200)]
    delay_ms: u64,
}

/// The machine behind the WAN link. The others are the members.
const CACHE: usize = 4;

/// The lowest throughput that timeouts allow for, in bytes per second.
const RATE_MIN: u64 = 10_000;

/// How long the traffic of the idle link is measured.
const IDLE: Duration = Duration::from_secs(60);

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let words: Vec<_> = std::env::args_os().skip(1).collect();
    run_isolated(&words, || {
        let mut machines = Setup::tftp().cache().connect()?;
        let line = machines.add_wan_link(
            CACHE,
            LinkQuality {
                loss: arguments.loss,
                delay: Duration::from_millis(arguments.delay_ms / 2),
                seed: 1,
            },
        )?;
        machines.start_all(1..CACHE)?;
        let leader = machines.await_whole()?;
        let mut present = random_bytes(0, MIB / 8);
        machines.put(leader, "image", &present)?;
        machines.start_configured(CACHE)?;
        machines.await_served(CACHE, "image", &present)?;

        let before = line.passed();
        std::thread::sleep(IDLE);
        let idle = since(line.passed(), before);
        println!(
            "idle: {} bytes a second in both directions",
            (idle.arrived + idle.from_machine) / IDLE.as_secs()
        );

        let (before, mut files, mut downloads) = (line.passed(), 0, 0_u32);
        for outage in 1..=arguments.outages {
            let next = random_bytes(outage, arguments.mib * MIB);
            let began = now();
            machines.put(leader, "image", &next)?;
            let length = Duration::from_secs(arguments.outage_seconds);
            downloads += cut_in_the_middle(&machines, &line, (&present, &next), length)?;
            files += next.len() as u64;
            println!(
                "outage {outage}: {} MiB are there after {:.0} s",
                arguments.mib,
                began.elapsed().as_secs_f64()
            );
            present = next;
        }
        report(since(line.passed(), before), files);
        let told = machines
            .agent(CACHE)?
            .output()
            .matches("the upstream group is unreachable")
            .count();
        println!(
            "{downloads} downloads from the cache were whole; its log told {told} times of a line that was down"
        );
        Ok(())
    })
}

/// Takes the link down for a while once a third of the file `next`, which replaces `present`, has arrived. Returns the
/// number of downloads during the outage, none of which may fail.
fn cut_in_the_middle(
    machines: &Machines,
    line: &WanLink,
    (present, next): (&[u8], &[u8]),
    length: Duration,
) -> anyhow::Result<u32> {
    let (at, mut downloads) = (line.passed().arrived, 0);
    let most = Duration::from_secs(next.len() as u64 / RATE_MIN) + DEADLINE;
    eventually("a third of the new file", most, || {
        ensure!(line.passed().arrived - at > next.len() as u64 / 3, "less came");
        Ok(())
    })?;
    line.cut(true);
    let cut = now();
    while cut.elapsed() < length {
        machines
            .serves(CACHE, "image", present)
            .context("during the outage")?;
        downloads += 1;
        std::thread::sleep(Duration::from_secs(1));
    }
    line.cut(false);
    eventually("the new file", most, || {
        downloads += 1;
        machines.serves(CACHE, "image", next)
    })?;
    Ok(downloads)
}

fn since(now: LinkTraffic, before: LinkTraffic) -> LinkTraffic {
    LinkTraffic {
        to_machine: now.to_machine - before.to_machine,
        arrived: now.arrived - before.arrived,
        from_machine: now.from_machine - before.from_machine,
    }
}

fn report(passed: LinkTraffic, files: u64) {
    for (what, bytes) in [
        ("arrived at the cache", passed.arrived),
        ("were sent to it, lost ones included", passed.to_machine),
        ("were sent by it", passed.from_machine),
    ] {
        println!(
            "{bytes} bytes {what}: {:.1} % of the files' {files}",
            bytes as f64 * 100.0 / files as f64
        );
    }
}
