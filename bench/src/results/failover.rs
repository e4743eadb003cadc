//! Results of Services in Kubernetes whose leader is lost.

use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::{Figures, Target, targets};
use crate::report::percentile;

/// What happens to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Fault {
    /// The leader's pod is deleted without grace.
    PodKilled,
    /// The leader's processes get SIGKILL.
    Killed,
    /// The leader's processes get SIGSTOP.
    Stopped,
    /// The leader's node is cut off from the network.
    NodeCut,
    /// Leadership is handed over.
    PlannedTransfer,
}

impl Fault {
    /// All faults, as tables have them.
    pub(crate) const ALL: [Self; 5] = [
        Self::PodKilled,
        Self::Killed,
        Self::Stopped,
        Self::NodeCut,
        Self::PlannedTransfer,
    ];

    /// What tables call it.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::PodKilled => "pod killed",
            Self::Killed => "SIGKILL",
            Self::Stopped => "SIGSTOP",
            Self::NodeCut => "node cut off",
            Self::PlannedTransfer => "planned transfer",
        }
    }
}

/// The service that is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Service {
    /// A TFTP server.
    Tftp,
    /// A key-value store.
    Kv,
}

impl Service {
    /// What tables call it.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tftp => "TFTP",
            Self::Kv => "KV",
        }
    }
}

/// One trial. Times are in milliseconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Trial {
    /// The service that was asked.
    pub(crate) service: Service,
    /// What happened to its leader.
    pub(crate) fault: Fault,
    /// Whether an operator ran. Without one, lost transfers pile up from trial to trial: all requests come from
    /// one address, and each transfer counts against its `sessionsPerClientMax` until `idleSecondsMax` is over.
    pub(crate) operator: bool,
    /// Between the last good answer before the gap and the first one after it.
    pub(crate) without_answer: f64,
    /// From the beginning of the gap until a member led and served.
    pub(crate) election: Option<f64>,
    /// From the election until the API server told the new route.
    pub(crate) publication: Option<f64>,
    /// From the publication until the first good answer.
    pub(crate) kube_proxy: Option<f64>,
    /// Number of requests.
    pub(crate) requests: usize,
    /// Requests that had no good answer within 5 s.
    pub(crate) failed: usize,
}

impl Summary for Vec<Trial> {
    const NAME: &'static str = "failover";

    fn figures(&self) -> Figures {
        let mut figures = Figures::new(&[
            "without an answer, ms",
            "TFTP: median",
            "longest",
            "KV: median",
            "longest",
            "KV: failed, %",
        ]);
        for fault in Fault::ALL {
            let of = |service, part| gap(self, service, fault, part);
            let kv = self
                .iter()
                .filter(|trial| trial.operator && (trial.service, trial.fault) == (Service::Kv, fault));
            let (failed, requests) = kv.fold((0, 0), |(failed, requests), trial| {
                (failed + trial.failed, requests + trial.requests)
            });
            figures.row(
                fault.name(),
                vec![
                    of(Service::Tftp, 0.5),
                    of(Service::Tftp, 1.0),
                    of(Service::Kv, 0.5),
                    of(Service::Kv, 1.0),
                    (requests > 0).then(|| 100.0 * failed as f64 / requests as f64),
                ],
            );
        }
        figures
    }

    fn targets(&self) -> Vec<Target> {
        // Holds for both services, or is not met.
        let within = |faults: &[Fault], part, ms| {
            let of = |service| {
                faults
                    .iter()
                    .filter_map(move |fault| gap(self, service, *fault, part))
            };
            let longest = of(Service::Tftp).chain(of(Service::Kv)).reduce(f64::max);
            longest.map(|longest| longest <= ms)
        };
        let both = |one: Option<bool>, other: Option<bool>| Some(one? && other?);
        let killed = [Fault::PodKilled, Fault::Killed];
        let planned = self
            .iter()
            .filter(|trial| trial.operator && trial.fault == Fault::PlannedTransfer);
        let failed: usize = planned.map(|trial| trial.failed).sum();
        targets([
            (
                "after a kill at most 1 s (median) and 2 s (p99)",
                both(within(&killed, 0.5, 1000.0), within(&killed, 0.99, 2000.0)),
            ),
            (
                "after a cut at most 4 s (p99)",
                within(&[Fault::NodeCut], 0.99, 4000.0),
            ),
            (
                "a planned transfer takes at most 0.3 s, and no request fails",
                within(&[Fault::PlannedTransfer], 1.0, 300.0).map(|is_short| is_short && failed == 0),
            ),
        ])
    }
}

/// For how many milliseconds a service with an operator was without an answer.
fn gap(trials: &[Trial], service: Service, fault: Fault, part: f64) -> Option<f64> {
    let trials = trials
        .iter()
        .filter(|trial| trial.operator && (trial.service, trial.fault) == (service, fault));
    let gaps: Vec<_> = trials
        .map(|trial| Duration::from_secs_f64(trial.without_answer / 1e3))
        .collect();
    Some(percentile(&gaps, part)?.as_secs_f64() * 1e3)
}
