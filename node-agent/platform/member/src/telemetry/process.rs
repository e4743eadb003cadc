//! Process metrics from the kernel, under the same names as in the official Prometheus client libraries.

use std::fs;
use std::time::{Duration, SystemTime};

use prometheus::{Counter, Gauge, IntGauge, Registry};
use rustix::process::Resource;
use rustix::time::ClockId;

use super::{register, signed};

/// Memory, file descriptors, threads and CPU time of this process.
#[derive(Debug)]
pub(super) struct ProcessMetrics {
    cpu: Counter,
    resident: IntGauge,
    threads: IntGauge,
    open_fds: IntGauge,
}

impl ProcessMetrics {
    /// Registers the metrics, and sets those that never change.
    pub(super) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let gauge = |name: &str, help: &str| register(registry, IntGauge::new(name, help)?);
        let start = register(
            registry,
            Gauge::new(
                "process_start_time_seconds",
                "When the process started, in Unix time.",
            )?,
        )?;
        #[expect(
            clippy::disallowed_methods,
            reason = "a wall-clock time for people, taken once"
        )]
        let now = SystemTime::now();
        start.set(
            now.duration_since(SystemTime::UNIX_EPOCH)
                .unwrap_or_default()
                .as_secs_f64(),
        );
        let max_fds = gauge("process_max_fds", "File descriptors the process may have open.")?;
        max_fds.set(
            rustix::process::getrlimit(Resource::Nofile)
                .current
                .map_or(-1, signed),
        );
        Ok(Self {
            cpu: register(
                registry,
                Counter::new("process_cpu_seconds_total", "CPU time used, user and system.")?,
            )?,
            resident: gauge("process_resident_memory_bytes", "Resident memory.")?,
            threads: gauge("process_threads", "Threads.")?,
            open_fds: gauge("process_open_fds", "Open file descriptors.")?,
        })
    }

    /// Updates the metrics. A value that cannot be read keeps its previous value, so that the scrape does not fail.
    pub(super) fn refresh(&self) {
        let used = rustix::time::clock_gettime(ClockId::ProcessCPUTime);
        if let Ok(used) = Duration::try_from(used) {
            self.cpu.inc_by((used.as_secs_f64() - self.cpu.get()).max(0.0));
        }
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        if let Some(kib) = field(&status, "VmRSS:") {
            self.resident.set(signed(kib.saturating_mul(1024)));
        }
        if let Some(threads) = field(&status, "Threads:") {
            self.threads.set(signed(threads));
        }
        if let Ok(entries) = fs::read_dir("/proc/self/fd") {
            self.open_fds.set(signed(super::count(entries)));
        }
    }
}

/// The resident memory of this process; 0 if it cannot be read.
pub fn resident_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    field(&status, "VmRSS:").unwrap_or(0).saturating_mul(1024)
}

/// The bytes that this process has read from files and pipes; 0 if Linux does not count them.
pub(crate) fn bytes_read() -> u64 {
    field(&fs::read_to_string("/proc/self/io").unwrap_or_default(), "rchar:").unwrap_or(0)
}

/// Parses one numeric field of a file like `/proc/self/status` (proc_pid_status(5)), such as `VmRSS: 1234 kB`.
fn field(status: &str, name: &str) -> Option<u64> {
    status
        .lines()
        .find_map(|line| line.strip_prefix(name))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}
