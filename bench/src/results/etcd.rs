//! Results of Quorate's etcd API, measured with etcd's own load generator.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::Figures;

/// One store's result in one case, from the run with the median rate.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EtcdMeasurement {
    /// Responses, or delivered events, per second.
    pub(crate) per_second: f64,
    /// Median latency, in milliseconds.
    pub(crate) p50_ms: f64,
    /// 99th percentile latency, in milliseconds.
    pub(crate) p99_ms: f64,
    /// CPU time of all members per request or event, in microseconds.
    #[serde(rename = "processorUs")]
    pub(crate) cpu_us: f64,
    /// See [`serial_percent`](crate::cost::serial_percent).
    pub(crate) serial_percent: Option<f64>,
}

impl EtcdMeasurement {
    /// Parses the last report in the output of etcd's `benchmark --precise`. `cpu` is the CPU time that the
    /// members used during the run.
    #[must_use]
    pub(crate) fn of_report(printed: &str, cpu: Duration) -> Option<Self> {
        let number = |before: &str| {
            let lines = printed.lines().rev().map(str::trim);
            let rest = lines.filter_map(|line| line.strip_prefix(before)).next()?;
            rest.split_whitespace().next()?.parse::<f64>().ok()
        };
        let per_second = number("Requests/sec:")?;
        Some(Self {
            per_second,
            serial_percent: None,
            p50_ms: number("50% in")? * 1e3,
            p99_ms: number("99% in")? * 1e3,
            cpu_us: cpu.as_secs_f64() * 1e6 / (per_second * number("Total:")?),
        })
    }
}

/// The same figure for both stores.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Pair<T> {
    /// The figure for Quorate.
    pub(crate) quorate: T,
    /// The figure for etcd.
    pub(crate) etcd: T,
}

/// The results of one run.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Results {
    /// Puts of 256 bytes by 1,000 clients.
    pub(crate) many_puts: Pair<EtcdMeasurement>,
    /// Puts of 256 bytes by one client.
    pub(crate) lone_puts: Pair<EtcdMeasurement>,
    /// Linearizable reads of a key by 1,000 clients.
    pub(crate) reads: Pair<EtcdMeasurement>,
    /// Serializable reads of a key by 1,000 clients.
    pub(crate) serializable_reads: Pair<EtcdMeasurement>,
    /// Events for 10,000 watchers on 100 streams.
    pub(crate) events: Pair<EtcdMeasurement>,
    /// Resident memory of the largest member, in MiB, after 250,000 puts on 10,000 keys and a compaction.
    pub(crate) compacted_mib: Pair<f64>,
    /// Puts by one client beside 5,000 idle watch streams.
    pub(crate) watched_puts: Option<Pair<EtcdMeasurement>>,
    /// CPU time of all members without clients, in milliseconds per second.
    pub(crate) idle_cpu: Option<Pair<f64>>,
    /// Seconds to list 200,000 keys of 100 bytes in pages of 500.
    pub(crate) list_seconds: Option<Pair<f64>>,
    /// A store with 100,000 keys of 10 KB.
    pub(crate) large: Option<Pair<LargeStore>>,
}

/// One store's results with large values.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LargeStore {
    /// CPU time of all members per put while the store is filled, in microseconds.
    pub(crate) put_cpu_us: f64,
    /// What all members wrote to disk, in gigabytes.
    pub(crate) written_gb: f64,
    /// The longest put of one client during `etcdctl snapshot save` at the leader, in milliseconds.
    pub(crate) longest_put_ms: f64,
    /// The same while the snapshot is saved to a tmpfs, which leaves the members' disk alone.
    pub(crate) longest_put_tmpfs_ms: Option<f64>,
    /// The same during a paged list of all keys and values.
    pub(crate) longest_put_listing_ms: Option<f64>,
    /// Seconds from the start of all killed members until each has served a linearizable read.
    pub(crate) restart_seconds: f64,
}

impl<T> Pair<T> {
    fn map(self, read: impl Fn(T) -> f64) -> Pair<f64> {
        Pair {
            quorate: read(self.quorate),
            etcd: read(self.etcd),
        }
    }
}

