//! Results of TFTP downloads that are as fast as they can be.

use std::collections::BTreeMap;

use operator_api::Role;
use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::{Figures, Target, targets};

/// What one server did, in MB of 10^6 bytes.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Side {
    /// What all clients together got in a second.
    pub(crate) megabytes_a_second: f64,
    /// What they got for a second of the server's processor time; of a group, that of all members.
    pub(crate) megabytes_a_processor_second: f64,
}

impl Side {
    /// The median of some rounds, figure by figure.
    #[must_use]
    pub(crate) fn median(rounds: &[Self]) -> Self {
        let median = |figure: fn(&Self) -> f64| {
            let mut values: Vec<_> = rounds.iter().map(figure).collect();
            values.sort_by(f64::total_cmp);
            values.get(values.len() / 2).copied().unwrap_or_default()
        };
        Self {
            megabytes_a_second: median(|side| side.megabytes_a_second),
            megabytes_a_processor_second: median(|side| side.megabytes_a_processor_second),
        }
    }
}

/// One kind of download from all servers.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Case {
    /// The client and its options.
    pub(crate) client: String,
    /// How many of them download at once.
    pub(crate) clients: usize,
    /// Members of the group.
    pub(crate) members: u16,
    /// Quorate's group.
    pub(crate) quorate: Side,
    /// Other servers, by name.
    pub(crate) others: BTreeMap<String, Side>,
}

impl Case {
    /// The best other server's figure.
    fn best(&self, figure: fn(&Side) -> f64) -> Option<f64> {
        self.others.values().map(figure).reduce(f64::max)
    }

    /// Quorate's figure divided by the best other server's.
    fn ratio(&self, figure: fn(&Side) -> f64) -> Option<f64> {
        self.best(figure).map(|best| figure(&self.quorate) / best)
    }

    fn has_windows(&self) -> bool {
        self.client.contains("windowsize")
    }
}

/// What a member costs while nobody asks for anything.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Idle {
    /// Before or after the downloads.
    pub(crate) when: String,
    /// The member's role.
    pub(crate) role: Role,
    /// Processor time of the member, in percent of one processor.
    pub(crate) processor_percent: f64,
    /// Resident memory of the member, in MiB.
    pub(crate) resident_mib: f64,
}

/// All of a run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    /// Downloads, by client and number of clients.
    pub(crate) cases: Vec<Case>,
    /// The members before and after the downloads.
    pub(crate) idle: Vec<Idle>,
}

const RATE: fn(&Side) -> f64 = |side| side.megabytes_a_second;
const COST: fn(&Side) -> f64 = |side| side.megabytes_a_processor_second;

impl Summary for Results {
    const NAME: &'static str = "tftp-throughput";

    fn figures(&self) -> Figures {
        let titles = [
            "MB a second",
            "Quorate",
            "best other",
            "ratio",
            "MB a processor second",
            "best other",
            "ratio",
        ];
        let mut figures = Figures::new(&titles);
        for case in &self.cases {
            let name = match case.members {
                1 => format!("{} x {}, one member", case.clients, case.client),
                _ => format!("{} x {}", case.clients, case.client),
            };
            let of = |figure: fn(&Side) -> f64| {
                [Some(figure(&case.quorate)), case.best(figure), case.ratio(figure)]
            };
            figures.row(name, [of(RATE), of(COST)].concat());
        }
        figures
    }

    fn targets(&self) -> Vec<Target> {
        let all = |is_meant: fn(&Case) -> bool, figure, least: f64| {
            let cases = self.cases.iter().filter(|case| is_meant(case));
            let ratios: Vec<_> = cases.filter_map(|case| case.ratio(figure)).collect();
            (!ratios.is_empty()).then(|| ratios.iter().all(|ratio| *ratio >= least))
        };
        targets([
            (
                "one client in lockstep is never behind the best other server",
                all(|case| case.clients == 1 && !case.has_windows(), RATE, 1.0),
            ),
            (
                "one client with windows gets 3 times the best other server's bytes",
                all(|case| case.clients == 1 && case.has_windows(), RATE, 3.0),
            ),
            (
                "500 clients get 3 times the best other server's bytes for its processor time",
                all(|case| case.clients == 500, COST, 3.0),
            ),
        ])
    }
}
