//! Resource usage of processes: CPU time, memory and disk writes.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clock::now;
use e2e::latency::{Latencies, Percentiles};
use e2e::process::{cpu_time, resident_bytes};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::Serialize;

/// Number of `fdatasync` calls in a measurement of the disk.
const SYNCS: u64 = 600;

/// The unit of `/sys/dev/block/*/stat` and of a file's blocks, regardless of the disk's sector size.
const SECTOR: u64 = 512;

/// The CPU time of these processes together.
pub(crate) fn total_cpu_time(pids: &[u32]) -> anyhow::Result<Duration> {
    pids.iter().copied().map(cpu_time).sum()
}

/// Raises the open-file limit, which the servers inherit and need for a thousand connections.
pub(crate) fn allow_many_files() -> anyhow::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    ensure!(
        limit.maximum.is_none_or(|most| most >= 4096),
        "the limit of open files is below 4096"
    );
    let wanted = Rlimit {
        current: limit.maximum.or(Some(65_536)),
        ..limit
    };
    setrlimit(Resource::Nofile, wanted).context("raising the limit of open files")
}

/// Cumulative counters of a group of processes and of the disk that holds their data.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counters {
    /// Total CPU time of the processes.
    pub(crate) cpu: Duration,
    /// Bytes that the processes wrote (`write_bytes` of proc_pid_io(5)), excluding the file system's journal. This
    /// overstates small writes into a zero-filled file such as Quorate's WAL, because Linux counts whole large folios
    /// of the page cache. `device` is exact, but includes other processes.
    pub(crate) written: u64,
    /// Bytes written to the block device by any process, including the journal; 0 if there is no such counter.
    pub(crate) device: u64,
}

impl Counters {
    /// Reads the counters.
    pub(crate) fn read(pids: &[u32], data: &Path) -> anyhow::Result<Self> {
        let mut counters = Self {
            device: device_bytes(data).unwrap_or_default(),
            ..Self::default()
        };
        for pid in pids {
            counters.cpu += cpu_time(*pid)?;
            counters.written += written_bytes(*pid)?;
        }
        Ok(counters)
    }

    /// The difference from an earlier reading.
    #[must_use]
    pub(crate) fn since(self, before: Self) -> Self {
        Self {
            cpu: self.cpu.saturating_sub(before.cpu),
            written: self.written.saturating_sub(before.written),
            device: self.device.saturating_sub(before.device),
        }
    }
}

/// Bytes that a process has caused to be written to disk; see proc_pid_io(5).
pub(crate) fn written_bytes(pid: u32) -> anyhow::Result<u64> {
    let path = format!("/proc/{pid}/io");
    let text = fs::read_to_string(&path).with_context(|| format!("reading {path}"))?;
    let value = text.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    value
        .context("no write_bytes")?
        .parse()
        .context("reading write_bytes")
}

/// Bytes written to the block device that holds a directory, or `None` if there is no such device.
fn device_bytes(data: &Path) -> Option<u64> {
    let device = fs::metadata(data).ok()?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let stat = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
    // Field 7 (Documentation/block/stat.rst of Linux).
    let sectors: u64 = stat.split_whitespace().nth(6)?.parse().ok()?;
    Some(sectors * SECTOR)
}

/// The resident memory of the largest of the processes, in MiB.
#[expect(clippy::cast_precision_loss, reason = "MiB for display")]
pub(crate) fn largest_resident_mib(pids: &[u32]) -> anyhow::Result<f64> {
    let sizes = pids
        .iter()
        .map(|pid| resident_bytes(*pid))
        .collect::<anyhow::Result<Vec<_>>>()?;
    Ok(sizes.into_iter().max().unwrap_or_default() as f64 / f64::from(1 << 20))
}

/// The anonymous resident memory of the largest of the processes, in MiB. Unlike mapped files, the kernel cannot drop it.
pub(crate) fn largest_anonymous_mib(pids: &[u32]) -> anyhow::Result<f64> {
    let mut largest_kib: f64 = 0.0;
    for pid in pids {
        let path = format!("/proc/{pid}/status");
        let text = fs::read_to_string(&path).with_context(|| format!("reading {path}"))?;
        let line = text.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        let kib = line.context("no RssAnon")?.trim_end_matches("kB").trim();
        largest_kib = largest_kib.max(kib.parse()?);
    }
    Ok(largest_kib / 1024.0)
}

