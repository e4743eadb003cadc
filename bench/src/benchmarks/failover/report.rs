//! Trials as text, as rows and as plots.

use std::path::Path;
use std::time::Duration;

use super::trial::{Fault, Service, Trial};
use crate::report::{percentile, plot_distribution};
use crate::results::{Layout, OURS, Results};

/// Summarizes the trials in which the operator was running.
pub(crate) fn results(trials: &[Trial]) -> anyhow::Result<Results> {
    let mut results = Results::new(Layout::Grid, "The operator ran the groups with its defaults.");
    for fault in Fault::ALL {
        let of = |service| {
            let is_wanted =
                move |trial: &&Trial| trial.operator && (trial.service, trial.fault) == (service, fault);
            trials.iter().filter(is_wanted)
        };
        let mut figures = results.of(OURS, fault.name());
        for service in [Service::Tftp, Service::Kv] {
            let gaps = Vec::from_iter(of(service).map(|trial| trial.without_answer));
            figures
                .add(
                    &format!("{} downtime, median", service.name()),
                    "ms",
                    percentile(&gaps, 0.5),
                )
                .add(
                    &format!("{} downtime, max", service.name()),
                    "ms",
                    percentile(&gaps, 1.0),
                );
        }
        let failed: usize = of(Service::Kv).map(|trial| trial.failed).sum();
        let requests: usize = of(Service::Kv).map(|trial| trial.requests).sum();
        figures.add(
            "KV failed",
            "%",
            (requests > 0).then(|| 100.0 * failed as f64 / requests as f64),
        );
    }
    results.measurements = serde_json::to_value(trials)?;
    Ok(results)
}

/// Formats one trial as a line of text.
pub(crate) fn summary(trial: &Trial) -> String {
    let part = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.0}"));
    format!(
        "{:4} {:16} {:16} downtime {:6.0} ms (election {}, publication {}, kube-proxy {}), {} of {} failed",
        trial.service.name(),
        trial.fault.name(),
        if trial.operator { "" } else { "no operator" },
        trial.without_answer,
        part(trial.election),
        part(trial.publication),
        part(trial.kube_proxy),
        trial.failed,
        trial.requests,
    )
}

fn durations(values: impl Iterator<Item = f64>) -> Vec<Duration> {
    values
        .map(|value| Duration::from_secs_f64(value / 1000.0))
        .collect()
}

/// Draws all trials of a service into a file of `results`.
pub(crate) fn plot(results: &Path, service: Service, trials: &[Trial]) -> anyhow::Result<()> {
    let mut series = Vec::new();
    for fault in Fault::ALL {
        for operator in [true, false] {
            let of_it = trials
                .iter()
                .filter(|trial| (trial.service, trial.fault, trial.operator) == (service, fault, operator));
            let gaps = durations(of_it.map(|trial| trial.without_answer));
            if !gaps.is_empty() {
                let name = format!("{}{}", fault.name(), if operator { "" } else { ", no operator" });
                series.push((name, gaps));
            }
        }
    }
    if series.is_empty() {
        return Ok(());
    }
    let file = format!("failover-{}.svg", service.name().to_lowercase());
    let title = format!("{}: Service downtime", service.name());
    plot_distribution(&results.join(file), &title, &series)
}
