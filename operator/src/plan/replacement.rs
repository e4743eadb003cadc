//! Replaces members whose volumes are outdated, or whose node or volume is lost. Pure.
//!
//! A StatefulSet cannot run two pods of one name, so the *successor* is a further member with the next ordinal. Once it votes
//! and has caught up, one member after the other leaves the group, loses its volume, and joins again. The successor leaves
//! last, as in any scale-down. So the group never has fewer copies of its data than before.

use operator_api::GroupMember;
use operator_api::membership::{Initialization, Step};

use super::{Action, Observed, Progress, volumes};
use crate::validate::Validated;

const REPLACING: &str = "ReplacingMember";

/// The number of members that the group should have now.
pub(super) fn seats(group: &Validated, observed: &Observed) -> i32 {
    let set = observed.stateful_set.as_ref();
    let has_begun = set.map_or_else(
        || observed.pods.contains_key(&group.names.pod(group.replicas)),
        |set| set.replicas > group.replicas,
    );
    let may_begin = || volumes::is_template_current(group, set) && has_sound_quorum(observed, None);
    group.replicas + i32::from(due(group, observed).next().is_some() && (has_begun || may_begin()))
}

/// The next step of a replacement; `None` if no member needs one.
pub(super) fn next(group: &Validated, observed: &Observed, step: &Step) -> Option<(Action, Progress)> {
    let leader = observed.leader()?;
    let first = due(group, observed).min_by_key(|name| {
        (
            votes(observed, name),
            !is_lost(observed, name),
            *name == leader.name,
        )
    })?;
    let (successor, why) = (group.names.pod(group.replicas), reason(observed, &first));
    let moving = |action, what: String| {
        let message = format!("{first} is replaced, because {why}: {what}");
        Some((action, Progress::Moving(REPLACING, message)))
    };
    if matches!(step, Step::Stuck { .. }) {
        return None;
    } else if !volumes::is_template_current(group, observed.stateful_set.as_ref())
        || !has_sound_quorum(observed, None)
    {
        return moving(
            Action::Nothing,
            "waiting until the other members are a healthy quorum".to_owned(),
        );
    }
    if is_lost(observed, &successor) || !votes(observed, &successor) && is_outdated(observed, &successor) {
        return moving(
            retire(observed, &successor),
            format!("its successor {successor} starts again"),
        );
    }
    if !observed
        .recorded(&successor)
        .is_some_and(|member| is_sound(observed, member))
    {
        return moving(
            Action::Nothing,
            format!("waiting for its successor {successor} to catch up"),
        );
    }
    if !votes(observed, &first) {
        return moving(retire(observed, &first), "it gets an empty volume".to_owned());
    }
    // A member that still works leaves only a group that has no other trouble.
    let is_whole = || members(observed).all(|member| is_sound(observed, member));
    if *step != Step::Done || !is_lost(observed, &first) && !is_whole() {
        return moving(
            Action::Nothing,
            "waiting until all other members have caught up".to_owned(),
        );
    }
    if first == leader.name {
        let to = members(observed).find(|member| member.name != first && is_sound(observed, member))?;
        let transfer = Step::Transfer {
            leader: leader.name.clone(),
            to: to.node_id,
        };
        return moving(Action::Membership(transfer), "it transfers leadership".to_owned());
    }
    moving(retire(observed, &first), "it leaves the group".to_owned())
}

/// The members to replace. A volume that holds another group's data is never touched: after a recovery it may have later writes.
fn due(group: &Validated, observed: &Observed) -> impl Iterator<Item = String> {
    let runs = matches!(observed.initialization, Initialization::Done { .. }) && !group.hibernates;
    let names = (0..group.replicas).map(|ordinal| group.names.pod(ordinal));
    names.filter(move |name| runs && (is_lost(observed, name) || is_outdated(observed, name)))
}

fn votes(observed: &Observed, name: &str) -> bool {
    observed.recorded(name).is_some_and(|member| member.voter)
}

fn is_ours(observed: &Observed, name: &str) -> bool {
    let marked = observed
        .volumes
        .get(name)
        .and_then(|volume| volume.group_id.as_ref());
    marked.is_none_or(
        |marked| matches!(&observed.initialization, Initialization::Done { group_id } if group_id == marked),
    )
}

fn is_lost(observed: &Observed, name: &str) -> bool {
    observed.pods.get(name).is_some_and(|pod| pod.is_lost) && is_ours(observed, name)
}

fn is_outdated(observed: &Observed, name: &str) -> bool {
    let volume = observed.volumes.get(name);
    volume.is_some_and(|volume| volume.is_outdated && !volume.is_deleted) && is_ours(observed, name)
}

fn reason(observed: &Observed, name: &str) -> &'static str {
    match is_lost(observed, name) {
        true => "its node or its volume is gone",
        false => "its volume has the wrong class, size or node, or an administrator asked for another",
    }
}

/// Removes a member from the group, and then deletes its pod and its volume.
fn retire(observed: &Observed, name: &str) -> Action {
    let Some(leader) = observed
        .leader()
        .filter(|_| has_sound_quorum(observed, Some(name)))
    else {
        return Action::Nothing;
    };
    match (observed.recorded(name), observed.pods.get(name)) {
        (Some(member), _) => Action::Membership(Step::Remove {
            leader: leader.name.clone(),
            node_id: member.node_id,
        }),
        (None, Some(pod)) if pod.is_lost || !pod.is_terminating => Action::Reset {
            pod: pod.name.clone(),
            uid: pod.uid.clone(),
        },
        (None, _) => Action::Nothing,
    }
}

fn members(observed: &Observed) -> impl Iterator<Item = &GroupMember> {
    let detail = observed.leader().and_then(|leader| leader.detail.as_ref());
    detail.into_iter().flat_map(|detail| &detail.members)
}

/// Whether a member votes and has all data, and both the operator and the leader reach it.
fn is_sound(observed: &Observed, member: &GroupMember) -> bool {
    let is_itself = observed
        .answer(&member.name)
        .is_some_and(|status| status.node_id == Some(member.node_id));
    let stays = observed
        .pods
        .get(&member.name)
        .is_some_and(|pod| !pod.is_terminating);
    member.voter && member.away.is_none() && is_itself && stays && observed.is_member_ready(&member.name)
}

/// Whether the leader is sound, and with it a quorum of the voters, both with and without the one that `leaves`.
fn has_sound_quorum(observed: &Observed, leaves: Option<&str>) -> bool {
    [None, leaves].into_iter().all(|gone| {
        let voters =
            Vec::from_iter(members(observed).filter(|member| member.voter && Some(&*member.name) != gone));
        let sound = Vec::from_iter(voters.iter().filter(|member| is_sound(observed, member)));
        let leads =
            |member: &&&GroupMember| observed.leader().is_some_and(|leader| leader.name == member.name);
        sound.iter().any(leads) && 2 * sound.len() > voters.len()
    })
}
