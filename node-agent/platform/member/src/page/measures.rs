//! What is plotted: values that are read from the member's metrics every few seconds.

use std::time::Duration;

use prometheus::proto::{Metric, MetricFamily, MetricType};

use super::text::Unit;

/// One plotted value.
pub struct Measure {
    /// The plot's heading.
    pub title: &'static str,
    /// The unit of its values.
    pub unit: Unit,
    /// Where they come from.
    pub source: Source,
}

/// How a plotted value is computed from the named metric. Several series are summed.
pub enum Source {
    /// The current value of a gauge.
    Present(&'static str),
    /// How much a counter grows in a second.
    Rate(&'static str),
    /// A rate as a percentage: for a counter of seconds, the share of wall-clock time.
    Share(&'static str),
    /// The mean of a histogram's observations since the last sample. Only series with this label value count.
    Mean(&'static str, &'static str),
}

/// One raw reading of the metric behind a plot.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Reading {
    sum: f64,
    /// Number of observations of a histogram.
    count: f64,
}

impl Source {
    /// Reads the metric; none if there is no such metric.
    pub(super) fn read(&self, families: &[MetricFamily]) -> Option<Reading> {
        match self {
            Self::Present(name) | Self::Rate(name) | Self::Share(name) => total(families, name, None),
            // A histogram's series may appear only with its first observation, so treat a missing one as zero.
            Self::Mean(name, label) => Some(total(families, name, Some(label)).unwrap_or_default()),
        }
    }

    /// Computes the value to plot from two readings that are `time` apart. Returns `None` for a mean without
    /// observations, and for a counter's first reading.
    pub(super) fn value(&self, before: Option<Reading>, now: Reading, time: Duration) -> Option<f64> {
        let rate = |before: Reading| (now.sum - before.sum).max(0.0) / time.as_secs_f64();
        match self {
            Self::Present(_) => Some(now.sum),
            Self::Rate(_) => before.map(rate),
            Self::Share(_) => before.map(rate).map(|share| share * 100.0),
            Self::Mean(..) => {
                let before = before?;
                let count = now.count - before.count;
                (count > 0.0).then(|| (now.sum - before.sum) / count)
            }
        }
    }
}

/// Sums all series of a metric. With `label`, only series that have this label value are included.
pub(super) fn total(families: &[MetricFamily], name: &str, label: Option<&str>) -> Option<Reading> {
    let family = families.iter().find(|family| family.name() == name)?;
    let is_meant = |metric: &&Metric| {
        label.is_none_or(|label| metric.get_label().iter().any(|pair| pair.value() == label))
    };
    let mut reading = Reading::default();
    for metric in family.get_metric().iter().filter(is_meant) {
        match family.get_field_type() {
            MetricType::COUNTER => reading.sum += metric.get_counter().get_value(),
            MetricType::GAUGE => reading.sum += metric.get_gauge().get_value(),
            MetricType::HISTOGRAM => {
                let histogram = metric.get_histogram();
                reading.sum += histogram.get_sample_sum();
                reading.count += histogram.get_sample_count() as f64;
            }
            _ => {}
        }
    }
    Some(reading)
}

impl Reading {
    /// By how much a counter has grown since `before`.
    pub(super) fn growth(self, before: Self) -> f64 {
        (self.sum - before.sum).max(0.0)
    }
}
