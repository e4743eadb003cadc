//! Results of many machines that load a large file over TFTP at the same time.

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::{Figures, Target, targets};

/// A storm that nobody disturbs, and one whose leader is killed half way.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Storm {
    /// Number of clients. Each got the whole file, both times.
    pub(crate) clients: usize,
    /// Size of the file in MiB.
    pub(crate) size_mib: usize,
    /// Of 1,000 packets in each direction, so many were lost.
    pub(crate) lost_per_mille: u32,
    /// Seconds until all had it.
    pub(crate) undisturbed_seconds: f64,
    /// The same while the leader was killed.
    pub(crate) killed_seconds: f64,
}

impl Summary for Storm {
    const NAME: &'static str = "boot-storm";

    fn figures(&self) -> Figures {
        let mut figures = Figures::new(&[
            "s until all have the file",
            "undisturbed",
            "leader killed",
            "ratio",
        ]);
        let name = format!(
            "{} clients, {} MiB each, {} % of the packets lost",
            self.clients,
            self.size_mib,
            f64::from(self.lost_per_mille) / 10.0
        );
        let ratio = self.killed_seconds / self.undisturbed_seconds;
        let numbers = [self.undisturbed_seconds, self.killed_seconds, ratio];
        figures.row(name, numbers.map(Some).to_vec());
        figures
    }

    fn targets(&self) -> Vec<Target> {
        let is_met = self.killed_seconds <= 1.2 * self.undisturbed_seconds;
        targets([(
            "all files whole, in at most 1.2 times the time when the leader is killed",
            Some(is_met),
        )])
    }
}
