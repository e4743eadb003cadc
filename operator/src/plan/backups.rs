//! Decides when a group's next backup is due and whether to test-restore it, and assesses the health of its backups.
//! Pure.

pub(crate) mod job;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use operator_api::admin::BackupDone;
use operator_api::resources::{BackupOptions, BackupState, BackupStatus, BackupTrial, QuorateBackup};

use crate::names::{ARCHIVE_ANNOTATION, GENERATION_ANNOTATION, SCHEDULED_LABEL};
use crate::validate::{Schedule, Validated, hash};

/// The backup-related parts of a group's status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BackupSummary {
    pub standing: Option<BackupHealth>,
    pub last_trial: Option<BackupTrial>,
}

/// The health of a group's backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BackupHealth {
    /// The latest due backup is in the archive, under this name.
    Kept(String),
    /// A backup was missed or cannot be restored. Holds the condition's reason and message.
    Missed(&'static str, String),
}

/// Why a backup makes no progress, or has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The backup's pod does not start.
    Stuck,
    /// The backup's Job cannot be created.
    Refused,
    /// The backup's pod exited with an error.
    Failed,
    /// The archive holds backups of another group.
    ForeignArchive,
    /// The backup is in the archive, but its test restore failed.
    TrialFailed,
}

impl Reason {
    /// The reason's name, as used in a backup's `status.reason`, in events, and in the `BackedUp` condition.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Stuck => "BackupStuck",
            Self::Refused => "BackupRefused",
            Self::Failed => "BackupFailed",
            Self::ForeignArchive => "ForeignArchive",
            Self::TrialFailed => "TrialFailed",
        }
    }

    /// The reason in the status of a backup.
    pub(crate) fn of(backup: &QuorateBackup) -> Option<Self> {
        let name = backup.status.as_ref()?.reason.as_deref()?;
        let all = [
            Self::Stuck,
            Self::Refused,
            Self::Failed,
            Self::ForeignArchive,
            Self::TrialFailed,
        ];
        all.into_iter().find(|reason| reason.name() == name)
    }
}

/// Whether a scheduled backup is due. The first one is due at once.
pub(crate) fn is_due(group: &Validated, taken: &[&QuorateBackup], now: i64) -> bool {
    let Some(schedule) = &group.backup_schedule else {
        return false;
    };
    let scheduled = taken.iter().filter(|backup| is_scheduled(backup));
    let mut open = scheduled.clone().filter(|backup| !state(backup).is_final());
    // An unfinished backup delays the next one, unless it is stuck: see `is_waited_for`.
    if open.any(|backup| Reason::of(backup) != Some(Reason::Stuck)) {
        return false;
    }
    let Some(last) = scheduled.max_by_key(|backup| created(backup)) else {
        return true;
    };
    let has_failed = state(last) == BackupState::Failed;
    let annotations = last.metadata.annotations.as_ref();
    let generation = annotations.and_then(|all| all.get(GENERATION_ANNOTATION)?.parse().ok());
    if has_failed && generation != group.generation {
        // Retry at once, because the change to the resource may have fixed the cause of the failure.
        return true;
    }
    let is_retried = has_failed && Reason::of(last) != Some(Reason::TrialFailed);
    let retry = is_retried.then(|| completed(last).saturating_add(RETRY_AFTER));
    let next = schedule.after(created(last));
    next.into_iter().chain(retry).any(|due| due <= now)
}

/// The newest test restore. Retention deletes `QuorateBackup` objects, so the group's status keeps a copy, passed as
/// `recorded`.
pub(crate) fn last_trial(taken: &[&QuorateBackup], recorded: Option<&BackupTrial>) -> Option<BackupTrial> {
    let tried = taken
        .iter()
        .filter(|backup| backup.spec.trial && state(backup).is_final());
    let trials = tried.filter_map(|backup| {
        Some(BackupTrial {
            backup: backup.status.as_ref()?.backup.clone()?,
            time: backup.status.as_ref()?.completed_at.clone()?,
            passed: state(backup) == BackupState::Done,
        })
    });
    trials.chain(recorded.cloned()).max_by_key(|trial| trial.time.0)
}

/// Whether the next scheduled backup gets a test restore. True for the first backup, once per `trialIntervalDays`, and
/// for every backup after a failed test.
pub(crate) fn is_trial_due(spec: &BackupOptions, last: Option<&BackupTrial>, now: i64) -> bool {
    let interval = i64::from(spec.trial_interval_days) * DAY;
    let is_due = |last: &BackupTrial| !last.passed || now - last.time.0.as_second() >= interval - TRIAL_EARLY;
    interval > 0 && last.is_none_or(is_due)
}

