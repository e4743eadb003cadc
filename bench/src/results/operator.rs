//! Results of an operator with many resources.

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::{Figures, Target, readable, targets};

/// An operator's life with many groups.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Many {
    /// What it has used, with more and more groups.
    pub(crate) looks: Vec<Look>,
    /// Requests to the API server, without those for the operator's lease, while nothing changed.
    pub(crate) requests_when_quiet: u64,
    /// For how long nothing changed.
    pub(crate) quiet_seconds: f64,
    /// Seconds from the change of a resource to that of its StatefulSet, of several resources.
    pub(crate) change_seconds: Vec<f64>,
}

/// What the operator has used when it has seen this number of resources.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Look {
    /// Number of resources.
    pub(crate) resources: u64,
    /// Resident memory in MiB.
    pub(crate) memory_mib: f64,
    /// Processor time since the start.
    pub(crate) processor_seconds: f64,
    /// Time since the start.
    pub(crate) seconds: f64,
}

impl Summary for Many {
    const NAME: &'static str = "operator";

    fn figures(&self) -> Figures {
        let mut figures = Figures::new(&["groups of three", "memory, MiB", "processor time, s", "time, s"]);
        let most = self.looks.last().map_or(0, |look| look.resources);
        for (place, look) in self.looks.iter().enumerate() {
            let resources = readable(Some(look.resources as f64));
            let name = match look.resources {
                _ if place + 1 == self.looks.len() => format!("{resources}, after a quiet minute"),
                _ if place + 2 == self.looks.len() => format!("{resources}, all at rest"),
                some if some == 0 || some == most => resources,
                _ => continue,
            };
            let numbers = [look.memory_mib, look.processor_seconds, look.seconds];
            figures.row(name, numbers.map(Some).to_vec());
        }
        figures
    }

    fn targets(&self) -> Vec<Target> {
        let thousand = self.looks.iter().filter(|look| look.resources == 1000);
        let most = thousand.map(|look| look.memory_mib).reduce(f64::max);
        let slowest = self.change_seconds.iter().copied().reduce(f64::max);
        targets([
            (
                "at most 120 MiB with 1,000 groups",
                most.map(|most| most <= 120.0),
            ),
            (
                "a change is acted upon within 5 s",
                slowest.map(|slowest| slowest <= 5.0),
            ),
            (
                "no request to the API server while nothing changes",
                most.map(|_| self.requests_when_quiet == 0),
            ),
        ])
    }
}
