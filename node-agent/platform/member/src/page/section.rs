//! A service's part of the status page: which metrics are plotted, and which counters produce an event when they increase.

use super::measures::{Measure, Source};
use super::text::Unit;

/// One service, as the page presents it.
pub struct Section {
    /// The heading of the service's status details.
    pub list: &'static str,
    /// Its plots.
    pub measures: &'static [Measure],
    /// Its events.
    pub counted: &'static [Counted],
}

impl Section {
    /// The section of a service that has only its details.
    pub const PLAIN: Self = Self {
        list: "Service",
        measures: &[],
        counted: &[],
    };
}

/// HTML that a service adds to the page. All text from outside must have passed through [`Text`](super::Text).
#[derive(Debug, Default)]
pub struct Parts {
    /// Stands between the members and the plots.
    pub above_plots: String,
    /// Stands below the service's details.
    pub below_details: String,
}

/// A counter that adds an event to the status page whenever it increases.
pub struct Counted {
    /// Name of the counter.
    pub metric: &'static str,
    /// Only series with this label value are counted; with `None`, all series are.
    pub label: Option<&'static str>,
    /// The event's text, in the singular.
    pub says: &'static str,
}

/// A [`Counted`] for the series with one label value.
#[must_use]
pub const fn counted(metric: &'static str, label: &'static str, says: &'static str) -> Counted {
    Counted {
        metric,
        label: Some(label),
        says,
    }
}

/// The plots that are shown for every service.
pub(super) const COMMON: &[Measure] = &[
    Measure {
        title: "Log entries",
        unit: Unit::PerSecond,
        source: Source::Rate("quorate_commit_index"),
    },
    Measure {
        title: "CPU, of one core",
        unit: Unit::Percent,
        source: Source::Share("process_cpu_seconds_total"),
    },
    Measure {
        title: "Memory",
        unit: Unit::Bytes,
        source: Source::Present("process_resident_memory_bytes"),
    },
];
