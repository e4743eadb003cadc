//! Results of a Kubernetes on either store.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Summary;
use super::etcd::Pair;
use super::figures::{Figures, Target, targets};
use crate::report::percentile;

/// What a new Kubernetes did.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Round {
    /// Pods that were started a second.
    pub(crate) pods_per_second: f64,
    /// 99 of 100 requests to the API server took at most so long meanwhile, in milliseconds.
    pub(crate) request_p99_ms: f64,
    /// Each time that the store's leader was killed.
    pub(crate) losses: Vec<Loss>,
}

/// What writers saw when the store's leader was killed.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Loss {
    /// For how long none of them had a success, in milliseconds.
    pub(crate) pause_ms: f64,
    /// What the slowest write took, with all its tries, in milliseconds.
    pub(crate) slowest_ms: f64,
}

/// The median, or with 1.0 the largest.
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
        let mut figures = Figures::beside("etcd", "a store of 3 members");
        let mut row = |name: &str, read: fn(&[Round]) -> Option<f64>| {
            figures.pair(name, read(&self.quorate), read(&self.etcd));
        };
        row("pods started a second", |rounds| {
            part_of(rounds.iter().map(|round| round.pods_per_second), 0.5)
        });
        row("a request to the API server meanwhile, p99, ms", |rounds| {
            part_of(rounds.iter().map(|round| round.request_p99_ms), 0.5)
        });
        row("leader killed: no write succeeds, median, ms", |rounds| {
            pause(rounds, 0.5)
        });
        row("longest, ms", |rounds| pause(rounds, 1.0));
        row("leader killed: the slowest write, median, ms", |rounds| {
            let losses = rounds.iter().flat_map(|round| &round.losses);
            part_of(losses.map(|loss| loss.slowest_ms), 0.5)
        });
        figures
    }

    fn targets(&self) -> Vec<Target> {
        targets([(
            "writes stop for at most 0.5 s (median) when the store's leader is killed",
            pause(&self.quorate, 0.5).map(|pause| pause <= 500.0),
        )])
    }
}
