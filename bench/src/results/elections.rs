//! Results of elections: how long a killed leader of five members is missed.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::{Figures, Target, targets};
use crate::report::percentile;

/// How often each number came.
pub(crate) type Counts = BTreeMap<u64, usize>;

/// Elections with the same time-outs.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Setting {
    /// The shortest and the longest silence in milliseconds after which a member stands for election, or a profile.
    pub(crate) time_outs: String,
    /// Milliseconds until another member had committed, in virtual time.
    pub(crate) simulated: Counts,
    /// Questions and answers that members sent each other to elect it.
    pub(crate) messages: Counts,
    /// Milliseconds until another member had committed, with real processes.
    pub(crate) real: Counts,
}

/// A group whose processors were busy. Nobody died.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Starved {
    /// Number of busy loops beside three members, all of them with the same right to a processor.
    pub(crate) loops: usize,
    /// How long that lasted.
    pub(crate) seconds: u64,
    /// How often leadership moved.
    pub(crate) moves: u64,
}

/// All of a run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    /// Elections, by the members' time-outs.
    pub(crate) settings: Vec<Setting>,
    /// Leadership on busy processors.
    pub(crate) starved: Starved,
}

/// A line that others published: points of a cumulative distribution.
pub(crate) struct Published {
    /// The time-outs, or the system.
    pub(crate) name: &'static str,
    /// Parts of the elections, each with the milliseconds within which they were over.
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

/// The durations that were counted.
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
            "time-outs, ms",
            "virtual: median",
            "longest",
            "real: median",
            "longest",
            "Raft paper: median",
            "longest",
            "messages: least",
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

    fn targets(&self) -> Vec<Target> {
        let Starved {
            loops,
            seconds,
            moves,
        } = self.starved;
        let stays = format!("leadership stays for {seconds} s beside {loops} busy loops, while nobody dies");
        targets([(stays.as_str(), (seconds > 0).then_some(moves == 0))])
    }
}
