//! Results of a model that compares fixed election timeouts with phi accrual on several kinds of network.

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::Figures;

/// The false-positive rate and the failover time of one failure detector.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DetectorResult {
    /// Elections per hour although the leader is alive.
    pub(crate) needless: f64,
    /// Median failover time after the leader is killed, in milliseconds.
    pub(crate) missed_p50: f64,
    /// 99th percentile of the failover time, in milliseconds.
    pub(crate) missed_p99: f64,
}

/// The results of both failure detectors on one network.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Network {
    /// Name of the network model.
    pub(crate) name: String,
    /// With fixed election timeouts.
    pub(crate) fixed: DetectorResult,
    /// With phi accrual, which adapts the timeout to earlier heartbeat intervals.
    pub(crate) by_degrees: DetectorResult,
}

impl Summary for Vec<Network> {
    const NAME: &'static str = "suspicion";

    fn figures(&self) -> Figures {
        let mut figures = Figures::new(&[
            "network",
            "spurious elections/h: fixed",
            "phi accrual",
            "failover, median, ms: fixed",
            "phi accrual",
            "p99, ms: fixed",
            "phi accrual",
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
}
