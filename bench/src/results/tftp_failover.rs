//! Results of the TFTP failover benchmark.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::Figures;
use crate::report::percentile;

/// How a server is disturbed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Event {
    /// The leader gets SIGKILL.
    Killed,
    /// Leadership is transferred.
    Transferred,
    /// tftpd-hpa gets SIGKILL.
    ReferenceKilled,
}

/// One download.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Trial {
    /// What happened to the server.
    pub(crate) event: Event,
    /// The client and its options.
    pub(crate) client: String,
    /// The block at which the event happened.
    pub(crate) at_block: u64,
    /// Number of blocks of the file.
    pub(crate) blocks: u64,
    /// Whether the client received an identical file.
    pub(crate) identical: bool,
    /// The longest gap between two new blocks that ended after the event. For the reference server: the time from the
    /// event to the complete file, restarting the client if it gave up.
    pub(crate) without_data: Option<Duration>,
    /// Number of retransmissions by the client.
    pub(crate) client_time_outs: u32,
    /// Number of blocks that the server retransmitted.
    pub(crate) server_repeats: u32,
    /// Why the download failed.
    pub(crate) problem: Option<String>,
}

/// The stall durations of the trials with this event.
#[must_use]
pub(crate) fn pauses(trials: &[Trial], event: Event) -> Vec<Duration> {
    let trials = trials.iter().filter(|trial| trial.event == event);
    trials.filter_map(|trial| trial.without_data).collect()
}

impl Summary for Vec<Trial> {
    const NAME: &'static str = "tftp-failover";

    fn figures(&self) -> Figures {
        let pause = |event, part| Some(percentile(&pauses(self, event), part)?.as_secs_f64() * 1e3);
        let intact = |event| {
            let all: Vec<_> = self.iter().filter(|trial| trial.event == event).collect();
            let intact = all.iter().filter(|trial| trial.identical).count();
            (!all.is_empty()).then(|| 100.0 * intact as f64 / all.len() as f64)
        };
        let mut figures = Figures::beside("tftpd-hpa", "download of 4 MiB");
        for (name, event, peer) in [
            ("server killed", Event::Killed, Some(Event::ReferenceKilled)),
            ("leadership transfer", Event::Transferred, None),
        ] {
            let mut pair = |what: &str, read: &dyn Fn(Event) -> Option<f64>| {
                figures.pair(format!("{name}: {what}"), read(event), peer.and_then(read));
            };
            pair("files intact, %", &intact);
            pair("stall, median, ms", &|event| pause(event, 0.5));
            pair("stall, max, ms", &|event| pause(event, 1.0));
        }
        figures
    }
}
