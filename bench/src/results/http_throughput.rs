//! Results of the HTTP throughput benchmark.

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::Figures;
use super::tftp_throughput::Throughput;

/// The results for one number of clients.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Case {
    /// How many clients download at once.
    pub(crate) clients: usize,
    /// Quorate with one member.
    pub(crate) quorate: Throughput,
    /// nginx with `sendfile`.
    pub(crate) nginx: Throughput,
}

impl Summary for Vec<Case> {
    const NAME: &'static str = "http-throughput";

    fn figures(&self) -> Figures {
        let mut figures = Figures::beside("nginx", "1 GiB with curl");
        for case in self {
            let (ours, theirs) = (&case.quorate, &case.nginx);
            let clients = case.clients;
            figures.pair(
                format!("{clients} x curl, MB/s"),
                Some(ours.megabytes_a_second),
                Some(theirs.megabytes_a_second),
            );
            figures.pair(
                format!("{clients} x curl, MB per CPU second"),
                Some(ours.megabytes_per_cpu_second),
                Some(theirs.megabytes_per_cpu_second),
            );
        }
        figures
    }
}
