//! Latency histograms.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// A histogram of durations, accurate to three digits and to a microsecond.
#[derive(Debug, Clone)]
pub struct Latencies(Histogram<u64>);

/// Percentiles of durations in milliseconds.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Percentiles {
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
    /// The maximum.
    pub max: f64,
}

impl Default for Latencies {
    fn default() -> Self {
        Self(Histogram::new(3).expect("a histogram may have three digits"))
    }
}

impl Latencies {
    /// Counts one duration.
    pub fn add(&mut self, took: Duration) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.0
            .record(micros)
            .expect("nothing here takes a hundred thousand years");
    }

    /// Number of recorded durations.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.len()
    }

    /// The percentile at `part` (0 to 1) in milliseconds, or 0 if nothing was recorded.
    #[must_use]
    pub fn percentile_ms(&self, part: f64) -> f64 {
        self.0.value_at_quantile(part) as f64 / 1e3
    }

    /// The usual percentiles.
    #[must_use]
    pub fn spread(&self) -> Percentiles {
        Percentiles {
            p50: self.percentile_ms(0.5),
            p99: self.percentile_ms(0.99),
            p999: self.percentile_ms(0.999),
            max: self.percentile_ms(1.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_those_of_the_durations() {
        let mut latencies = Latencies::default();
        assert_eq!((latencies.total(), latencies.percentile_ms(0.5)), (0, 0.0));
        for ms in 1..=1000 {
            latencies.add(Duration::from_millis(ms));
        }
        let Percentiles { p50, p99, p999, max } = latencies.spread();
        for (found, expected) in [(p50, 500.0), (p99, 990.0), (p999, 999.0), (max, 1000.0)] {
            assert!((found - expected).abs() < expected * 0.001, "{found} {expected}");
        }
    }
}
