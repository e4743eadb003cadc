//! Results of the benchmark of slow disks, links and CPUs.

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::Figures;

/// The servers, in the order of [`Cell::outcomes`].
pub(crate) const SERVERS: [&str; 4] = ["etcd", "kv", "tftp", "adc"];

/// All servers under one condition.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Cell {
    pub(crate) name: String,
    pub(crate) outcomes: Vec<Outcome>,
}

/// What one server's clients saw.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outcome {
    /// The share of successful requests, in percent. Half are sent before the kill, and half after the pause.
    pub(crate) served: f64,
    /// From the leader's kill until a request that was sent after it succeeded; `None` if none did.
    pub(crate) pause_seconds: Option<f64>,
}

impl Summary for Vec<Cell> {
    const NAME: &'static str = "slow";

    fn figures(&self) -> Figures {
        let titles = ["%", "s"].map(|unit| SERVERS.map(|server| format!("{server}, {unit}")));
        let titles = titles.iter().flatten().map(String::as_str);
        let mut figures = Figures::new(&Vec::from_iter(["flush, round trip"].into_iter().chain(titles)));
        for Cell { name, outcomes } in self {
            let served = outcomes.iter().map(|outcome| Some(outcome.served));
            figures.row(
                name,
                served
                    .chain(outcomes.iter().map(|outcome| outcome.pause_seconds))
                    .collect(),
            );
        }
        figures
    }
}
