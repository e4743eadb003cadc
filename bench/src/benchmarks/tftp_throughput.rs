//! Benchmark: TFTP throughput and CPU cost, compared with other TFTP servers in the same run.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use e2e::clock::now;
use e2e::data::{MIB, ensure_identical, random_bytes};
use e2e::process::{cpu_time, resident_bytes};
use e2e::{Client, Setup, Site as _};
use serde_json::{Value, json};

use crate::members::{DEPLOYED, Members};
use crate::page::ResultWriter;
use crate::reference::Reference;
use crate::results::{Layout, OURS, Results};
use crate::tftp_swarm::Swarm;
use crate::throughput::Throughput;

/// Measures the throughput of single and concurrent downloads, and the resource usage of idle members.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Size in MiB of the file that a single client downloads.
    #[arg(long, default_value_t = 50)]
    size: usize,
    /// Numbers of clients that download at once, 1 MiB each.
    #[arg(long, value_delimiter = ',', default_value = "50,500")]
    clients: Vec<usize>,
    /// Number of runs per case; the median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds for which the idle members are watched, before the downloads and after them.
    #[arg(long, default_value_t = 10)]
    idle: u64,
    /// Paths of the reference servers: `in.tftpd`, `atftpd`, `dnsmasq`. Without any, only Quorate is measured.
    #[arg(long)]
    reference: Vec<PathBuf>,
    #[command(flatten)]
    writer: ResultWriter,
}

/// The kind of client that downloads.
#[derive(Clone, Copy)]
enum Downloader {
    /// One stock TFTP client.
    Stock(Client),
    /// A [`Swarm`] with this number of clients, block size and window size.
    Swarm(usize, u16, u16),
}

impl Downloader {
    const fn clients(self) -> usize {
        match self {
            Self::Stock(_) => 1,
            Self::Swarm(clients, _, _) => clients,
        }
    }

    fn name(self) -> String {
        match self {
            Self::Stock(client) => client.name(),
            Self::Swarm(_, block_size, 1) => format!("blksize {block_size}"),
            Self::Swarm(_, block_size, window) => format!("blksize {block_size} windowsize {window}"),
        }
    }
}

/// The single-client cases, in lockstep and with windows.
const ALONE: [Downloader; 7] = [
    Downloader::Stock(Client::Curl { block_size: 512 }),
    Downloader::Stock(Client::Curl { block_size: 1468 }),
    Downloader::Stock(Client::Curl { block_size: 8192 }),
    Downloader::Stock(Client::Curl { block_size: 65_464 }),
    Downloader::Swarm(1, 1428, 8),
    Downloader::Swarm(1, 1428, 32),
    Downloader::Swarm(1, 1428, 64),
];

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let references = arguments
        .reference
        .iter()
        .map(|program| Reference::start(program));
    let references = references.collect::<anyhow::Result<Vec<_>>>()?;
    // Download into memory, so that the client's disk is not part of the measurement.
    let scratch = tempfile::tempdir_in("/dev/shm").context("creating a directory in /dev/shm")?;
    let watch = Duration::from_secs(arguments.idle);
    let mut results = Results::new(Layout::Grid, DEPLOYED);
    let (mut others, mut idle) = (BTreeMap::new(), Vec::new());
    for members in [3, 1] {
        let group = Members::start(&Setup::tftp().members(members))?;
        if members == 3 {
            idle.extend(watch_idle(&group, "before the downloads", watch)?);
        }
        let storms = arguments.clients.iter().flat_map(|clients| {
            let options = [(1468, 1), (1428, 8)].into_iter();
            options.map(|(block_size, window)| Downloader::Swarm(*clients, block_size, window))
        });
        let storms: Vec<_> = storms.collect();
        for (downloaders, size) in [(&ALONE[..], arguments.size), (&storms[..], 1)] {
            let bench = Bench {
                group: &group,
                members,
                references: &references,
                content: random_bytes(1, size * MIB),
                rounds: arguments.rounds,
                scratch: scratch.path(),
            };
            bench.put()?;
            for downloader in downloaders {
                let size = if members == 1 { ", one member" } else { "" };
                let case = format!("{} x {}{size}", downloader.clients(), downloader.name());
                let (ours, theirs) = bench.case(*downloader)?;
                println!("{case}: {ours:?}, {theirs:?}");
                ours.record(results.of(OURS, &case));
                if let Some(best) = theirs.values().copied().reduce(Throughput::best) {
                    best.record(results.of("best other", &case));
                    others.insert(case, theirs);
                }
            }
        }
        if members == 3 {
            idle.extend(watch_idle(&group, "after them", watch)?);
        }
    }
    results.measurements = json!({"others": others, "idle": idle});
    arguments.writer.save("tftp-throughput", results)
}

