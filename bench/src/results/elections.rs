//! Results of the election benchmark: the failover time of a group of five.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::Figures;
use crate::report::percentile;

/// A histogram: the number of occurrences of each value.
pub(crate) type Counts = BTreeMap<u64, usize>;

/// The elections of one timeout setting.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Setting {
    /// The election timeout: a range in milliseconds, or a timing profile.
    pub(crate) time_outs: String,
    /// Milliseconds until a new leader committed, in the simulation.
    pub(crate) simulated: Counts,
    /// Number of requests and responses that the members exchanged to elect the new leader.
    pub(crate) messages: Counts,
    /// Milliseconds until a new leader committed, with real processes.
    pub(crate) real: Counts,
}

/// The result of running a group under CPU starvation, without killing a member.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Starved {
    /// Number of busy loops that competed with three members, all at the same priority.
    pub(crate) loops: usize,
    /// Duration of the test.
    pub(crate) seconds: u64,
    /// Number of leader changes.
    pub(crate) moves: u64,
}

/// The results of one run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    /// Elections, by timeout setting.
    pub(crate) settings: Vec<Setting>,
    /// Leadership under CPU starvation.
    pub(crate) starved: Starved,
}

/// A published cumulative distribution of election times.
pub(crate) struct Published {
    /// The timeout setting, or the name of the system.
    pub(crate) name: &'static str,
    /// Pairs of a fraction of the elections and the milliseconds within which they finished.
    pub(crate) points: &'static [(f64, f64)],
}

/// Figure 16 of "In Search of an Understandable Consensus Algorithm" (Ongaro and Ousterhout, 2014), read from the drawing
/// of the same figure in Ongaro's thesis: five servers, 1,000 elections a line (150-150: 100).
pub(crate) const PAPER: [Published; 6] = [
    Published {
        name: "150-150",
        points: &[(0.0, 9862.0), (0.1, 20e3), (0.5, 41e3), (0.9, 85e3), (1.0, 528e3)],
    },
    Published {
        name: "150-151",
        points: &[
            (0.0, 86.0),
            (0.1, 434.0),
            (0.5, 1198.0),
            (0.9, 3131.0),
            (0.99, 5980.0),
            (1.0, 8230.0),
        ],
    },
    Published {
        name: "150-155",
        points: &[
            (0.0, 85.0),
            (0.1, 119.0),
            (0.5, 287.0),
            (0.9, 606.0),
            (0.99, 1224.0),
            (1.0, 2142.0),
        ],
    },
    Published {
        name: "150-175",
        points: &[
            (0.0, 84.0),
            (0.1, 107.0),
            (0.5, 141.0),
            (0.9, 291.0),
            (0.99, 462.0),
            (1.0, 610.0),
        ],
    },
    Published {
        name: "150-200",
        points: &[
            (0.0, 87.0),
            (0.1, 110.0),
            (0.5, 146.0),
            (0.9, 193.0),
            (0.99, 345.0),
            (1.0, 512.0),
        ],
    },
    Published {
        name: "150-300",
        points: &[
            (0.0, 93.0),
            (0.1, 124.0),
            (0.5, 171.0),
            (0.9, 244.0),
            (0.99, 405.0),
            (1.0, 603.0),
        ],
    },
];

/// Expands a histogram of milliseconds into a list of durations.
#[must_use]
pub(crate) fn durations(counts: &Counts) -> Vec<Duration> {
    let each = counts.iter();
    each.flat_map(|(ms, count)| std::iter::repeat_n(Duration::from_millis(*ms), *count))
        .collect()
}

impl Summary for Results {
    const NAME: &'static str = "elections";

    fn figures(&self) -> Figures {
        let mut figures = Figures::new(&[
            "election timeout, ms",
            "simulated: median",
            "max",
            "real: median",
            "max",
            "Raft paper: median",
            "max",
            "messages: min",
            "median",
        ]);
        let at = |counts: &Counts, part| Some(percentile(&durations(counts), part)?.as_secs_f64() * 1e3);
        for setting in &self.settings {
            let paper = PAPER.iter().find(|line| line.name == setting.time_outs);
            let published = |part| {
                let point = paper?.points.iter().find(|(of, _)| *of == part);
                point.map(|(_, ms)| *ms)
            };
            let numbers = vec![
                at(&setting.simulated, 0.5),
                at(&setting.simulated, 1.0),
                at(&setting.real, 0.5),
                at(&setting.real, 1.0),
                published(0.5),
                published(1.0),
                at(&setting.messages, 0.0),
                at(&setting.messages, 0.5),
            ];
            figures.row(setting.time_outs.clone(), numbers);
        }
        figures
    }

    fn note(&self) -> Option<String> {
        let Starved {
            loops,
            seconds,
            moves,
        } = self.starved;
        (seconds > 0).then(|| {
            format!("Leader changes in {seconds} s of CPU starvation by {loops} busy loops: {moves}.")
        })
    }
}
