//! What comes next for a group. Pure.
//!
//! Membership first (`operator_api::membership`), then the pods: never two things at once, and nothing that
//! costs a group its quorum. Every action is safe to repeat, and is decided from what was just seen.

pub(crate) mod backups;
pub(crate) mod caches;
pub(crate) mod certificates;
pub(crate) mod claims;
mod hibernation;
pub(crate) mod obstacles;
pub(crate) mod old_volumes;
pub(crate) mod pace;
pub(crate) mod recovery;
pub(crate) mod slices;
mod upgrade;
mod volumes;

use std::collections::BTreeMap;

use operator_api::MemberStatus;
use operator_api::membership::{self, Initialization, Offer, Step};
use operator_api::resources::Quantity;

use crate::validate::Validated;

/// A member's pod, as far as decisions need it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Pod {
    /// The member has the same name.
    pub name: String,
    pub uid: String,
    /// Revision of the StatefulSet from which it was created.
    pub revision: String,
    /// Name of its node; `None` until it is scheduled.
    pub node: Option<String>,
    pub addresses: Vec<String>,
    /// For how many seconds it has been ready; none when it is not.
    pub ready_seconds: Option<i64>,
    /// For how many seconds it has not been ready; 0 when it is.
    pub unready_seconds: i64,
    pub is_terminating: bool,
    /// Whether it has the volume with the certificates between members.
    pub has_certificates: bool,
    /// Why it cannot run, in a sentence; none when nothing is known to be wrong.
    pub trouble: Option<String>,
}

/// A StatefulSet of the group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StatefulSet {
    pub uid: String,
    pub replicas: i32,
    /// The size of the volumes that new pods get; none without volumes.
    pub volume_size: Option<Quantity>,
    /// Whether it is being deleted. It is then created again around its running pods.
    pub is_terminating: bool,
    /// Generation of the custom resource for which it was last applied.
    pub of_generation: Option<i64>,
    /// Hash of the configuration that new pods get.
    pub config_hash: Option<String>,
    /// Its annotation [`PODS_CERTIFICATES_ANNOTATION`](crate::names::PODS_CERTIFICATES_ANNOTATION).
    pub pods_certificates: Option<String>,
    /// Revision of new pods; `None` until the StatefulSet controller has seen the newest change.
    pub update_revision: Option<String>,
    /// Why the API server refuses to create its pods, in the server's own words; `None` if no refusal is
    /// known.
    pub refusal: Option<String>,
}

impl StatefulSet {
    /// Whether its template is what the resource asks for.
    pub(crate) fn is_current(&self, group: &Validated) -> bool {
        self.of_generation == group.generation && self.config_hash.as_ref() == Some(&group.config_hash)
    }

    /// Names of the pods that it should have but that do not exist.
    pub(crate) fn missing<'a>(&self, group: &'a Validated, pods: &'a BTreeMap<String, Pod>) -> Vec<String> {
        (0..self.replicas)
            .map(|ordinal| group.names.pod(ordinal))
            .filter(|name| !pods.contains_key(name))
            .collect()
    }
}

/// The StatefulSet of the caches at one place.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CacheSet {
    pub stateful_set: StatefulSet,
    /// How many pods it has, with those that end.
    pub pods: i32,
    /// How many of its caches serve.
    pub ready: i32,
    /// Whether all its pods have its newest revision.
    pub is_rolled_out: bool,
}

/// What was observed of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Observed {
    /// Its pods by name.
    pub pods: BTreeMap<String, Pod>,
    /// Its StatefulSet, once there is one.
    pub stateful_set: Option<StatefulSet>,
    /// The StatefulSets of its caches by name, also of places that the resource does not have any more.
    pub caches: BTreeMap<String, CacheSet>,
    /// The durable mark whether the group was founded.
    pub initialization: Initialization,
    /// The status that each member reported, or `None` without an answer. Has every pod, and every member
    /// that should have one.
    pub answers: BTreeMap<String, Option<MemberStatus>>,
    /// Identity that the leader made for a new member, until it is handed over to that member.
    pub offer: Option<Offer>,
}

impl Observed {
    /// The member that leads and is heard by a quorum.
    pub(crate) fn leader(&self) -> Option<&MemberStatus> {
        self.answers
            .values()
            .flatten()
            .filter(|status| status.leads())
            .max_by_key(|status| status.term)
    }

    fn answer(&self, name: &str) -> Option<&MemberStatus> {
        self.answers.get(name).and_then(Option::as_ref)
    }

    /// Whether the member itself says that it has joined and caught up.
    fn is_member_ready(&self, name: &str) -> bool {
        self.answer(name)
            .and_then(|status| status.detail.as_ref())
            .is_some_and(|detail| detail.ready)
    }
}

