//! Results of the TFTP throughput benchmark.

use std::collections::BTreeMap;

use operator_api::Role;
use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::Figures;

/// The throughput of one server, in MB (10^6 bytes).
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Throughput {
    /// Total throughput of all clients.
    pub(crate) megabytes_a_second: f64,
    /// MB served per second of the server's CPU time. For a group, all members count.
    #[serde(rename = "megabytesAProcessorSecond")]
    pub(crate) megabytes_per_cpu_second: f64,
}

impl Throughput {
    /// The median of several runs, taken for each figure separately.
    #[must_use]
    pub(crate) fn median(rounds: &[Self]) -> Self {
        let median = |figure: fn(&Self) -> f64| {
            let mut values: Vec<_> = rounds.iter().map(figure).collect();
            values.sort_by(f64::total_cmp);
            values.get(values.len() / 2).copied().unwrap_or_default()
        };
        Self {
            megabytes_a_second: median(|side| side.megabytes_a_second),
            megabytes_per_cpu_second: median(|side| side.megabytes_per_cpu_second),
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
    pub(crate) quorate: Throughput,
    /// Other servers, by name.
    pub(crate) others: BTreeMap<String, Throughput>,
}

impl Case {
    /// The best other server's figure.
    fn best(&self, figure: fn(&Throughput) -> f64) -> Option<f64> {
        self.others.values().map(figure).reduce(f64::max)
    }

    /// Quorate's figure divided by the best other server's.
    fn ratio(&self, figure: fn(&Throughput) -> f64) -> Option<f64> {
        self.best(figure).map(|best| figure(&self.quorate) / best)
    }
}

/// The resource usage of an idle member.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Idle {
    /// Before or after the downloads.
    pub(crate) when: String,
    /// The member's role.
    pub(crate) role: Role,
    /// CPU usage of the member, in percent of one CPU.
    #[serde(rename = "processorPercent")]
    pub(crate) cpu_percent: f64,
    /// Resident memory of the member, in MiB.
    pub(crate) resident_mib: f64,
}

/// The results of one run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    /// Downloads, by client and number of clients.
    pub(crate) cases: Vec<Case>,
    /// The members before and after the downloads.
    pub(crate) idle: Vec<Idle>,
}

const RATE: fn(&Throughput) -> f64 = |side| side.megabytes_a_second;
const COST: fn(&Throughput) -> f64 = |side| side.megabytes_per_cpu_second;

impl Summary for Results {
    const NAME: &'static str = "tftp-throughput";

    fn figures(&self) -> Figures {
        let titles = [
            "MB/s",
            "Quorate",
            "best other",
            "ratio",
            "MB per CPU second",
            "best other",
            "ratio",
        ];
        let mut figures = Figures::new(&titles);
        for case in &self.cases {
            let name = match case.members {
                1 => format!("{} x {}, one member", case.clients, case.client),
                _ => format!("{} x {}", case.clients, case.client),
            };
            let of = |figure: fn(&Throughput) -> f64| {
                [Some(figure(&case.quorate)), case.best(figure), case.ratio(figure)]
            };
            figures.row(name, [of(RATE), of(COST)].concat());
        }
        figures
    }
}
