use k8s_openapi::jiff::Timestamp;
use operator_api::resources::KvCluster;
use serde_json::json;

use super::*;
use crate::validate::{Settings, validate};

const NOON: i64 = 1_798_804_800;

fn at(time: i64) -> Time {
    Time(Timestamp::from_second(time).unwrap())
}

/// A group of generation 1 with this schedule.
fn group(schedule: Option<&str>) -> Validated {
    let archive = json!({"type": "PersistentVolumeClaim", "encryption": "None", "persistentVolumeClaim": {"claimName": "c"}});
    let resource: KvCluster = serde_json::from_value(json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster",
        "metadata": {"name": "settings", "generation": 1},
        "spec": {"image": "agent", "backup": {"schedule": schedule, "archive": archive}},
    }))
    .unwrap();
    validate(&resource, &Settings::default()).unwrap()
}

/// A scheduled backup with these creation and completion times.
fn backup(name: &str, created: i64, state: &str, completed: i64) -> QuorateBackup {
    serde_json::from_value(json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateBackup",
        "metadata": {
            "name": name, "creationTimestamp": at(created),
            "labels": {SCHEDULED_LABEL: "true"}, "annotations": {GENERATION_ANNOTATION: "1"},
        },
        "spec": {"of": {"kind": "KvCluster", "name": "settings"}},
        "status": {"state": state, "completedAt": at(completed), "backup": format!("{name}Z"), "message": "why"},
    }))
    .unwrap()
}

fn because(reason: Reason, backup: &QuorateBackup) -> QuorateBackup {
    let mut backup = backup.clone();
    backup.status.as_mut().unwrap().reason = Some(reason.name().to_owned());
    backup
}

#[test]
fn backup_is_due_at_once_then_by_its_schedule_and_soon_after_a_failure() {
    let mut daily = group(Some("30 12 * * *"));
    let done = backup("a", NOON, "Done", NOON + 5);
    let failed = backup("a", NOON + 1800, "Failed", NOON + 1805);
    let running = backup("b", NOON + 1800, "Running", 0);
    let (stuck, untried) = (
        because(Reason::Stuck, &running),
        because(Reason::TrialFailed, &failed),
    );
    for (taken, now, expected) in [
        (vec![], NOON, true),
        (vec![&done], NOON + 1799, false),
        (vec![&done], NOON + 1800, true),
        (vec![&done, &running], NOON + 90_000, false),
        (vec![&done, &stuck], NOON + 80_000, false),
        (vec![&done, &stuck], NOON + 90_000, true),
        (vec![&failed], NOON + 1805 + RETRY_AFTER - 1, false),
        (vec![&failed], NOON + 1805 + RETRY_AFTER, true),
        (vec![&untried], NOON + 1805 + RETRY_AFTER, false),
    ] {
        assert_eq!(is_due(&daily, &taken, now), expected, "{taken:?} at {now}");
    }
    daily.generation = Some(2);
    assert!(is_due(&daily, &[&failed], NOON + 1806));
    assert!(!is_due(&daily, &[&done], NOON + 6));
}

fn reason(group: &Validated, taken: &[&QuorateBackup], now: i64) -> String {
    match standing(group, taken, last_trial(taken, None).as_ref(), now) {
        None => "none".to_owned(),
        Some(BackupHealth::Kept(name)) => name,
        Some(BackupHealth::Missed(reason, _)) => reason.to_owned(),
    }
}

#[test]
fn backups_stand_as_the_newest_one_that_was_due() {
    let (hourly, by_hand) = (group(Some("0 * * * *")), group(None));
    let done = backup("a", NOON, "Done", NOON + 5);
    let failed = backup("b", NOON + 3600, "Failed", NOON + 3605);
    let later = backup("c", NOON + 4600, "Done", NOON + 4605);
    let slow = backup("b", NOON + 3600, "Running", 0);
    let stuck = because(Reason::Stuck, &slow);
    for (group, taken, after, expected) in [
        (&hourly, vec![], 0, "none"),
        (&hourly, vec![&slow], 3700, "none"),
        (&hourly, vec![&slow], 7300, "BackupLate"),
        (&hourly, vec![&done], 10, "aZ"),
        (&hourly, vec![&done, &slow], 7000, "aZ"),
        (&hourly, vec![&done, &slow], 7300, "BackupLate"),
        (&hourly, vec![&done, &stuck], 3640, "BackupStuck"),
        (&hourly, vec![&done, &failed], 3700, "BackupFailed"),
        (&hourly, vec![&done, &failed, &later], 4700, "cZ"),
        (&by_hand, vec![&done], 90_000, "none"),
        (&by_hand, vec![&done, &stuck], 3640, "BackupStuck"),
    ] {
        assert_eq!(reason(group, &taken, NOON + after), expected, "{taken:?}");
    }
}

