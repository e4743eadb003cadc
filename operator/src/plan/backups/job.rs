//! Derives a backup's status from its Job and pods. Pure.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use operator_api::admin::BackupDone;
use operator_api::resources::{BackupState, BackupStatus};

use super::{Reason, seconds, status};
use crate::names::{BACKUP_CONTAINER, RESTORE_CONTAINER, TRIAL_CONTAINER};

/// The state of an unfinished Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Activity {
    /// A container is running, or has just finished successfully.
    Working,
    /// The newest pod has failed, and Kubernetes will create another one. Holds the cause.
    Retrying(Reason, String),
    /// No container has started yet.
    Starting {
        /// Since when the pod has been starting, in Unix seconds.
        since: i64,
        /// UID of the pod, or of the Job while it has none, for looking up events that explain the delay.
        uid: String,
        /// What the pod's status gives as the cause.
        cause: Option<String>,
    },
}

/// Whether a Job has ended, and if so, whether it succeeded.
pub(crate) fn end(job: &Job) -> Option<bool> {
    let conditions = job.status.as_ref()?.conditions.as_ref()?;
    let mut ended = conditions.iter().filter(|condition| condition.status == "True");
    ended.find_map(|condition| match condition.type_.as_str() {
        "Complete" => Some(true),
        "Failed" => Some(false),
        _ => None,
    })
}

/// The state of an unfinished Job whose newest pod is `pod`.
pub(crate) fn activity(job: &Job, pod: Option<&Pod>) -> Activity {
    let metadata = pod.map_or(&job.metadata, |pod| &pod.metadata);
    let starting = |cause| Activity::Starting {
        since: seconds(metadata.creation_timestamp.as_ref()),
        uid: metadata.uid.clone().unwrap_or_default(),
        cause,
    };
    let Some(pod) = pod else {
        return starting(None);
    };
    if let Some((reason, why)) = failure(pod) {
        return Activity::Retrying(reason, why);
    }
    let mut states = containers(pod).filter_map(|container| container.state.as_ref());
    if states.any(|state| state.running.is_some() || state.terminated.is_some()) {
        return Activity::Working;
    }
    starting(obstacle(pod))
}

/// Whether a pod has been starting for long enough to count as stuck, provided that a cause is known.
pub(crate) const fn is_overdue(seconds: i64) -> bool {
    seconds >= STUCK_AFTER
}

/// The message for a backup that is stuck because its pod has not started after `seconds`; `None` if it is too early to
/// tell.
pub(crate) fn stuck(seconds: i64, cause: Option<&str>) -> Option<String> {
    let silent = (seconds >= STUCK_WITHOUT_CAUSE_AFTER).then_some("Kubernetes reports no cause");
    let cause = cause.filter(|_| is_overdue(seconds)).or(silent)?;
    Some(format!("the backup's pod does not start: {cause}"))
}

/// Returns the final status of a backup whose Job has ended, and the report from the Job's newest pod. The completion
/// time is left unset.
pub(crate) fn outcome(job: &Job, pod: Option<&Pod>) -> (BackupStatus, Option<BackupDone>) {
    let mut ended = pod.into_iter().flat_map(ended);
    let taken = ended.find(|(name, state)| *name == BACKUP_CONTAINER && state.exit_code == 0);
    let done = taken.and_then(|(_, state)| serde_json::from_str::<BackupDone>(state.message.as_ref()?).ok());
    let done = done.filter(|done| !done.name.is_empty());
    let mut next = match (end(job), &done) {
        (Some(true), Some(_)) => BackupStatus {
            state: BackupState::Done,
            ..BackupStatus::default()
        },
        (Some(true), None) => {
            let why = "the backup's Job is complete, but no pod reports the name of a backup";
            status(BackupState::Failed, Some(Reason::Failed), why)
        }
        _ => {
            let (reason, why) = why_failed(job, pod);
            status(BackupState::Failed, Some(reason), &why)
        }
    };
    if let Some(done) = &done {
        next.log_index = i64::try_from(done.index).ok();
        next.bytes = i64::try_from(done.bytes).ok();
        next.backup = Some(done.name.clone());
    }
    (next, done)
}

/// Why a Job has failed, whose newest pod is `pod`.
pub(crate) fn why_failed(job: &Job, pod: Option<&Pod>) -> (Reason, String) {
    pod.and_then(failure)
        .unwrap_or_else(|| (Reason::Failed, job_failure(job)))
}