/// Whether test restores are enabled and the newest one failed. Retention is then suspended, because the older backups
/// may be the only ones that can be restored.
pub(crate) fn is_trial_failing(spec: &BackupOptions, last: Option<&BackupTrial>) -> bool {
    spec.schedule.is_some() && spec.trial_interval_days > 0 && last.is_some_and(|last| !last.passed)
}

/// The health of the backups. `None` while the first one is running, and without a schedule while nothing is wrong.
pub(crate) fn standing(
    group: &Validated,
    taken: &[&QuorateBackup],
    last_trial: Option<&BackupTrial>,
    now: i64,
) -> Option<BackupHealth> {
    let newest = |wanted: BackupState| {
        let such = taken.iter().copied().filter(|backup| state(backup) == wanted);
        such.max_by_key(|backup| completed(backup))
    };
    let kept = newest(BackupState::Done);
    let failed = newest(BackupState::Failed);
    let failed = failed.filter(|failed| kept.is_none_or(|kept| completed(kept) <= completed(failed)));
    let troubled = first(taken).filter(|backup| Reason::of(backup).is_some());
    if let Some(backup) = troubled.or(failed) {
        let reason = Reason::of(backup).unwrap_or(Reason::Failed);
        let name = backup.metadata.name.as_deref().unwrap_or_default();
        let how = if troubled.is_some() {
            "is delayed"
        } else {
            "failed"
        };
        let why = message(backup).unwrap_or("no cause was reported");
        return Some(BackupHealth::Missed(
            reason.name(),
            format!("{name} {how}: {why}"),
        ));
    }
    let (spec, schedule) = group.backup.as_ref().zip(group.backup_schedule.as_ref())?;
    if let Some(trial) = last_trial.filter(|_| is_trial_failing(spec, last_trial)) {
        let why = format!(
            "the test restore of {} failed, and none has passed since",
            trial.backup
        );
        return Some(BackupHealth::Missed(Reason::TrialFailed.name(), why));
    }
    late(schedule, taken, kept, now)
        .or_else(|| Some(BackupHealth::Kept(kept?.status.as_ref()?.backup.clone()?)))
}

fn late(
    schedule: &Schedule,
    taken: &[&QuorateBackup],
    kept: Option<&QuorateBackup>,
    now: i64,
) -> Option<BackupHealth> {
    let due = match kept {
        Some(kept) => schedule.after(created(kept))?,
        None => taken.iter().map(|backup| created(backup)).min()?,
    };
    (now.saturating_sub(due) > LATE_AFTER).then(|| {
        let why = first(taken).and_then(message);
        let why = why.unwrap_or("the backup takes longer than expected");
        BackupHealth::Missed("BackupLate", format!("the scheduled backup is missing: {why}"))
    })
}

/// The backup at the head of the group's queue. All other backups of the group wait for it.
pub(crate) fn first<'a>(taken: &[&'a QuorateBackup]) -> Option<&'a QuorateBackup> {
    let open = taken.iter().filter(|backup| !state(backup).is_final()).copied();
    open.min_by_key(|backup| {
        let is_running = state(backup) == BackupState::Running;
        (!is_running, created(backup), backup.metadata.name.clone())
    })
}

/// Whether another backup of the group is queued behind `backup`. A stuck backup is then marked as failed, so that the
/// queued one can run.
pub(crate) fn is_waited_for(backup: &QuorateBackup, taken: &[&QuorateBackup]) -> bool {
    let mut others = taken
        .iter()
        .filter(|other| other.metadata.name != backup.metadata.name);
    others.any(|other| state(other) == BackupState::Waiting)
}