#[test]
fn trials_repeat_by_their_interval_and_a_failed_one_stops_retention_until_one_passes() {
    let hourly = group(Some("0 * * * *"));
    let mut spec = hourly.backup.clone().unwrap();
    let tried = |name, time, state| {
        let mut backup = backup(name, time, state, time + 60);
        backup.spec.trial = true;
        backup
    };
    let (passed, failed) = (tried("a", NOON, "Done"), tried("b", NOON + 3600, "Failed"));
    assert!(is_trial_due(&spec, None, NOON));
    // The status remembers it after its object is gone.
    let last = last_trial(&[], last_trial(&[&passed], None).as_ref());
    assert!(!is_trial_due(&spec, last.as_ref(), NOON + 6 * DAY));
    assert!(is_trial_due(&spec, last.as_ref(), NOON + 7 * DAY));
    assert!(!is_trial_failing(&spec, last.as_ref()));

    let last = last_trial(&[&failed], last.as_ref());
    assert!(is_trial_due(&spec, last.as_ref(), NOON + 7200));
    assert!(is_trial_failing(&spec, last.as_ref()));
    let untried = backup("c", NOON + 4000, "Done", NOON + 4005);
    assert_eq!(reason(&hourly, &[&failed, &untried], NOON + 4010), "TrialFailed");
    spec.trial_interval_days = 0;
    assert!(!is_trial_due(&spec, last.as_ref(), NOON + 7200));
    assert!(!is_trial_failing(&spec, last.as_ref()));
}

#[test]
fn one_backup_of_a_group_is_taken_after_the_other() {
    let old = backup("b", NOON, "Waiting", 0);
    let new = backup("a", NOON + 1, "Waiting", 0);
    let running = backup("c", NOON + 2, "Running", 0);
    let done = backup("d", NOON, "Done", NOON);
    let name = |taken: &[&QuorateBackup]| first(taken).and_then(|first| first.metadata.name.clone());
    assert_eq!(name(&[&new, &old]).as_deref(), Some("b"));
    assert_eq!(name(&[&new, &old, &running]).as_deref(), Some("c"));
    assert_eq!(name(&[&done]), None);
    assert!(is_waited_for(&running, &[&running, &new]));
    assert!(!is_waited_for(&running, &[&running, &done]));
}

#[test]
fn objects_go_with_their_backups_and_few_failures_stay() {
    let done = ["0a", "0b", "0c"].map(|name| backup(name, NOON, "Done", NOON));
    let failed = [1, 2, 3, 4].map(|n| backup(&n.to_string(), NOON + n, "Failed", NOON + n));
    let taken: Vec<_> = failed.iter().chain(&done).collect();
    let names = |removed: &[&str], oldest_kept: Option<&str>| {
        let report =
            json!({"name": "5Z", "index": 1, "bytes": 1, "removed": removed, "oldestKept": oldest_kept});
        let gone = outdated(&taken, Some(&serde_json::from_value(report).unwrap()));
        let names = gone.iter().filter_map(|backup| backup.metadata.name.clone());
        names.collect::<Vec<_>>()
    };
    assert_eq!(names(&[], None), ["1"]);
    assert_eq!(names(&["0aZ"], None), ["0a", "1"]);
    // The list was cut.
    assert_eq!(names(&["0aZ"], Some("0cZ")), ["0a", "0b", "1"]);
}

#[test]
fn backups_of_a_deleted_resource_do_not_count_for_its_successor() {
    let mut group = group(None);
    group.created = Some(at(NOON));
    assert!(is_of_predecessor(
        &group,
        &backup("a", NOON - 9, "Done", NOON - 1)
    ));
    assert!(!is_of_predecessor(
        &group,
        &backup("a", NOON - 9, "Done", NOON + 1)
    ));
    assert!(!is_of_predecessor(&group, &backup("a", NOON - 9, "Waiting", 0)));
}

#[test]
fn backups_do_not_count_for_another_archive() {
    let (mut group, mut done) = (group(None), backup("a", NOON, "Done", NOON));
    assert!(!is_of_former_archive(&group, &done));
    let annotations = done.metadata.annotations.get_or_insert_default();
    annotations.insert(ARCHIVE_ANNOTATION.to_owned(), archive_hash(&group));
    assert!(!is_of_former_archive(&group, &done));
    let archive = &mut group.backup.as_mut().unwrap().archive;
    archive.persistent_volume_claim.as_mut().unwrap().claim_name = "d".to_owned();
    assert!(is_of_former_archive(&group, &done));
}