/// Why a pod has failed; `None` if it has not.
fn failure(pod: &Pod) -> Option<(Reason, String)> {
    let Some((container, state)) = ended(pod).find(|(_, state)| state.exit_code != 0) else {
        // The kubelet evicted or rejected the pod.
        let status = pod.status.as_ref()?;
        let why = status
            .message
            .as_deref()
            .unwrap_or("the Job's pod did not run to completion");
        return (status.phase.as_deref() == Some("Failed")).then(|| (Reason::Failed, why.to_owned()));
    };
    let log = state.message.as_deref().unwrap_or_default();
    if log.contains(FOREIGN_ARCHIVE) {
        let advice = if log.contains(OTHER_KEY) {
            OTHER_KEY_ADVICE
        } else {
            FOREIGN_ARCHIVE_ADVICE
        };
        return Some((Reason::ForeignArchive, advice.to_owned()));
    }
    let last_line = log.lines().rev().find(|line| !line.trim().is_empty());
    let why = match (state.reason.as_deref(), last_line) {
        (Some("OOMKilled"), _) => "the Job's pod ran out of memory: raise `backup.resources`".to_owned(),
        (_, Some(line)) => line.to_owned(),
        (_, None) => format!("the Job's pod ended with exit code {}", state.exit_code),
    };
    Some(match container {
        TRIAL_CONTAINER => (Reason::TrialFailed, format!("the test restore failed: {why}")),
        _ => (Reason::Failed, why),
    })
}

/// The Job's own failure message, for example that it exceeded its deadline.
fn job_failure(job: &Job) -> String {
    let status = job.status.as_ref();
    let mut conditions = status
        .into_iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let failed = conditions.find(|condition| condition.type_ == "Failed");
    let message = failed.and_then(|failed| failed.message.clone());
    message.unwrap_or_else(|| "the Job's pod did not run to completion".to_owned())
}

/// What keeps a pod from starting, as far as its status says.
fn obstacle(pod: &Pod) -> Option<String> {
    if pod.spec.as_ref().is_none_or(|spec| spec.node_name.is_none()) {
        let status = pod.status.as_ref();
        let mut conditions = status
            .into_iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let scheduled = conditions.find(|condition| condition.type_ == "PodScheduled");
        let why = scheduled.and_then(|scheduled| scheduled.message.as_deref());
        return Some(why.map_or_else(
            || "it waits for its volume, or for a scheduler".to_owned(),
            |why| format!("it is not scheduled: {why}"),
        ));
    }
    containers(pod).find_map(|container| {
        let waiting = container.state.as_ref()?.waiting.as_ref()?;
        // A container that is only being created has no message.
        Some(format!(
            "{}: {}",
            waiting.reason.as_ref()?,
            waiting.message.as_ref()?
        ))
    })
}

/// Statuses of the containers that the operator defined, ignoring any that a service mesh injected.
fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let lists = pod.status.iter();
    let lists = lists.flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    let all = lists.flatten().flatten();
    all.filter(|container| {
        [BACKUP_CONTAINER, RESTORE_CONTAINER, TRIAL_CONTAINER].contains(&container.name.as_str())
    })
}

fn ended(pod: &Pod) -> impl Iterator<Item = (&str, &ContainerStateTerminated)> {
    containers(pod).filter_map(|container| {
        Some((
            container.name.as_str(),
            container.state.as_ref()?.terminated.as_ref()?,
        ))
    })
}

/// Fragment of the error that `quorate-agent backup` prints if the archive holds backups of an unrelated group.
const FOREIGN_ARCHIVE: &str = "holds backups of another group";

const FOREIGN_ARCHIVE_ADVICE: &str = "the archive holds backups of another group, and nothing was written or removed. \
    To keep this group's data, name another archive, or set `backup.adoptArchive: true`. To discard this group's \
    data and restore from the archive, create a QuorateRestore with `to: latest`";

/// Fragment of the error that `quorate-agent backup` prints if it cannot decrypt the archive's backups. Those backups
/// may still be this group's own.
const OTHER_KEY: &str = "with another key";

const OTHER_KEY_ADVICE: &str = "the archive holds backups that this key cannot read, and nothing was written or removed. \
    Add their key as a further line of the entry `key` in the Secret `encryptionSecretRef`, name another archive, or set \
    `backup.adoptArchive: true`";

