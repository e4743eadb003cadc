//! Exports the group's verdict, and the version of its configuration, at each scrape.

use std::sync::{Arc, Weak};

use operator_api::verdict::GroupHealth;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts, Registry};

use super::{Monitor, Shared};

const METRICS: [(&str, &str, &[&str]); 8] = [
    (
        "quorate_group_health",
        "1 for the group's verdict: healthy, degraded or down.",
        &["health"],
    ),
    (
        "quorate_group_failures_tolerated",
        "How many more members may fail before clients are no longer served.",
        &[],
    ),
    (
        "quorate_group_findings",
        "The problems in the group's verdict, by their kind.",
        &["reason"],
    ),
    (
        "quorate_config_version",
        "The version of the group's configuration that is in force on this member.",
        &[],
    ),
    (
        "quorate_last_backup_timestamp_seconds",
        "When the group's last backup was completed, in Unix time.",
        &[],
    ),
    (
        "quorate_backup_lag_seconds",
        "The age of the oldest change that continuous backup has not archived.",
        &[],
    ),
    (
        "quorate_backup_recoverable_from_timestamp_seconds",
        "The first moment since which the archive has no gap, in Unix time.",
        &[],
    ),
    (
        "quorate_backup_recoverable_until_timestamp_seconds",
        "The last moment that can be restored, in Unix time.",
        &[],
    ),
];

struct VerdictMetrics {
    /// Weak, because the monitor's tasks hold the registry.
    monitor: Weak<Shared>,
    /// Used for their descriptions only. Each scrape fills new gauges, so that concurrent scrapes do not mix.
    described: Vec<IntGaugeVec>,
}

impl Monitor {
    /// Exports the verdict as metrics.
    pub fn register(&self, registry: &Registry) -> prometheus::Result<()> {
        registry.register(Box::new(VerdictMetrics {
            monitor: Arc::downgrade(&self.0),
            described: gauges()?,
        }))
    }
}

fn gauges() -> prometheus::Result<Vec<IntGaugeVec>> {
    METRICS
        .iter()
        .map(|(name, help, labels)| IntGaugeVec::new(Opts::new(*name, *help), labels))
        .collect()
}

impl Collector for VerdictMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.described.iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let gauges = gauges().unwrap_or_default();
        let (Some(monitor), [health, tolerated, findings, version, backup, lag, from, until]) =
            (self.monitor.upgrade().map(Monitor), &gauges[..])
        else {
            return Vec::new();
        };
        let set = |gauge: &IntGaugeVec, value: u64| {
            gauge
                .with_label_values::<&str>(&[])
                .set(i64::try_from(value).unwrap_or(i64::MAX))
        };
        let verdict = monitor.verdict();
        for each in GroupHealth::ALL {
            health
                .with_label_values(&[each.name()])
                .set((each == verdict.health).into());
        }
        for finding in &verdict.findings {
            findings.with_label_values(&[&finding.reason]).inc();
        }
        set(tolerated, verdict.failures_tolerated as u64);
        set(version, monitor.0.observed.config.status().version);
        if let Some(completed) = monitor.backups().record().and_then(|record| record.completed) {
            set(backup, completed);
        }
        if let Some(status) = &*monitor.backups().continuous().borrow() {
            set(lag, status.lag_seconds);
            if let Some(from_ms) = status.from_unix_ms {
                set(from, from_ms.div_ceil(1000));
                set(until, status.until_unix_ms / 1000);
            }
        }
        gauges.iter().flat_map(Collector::collect).collect()
    }
}
