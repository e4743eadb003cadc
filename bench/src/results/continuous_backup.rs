//! Results of continuous backup.

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::Figures;

/// The results of one run.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Results {
    /// The puts of all rounds, for each store.
    pub(crate) puts: u32,
    /// The seconds of each round, with continuous backup and without.
    pub(crate) rounds: Vec<[f64; 2]>,
    pub(crate) replay_seconds: f64,
    /// The peak memory of the replay, and of the leader without continuous backup.
    pub(crate) peak_mib: [f64; 2],
}

impl Summary for Results {
    const NAME: &'static str = "continuous-backup";

    fn figures(&self) -> Figures {
        let mut figures = Figures::beside("without it", "with continuous backup");
        let rate = |side: usize| {
            Some(f64::from(self.puts) / self.rounds.iter().map(|round| round[side]).sum::<f64>())
        };
        figures.pair("puts/s", rate(0), rate(1));
        figures.pair(
            format!("replay of {} puts, s", self.puts),
            Some(self.replay_seconds),
            None,
        );
        figures.pair(
            "peak memory of the replay, beside a member's, MiB",
            Some(self.peak_mib[0]),
            Some(self.peak_mib[1]),
        );
        figures
    }
}
