//! Results of the key-value store behind etcd's API, by etcd's own load generator.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::{Figures, Target, targets};

/// What a store did in one case; of several rounds the one with the median rate.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Measured {
    /// Requests answered, or events delivered, a second.
    pub(crate) per_second: f64,
    /// Half of them took at most so long, in milliseconds.
    pub(crate) p50_ms: f64,
    /// 99 of 100 took at most so long, in milliseconds.
    pub(crate) p99_ms: f64,
    /// Processor time of all members for each of them, in microseconds.
    pub(crate) processor_us: f64,
}

impl Measured {
    /// Reads the last report in what etcd's `benchmark --precise` printed. `processor` is what the members took meanwhile.
    #[must_use]
    pub(crate) fn of_report(printed: &str, processor: Duration) -> Option<Self> {
        let number = |before: &str| {
            let lines = printed.lines().rev().map(str::trim);
            let rest = lines.filter_map(|line| line.strip_prefix(before)).next()?;
            rest.split_whitespace().next()?.parse::<f64>().ok()
        };
        let per_second = number("Requests/sec:")?;
        Some(Self {
            per_second,
            p50_ms: number("50% in")? * 1e3,
            p99_ms: number("99% in")? * 1e3,
            processor_us: processor.as_secs_f64() * 1e6 / (per_second * number("Total:")?),
        })
    }
}

/// A figure of both stores.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Pair<T> {
    /// Quorate's.
    pub(crate) quorate: T,
    /// etcd's.
    pub(crate) etcd: T,
}

/// All of a run.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Results {
    /// Puts of 256 bytes by 1,000 clients.
    pub(crate) many_puts: Pair<Measured>,
    /// Puts of 256 bytes by one client.
    pub(crate) lone_puts: Pair<Measured>,
    /// Linearizable reads of a key by 1,000 clients.
    pub(crate) reads: Pair<Measured>,
    /// Serializable reads of a key by 1,000 clients.
    pub(crate) serializable_reads: Pair<Measured>,
    /// Events for 10,000 watchers on 100 streams.
    pub(crate) events: Pair<Measured>,
    /// Resident memory of the largest member, in MiB, after 250,000 puts on 10,000 keys and a compaction.
    pub(crate) compacted_mib: Pair<f64>,
}

impl<T> Pair<T> {
    /// Quorate's figure divided by etcd's.
    fn ratio(&self, read: impl Fn(&T) -> f64) -> f64 {
        read(&self.quorate) / read(&self.etcd)
    }
}

impl Summary for Results {
    const NAME: &'static str = "etcd";

    fn figures(&self) -> Figures {
        let mut figures = Figures::beside("etcd", "3 members, values of 256 bytes");
        let rate = |measured: &Measured| measured.per_second;
        let p50 = |measured: &Measured| measured.p50_ms;
        let processor = |measured: &Measured| measured.processor_us;
        for (name, pair, read) in [
            (
                "puts a second, 1,000 clients",
                &self.many_puts,
                rate as fn(&Measured) -> f64,
            ),
            (
                "a put's processor time in all members, us",
                &self.many_puts,
                processor,
            ),
            ("a put of 1 client, median, ms", &self.lone_puts, p50),
            ("reads a second, 1,000 clients", &self.reads, rate),
            (
                "a read's processor time in all members, us",
                &self.reads,
                processor,
            ),
            (
                "serializable reads a second, 1,000 clients",
                &self.serializable_reads,
                rate,
            ),
            ("events a second for 10,000 watchers", &self.events, rate),
        ] {
            figures.pair(name, Some(read(&pair.quorate)), Some(read(&pair.etcd)));
        }
        let memory = self.compacted_mib;
        figures.pair(
            "memory 20 s after 250,000 puts and a compaction, MiB",
            Some(memory.quorate),
            Some(memory.etcd),
        );
        figures
    }

    fn targets(&self) -> Vec<Target> {
        let rate = |pair: Pair<Measured>| pair.ratio(|measured| measured.per_second);
        targets([
            (
                "3 times etcd's puts with 1,000 clients",
                Some(rate(self.many_puts) >= 3.0),
            ),
            (
                "at most 0.7 times etcd's median latency of a put with one client",
                Some(self.lone_puts.ratio(|measured| measured.p50_ms) <= 0.7),
            ),
            ("twice etcd's reads", Some(rate(self.reads) >= 2.0)),
            (
                "events are delivered at least as fast as by etcd",
                Some(rate(self.events) >= 1.0),
            ),
            (
                "a third of etcd's memory when filled and compacted",
                Some(self.compacted_mib.ratio(|mib| *mib) <= 1.0 / 3.0),
            ),
        ])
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
        let measured = Measured::of_report(&printed, Duration::from_secs(1)).unwrap();
        assert_eq!((measured.per_second, measured.p50_ms), (5000.0, 1.5));
        assert_eq!((measured.p99_ms, measured.processor_us), (250.0, 100.0));
        assert!(Measured::of_report("Requests/sec: 1", Duration::ZERO).is_none());
    }
}
