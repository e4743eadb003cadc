//! The conditions `Reconciling` and `Stalled`, by which Helm, Flux and other users of kstatus judge a resource. Pure.
//!
//! At most one of them is true, because kstatus reports the first true one that it finds. Flux fails a deployment as soon
//! as it sees `Stalled`, so trouble that often passes by itself gets a grace period.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use operator_api::resources::{
    BackupState, BackupStatus, GroupStatus, QuorateBackup, QuorateRestore, RestorePhase, RestoreStatus,
};

use super::events::{self, COMPLETE};
use super::{ConditionValue, PODS_REFUSED, Report, overdue};
use crate::plan::{Pod, Progress, UPGRADE_FAILED};

/// `Reconciling` and `Stalled` of a group whose `Degraded` condition is `degraded`.
pub(super) fn of_group(report: &Report<'_>, degraded: &ConditionValue) -> [ConditionValue; 2] {
    let progress = &report.plan.progress;
    if let Some(problem) = report.problem
        && !matches!(progress, Progress::Halted(..))
    {
        return unfinished("ReconcileFailed", problem, report.failures >= FAILURES_MAX);
    }
    let Some((reason, why)) = progress.pending() else {
        return finished(COMPLETE, "the group matches its spec");
    };
    match stall(report, degraded) {
        Some((reason, why)) => unfinished(reason, &why, true),
        None => unfinished(reason, why, false),
    }
}

/// Whether the condition `Stalled` is true.
pub(crate) fn is_stalled(status: &GroupStatus) -> bool {
    events::is(status, "Stalled").is_some()
}

/// Why a pending change cannot finish without an administrator; `None` if it still may.
fn stall(report: &Report<'_>, degraded: &ConditionValue) -> Option<(&'static str, String)> {
    let deadline = i64::from(report.group.upgrade.progress_deadline_seconds);
    // Only pods with the newest template count. The change may be the very fix for the older ones.
    let set = report.observed.stateful_set.as_ref();
    let revision = set.and_then(|set| {
        set.update_revision
            .as_ref()
            .filter(|_| set.is_current(report.group))
    });
    let has_failed = |pod: &&Pod| {
        // A pod without a node may be waiting for a cluster autoscaler or for its volume.
        let may_wait = pod.trouble.is_none() || pod.node.is_none();
        let grace = if may_wait {
            deadline
        } else {
            GRACE_SECONDS.min(deadline)
        };
        Some(&pod.revision) == revision && !pod.is_terminating && pod.unready_seconds > grace
    };
    let mut failed = report.observed.pods.values().filter(has_failed);
    match &report.plan.progress {
        Progress::Halted(UPGRADE_FAILED, why) => failed.next().map(|_| (UPGRADE_FAILED, why.clone())),
        Progress::Halted(reason, why) => Some((reason, why.clone())),
        Progress::Moving(_, why) if report.group.is_paused => Some((
            "Paused",
            format!("the annotation quorate.dev/pause holds back a change: {why}"),
        )),
        _ if degraded.reason == PODS_REFUSED => Some((PODS_REFUSED, degraded.message.clone())),
        _ => failed
            .find_map(|pod| {
                Some((
                    "PodNotRunning",
                    format!("{}: {}", pod.name, pod.trouble.as_ref()?),
                ))
            })
            .or_else(|| overdue(report)),
    }
}

/// `Reconciling` and `Stalled` of a resource with pending work.
pub(super) fn unfinished(reason: &'static str, why: &str, is_stalled: bool) -> [ConditionValue; 2] {
    [("Reconciling", !is_stalled), ("Stalled", is_stalled)]
        .map(|(type_, is_true)| ConditionValue::new(type_, is_true, reason, why.to_owned()))
}

fn finished(reason: &'static str, why: &str) -> [ConditionValue; 2] {
    ["Reconciling", "Stalled"].map(|type_| ConditionValue::new(type_, false, reason, why.to_owned()))
}

/// Completes the new status of a backup with its generation, and with conditions that repeat its state.
pub(crate) fn of_backup(backup: &QuorateBackup, status: &BackupStatus, now: &Time) -> BackupStatus {
    let (reason, usual) = match status.state {
        BackupState::Waiting => ("Waiting", "the backup has not started"),
        BackupState::Running => ("Running", "a Job is taking the backup"),
        BackupState::Done => ("Done", "the backup is in the archive"),
        BackupState::Failed => ("Failed", "the backup failed"),
    };
    let why = status.message.as_deref().unwrap_or(usual);
    let ends = (
        status.state == BackupState::Done,
        status.state == BackupState::Failed,
    );
    let generation = backup.metadata.generation;
    let former = backup
        .status
        .as_ref()
        .map_or(&[][..], |former| &former.conditions);
    BackupStatus {
        observed_generation: generation,
        conditions: of_action((reason, why), ends)
            .map(|value| value.condition(former, generation, now))
            .into(),
        ..status.clone()
    }
}

/// The status of a restore, with conditions that repeat its phase.
pub(crate) fn of_restore(
    restore: &QuorateRestore,
    phase: RestorePhase,
    why: &str,
    now: &Time,
) -> RestoreStatus {
    let reason = match phase {
        RestorePhase::Waiting => "Waiting",
        RestorePhase::Restoring => "Restoring",
        RestorePhase::Switching => "Switching",
        RestorePhase::Done => "Done",
        RestorePhase::Failed => "Failed",
    };
    let former = restore
        .status
        .as_ref()
        .map_or(&[][..], |former| &former.conditions);
    let (generation, ends) = (
        restore.metadata.generation,
        (phase == RestorePhase::Done, phase == RestorePhase::Failed),
    );
    RestoreStatus {
        observed_generation: generation,
        conditions: of_action((reason, why), ends)
            .map(|value| value.condition(former, generation, now))
            .into(),
        phase,
        message: super::bounded(why),
        completed_at: phase.is_final().then(|| now.clone()),
    }
}

/// `Ready`, `Reconciling` and `Stalled` of an object that stands for one action.
fn of_action(
    (reason, why): (&'static str, &str),
    (is_done, has_failed): (bool, bool),
) -> [ConditionValue; 3] {
    let [reconciling, stalled] = if is_done {
        finished(reason, why)
    } else {
        unfinished(reason, why, has_failed)
    };
    [
        ConditionValue::new("Ready", is_done, reason, why.to_owned()),
        reconciling,
        stalled,
    ]
}

/// Seconds for which a scheduled pod may fail to start, for example while a registry is briefly unreachable.
const GRACE_SECONDS: i64 = 30;

/// Number of failed reconciles in a row after which a resource is stalled. With backoff, they take up to a minute.
const FAILURES_MAX: u32 = 5;
