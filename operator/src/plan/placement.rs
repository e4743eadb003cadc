//! What follows from the members' verdict and from where they run: the disruption budget, which member moves to
//! another node, and which one should lead. Pure.

use operator_api::membership::Step;
use operator_api::verdict::{GroupHealth, Placement, Verdict};

use super::{Observed, Pod, nodes, recovery};
use crate::validate::{UpgradeType, Validated};

/// Seconds for which all members must have been ready before one is moved, or given leadership.
const SETTLED_SECONDS: i64 = 10;

/// The verdict of the members themselves, who know no nodes.
fn of_members(group: &Validated, observed: &Observed) -> Verdict {
    Verdict::of_statuses(
        observed.answers.values().flatten(),
        &recovery::command(group, "recover"),
    )
}

/// The members' verdict, with what their nodes and zones add.
pub(crate) fn verdict(group: &Validated, observed: &Observed) -> Verdict {
    let placed = observed.pods.values().filter_map(|pod| {
        Some(Placement {
            member: &pod.name,
            node: pod.node.as_deref()?,
            zone: pod.zone.as_deref(),
        })
    });
    let mut verdict = of_members(group, observed);
    verdict.add_placement(&Vec::from_iter(placed), observed.zones);
    verdict
}

/// How many ready pods the quorum cannot rely on. A member that is cut off stays ready, because it still serves reads.
pub(crate) fn unsound_members(group: &Validated, observed: &Observed) -> i32 {
    let wanted = group.replicas_usize();
    let ready = observed
        .pods
        .values()
        .filter(|pod| pod.ready_seconds.is_some() && !pod.is_terminating);
    let lost = ((wanted - 1) / 2).saturating_sub(of_members(group, observed).failures_tolerated);
    i32::try_from(lost.saturating_sub(wanted.saturating_sub(ready.count()))).unwrap_or(i32::MAX)
}

fn is_settled(group: &Validated, observed: &Observed) -> bool {
    observed
        .pods
        .values()
        .all(|pod| pod.ready_seconds >= Some(SETTLED_SECONDS))
        && of_members(group, observed).health == GroupHealth::Healthy
}

/// The number of members on a node.
pub(crate) fn members_on(observed: &Observed, node: &str) -> usize {
    observed
        .pods
        .values()
        .filter(|pod| pod.node.as_deref() == Some(node))
        .count()
}

/// The followers that share their node, each with the number of members there.
pub(crate) fn crowded(observed: &Observed) -> Vec<(&Pod, usize)> {
    let leader = observed.leader().map(|leader| &leader.name);
    let followers = observed.pods.values().filter(|pod| Some(&pod.name) != leader);
    let counted = followers.filter_map(|pod| Some((pod, members_on(observed, pod.node.as_deref()?))));
    counted.filter(|(_, members)| *members > 1).collect()
}

/// Whether the operator may delete a healthy pod so that it gets another node.
pub(crate) fn may_move(group: &Validated, observed: &Observed) -> bool {
    group.upgrade.type_ != UpgradeType::OnDelete
        && group.max_unavailable > 0
        && !nodes::has_further_rules(&group.pod)
        && group
            .mounts
            .iter()
            .all(|mount| mount.volume.persistent_volume_claim.is_none())
        && is_settled(group, observed)
}

/// The transfer of leadership into the preferred zone, if one is due.
pub(crate) fn transfer(group: &Validated, observed: &Observed) -> Option<Step> {
    let (zone, leader) = (group.preferred_leader_zone.as_ref()?, observed.leader()?);
    let there = Vec::from_iter(
        observed
            .pods
            .values()
            .filter(|pod| pod.zone.as_ref() == Some(zone)),
    );
    if there.iter().any(|pod| pod.name == leader.name) || !is_settled(group, observed) {
        return None;
    }
    Some(Step::Transfer {
        leader: leader.name.clone(),
        to: there.iter().find_map(|pod| observed.answer(&pod.name)?.node_id)?,
    })
}