/// The file that is downloaded.
const FILE: &str = "throughput.bin";

/// One file that clients download from a group and from other servers.
struct Bench<'a> {
    group: &'a Members,
    members: usize,
    references: &'a [Reference],
    content: Vec<u8>,
    rounds: usize,
    scratch: &'a Path,
}

impl Bench<'_> {
    fn put(&self) -> anyhow::Result<()> {
        self.group.put(FILE, &self.content)?;
        for reference in self.references {
            reference.put(FILE, &self.content)?;
        }
        Ok(())
    }

    /// Returns the median throughput of the group, and of each other server by its name.
    fn case(&self, downloader: Downloader) -> anyhow::Result<(Throughput, BTreeMap<String, Throughput>)> {
        // The reference servers were already measured in the three-member run.
        let others = if self.members == 3 { self.references } else { &[] };
        let ours = self.group.client_address()?;
        let mut sides = vec![Vec::new(); others.len() + 1];
        for round in 0..self.rounds {
            // Rotate the order, so that no server always runs on a warm machine.
            for place in 0..sides.len() {
                let place = (place + round) % sides.len();
                let side = match place.checked_sub(1).and_then(|place| others.get(place)) {
                    None => self.measure(downloader, ours, || {
                        crate::cost::total_cpu_time(&self.group.pids())
                    })?,
                    Some(other) => self.measure(downloader, other.address(), || other.cpu_time())?,
                };
                sides[place].push(side);
            }
        }
        let mut sides = sides.into_iter().map(|rounds| Throughput::median(&rounds));
        let ours = sides.next().context("no round")?;
        Ok((ours, others.iter().map(Reference::name).zip(sides).collect()))
    }

    fn measure(
        &self,
        downloader: Downloader,
        server: SocketAddr,
        used: impl Fn() -> anyhow::Result<Duration>,
    ) -> anyhow::Result<Throughput> {
        let before = used()?;
        let took = self.download(downloader, server)?;
        let used = used()?.saturating_sub(before);
        Ok(Throughput::new(
            self.content.len() * downloader.clients(),
            took,
            used,
        ))
    }

    fn download(&self, downloader: Downloader, server: SocketAddr) -> anyhow::Result<Duration> {
        match downloader {
            Downloader::Stock(client) => {
                let local = self.scratch.join("downloaded");
                let started = now();
                let mut download = client.start_at(&server.ip().to_string(), server.port(), FILE, &local)?;
                download.process().finish()?;
                let took = started.elapsed();
                ensure_identical(&local, &self.content)?;
                std::fs::remove_file(&local).context("removing what was downloaded")?;
                Ok(took)
            }
            Downloader::Swarm(clients, block_size, window) => Swarm {
                server,
                file: FILE,
                content: &self.content,
                clients,
                block_size,
                window,
                lost_per_mille: 0,
                seed: 1,
            }
            .download(&AtomicU64::new(0)),
        }
    }
}

/// Measures each member's CPU and memory usage while the group is idle.
#[expect(clippy::cast_precision_loss, reason = "MiB for display")]
fn watch_idle(group: &Members, when: &str, watch: Duration) -> anyhow::Result<Vec<Value>> {
    let pids = group.pids();
    let times = || -> anyhow::Result<Vec<Duration>> { pids.iter().copied().map(cpu_time).collect() };
    let before = times()?;
    std::thread::sleep(watch);
    let after = times()?;
    let used = before.iter().zip(after).map(|(before, after)| after - *before);
    (1..)
        .zip(used)
        .map(|(member, used)| {
            Ok(json!({
                "when": when,
                "role": group.member_status(member)?.role,
                "cpuPercent": used.div_duration_f64(watch) * 100.0,
                "residentMib": resident_bytes(pids[member - 1])? as f64 / MIB as f64,
            }))
        })
        .collect()
}
