//! Results of an operator with many resources.

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::{Figures, readable};

/// The operator's resource usage as the number of groups grows.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OperatorUsage {
    /// Samples at increasing numbers of groups.
    pub(crate) looks: Vec<UsageSample>,
    /// Requests to the API server during the idle period, excluding those for the operator's lease.
    pub(crate) requests_when_quiet: u64,
    /// Length of the idle period.
    pub(crate) quiet_seconds: f64,
    /// For several resources, the seconds from a change of the resource to the update of its StatefulSet.
    pub(crate) change_seconds: Vec<f64>,
}

/// The operator's resource usage at one number of resources.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UsageSample {
    /// Number of resources.
    pub(crate) resources: u64,
    /// Resident memory in MiB.
    pub(crate) memory_mib: f64,
    /// CPU time since the start.
    #[serde(rename = "processorSeconds")]
    pub(crate) cpu_seconds: f64,
    /// Time since the start.
    pub(crate) seconds: f64,
}

impl Summary for OperatorUsage {
    const NAME: &'static str = "operator";

    fn figures(&self) -> Figures {
        let mut figures = Figures::new(&[
            "groups of three",
            "memory, MiB",
            "total CPU time, s",
            "elapsed, s",
        ]);
        let most = self.looks.last().map_or(0, |look| look.resources);
        for (place, look) in self.looks.iter().enumerate() {
            let resources = readable(Some(look.resources as f64));
            let name = match look.resources {
                _ if place + 1 == self.looks.len() => format!("{resources}, after an idle minute"),
                _ if place + 2 == self.looks.len() => format!("{resources}, settled"),
                some if some == 0 || some == most => resources,
                _ => continue,
            };
            let numbers = [look.memory_mib, look.cpu_seconds, look.seconds];
            figures.row(name, numbers.map(Some).to_vec());
        }
        figures
    }

    fn note(&self) -> Option<String> {
        let slowest = readable(self.change_seconds.iter().copied().reduce(f64::max));
        Some(format!(
            "API server requests in {} s of idling, apart from lease renewals: {}. Slowest of {} StatefulSet updates: {slowest} s.",
            readable(Some(self.quiet_seconds)),
            self.requests_when_quiet,
            self.change_seconds.len()
        ))
    }
}
