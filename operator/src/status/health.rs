//! The group's verdict on Kubernetes: that of the members, with what only the operator sees. Pure.

use operator_api::verdict::{Finding, GroupHealth, Reason, Verdict};

use super::{ConditionValue, Report, caches};
use crate::plan::backups::BackupHealth;
use crate::plan::caches::UPDATING;
use crate::plan::{Progress, placement};

/// Seconds after a change for which the members' verdict may still describe that change.
const SETTLING_SECONDS: u64 = 10;

pub(super) fn verdict(report: &Report<'_>) -> Verdict {
    let mut verdict = placement::verdict(report.group, report.observed);
    if let Some(BackupHealth::Missed(_, why)) = report.backups.and_then(|backups| backups.standing.as_ref()) {
        verdict.add(Reason::BackupStale.finding(why).with_advice(""));
    }
    for site in caches::reports(report.group, report.observed) {
        if site.ready_replicas < site.replicas {
            let problem = format!(
                "{} of {} edge caches of the site {} are ready",
                site.ready_replicas, site.replicas, site.name
            );
            verdict.add(Reason::CacheUnreachable.finding(problem));
        }
    }
    if let Progress::Deferred(UPDATING, why) = &report.plan.progress
        && report.unchanged_seconds >= SETTLING_SECONDS
    {
        verdict.add(Reason::CacheOutdated.finding(why));
    }
    for pod in report.observed.pods.values().filter(|pod| pod.is_volume_deleted) {
        let problem = format!("a volume claim of {} is deleted, and goes with its pod", pod.name);
        verdict.add(Reason::MemberAlarm.finding(problem));
    }
    if report.lacks_balancer {
        let problem = "the load balancer has no address, so only clients in the cluster are served";
        verdict.add(Reason::NoLoadBalancer.finding(problem));
    }
    verdict
}

/// The `Healthy` condition, which `quorate-agent status` and the metrics also show.
pub(super) fn healthy(verdict: &Verdict) -> ConditionValue {
    let reason = match verdict.health {
        GroupHealth::Healthy => "Healthy",
        GroupHealth::Degraded => "Degraded",
        GroupHealth::Down => "Down",
    };
    let sentences = std::iter::once(verdict.summary()).chain(verdict.findings.iter().map(Finding::to_string));
    ConditionValue::new(
        "Healthy",
        verdict.health == GroupHealth::Healthy,
        reason,
        Vec::from_iter(sentences).join(". "),
    )
}

/// The worst finding, unless it may be the passing effect of a change.
pub(super) fn lasting<'a>(report: &Report<'_>, verdict: &'a Verdict) -> Option<&'a Finding> {
    let is_at_rest = matches!(report.plan.progress, Progress::Complete | Progress::Deferred(..));
    let lasts = is_at_rest && !report.plan.is_hibernation() && report.unchanged_seconds >= SETTLING_SECONDS;
    verdict
        .findings
        .first()
        .filter(|finding| lasts && finding.effect() != GroupHealth::Healthy)
}
