//! Results of HTTP downloads that are as fast as they can be.

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::{Figures, Target, targets};
use super::tftp_throughput::Side;

/// One number of clients.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Case {
    /// How many clients download at once.
    pub(crate) clients: usize,
    /// One member.
    pub(crate) quorate: Side,
    /// nginx with `sendfile`.
    pub(crate) nginx: Side,
}

impl Summary for Vec<Case> {
    const NAME: &'static str = "http-throughput";

    fn figures(&self) -> Figures {
        let mut figures = Figures::beside("nginx", "1 GiB by curl");
        for case in self {
            let (ours, theirs) = (&case.quorate, &case.nginx);
            let clients = case.clients;
            figures.pair(
                format!("{clients} at once, MB a second"),
                Some(ours.megabytes_a_second),
                Some(theirs.megabytes_a_second),
            );
            figures.pair(
                format!("{clients} at once, MB a processor second"),
                Some(ours.megabytes_a_processor_second),
                Some(theirs.megabytes_a_processor_second),
            );
        }
        figures
    }

    fn targets(&self) -> Vec<Target> {
        let is_ahead = |case: &Case| case.quorate.megabytes_a_second >= case.nginx.megabytes_a_second;
        targets([(
            "at least nginx's throughput",
            (!self.is_empty()).then(|| self.iter().all(is_ahead)),
        )])
    }
}
