//! Kubernetes events for the operator's actions and for changes of a group's status. Pure.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::runtime::events::{Event, EventType};
use operator_api::membership::Step;
use operator_api::resources::GroupStatus;

use crate::plan::{Action, Observed};

/// An event of type `Normal`.
pub(crate) fn normal(reason: &str, note: &str) -> Event {
    event(EventType::Normal, reason, note)
}

/// An event of type `Warning`.
pub(crate) fn warning(reason: &str, note: &str) -> Event {
    event(EventType::Warning, reason, note)
}

fn event(type_: EventType, reason: &str, note: &str) -> Event {
    Event {
        type_,
        reason: reason.to_owned(),
        note: Some(note.chars().take(NOTE_CHARS_MAX).collect()),
        // Use the note as the action too. Otherwise, events that differ only in their note would be aggregated into
        // one.
        action: note.chars().take(ACTION_CHARS_MAX).collect(),
        secondary: None,
    }
}

/// The event for an executed action, which was planned from `observed`. A bootstrap restores `moment`, if given.
pub(crate) fn of_action(action: &Action, observed: &Observed, moment: Option<&str>) -> Option<Event> {
    let name = |node_id: &u64| {
        let detail = observed.leader().and_then(|leader| leader.detail.as_ref());
        let mut members = detail.iter().flat_map(|detail| &detail.members);
        match members.find(|member| member.node_id == *node_id) {
            Some(member) => format!("{} (node id {node_id})", member.name),
            None => format!("the member with the node id {node_id}"),
        }
    };
    let (reason, note) = match action {
        Action::Replace { pod, why, .. } => ("ReplacingPod", format!("{pod} is replaced: {why}")),
        Action::Relocate { pod, why } => ("RelocatingMember", format!("{pod} gets a new volume: {why}")),
        Action::Reset { pod, .. } => (
            "ResettingMember",
            format!("{pod} restarts with an empty disk: its node id was removed from the group"),
        ),
        Action::Membership(step) => match step {
            Step::Initialize { member, .. } => match moment {
                None => ("FoundingGroup", format!("{member} bootstraps the group")),
                Some(moment) => {
                    let note = format!(
                        "{member} restores the group to {moment}: remove `to` afterwards, or the next restore goes there too"
                    );
                    return Some(warning("RestoredEarlierMoment", &note));
                }
            },
            Step::AddLearner { member, .. } => ("AddingMember", format!("{} is admitted", member.name)),
            Step::Promote { node_id, .. } => (
                "PromotingMember",
                format!("{} has caught up and is now a voter", name(node_id)),
            ),
            Step::Remove { node_id, .. } => ("RemovingMember", format!("{} left the group", name(node_id))),
            Step::Transfer { leader, to } => (
                "TransferringLeadership",
                format!("{leader} was asked to transfer leadership to {}", name(to)),
            ),
            _ => return None,
        },
        Action::ChangeVolumes { stateful_set } => (
            "ChangingVolumes",
            format!("the volumes of {stateful_set} get another size or class"),
        ),
        Action::Nothing | Action::Vacate => return None,
    };
    Some(normal(reason, &note))
}

/// Events for status changes: a new leader, and entering or leaving the degraded, hibernated or paused state.
pub(crate) fn of_status(former: Option<&GroupStatus>, status: &GroupStatus) -> Vec<Event> {
    let mut events = Vec::new();
    // Wait until the new leader serves: only then does it know the failover time.
    let elected = |status: &GroupStatus| {
        let elected = is(status, "LeaderElected").filter(|elected| elected.reason == SERVES);
        elected.and_then(|elected| Some((status.leader.clone()?, elected.message)))
    };
    if let Some((leader, message)) = elected(status)
        && former.and_then(elected).map(|(leader, _)| leader) != Some(leader)
    {
        events.push(normal("LeaderElected", &message));
    }
    for (type_, tell) in [
        ("Degraded", warning as fn(&str, &str) -> Event),
        ("Hibernated", normal),
        ("Paused", normal),
    ] {
        let was = former.and_then(|former| is(former, type_));
        if let Some(now) = is(status, type_)
            && was.is_none_or(|was| was.reason != now.reason)
        {
            events.push(tell(&now.reason, &now.message));
        }
    }
    if let Some(was) = former.and_then(|former| is(former, "Degraded"))
        && is(status, "Degraded").is_none()
    {
        events.push(normal("Recovered", &format!("resolved: {}", was.message)));
    }
    if let Some(former) = former
        && is(former, "Progressing").is_some()
        && let Some(progressing) = condition(status, "Progressing").filter(|now| now.reason == COMPLETE)
    {
        events.push(normal(&progressing.reason, &progressing.message));
    }
    events.extend(of_backups(former, status));
    events
}

