//! The process's metrics that etcd's dashboards and alerts use, read from `/proc` (proc(5)).

use std::fs;

use prometheus::core::Collector as _;
use prometheus::proto::MetricFamily;
use prometheus::{Counter, Gauge};

/// `USER_HZ`, the unit of CPU times. It is 100 on every architecture that Rust supports.
const TICKS_PER_SECOND: f64 = 100.0;

/// The current values. One that cannot be read is left out.
pub(super) fn gather() -> prometheus::Result<Vec<MetricFamily>> {
    let mut families = Vec::new();
    if let Some(ticks) = cpu_ticks() {
        let cpu = Counter::new("process_cpu_seconds_total", "CPU time used, user and system.")?;
        cpu.inc_by(ticks / TICKS_PER_SECOND);
        families.extend(cpu.collect());
    }
    let open = fs::read_dir("/proc/self/fd").ok();
    for (name, help, value) in [
        (
            "process_resident_memory_bytes",
            "Resident memory.",
            number_after("/proc/self/status", "VmRSS:").map(|kib| kib * 1024.0),
        ),
        (
            "process_open_fds",
            "Open file descriptors.",
            open.map(|entries| entries.map(|_| 1.0).sum()),
        ),
        (
            "process_max_fds",
            "File descriptors the process may have open.",
            number_after("/proc/self/limits", "Max open files"),
        ),
    ] {
        if let Some(value) = value {
            let gauge = Gauge::new(name, help)?;
            gauge.set(value);
            families.extend(gauge.collect());
        }
    }
    Ok(families)
}

/// The sum of `utime` and `stime`, the fields 14 and 15. Field 2, the program's name, may contain spaces.
fn cpu_ticks() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    times.map(|ticks| ticks.parse::<f64>().ok()).sum()
}

/// The first number on the line of a file that starts with `label`.
fn number_after(file: &str, label: &str) -> Option<f64> {
    let text = fs::read_to_string(file).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}
