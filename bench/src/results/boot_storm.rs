//! Results of many concurrent TFTP downloads of a large file.

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::Figures;

/// Two boot storms: one undisturbed, and one with the leader killed halfway.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Storm {
    /// Number of clients. Each got the whole file, both times.
    pub(crate) clients: usize,
    /// Size of the file in MiB.
    pub(crate) size_mib: usize,
    /// Packet loss in each direction, per 1,000 packets.
    pub(crate) lost_per_mille: u32,
    /// Seconds until all clients had the file, without a failover.
    pub(crate) undisturbed_seconds: f64,
    /// Seconds until all clients had the file, with the leader killed.
    pub(crate) killed_seconds: f64,
}

impl Summary for Storm {
    const NAME: &'static str = "boot-storm";

    fn figures(&self) -> Figures {
        let mut figures = Figures::new(&[
            "time to finish all downloads, s",
            "undisturbed",
            "leader killed",
            "ratio",
        ]);
        let name = format!(
            "{} clients, {} MiB each, {} % packet loss",
            self.clients,
            self.size_mib,
            f64::from(self.lost_per_mille) / 10.0
        );
        let ratio = self.killed_seconds / self.undisturbed_seconds;
        let numbers = [self.undisturbed_seconds, self.killed_seconds, ratio];
        figures.row(name, numbers.map(Some).to_vec());
        figures
    }
}