impl Summary for Results {
    const NAME: &'static str = "etcd";

    fn figures(&self) -> Figures {
        let mut figures = Figures::beside("etcd", "3 members, 256-byte values");
        let rate = |measured: &EtcdMeasurement| measured.per_second;
        let p50 = |measured: &EtcdMeasurement| measured.p50_ms;
        let cpu = |measured: &EtcdMeasurement| measured.cpu_us;
        for (name, pair, read) in [
            (
                "puts/s, 1,000 clients",
                &self.many_puts,
                rate as fn(&EtcdMeasurement) -> f64,
            ),
            ("CPU time per put, all members, us", &self.many_puts, cpu),
            ("put latency, 1 client, median, ms", &self.lone_puts, p50),
            ("CPU time per put, 1 client, us", &self.lone_puts, cpu),
            ("reads/s, 1,000 clients", &self.reads, rate),
            ("CPU time per read, all members, us", &self.reads, cpu),
            (
                "serializable reads/s, 1,000 clients",
                &self.serializable_reads,
                rate,
            ),
            ("watch events/s, 10,000 watchers", &self.events, rate),
        ] {
            figures.pair(name, Some(read(&pair.quorate)), Some(read(&pair.etcd)));
        }
        for (what, pair) in [("puts", self.many_puts), ("reads", self.reads)] {
            figures.pair(
                format!("leader's CPU time on its busiest serial thread, {what}, %"),
                pair.quorate.serial_percent,
                None,
            );
        }
        self.add_scale(&mut figures);
        figures
    }
}

impl Results {
    fn add_scale(&self, figures: &mut Figures) {
        let large = |read: fn(LargeStore) -> f64| self.large.map(|large| large.map(read));
        for (name, pair) in [
            (
                "memory 20 s after 250,000 puts and a compaction, MiB",
                Some(self.compacted_mib),
            ),
            (
                "CPU time per put, 1 client, 5,000 idle watchers, us",
                self.watched_puts.map(|puts| puts.map(|one| one.cpu_us)),
            ),
            ("CPU time of an idle group, ms/s", self.idle_cpu),
            ("200,000 keys of 100 B in pages of 500, s", self.list_seconds),
            (
                "100,000 keys of 10 KB: CPU time per put, us",
                large(|store| store.put_cpu_us),
            ),
            ("the same: written to disk, GB", large(|store| store.written_gb)),
            (
                "the same: longest put during `snapshot save`, ms",
                large(|store| store.longest_put_ms),
            ),
            (
                "the same: restart after all were killed, s",
                large(|store| store.restart_seconds),
            ),
        ] {
            figures.pair(name, pair.map(|pair| pair.quorate), pair.map(|pair| pair.etcd));
        }
        if let Some(Pair { quorate, etcd }) = self.large {
            figures.pair(
                "the same: longest put during `snapshot save` to a tmpfs, ms",
                quorate.longest_put_tmpfs_ms,
                etcd.longest_put_tmpfs_ms,
            );
            figures.pair(
                "the same: longest put during a paged list, ms",
                quorate.longest_put_listing_ms,
                etcd.longest_put_listing_ms,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_report_counts() {
        let report = |rate: &str, p50: &str| {
            format!(
                "Summary:\n  Total:\t2.0 secs.\n  Requests/sec:\t{rate}\n\n  50% in {p50} secs.\n  99% in 0.25 secs.\n  99.9% in 9 secs.\n"
            )
        };
        let printed = report("1", "2") + &report("5000", "1.5e-03");
        let measured = EtcdMeasurement::of_report(&printed, Duration::from_secs(1)).unwrap();
        assert_eq!((measured.per_second, measured.p50_ms), (5000.0, 1.5));
        assert_eq!((measured.p99_ms, measured.cpu_us), (250.0, 100.0));
        assert!(EtcdMeasurement::of_report("Requests/sec: 1", Duration::ZERO).is_none());
    }
}
