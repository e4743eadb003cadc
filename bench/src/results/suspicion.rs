//! Results of a model: fixed time-outs beside suspicion by degrees, on several kinds of networks.

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::{Figures, Target};

/// What a kind of patience costs, and what it prevents.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Patience {
    /// Elections in an hour in which no leader dies.
    pub(crate) needless: f64,
    /// How long a killed leader is missed, in milliseconds: the median.
    pub(crate) missed_p50: f64,
    /// 99 of 100 are missed for at most so long.
    pub(crate) missed_p99: f64,
}

/// Both kinds on one network.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Network {
    /// What disturbs the members.
    pub(crate) name: String,
    /// With fixed time-outs.
    pub(crate) fixed: Patience,
    /// When a silence is judged by those before it.
    pub(crate) by_degrees: Patience,
}

impl Summary for Vec<Network> {
    const NAME: &'static str = "suspicion";

    fn figures(&self) -> Figures {
        let mut figures = Figures::new(&[
            "fixed time-outs, then suspicion by degrees",
            "needless elections an hour",
            "by degrees",
            "leader missed, median, ms",
            "by degrees",
            "p99, ms",
            "by degrees",
        ]);
        for Network {
            name,
            fixed,
            by_degrees,
        } in self
        {
            let numbers = [
                fixed.needless,
                by_degrees.needless,
                fixed.missed_p50,
                by_degrees.missed_p50,
                fixed.missed_p99,
                by_degrees.missed_p99,
            ];
            figures.row(name.clone(), numbers.map(Some).to_vec());
        }
        figures
    }

    fn targets(&self) -> Vec<Target> {
        Vec::new()
    }
}
