//! Fleet upgrades: a new operator version, or a new default image, changes the pod templates of all groups at once. Only
//! a bounded number of groups roll at a time, and none starts while another has failed. Pure.
//!
//! A queued group keeps its old pod templates, so a pod that restarts in the meantime does not get the new version either.
//! A group that is rolling has a [`Mark`] on its StatefulSet. The mark is written together with the new template, so a
//! restarted operator counts the same groups.

use super::{Observed, Plan, Progress};
use crate::validate::{UpgradeType, Validated};

/// The fleet upgrade annotations of the members' StatefulSet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    /// Hash of the group's pod templates; `None` if an earlier operator version wrote the StatefulSet.
    pub templates: Option<String>,
    /// `None` unless the group occupies a slot.
    pub slot: Option<Slot>,
}

/// The state of a group that counts towards the limit of concurrent upgrades.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Slot {
    Running,
    /// The upgrade has stalled. No other group starts until it is complete, or the pod templates change again.
    Failed,
}

impl Slot {
    /// The value of the annotation.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Failed => "failed",
        }
    }

    /// Parses the annotation.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        [Self::Running, Self::Failed]
            .into_iter()
            .find(|slot| slot.name() == text)
    }
}

/// Whether the group must get a slot before its pod templates, whose hash is `templates`, may be applied.
///
/// No slot is needed for a change to the resource itself, for a StatefulSet that needs repair, or for a group without a
/// ready pod, which has no service to lose.
pub(crate) fn needs_slot(group: &Validated, observed: &Observed, plan: &Plan, templates: &str) -> bool {
    observed.stateful_set.as_ref().is_some_and(|set| {
        set.fleet.templates.as_deref() != Some(templates)
            && set.fleet.slot.is_none()
            && set.of_generation == group.generation
            && !set.is_terminating
            && set.replicas == plan.pods
            && observed.pods.values().any(|pod| pod.ready_seconds.is_some())
    })
}

/// Why no further group may start now; `None` if one may. `slots` has the names and states of the occupying groups.
pub(crate) fn refusal(slots: &[(String, Slot)], limit: usize) -> Option<String> {
    if let Some((name, _)) = slots.iter().find(|(_, slot)| *slot == Slot::Failed) {
        return Some(format!(
            "the fleet upgrade has stopped because it failed for {name}: roll the operator back, or repair or pause \
             that group"
        ));
    }
    // The message names no group: it would change with every finished group, and cause a status write for all others.
    (slots.len() >= limit)
        .then(|| format!("waiting for other groups: the operator upgrades {limit} at a time"))
}

/// Reports that the group waits for a slot, unless it has more important work.
pub(crate) fn queue(plan: &mut Plan, why: String) {
    // The members or the edge caches may look outdated, because their configuration changes with the templates.
    let is_idle = matches!(plan.progress, Progress::Complete | Progress::Deferred(..));
    if is_idle || plan.progress == Progress::updating_template() {
        plan.progress = Progress::Deferred("UpgradeQueued", why);
    }
}

/// Reports that the group is not up to date until its StatefulSet has the current templates.
pub(crate) fn await_templates(plan: &mut Plan, observed: &Observed, templates: &str) {
    let set = observed.stateful_set.as_ref();
    let is_outdated = set.is_some_and(|set| set.fleet.templates.as_deref() != Some(templates));
    if is_outdated && plan.progress == Progress::Complete && !plan.is_hibernation() {
        plan.progress = Progress::updating_template();
    }
}

/// The next slot of a group that was marked as `found`. `is_stalled` is the group's last `Stalled` condition.
pub(crate) fn next_slot(
    group: &Validated,
    found: &Mark,
    plan: &Plan,
    templates: &str,
    is_stalled: bool,
) -> Option<Slot> {
    let slot = found.slot?;
    if found.templates.as_deref() != Some(templates) {
        return Some(Slot::Running);
    }
    // With `OnDelete`, the administrator sets the pace, and other groups do not wait for that.
    if plan.progress == Progress::Complete || group.upgrade.type_ == UpgradeType::OnDelete {
        return None;
    }
    Some(if is_stalled { Slot::Failed } else { slot })
}