/// Seconds after which a backup pod that cannot start for a known cause is reported as stuck. Allowing for requeue
/// delays, the `BackedUp` condition shows the problem within a minute.
const STUCK_AFTER: i64 = 30;

/// Like [`STUCK_AFTER`], if no cause is known: pulling an image or attaching a volume may take longer than a minute.
const STUCK_WITHOUT_CAUSE_AFTER: i64 = 120;

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn job(condition: &str) -> Job {
        let conditions = json!([{"type": condition, "status": "True", "message": "too late"}]);
        serde_json::from_value(json!({"status": {"conditions": conditions}})).unwrap()
    }

    /// A pod on a node, with containers of these names and states.
    fn pod(states: &[(&str, Value)]) -> Pod {
        let containers = states.iter().map(|(name, state)| {
            json!({"name": name, "state": state, "image": "", "imageID": "", "ready": false, "restartCount": 0})
        });
        let status = json!({"containerStatuses": containers.collect::<Vec<_>>()});
        serde_json::from_value(json!({"spec": {"nodeName": "n", "containers": []}, "status": status}))
            .unwrap()
    }

    fn exit(code: i32, message: &str) -> Value {
        json!({"terminated": {"exitCode": code, "message": message}})
    }

    #[test]
    fn backup_is_done_only_with_the_name_of_its_file() {
        let taken = ("backup", exit(0, r#"{"name": "aZ", "index": 7, "bytes": 9}"#));
        let foreign = exit(1, "x holds backups of another group\nmore");
        let rekeyed = exit(
            1,
            "x holds backups of another group, or of this one with another key",
        );
        for (condition, states, expected) in [
            (
                "Failed",
                vec![("backup", rekeyed)],
                "Failed  ForeignArchive: the archive holds backups that this key",
            ),
            ("Complete", vec![taken.clone()], "Done aZ : "),
            (
                "Complete",
                vec![],
                "Failed  BackupFailed: the backup's Job is complete, but",
            ),
            (
                "Complete",
                vec![("backup", exit(0, "Z\"]}"))],
                "Failed  BackupFailed: the backup's Job is complete, but",
            ),
            ("Failed", vec![], "Failed  BackupFailed: too late"),
            (
                "Failed",
                vec![("backup", exit(1, "a\nno bucket\n"))],
                "Failed  BackupFailed: no bucket",
            ),
            (
                "Failed",
                vec![("backup", foreign)],
                "Failed  ForeignArchive: the archive holds backups of another",
            ),
            (
                "Failed",
                vec![taken, ("trial", exit(1, "damaged"))],
                "Failed aZ TrialFailed: the test restore failed: damaged",
            ),
        ] {
            let (status, _) = outcome(&job(condition), Some(&pod(&states)));
            let [backup, reason, message] =
                [status.backup, status.reason, status.message].map(Option::unwrap_or_default);
            let seen = format!("{:?} {backup} {reason}: {message}", status.state);
            assert!(seen.starts_with(expected), "{seen}");
        }
    }

    #[test]
    fn pod_that_does_not_start_is_stuck_sooner_with_a_known_cause() {
        let seen = |pod: &Pod, seconds| match activity(&Job::default(), Some(pod)) {
            Activity::Starting { cause, .. } => stuck(seconds, cause.as_deref()),
            other => Some(format!("{other:?}")),
        };
        let creating = ("backup", json!({"waiting": {"reason": "ContainerCreating"}}));
        let creating = pod(&[creating, ("mesh", json!({"running": {}}))]);
        let pulling = pod(&[(
            "backup",
            json!({"waiting": {"reason": "ErrImagePull", "message": "no such tag"}}),
        )]);
        let running = pod(&[("backup", json!({"running": {}}))]);
        for (pod, seconds, expected) in [
            (&pulling, 29, None),
            (
                &pulling,
                30,
                Some("the backup's pod does not start: ErrImagePull: no such tag"),
            ),
            (&creating, 119, None),
            (
                &creating,
                120,
                Some("the backup's pod does not start: Kubernetes reports no cause"),
            ),
            (
                &Pod::default(),
                30,
                Some("the backup's pod does not start: it waits for its volume, or for a scheduler"),
            ),
            (&running, 1000, Some("Working")),
        ] {
            assert_eq!(seen(pod, seconds).as_deref(), expected);
        }
    }
}