/// The one thing to do now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Nothing,
    /// A step of the group's membership, by its admin API.
    Membership(Step),
    /// Delete a pod: its successor has the newest revision.
    Replace {
        pod: String,
        /// UID of the pod: a newer pod of the same name must not be deleted.
        uid: String,
        /// Why, for people.
        why: String,
    },
    /// Delete a pod and its disk: its node id was removed from the group and never comes back.
    Reset {
        pod: String,
        /// UID of the pod: a newer pod of the same name must not be deleted.
        uid: String,
    },
    /// Ask for larger volumes, and make the StatefulSet anew around its pods.
    GrowVolumes {
        /// Name of the StatefulSet: that of the members, or of some caches.
        stateful_set: String,
        /// The StatefulSet's UID.
        uid: String,
        /// Number of pods that have volumes.
        pods: i32,
        /// The new size of each volume.
        size: String,
    },
}

/// How far the group is from what is wanted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Progress {
    /// It is as wanted.
    Complete,
    /// Work is under way, or waits for something. Holds a reason in one word, and a sentence.
    Moving(&'static str, String),
    /// A person must help. Holds a reason in one word, and a sentence.
    Halted(&'static str, String),
}

/// What to do, and where the group stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    /// How many pods the StatefulSet is to have now.
    pub pods: i32,
    pub action: Action,
    pub progress: Progress,
    /// The pod that is being replaced by an upgrade, and why, while there is one.
    pub upgrading: Option<(String, String)>,
}

impl Plan {
    /// Whether the group is to have no pod: it hibernates.
    pub(crate) const fn is_hibernation(&self) -> bool {
        self.pods == 0
    }

    /// Reports a complete group as moving while the renewal of its certificates waits for something. Members that hibernate
    /// read the newest ones when they start.
    pub(crate) fn wait_for_certificates(&mut self, what: Option<String>) {
        if let Some(what) = what
            && self.progress == Progress::Complete
            && !self.is_hibernation()
        {
            self.progress = Progress::Moving("RenewingCertificates", what);
        }
    }
}

/// Decides what to do next for a group, and tells how far the group is.
pub(crate) fn plan(group: &Validated, observed: &Observed) -> Plan {
    if let Some(plan) = hibernation::next(group, observed) {
        return plan;
    }
    let wanted = group.names.members(group.replicas);
    let step = if is_too_early(group, observed) {
        Step::Wait {
            why: "waiting for a majority of the members to start".to_owned(),
        }
    } else {
        let members = membership::Observed {
            initialization: observed.initialization.clone(),
            answers: observed.answers.clone(),
            offer: observed.offer.clone(),
        };
        membership::plan(&members, &wanted)
    };
    let pods = pods(group, observed, &step);
    let is_current = observed
        .stateful_set
        .as_ref()
        .is_none_or(|set| set.is_terminating || (set.is_current(group) && set.update_revision.is_some()));
    let upgrade = upgrade::next(group, observed, &step);
    let upgrading = upgrade.as_ref().and_then(|upgrade| upgrade.pod.clone());
    let (action, progress) = match (membership_action(observed, &step), upgrade) {
        // A change of the membership is finished first. While it can only wait, an upgrade may go on: perhaps
        // the members cannot run with their version at all.
        (Some(action), _) => (action, membership_progress(group, observed, &step)),
        (None, Some(upgrade)) => (upgrade.action, upgrade.progress),
        (None, None) => volumes::next(group, observed.stateful_set.as_ref())
            .or_else(|| caches::volumes(group, observed))
            .unwrap_or_else(|| (Action::Nothing, membership_progress(group, observed, &step))),
    };
    let progress = match progress {
        // Which pods are outdated is known only when their template is the newest, and the StatefulSet controller has
        // seen it.
        Progress::Complete if !is_current => Progress::Moving(
            "Upgrading",
            "what the pods are made of is brought up to date".to_owned(),
        ),
        progress => progress,
    };
    Plan {
        pods,
        action,
        progress,
        upgrading,
    }
}

/// Whether too few members have answered to found the group. Without the mark, only the members' disks can
/// tell that a group exists. A majority of empty disks proves that there is nothing to lose. With fewer
/// answers, a group that lost its mark and one disk could be founded twice.
fn is_too_early(group: &Validated, observed: &Observed) -> bool {
    let answered = observed.answers.values().flatten().count();
    observed.initialization == Initialization::Never && answered <= group.replicas_usize() / 2
}

/// How many pods the StatefulSet should have now. It grows at once. It shrinks only when the members in the
/// surplus pods have left the group.
fn pods(group: &Validated, observed: &Observed, step: &Step) -> i32 {
    let wanted = group.replicas;
    let there = match &observed.stateful_set {
        Some(found) => found.replicas,
        // The StatefulSet was deleted, by us or by somebody else: its pods are still members.
        None => observed
            .pods
            .keys()
            .filter_map(|name| group.names.ordinal(name))
            .max()
            .map_or(0, |highest| highest.saturating_add(1)),
    };
    let there = there.max(pods_of_voters(group, observed));
    if there > wanted && !matches!(step, Step::Retire { .. } | Step::Done) {
        there
    } else {
        wanted
    }
}

