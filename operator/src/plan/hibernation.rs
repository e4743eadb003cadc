//! A group that hibernates: no pod runs, and every volume stays. Pure.

use std::time::Duration;

use super::{Action, Observed, Plan, Progress};
use crate::validate::Validated;

const HIBERNATING: &str = "Hibernating";

/// How long hibernation waits for the withdrawal of installations. That outlasts a restart, and a broken group still stops.
pub(crate) const WITHDRAWAL_MAX: Duration = Duration::from_secs(120);

/// The plan for a hibernating group; `None` if the group does not hibernate.
///
/// Also `None` while a scale-down is unfinished. The surplus members must leave first, or the group might lack a quorum
/// without their votes when it resumes.
pub(super) fn next(group: &Validated, observed: &Observed) -> Option<Plan> {
    if !group.hibernates || are_members_leaving(group, observed) {
        return None;
    }
    let running = observed.stateful_set.as_ref().map_or(0, |set| set.replicas);
    let (pods, progress) = if observed.may_install {
        (
            running,
            Progress::Moving(HIBERNATING, "withdrawing the pending installations".to_owned()),
        )
    } else {
        (0, progress(observed))
    };
    Some(Plan {
        pods,
        action: Action::Nothing,
        progress,
        upgrading: None,
    })
}

/// Whether there are more members than the resource wants, or pods of members that have left.
fn are_members_leaving(group: &Validated, observed: &Observed) -> bool {
    let is_surplus = |pod: &String| {
        group
            .names
            .ordinal(pod)
            .is_some_and(|ordinal| ordinal >= group.replicas)
    };
    let set = observed.stateful_set.as_ref();
    set.is_some_and(|set| set.replicas > group.replicas) || observed.pods.keys().any(is_surplus)
}

fn progress(observed: &Observed) -> Progress {
    let pods: Vec<_> = observed.pods.keys().map(String::as_str).collect();
    let mut caches = observed.caches.values();
    let why = if !pods.is_empty() {
        format!("stopping {}; their volumes are kept", pods.join(", "))
    } else if caches.any(|caches| caches.pods > 0 || caches.stateful_set.replicas > 0) {
        "the edge caches are stopping; their volumes are kept".to_owned()
    } else if observed.stateful_set.as_ref().is_none_or(|set| set.replicas > 0) {
        "the StatefulSet is being scaled to zero".to_owned()
    } else {
        return Progress::Complete;
    };
    Progress::Moving(HIBERNATING, why)
}