/// The event for backups that start failing, or that succeed again.
fn of_backups(former: Option<&GroupStatus>, status: &GroupStatus) -> Option<Event> {
    let was = former.and_then(|former| condition(former, "BackedUp"));
    let now = condition(status, "BackedUp")?;
    if now.status == "True" {
        was.filter(|was| was.status != "True")
            .map(|_| normal("BackedUp", &now.message))
    } else {
        let is_new = was.is_none_or(|was| was.message != now.message);
        is_new.then(|| warning(&now.reason, &now.message))
    }
}

fn condition<'a>(status: &'a GroupStatus, type_: &str) -> Option<&'a Condition> {
    status
        .conditions
        .iter()
        .find(|condition| condition.type_ == type_)
}

/// The condition of this type, if its status is `True`.
pub(super) fn is(status: &GroupStatus, type_: &str) -> Option<Condition> {
    condition(status, type_)
        .filter(|condition| condition.status == "True")
        .cloned()
}

/// Reason of `LeaderElected` once the leader serves clients.
pub(super) const SERVES: &str = "Elected";

/// Reason of `Progressing` when the group matches its spec.
pub(super) const COMPLETE: &str = "Complete";

/// Longest note of an event, in characters. The API server accepts a kilobyte.
const NOTE_CHARS_MAX: usize = 300;

/// The API server's limit for the action of an event, in characters.
const ACTION_CHARS_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    fn status(leader: &str, elected: &str, degraded: &str) -> GroupStatus {
        let condition = |type_: &str, is: bool, reason: &str, message: &str| {
            serde_json::json!({
                "type": type_, "status": if is { "True" } else { "False" }, "reason": reason, "message": message,
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            })
        };
        let is_well = degraded.is_empty();
        serde_json::from_value(serde_json::json!({
            "leader": {"name": leader, "epoch": "1.1"},
            "conditions": [
                condition("LeaderElected", true, elected, &format!("{leader} leads")),
                condition("Progressing", !is_well, if is_well { COMPLETE } else { "Waiting" }, "as asked"),
                condition("Degraded", !is_well, degraded, "a pod does not run"),
            ],
        }))
        .unwrap()
    }

    #[test]
    fn each_change_is_told_once() {
        let first = status("boot-0", SERVES, "");
        let broken = status("boot-0", SERVES, "PodNotRunning");
        for (former, now, expected) in [
            (None, &first, vec!["LeaderElected: boot-0 leads"]),
            (Some(&first), &first, vec![]),
            (Some(&first), &status("boot-1", "TakingOver", ""), vec![]),
            (
                Some(&status("boot-1", "TakingOver", "")),
                &status("boot-1", SERVES, ""),
                vec!["LeaderElected: boot-1 leads"],
            ),
            (Some(&first), &broken, vec!["PodNotRunning: a pod does not run"]),
            (Some(&broken), &broken, vec![]),
            (
                Some(&broken),
                &status("boot-0", SERVES, "MemberAlarm"),
                vec!["MemberAlarm: a pod does not run"],
            ),
            (
                Some(&broken),
                &first,
                vec!["Recovered: resolved: a pod does not run", "Complete: as asked"],
            ),
        ] {
            let told: Vec<_> = of_status(former, now)
                .into_iter()
                .map(|event| format!("{}: {}", event.reason, event.note.unwrap_or_default()))
                .collect();
            assert_eq!(told, expected);
        }
    }
}
