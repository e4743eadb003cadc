//! Checks of a group's backups.

use super::Findings;
use crate::view::Group;

/// Checks the backups. Reports nothing for a group without an archive.
pub(super) fn check(group: &Group, notes: &mut Findings) {
    let Some(spec) = group.spec.as_ref().and_then(|spec| spec.backup.as_ref()) else {
        return;
    };
    match group.condition("BackedUp") {
        Some(missed) if missed.status != "True" => notes.problem(
            "backups",
            format!("{}: {}", missed.reason, missed.message),
            advice(&missed.reason),
        ),
        Some(kept) => notes.good("backups", &kept.message),
        None if spec.schedule.is_some() && !group.hibernates() => notes.warning(
            "backups",
            "the first backup is not in the archive yet",
            "the first backup starts once the group has a leader; `kubectl get quoratebackups -o wide` shows \
             its progress",
        ),
        None => {}
    }
    // Only a passed test restore is reported here; a failed one was reported above.
    if let Some(trial) = group
        .status
        .last_backup_trial
        .as_ref()
        .filter(|trial| trial.passed)
    {
        notes.good("backups", format!("the test restore of {} passed", trial.backup));
    }
}

fn advice(reason: &str) -> &'static str {
    match reason {
        "BackupStuck" => {
            "create the object that the backup pod is missing, or correct the resource: the operator then \
             replaces the Job"
        }
        "BackupRefused" => "remove the cause, then create a QuorateBackup with a new name",
        "ForeignArchive" => "choose one of the options in the message; until then this group gets no backup",
        "TrialFailed" => {
            "read `kubectl logs job/NAME -c trial` of that backup; older backups are kept until a test restore passes"
        }
        _ => "see `kubectl get quoratebackups -o wide`, and `kubectl logs job/NAME` of the one that failed",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::{Verdict, group::findings};
    use crate::fixture::{condition, group};

    #[test]
    fn missed_backup_is_a_problem() {
        let verdicts = |backed_up: Option<&str>| {
            let mut group = group();
            let archive =
                json!({"type": "PersistentVolumeClaim", "persistentVolumeClaim": {"claimName": "c"}});
            let spec = json!({"backup": {"schedule": "0 * * * *", "archive": archive}});
            group.spec = serde_json::from_value(spec).unwrap();
            if let Some(status) = backed_up {
                let backed_up = condition("BackedUp", status, "BackupStuck", "no Secret");
                group
                    .status
                    .conditions
                    .push(serde_json::from_value(backed_up).unwrap());
            }
            let found = findings(&group).into_iter();
            let found = found.filter(|finding| finding.check == "backups");
            found.map(|finding| finding.verdict).collect::<Vec<_>>()
        };
        assert_eq!(verdicts(Some("True")), [Verdict::Good]);
        assert_eq!(verdicts(None), [Verdict::Warning]);
        assert_eq!(verdicts(Some("False")), [Verdict::Problem]);
    }
}
