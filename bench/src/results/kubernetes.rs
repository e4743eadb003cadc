//! Results of Kubernetes with Quorate or etcd as its datastore.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Summary;
use super::etcd::Pair;
use super::figures::Figures;
use crate::report::percentile;

/// The results of one fresh cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Round {
    /// Pods started per second.
    pub(crate) pods_per_second: f64,
    /// 99th percentile latency of API server requests while the pods started, in milliseconds.
    pub(crate) request_p99_ms: f64,
    /// One entry for each kill of the datastore's leader.
    pub(crate) losses: Vec<WriteOutage>,
}

/// What writers saw when the store's leader was killed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct WriteOutage {
    /// Time during which no write succeeded, in milliseconds.
    pub(crate) pause_ms: f64,
    /// Duration of the slowest write including its retries, in milliseconds.
    pub(crate) slowest_ms: f64,
}

/// The percentile at `part`: 0.5 is the median, 1.0 the maximum.
fn part_of(values: impl Iterator<Item = f64>, part: f64) -> Option<f64> {
    let values: Vec<_> = values.map(Duration::from_secs_f64).collect();
    percentile(&values, part).map(|value| value.as_secs_f64())
}

fn pause(rounds: &[Round], part: f64) -> Option<f64> {
    let losses = rounds.iter().flat_map(|round| &round.losses);
    part_of(losses.map(|loss| loss.pause_ms), part)
}

impl Summary for Pair<Vec<Round>> {
    const NAME: &'static str = "kubernetes";

    fn figures(&self) -> Figures {
        let mut figures = Figures::beside("etcd", "datastore with 3 members");
        let mut row = |name: &str, read: fn(&[Round]) -> Option<f64>| {
            figures.pair(name, read(&self.quorate), read(&self.etcd));
        };
        row("pods started/s", |rounds| {
            part_of(rounds.iter().map(|round| round.pods_per_second), 0.5)
        });
        row("API request latency during pod starts, p99, ms", |rounds| {
            part_of(rounds.iter().map(|round| round.request_p99_ms), 0.5)
        });
        row("leader killed: write outage, median, ms", |rounds| {
            pause(rounds, 0.5)
        });
        row("leader killed: write outage, max, ms", |rounds| {
            pause(rounds, 1.0)
        });
        row("leader killed: slowest write, median, ms", |rounds| {
            let losses = rounds.iter().flat_map(|round| &round.losses);
            part_of(losses.map(|loss| loss.slowest_ms), 0.5)
        });
        figures
    }
}