/// The scheduled `QuorateBackup` objects to delete: old failures, and those whose backups retention has removed from
/// the archive, according to the report `done`.
pub(crate) fn outdated<'a>(taken: &[&'a QuorateBackup], done: Option<&BackupDone>) -> Vec<&'a QuorateBackup> {
    let is_removed = |backup: &&QuorateBackup| {
        let name = backup.status.as_ref().and_then(|status| status.backup.as_ref());
        // The list `removed` may be truncated, so also count every backup that is older than the oldest one kept.
        // Backup names sort by time.
        name.zip(done).is_some_and(|(name, done)| {
            done.removed.contains(name) || done.oldest_kept.as_ref().is_some_and(|oldest| name < oldest)
        })
    };
    let scheduled = taken.iter().copied().filter(|backup| is_scheduled(backup));
    let (mut gone, mut others): (Vec<_>, Vec<_>) = scheduled.partition(is_removed);
    others.retain(|backup| state(backup) == BackupState::Failed);
    others.sort_by_key(|backup| std::cmp::Reverse(created(backup)));
    gone.extend(others.into_iter().skip(FAILED_KEPT));
    gone
}

/// Whether a backup finished before the resource was created. It then belongs to a deleted group of the same name.
pub(crate) fn is_of_predecessor(group: &Validated, backup: &QuorateBackup) -> bool {
    state(backup).is_final() && completed(backup) < seconds(group.created.as_ref())
}

/// Identifies the archive to which the group's backups go.
pub(crate) fn archive_hash(group: &Validated) -> String {
    hash(&serde_json::json!(group.backup.as_ref().map(|spec| &spec.archive)).to_string())
}

/// Whether a finished backup was ordered for another archive, in which a restore no longer looks.
pub(crate) fn is_of_former_archive(group: &Validated, backup: &QuorateBackup) -> bool {
    let archive = backup
        .metadata
        .annotations
        .as_ref()
        .and_then(|all| all.get(ARCHIVE_ANNOTATION));
    state(backup).is_final() && archive.is_some_and(|archive| *archive != archive_hash(group))
}

/// Whether this is the record of an earlier scheduled backup, which a tool such as Velero has restored without its owner
/// and status. Running all such records again would make retention remove every older backup from the archive.
pub(crate) fn is_restored_record(backup: &QuorateBackup) -> bool {
    let owners = backup.metadata.owner_references.as_ref();
    let annotations = backup.metadata.annotations.as_ref();
    is_scheduled(backup)
        && annotations.is_some_and(|annotations| annotations.contains_key(GENERATION_ANNOTATION))
        && owners.is_none_or(Vec::is_empty)
        && state(backup) == BackupState::Waiting
}

/// Whether the operator created this backup on schedule.
pub(crate) fn is_scheduled(backup: &QuorateBackup) -> bool {
    let labels = backup.metadata.labels.as_ref();
    labels.is_some_and(|labels| labels.contains_key(SCHEDULED_LABEL))
}

/// The backup's state; `Waiting` until it has a status.
pub(crate) fn state(backup: &QuorateBackup) -> BackupState {
    let status = backup.status.as_ref();
    status.map(|status| status.state).unwrap_or_default()
}

/// A status with a message, which is cut to the length that the CRD allows.
pub(crate) fn status(state: BackupState, reason: Option<Reason>, message: &str) -> BackupStatus {
    BackupStatus {
        state,
        reason: reason.map(|reason| reason.name().to_owned()),
        message: Some(message.chars().take(MESSAGE_CHARS_MAX).collect()),
        ..BackupStatus::default()
    }
}

fn message(backup: &QuorateBackup) -> Option<&str> {
    backup.status.as_ref()?.message.as_deref()
}

fn created(backup: &QuorateBackup) -> i64 {
    seconds(backup.metadata.creation_timestamp.as_ref())
}

fn completed(backup: &QuorateBackup) -> i64 {
    let status = backup.status.as_ref();
    seconds(status.and_then(|status| status.completed_at.as_ref()))
}

fn seconds(time: Option<&Time>) -> i64 {
    time.map_or(0, |time| time.0.as_second())
}

const DAY: i64 = 24 * 60 * 60;

/// How many seconds early a test restore may run. The interval counts from the end of the last test, which is later
/// than its scheduled start. Without this slack, a daily test on a daily schedule would run only every other day.
const TRIAL_EARLY: i64 = 60 * 60;

/// Seconds after which a failed backup is retried, unless the next scheduled backup comes sooner.
const RETRY_AFTER: i64 = 15 * 60;

/// For how many seconds a backup may be overdue before `BackedUp` turns false.
const LATE_AFTER: i64 = 60 * 60;

/// Number of failed `QuorateBackup` objects to keep for diagnosis.
const FAILED_KEPT: usize = 3;

/// The longest message that the CRD allows, in characters.
const MESSAGE_CHARS_MAX: usize = 1024;

#[cfg(test)]
mod tests;