/// Runs `work`, and samples the [`largest_anonymous_mib`] meanwhile, of which the kernel keeps no peak.
pub(crate) fn peak_anonymous_mib<T>(
    pids: &[u32],
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<(T, f64)> {
    const INTERVAL: Duration = Duration::from_millis(10);
    let (running, is_over) = mpsc::channel::<()>();
    std::thread::scope(|threads| {
        let sampler = threads.spawn(move || {
            let mut peak = largest_anonymous_mib(pids)?;
            while is_over.recv_timeout(INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                peak = peak.max(largest_anonymous_mib(pids)?);
            }
            anyhow::Ok(peak)
        });
        let result = work();
        drop(running);
        Ok((result?, sampler.join().ok().context("sampling memory")??))
    })
}

/// The number of a process's open file descriptors.
pub(crate) fn descriptors(pid: u32) -> anyhow::Result<usize> {
    let path = format!("/proc/{pid}/fd");
    Ok(fs::read_dir(&path)
        .with_context(|| format!("reading {path}"))?
        .count())
}

/// The disk space that a file or a directory takes, in bytes. A file that vanishes meanwhile takes none.
pub(crate) fn disk_bytes(path: &Path) -> u64 {
    let own = fs::symlink_metadata(path).map_or(0, |metadata| metadata.blocks() * SECTOR);
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    own + entries.map(|entry| disk_bytes(&entry.path())).sum::<u64>()
}

/// Measures the latency of writing and syncing 512 bytes of a preallocated file in `directory`.
pub(crate) fn sync_latency(directory: &Path) -> anyhow::Result<Percentiles> {
    let path = directory.join("sync-latency");
    let file = fs::File::create(&path).context("creating a file to sync")?;
    file.write_all_at(&vec![0; usize::try_from(SYNCS * SECTOR)?], 0)
        .and_then(|()| file.sync_all())
        .context("preparing a file to sync")?;
    let mut latencies = Latencies::default();
    for round in 0..SYNCS {
        let started = now();
        file.write_all_at(&[1; 512], round * SECTOR)
            .and_then(|()| file.sync_data())
            .context("syncing a file")?;
        latencies.add(started.elapsed());
    }
    fs::remove_file(&path).context("removing the file that was synced")?;
    Ok(latencies.spread())
}

/// A description of the machine that ran the benchmark.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Machine {
    /// Number of available CPUs.
    #[serde(rename = "processors")]
    pub(crate) cpus: usize,
    /// The CPU model, as the kernel reports it.
    pub(crate) model: String,
    /// One-minute load average before the benchmark, which shows whether other work was running.
    pub(crate) load_before: String,
    /// Latency of `fdatasync` after a 512-byte write, in milliseconds.
    pub(crate) sync: Percentiles,
}

impl Machine {
    /// Describes this machine. `directory` is where the stores will keep their data.
    pub(crate) fn look(directory: &Path) -> anyhow::Result<Self> {
        let text = fs::read_to_string("/proc/cpuinfo").context("reading /proc/cpuinfo")?;
        let model = text.lines().find_map(|line| line.strip_prefix("model name"));
        let model = model.unwrap_or("unknown").trim_start_matches(['\t', ' ', ':']);
        Ok(Self {
            cpus: std::thread::available_parallelism().map_or(0, std::num::NonZero::get),
            model: model.to_owned(),
            load_before: load_average()?,
            sync: sync_latency(directory)?,
        })
    }
}

/// The one-minute load average.
pub(crate) fn load_average() -> anyhow::Result<String> {
    let text = fs::read_to_string("/proc/loadavg").context("reading /proc/loadavg")?;
    Ok(text.split(' ').next().unwrap_or_default().to_owned())
}

/// The size of a binary, in MB (10^6 bytes).
#[expect(clippy::cast_precision_loss, reason = "MB for display")]
pub(crate) fn program_mb(path: &Path) -> anyhow::Result<f64> {
    let bytes = fs::metadata(path)
        .with_context(|| format!("looking at {}", path.display()))?
        .len();
    Ok(bytes as f64 / 1e6)
}

/// The name and the CPU time of each thread of a process, by its directory in `/proc`.
pub(crate) type ThreadTimes = BTreeMap<PathBuf, (String, Duration)>;

/// Reads the threads of each process.
pub(crate) fn thread_times(pids: &[u32]) -> anyhow::Result<Vec<ThreadTimes>> {
    let read = |thread: PathBuf| {
        let nanos = fs::read_to_string(thread.join("schedstat"))
            .ok()?
            .split(' ')
            .next()?
            .parse()
            .ok()?;
        let name = fs::read_to_string(thread.join("comm")).ok()?.trim().to_owned();
        Some((thread, (name, Duration::from_nanos(nanos))))
    };
    pids.iter()
        .map(|pid| {
            Ok(fs::read_dir(format!("/proc/{pid}/task"))?
                .filter_map(|thread| read(thread.ok()?.path()))
                .collect())
        })
        .collect()
}

/// The share of the busiest member's CPU time that its busiest serial thread used; `None` for another server.
pub(crate) fn serial_percent(before: &[ThreadTimes], after: &[ThreadTimes]) -> Option<f64> {
    let members = before.iter().zip(after).map(|(before, after)| {
        let used = after.iter().map(|(id, (name, time))| {
            (
                name,
                time.saturating_sub(before.get(id).map_or(Duration::ZERO, |(_, time)| *time)),
            )
        });
        let serial = used
            .clone()
            .filter(|(name, _)| matches!(name.as_str(), "raft" | "wal-writer"));
        (
            used.map(|(_, time)| time).sum::<Duration>(),
            serial.map(|(_, time)| time).max(),
        )
    });
    let (total, serial) = members.max()?;
    Some(100.0 * serial?.div_duration_f64(total))
}
