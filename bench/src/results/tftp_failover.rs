//! Results of TFTP downloads whose server dies.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::{Figures, Target, targets};
use crate::report::percentile;

/// How a server is disturbed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Event {
    /// The leader gets SIGKILL.
    Killed,
    /// Leadership is handed over.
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
    /// The block during which it happened.
    pub(crate) at_block: u64,
    /// Number of blocks of the file.
    pub(crate) blocks: u64,
    /// Whether the client got the whole file as it is.
    pub(crate) identical: bool,
    /// The longest time between two new blocks that ended after the event; for the reference, the time from
    /// the event until the file was there, the client started again when it gave up.
    pub(crate) without_data: Option<Duration>,
    /// How often the client repeated itself.
    pub(crate) client_time_outs: u32,
    /// How often the server repeated a block.
    pub(crate) server_repeats: u32,
    /// Why the download failed.
    pub(crate) problem: Option<String>,
}

/// How long the clients of these trials were without data.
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
            ("killed", Event::Killed, Some(Event::ReferenceKilled)),
            ("handed over", Event::Transferred, None),
        ] {
            let mut pair = |what: &str, read: &dyn Fn(Event) -> Option<f64>| {
                figures.pair(format!("{name}: {what}"), read(event), peer.and_then(read));
            };
            pair("files intact, %", &intact);
            pair("pause, median, ms", &|event| pause(event, 0.5));
            pair("pause, longest, ms", &|event| pause(event, 1.0));
        }
        figures
    }

    fn targets(&self) -> Vec<Target> {
        let ours: Vec<_> = self
            .iter()
            .filter(|trial| trial.event != Event::ReferenceKilled)
            .collect();
        let within = |event, part, ms| {
            percentile(&pauses(self, event), part).map(|pause| pause <= Duration::from_millis(ms))
        };
        let handed_over = |trial: &&&Trial| trial.event == Event::Transferred;
        let time_outs: u32 = ours
            .iter()
            .filter(handed_over)
            .map(|trial| trial.client_time_outs)
            .sum();
        targets([
            (
                "every file arrives intact",
                (!ours.is_empty()).then(|| ours.iter().all(|trial| trial.identical)),
            ),
            (
                "a median pause of at most 0.6 s after a kill",
                within(Event::Killed, 0.5, 600),
            ),
            (
                "no pause over 50 ms and no client time-out when leadership is handed over",
                within(Event::Transferred, 1.0, 50).map(|is_short| is_short && time_outs == 0),
            ),
        ])
    }
}
