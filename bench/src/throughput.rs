//! The throughput of a file server, and what it costs.

use std::time::Duration;

use serde::Serialize;

use crate::results::Recorder;

/// The throughput of one server, in MB (10^6 bytes).
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Throughput {
    /// Total throughput of all clients.
    pub(crate) megabytes_a_second: f64,
    /// MB served per second of the server's CPU time. For a group, all members count.
    pub(crate) megabytes_per_cpu_second: f64,
}

impl Throughput {
    /// The throughput of a server that sent `bytes` in the time `took`, and used the CPU time `used` for it.
    #[must_use]
    pub(crate) fn new(bytes: usize, took: Duration, used: Duration) -> Self {
        let megabytes = bytes as f64 / 1e6;
        Self {
            megabytes_a_second: megabytes / took.as_secs_f64(),
            // The kernel counts in hundredths of a second.
            megabytes_per_cpu_second: megabytes / used.as_secs_f64().max(0.01),
        }
    }

    /// The higher value of each figure.
    #[must_use]
    pub(crate) fn best(self, other: Self) -> Self {
        Self {
            megabytes_a_second: self.megabytes_a_second.max(other.megabytes_a_second),
            megabytes_per_cpu_second: self.megabytes_per_cpu_second.max(other.megabytes_per_cpu_second),
        }
    }

    /// Adds both figures to the results.
    pub(crate) fn record(self, mut figures: Recorder<'_>) {
        figures.add("rate", "MB/s", self.megabytes_a_second).add(
            "per CPU second",
            "MB",
            self.megabytes_per_cpu_second,
        );
    }

    /// The median of several runs, taken for each figure separately.
    #[must_use]
    pub(crate) fn median(rounds: &[Self]) -> Self {
        let median = |figure: fn(&Self) -> f64| {
            let mut values: Vec<_> = rounds.iter().map(figure).collect();
            values.sort_by(f64::total_cmp);
            values.get(values.len() / 2).copied().unwrap_or_default()
        };
        Self {
            megabytes_a_second: median(|side| side.megabytes_a_second),
            megabytes_per_cpu_second: median(|side| side.megabytes_per_cpu_second),
        }
    }
}
