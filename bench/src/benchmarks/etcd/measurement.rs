//! The figures of one run of etcd's load generator.

use std::time::Duration;

/// One store's result in one run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EtcdMeasurement {
    /// Responses, or delivered events, per second.
    pub(crate) per_second: f64,
    /// Median latency, in milliseconds.
    pub(crate) p50_ms: f64,
    /// 99th percentile latency, in milliseconds.
    pub(crate) p99_ms: f64,
    /// CPU time of all members per request or event, in microseconds.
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