/// How many pods it takes to run every voter of a group without a leader; 0 if it has one. A StatefulSet that was scaled
/// or deleted by hand may lack voters that the resource no longer asks for, and that an election needs.
fn pods_of_voters(group: &Validated, observed: &Observed) -> i32 {
    if observed.leader().is_some() {
        return 0;
    }
    let answers = observed.answers.values().flatten();
    let newest = answers.max_by_key(|status| (status.term, status.applied_index));
    let detail = newest.and_then(|status| status.detail.as_ref());
    let members = detail.iter().flat_map(|detail| &detail.members);
    let voters = members.filter(|member| member.voter);
    let highest = voters.filter_map(|voter| group.names.ordinal(&voter.name)).max();
    highest.map_or(0, |highest| highest.saturating_add(1))
}

/// The action for a membership step; `None` if an upgrade may go on meanwhile.
fn membership_action(observed: &Observed, step: &Step) -> Option<Action> {
    match step {
        Step::Wait { .. } | Step::Stuck { .. } | Step::Done => None,
        // The StatefulSet deletes the pods of members that left: see `pods`, and `claims.rs` for their volumes.
        Step::Retire { .. } => Some(Action::Nothing),
        Step::Reset { member } => Some(match observed.pods.get(member) {
            Some(pod) if !pod.is_terminating => Action::Reset {
                pod: pod.name.clone(),
                uid: pod.uid.clone(),
            },
            _ => Action::Nothing,
        }),
        step => Some(Action::Membership(step.clone())),
    }
}

fn membership_progress(group: &Validated, observed: &Observed, step: &Step) -> Progress {
    let members = observed
        .leader()
        .and_then(|leader| leader.detail.as_ref())
        .map_or(0, |detail| detail.members.len());
    match step {
        Step::Done => scaled_progress(group, observed),
        Step::Stuck { why } => {
            let advice = recovery::lost_quorum(group, observed);
            Progress::Halted("MembershipStuck", advice.unwrap_or_else(|| why.clone()))
        }
        Step::Wait { why } if observed.initialization == Initialization::Never => {
            Progress::Moving("Starting", why.clone())
        }
        Step::Wait { why } => Progress::Moving("Waiting", why.clone()),
        Step::Initialize { member } => Progress::Moving("Initializing", format!("{member} founds the group")),
        Step::RecordInitialized { .. } => Progress::Moving("Initializing", "the group exists".to_owned()),
        Step::AddLearner { member, .. } => {
            Progress::Moving("AddingMember", format!("{} joins the group", member.name))
        }
        Step::Join { member, .. } => Progress::Moving("AddingMember", format!("{member} joins the group")),
        Step::Promote { node_id, .. } => Progress::Moving(
            "AddingMember",
            format!("the member with the node id {node_id} gets its vote"),
        ),
        Step::Remove { node_id, .. } => Progress::Moving(
            "RemovingMember",
            format!("the member with the node id {node_id} leaves the group of {members}"),
        ),
        Step::Transfer { leader, .. } => Progress::Moving(
            "RemovingMember",
            format!("{leader} hands leadership over, to leave the group"),
        ),
        Step::Reset { member } => Progress::Moving(
            "ResettingMember",
            format!("{member} was removed from the group, and starts anew with an empty disk"),
        ),
        Step::Retire { member } => {
            Progress::Moving("RemovingMember", format!("{member} has left the group, and ends"))
        }
    }
}

/// Progress of a group whose membership is right. Its pods may still be unready, or too many.
fn scaled_progress(group: &Validated, observed: &Observed) -> Progress {
    let waits_for = (0..group.replicas)
        .map(|ordinal| group.names.pod(ordinal))
        .find(|name| !observed.is_member_ready(name) || !is_pod_ready(observed, name));
    match waits_for {
        Some(name) => {
            let trouble = observed.pods.get(&name).and_then(|pod| pod.trouble.as_ref());
            match trouble {
                Some(trouble) => Progress::Moving("Waiting", format!("{name} is not ready: {trouble}")),
                None => Progress::Moving("Waiting", format!("waiting for {name} to be ready")),
            }
        }
        None if observed.pods.len() > group.replicas_usize() => {
            Progress::Moving("RemovingMember", "members that left the group end".to_owned())
        }
        None => Progress::Complete,
    }
}

fn is_pod_ready(observed: &Observed, name: &str) -> bool {
    observed
        .pods
        .get(name)
        .is_some_and(|pod| pod.ready_seconds.is_some() && !pod.is_terminating)
}

#[cfg(test)]
mod tests;
