//! What kstatus concludes from the conditions.

use serde_json::json;

use super::*;
use crate::plan::{StatefulSet, UPGRADE_FAILED};

/// The rules of kstatus for a custom resource whose generation was observed.
fn verdict(status: &GroupStatus) -> String {
    let find = |type_: &str, value: &str| {
        let mut all = status.conditions.iter();
        all.find(|found| found.type_ == type_ && found.status == value)
    };
    match (find("Reconciling", "True"), find("Stalled", "True")) {
        (Some(_), Some(_)) => panic!("{}", lines(status)),
        (Some(found), None) => format!("InProgress {}", found.reason),
        (None, Some(found)) => format!("Failed {}", found.reason),
        (None, None) if find("Ready", "False").is_some() => "InProgress".to_owned(),
        (None, None) => "Current".to_owned(),
    }
}

#[test]
fn trouble_stalls_a_change_only_after_its_grace_period() {
    let moving = || Progress::Moving("Starting", String::new());
    let failed = || Progress::Halted(UPGRADE_FAILED, String::new());
    for (progress, is_scheduled, seconds, expected) in [
        (moving(), true, 30, "InProgress Starting"),
        (moving(), true, 31, "Failed PodNotRunning"),
        (moving(), false, 600, "InProgress Starting"),
        (moving(), false, 601, "Failed PodNotRunning"),
        (failed(), true, 30, "InProgress UpgradeFailed"),
        (failed(), true, 31, "Failed UpgradeFailed"),
        (
            Progress::Halted("MembershipStuck", String::new()),
            true,
            0,
            "Failed MembershipStuck",
        ),
    ] {
        let mut observed = observed();
        let pod = observed.pods.get_mut("boot-0").unwrap();
        (pod.trouble, pod.unready_seconds) = (Some("trouble".to_owned()), seconds);
        pod.node.take_if(|_| !is_scheduled);
        let (mut group, plan) = (service(json!({})), plan(progress));
        observed.stateful_set = Some(StatefulSet {
            of_generation: group.generation,
            config_hash: Some(group.config_hash.clone()),
            update_revision: Some(pod.revision.clone()),
            ..StatefulSet::default()
        });
        let status = report(&group, &observed, &plan, Some("boot-0"));
        assert_eq!(verdict(&status), expected, "after {seconds} s");
        // The administrator corrects the resource.
        group.generation = Some(3);
        let corrected = verdict(&report(&group, &observed, &plan, Some("boot-0")));
        assert!(
            corrected.starts_with("InProgress") || corrected == "Failed MembershipStuck",
            "{corrected}"
        );
    }
}

#[test]
fn serving_group_is_neither_ready_nor_current_during_a_rolling_update() {
    let upgrading = plan(Progress::Moving(UPGRADING, String::new()));
    let status = report(&service(json!({})), &observed(), &upgrading, Some("boot-0"));
    assert_eq!(verdict(&status), "InProgress Upgrading");
    assert!(lines(&status).starts_with("Ready False Upgrading"));
    assert_eq!(status.reconciled_generation, None);
    let paused = service(json!({"quorate.dev/pause": "true"}));
    let status = report(&paused, &observed(), &upgrading, Some("boot-0"));
    assert_eq!(verdict(&status), "Failed Paused");
}

#[test]
fn hibernated_group_is_current() {
    let mut observed = observed();
    observed.pods.clear();
    observed.answers.clear();
    let asleep = Plan {
        pods: 0,
        ..plan(Progress::Complete)
    };
    assert_eq!(
        verdict(&report(&service(json!({})), &observed, &asleep, None)),
        "Current"
    );
}

#[test]
fn failing_reconcile_is_never_current_and_stalls_if_it_lasts() {
    let (group, observed, plan) = (service(json!({})), observed(), plan(Progress::Complete));
    for (failures, expected) in [(0, "InProgress ReconcileFailed"), (5, "Failed ReconcileFailed")] {
        let report = Report {
            group: &group,
            observed: &observed,
            plan: &plan,
            initialization: &observed.initialization,
            route: Some("boot-0".to_owned()),
            backups: None,
            problem: Some("the API server refuses the Service"),
            failures,
            unchanged_seconds: 0,
            lacks_balancer: false,
        };
        assert_eq!(verdict(&status(&report, None, &at(0))), expected);
    }
}
