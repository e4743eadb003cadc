//! Plans the next action for a group. Pure.
//!
//! Membership changes come first (`operator_api::membership`), then pod replacements. The plan never does two things at
//! once, and never costs a group its quorum. Every action is safe to retry, and is decided from a fresh observation.
//!
//! No StatefulSet deletes a volume. The operator does, after the member has left its group.

pub(crate) mod backups;
pub(crate) mod boot;
pub(crate) mod caches;
pub(crate) mod certificates;
pub(crate) mod claims;
pub(crate) mod failures;
pub(crate) mod fleet;
pub(crate) mod hibernation;
pub(crate) mod kv_users;
pub(crate) mod live_config;
pub(crate) mod nodes;
pub(crate) mod old_volumes;
pub(crate) mod placement;
pub(crate) mod recovery;
mod replacement;
pub(crate) mod requeue;
pub(crate) mod restore;
pub(crate) mod slices;
mod upgrade;
pub(crate) mod volumes;

use std::collections::BTreeMap;

use operator_api::membership::{self, Initialization, Offer, Step};
use operator_api::resources::Quantity;
use operator_api::{GroupMember, MemberStatus};

use crate::validate::{ClaimMetadata, Validated};

/// The fields of a member's pod that the planner needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Pod {
    /// Name of the pod and of its member.
    pub name: String,
    pub uid: String,
    /// The StatefulSet revision that the pod was created from.
    pub revision: String,
    /// Name of its node; `None` until it is scheduled.
    pub node: Option<String>,
    /// The zone of its node; `None` if it has none, or the operator may not read nodes.
    pub zone: Option<String>,
    pub addresses: Vec<String>,
    /// Seconds for which the pod has been ready; `None` if it is not ready.
    pub ready_seconds: Option<i64>,
    /// Seconds for which the pod has been unready; 0 if it is ready.
    pub unready_seconds: i64,
    pub is_terminating: bool,
    /// Whether it still exists although its grace period has ended, as on a node that is down.
    pub is_overdue: bool,
    /// Whether it has the [`SURPLUS_LABEL`](crate::names::SURPLUS_LABEL).
    pub is_marked_surplus: bool,
    /// Whether the pod mounts the peer certificates.
    pub has_certificates: bool,
    /// Why the pod cannot run; `None` if no problem is known.
    pub trouble: Option<String>,
    /// Whether it mounts a server certificate for clients.
    pub has_client_tls: bool,
    /// The names of its volume claims.
    pub claims: Vec<String>,
    /// Whether one of them has been deleted. Kubernetes then removes the volume as soon as the pod stops.
    pub is_volume_deleted: bool,
    /// Whether the kernel has killed it for its memory, and it has not run for long since.
    pub is_out_of_memory: bool,
    /// Whether its node or its volume has been gone for `replaceLostAfterSeconds`.
    pub is_lost: bool,
}

/// The fields of a member's volume claim that the planner needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Volume {
    pub class: Option<String>,
    /// The bytes that the claim requests, and those that it has once it is bound.
    pub requested: Option<u64>,
    pub capacity: Option<u64>,
    /// See [`OUTDATED_ANNOTATION`](operator_api::OUTDATED_ANNOTATION).
    pub is_outdated: bool,
    pub is_deleted: bool,
    /// The group whose data it holds, once its member has joined.
    pub group_id: Option<String>,
}

/// The observed state of one of the group's StatefulSets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StatefulSet {
    pub uid: String,
    pub replicas: i32,
    /// The size of the volumes that new pods get; none without volumes.
    pub volume_size: Option<Quantity>,
    /// Their class, and the name of their template.
    pub volume_class: Option<String>,
    pub claim_template: Option<String>,
    /// Labels and annotations of the volume claim template; none without volumes.
    pub claim_metadata: Option<ClaimMetadata>,
    /// Whether the StatefulSet is being deleted. It is then recreated and adopts the running pods.
    pub is_terminating: bool,
    /// Generation of the custom resource for which it was last applied.
    pub of_generation: Option<i64>,
    /// Hash of the configuration that new pods get.
    pub config_hash: Option<String>,
    /// Value of the annotation [`LIVE_CONFIG_ANNOTATION`](crate::names::LIVE_CONFIG_ANNOTATION).
    pub live_config: Option<String>,
    /// The group's part in fleet upgrades; empty for edge caches.
    pub fleet: fleet::Mark,
    /// Value of the annotation [`PODS_CERTIFICATES_ANNOTATION`](crate::names::PODS_CERTIFICATES_ANNOTATION).
    pub pods_certificates: Option<String>,
    /// Revision of new pods; `None` until the StatefulSet controller has seen the newest change.
    pub update_revision: Option<String>,
    /// The API server's reason for rejecting the StatefulSet's pods; `None` if none is known.
    pub refusal: Option<String>,
}

impl StatefulSet {
    /// Whether the pod template matches the resource's current spec.
    pub(crate) fn is_current(&self, group: &Validated) -> bool {
        self.of_generation == group.generation && self.config_hash.as_ref() == Some(&group.config_hash)
    }

    /// Names of the StatefulSet's pods that do not exist.
    pub(crate) fn missing<'a>(&self, group: &'a Validated, pods: &'a BTreeMap<String, Pod>) -> Vec<String> {
        (0..self.replicas)
            .map(|ordinal| group.names.pod(ordinal))
            .filter(|name| !pods.contains_key(name))
            .collect()
    }
}

/// The StatefulSet of the edge caches at one site.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CacheSet {
    pub stateful_set: StatefulSet,
    /// Number of pods, including terminating ones.
    pub pods: i32,
    /// Number of ready pods.
    pub ready: i32,
    /// Whether all pods have the newest revision.
    pub is_rolled_out: bool,
}

/// The observed state of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Observed {
    /// The members' pods, by name.
    pub pods: BTreeMap<String, Pod>,
    /// Their volume claims, by the pods' names.
    pub volumes: BTreeMap<String, Volume>,
    /// Whether a restore switches the group to other volumes, or back.
    pub is_switching: bool,
    /// The pods that still run on the volumes that the group leaves then. They are not among `pods`.
    pub leaving_pods: Vec<Pod>,
    /// The members' StatefulSet, if it exists.
    pub stateful_set: Option<StatefulSet>,
    /// The StatefulSets of the edge caches by name, including those of sites that were removed from the resource.
    pub caches: BTreeMap<String, CacheSet>,
    /// The durable bootstrap marker.
    pub initialization: Initialization,
    /// Each member's status, or `None` if it is unreachable. Has an entry for every pod and every desired member.
    pub answers: BTreeMap<String, Option<MemberStatus>>,
    /// Identity that the leader allocated for a new member, until it is sent to that member.
    pub offer: Option<Offer>,
    /// Whether volumes of a deleted resource may hold a group that the bootstrap marker does not know.
    pub has_old_volumes: bool,
    /// Whether the group has lost its pods because its namespace is being deleted.
    pub is_being_deleted: bool,
    /// Whether hibernation waits, because the running group may have the order for a `BootDevice`'s installation.
    pub may_install: bool,
    /// The number of zones with a node that could run a member; 0 if that is unknown.
    pub zones: usize,
}

impl Observed {
    /// The member that is the leader and holds its lease.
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

    /// The member of this name, if there is a leader and it lists one.
    fn recorded(&self, name: &str) -> Option<&GroupMember> {
        let detail = self.leader()?.detail.as_ref()?;
        detail.members.iter().find(|member| member.name == name)
    }

    /// Whether there is a leader, and it lists no member of this name.
    pub(crate) fn has_left(&self, name: &str) -> bool {
        self.leader().is_some() && self.recorded(name).is_none()
    }

    /// Whether the member itself says that it has joined and caught up.
    fn is_member_ready(&self, name: &str) -> bool {
        self.answer(name)
            .and_then(|status| status.detail.as_ref())
            .is_some_and(|detail| detail.ready)
    }
}

/// The single action that a reconcile executes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    Nothing,
    /// Execute a membership step through the admin API.
    Membership(Step),
    /// Delete a pod, so that it is recreated with the newest revision.
    Replace {
        pod: String,
        /// UID of the pod: a newer pod of the same name must not be deleted.
        uid: String,
        /// The reason, for the event.
        why: String,
    },
    /// Delete a member's pod and disk so that it rejoins empty. Its node id was removed from the group and cannot be
    /// reused.
    Reset {
        pod: String,
        /// UID of the pod: a newer pod of the same name must not be deleted.
        uid: String,
    },
    /// Mark a member's volume as outdated, because it ties the member to a node that another one shares.
    Relocate {
        pod: String,
        /// The reason, for the event.
        why: String,
    },
    /// Delete the StatefulSet and the pods of the volumes that a restore leaves.
    Vacate,
    /// Expand the volumes or mark them as outdated, and recreate the StatefulSet without restarting its pods.
    ChangeVolumes {
        /// Name of the StatefulSet: that of the members, or of some caches.
        stateful_set: String,
    },
}

/// How far the group is from its desired state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The group matches its spec.
    Complete,
    /// A change is in progress or waiting. Holds the condition's reason and message.
    Moving(&'static str, String),
    /// The members are fine, and a change waits for something that may take long, such as a remote site. Holds the
    /// condition's reason and message.
    Deferred(&'static str, String),
    /// An administrator must intervene. Holds the condition's reason and message.
    Halted(&'static str, String),
}

impl Progress {
    /// The condition's reason and message; `None` if the group matches its spec.
    pub(crate) fn pending(&self) -> Option<(&'static str, &str)> {
        match self {
            Self::Complete => None,
            Self::Moving(reason, why) | Self::Deferred(reason, why) | Self::Halted(reason, why) => {
                Some((reason, why))
            }
        }
    }

    /// The progress of a group that only waits for its StatefulSet to get the current pod template.
    fn updating_template() -> Self {
        Self::Moving(UPGRADING, "the pod template is being updated".to_owned())
    }
}

/// Reason of [`Progress::Moving`] while the operator rolls a change out to the members' pods.
pub(crate) const UPGRADING: &str = "Upgrading";

/// Reason of [`Progress::Halted`] if a replaced pod does not start.
pub(crate) const UPGRADE_FAILED: &str = "UpgradeFailed";

/// The next action for a group, and its progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Desired `replicas` of the StatefulSet right now.
    pub pods: i32,
    pub action: Action,
    pub progress: Progress,
    /// The pod that is being replaced by an upgrade, and why, while there is one.
    pub upgrading: Option<(String, String)>,
}

impl Plan {
    /// Whether the group hibernates and so should have no pods.
    pub(crate) const fn is_hibernation(&self) -> bool {
        self.pods == 0
    }

    /// Changes the progress from complete to deferred until a change has reached the edge caches too. `reconciled` is the
    /// newest generation that has reached every pod before.
    pub(crate) fn wait_for_caches(
        &mut self,
        group: &Validated,
        observed: &Observed,
        reconciled: Option<i64>,
    ) {
        if self.progress == Progress::Complete
            && !self.is_hibernation()
            && let Some(why) = caches::pending(group, observed, reconciled)
        {
            self.progress = Progress::Deferred(caches::UPDATING, why);
        }
    }

    /// Changes the progress from complete to progressing while a certificate rotation waits for members. Does not apply
    /// to a hibernating group, whose members load the newest certificates when they start.
    pub(crate) fn wait_for_certificates(&mut self, what: Option<String>) {
        if let Some(what) = what
            && self.progress == Progress::Complete
            && !self.is_hibernation()
        {
            self.progress = Progress::Moving("RenewingCertificates", what);
        }
    }
}

/// Decides the next action for a group, and reports its progress.
pub(crate) fn plan(group: &Validated, observed: &Observed) -> Plan {
    if let Some(plan) = restore::vacate(group, observed) {
        return plan;
    }
    let doomed = observed
        .pods
        .values()
        .filter(|pod| pod.is_volume_deleted && !observed.has_left(&pod.name));
    let doomed = Vec::from_iter(doomed.map(|pod| pod.name.as_str())).join(", ");
    if doomed.is_empty() {
        return hibernation::next(group, observed).unwrap_or_else(|| plan_running(group, observed));
    }
    let mut plan = plan_running(group, observed);
    if !matches!(plan.action, Action::Membership(_)) {
        plan.action = Action::Nothing;
    }
    let why = format!(
        "volume claims of {doomed} are deleted, and their data goes when these pods stop, so the operator stops none: \
         replace a deleted archive or source in the resource. For a member's own claim, take a backup, and then delete one pod \
         at a time, each once the others are ready"
    );
    plan.progress = Progress::Halted("VolumesDeleted", why);
    plan
}

fn plan_running(group: &Validated, observed: &Observed) -> Plan {
    let seats = replacement::seats(group, observed);
    let wanted = group.names.members(seats);
    let step = if let Some(why) = why_too_early(group, observed) {
        Step::Wait { why: why.to_owned() }
    } else {
        let members = membership::Observed {
            initialization: observed.initialization.clone(),
            answers: observed.answers.clone(),
            offer: observed.offer.clone(),
        };
        membership::plan(&members, &wanted)
    };
    let pods = pods(group, observed, &step, seats);
    let is_current = observed
        .stateful_set
        .as_ref()
        .is_none_or(|set| set.is_terminating || (set.is_current(group) && set.update_revision.is_some()));
    let upgrade = upgrade::next(group, observed, &step);
    let upgrading = upgrade.as_ref().and_then(|upgrade| upgrade.pod.clone());
    // A replacement that can only wait holds nothing up: its successor may need an upgrade, or another volume.
    let (replacement, waits) = match replacement::next(group, observed, &step) {
        Some((Action::Nothing, progress)) => (None, Some((Action::Nothing, progress))),
        next => (next, None),
    };
    let urgent = membership_action(observed, &step).map(|action| {
        let progress = membership_progress(group, observed, &step);
        (action, progress)
    });
    let (action, progress) = match (urgent.or(replacement), upgrade) {
        // A group starts with its current options: a restore may have refused the former ones.
        (Some((Action::Membership(Step::Initialize { .. }), _)), Some(upgrade))
            if upgrade.action != Action::Nothing =>
        {
            (upgrade.action, upgrade.progress)
        }
        // Membership changes take priority over upgrades. But if the membership step can only wait, the upgrade
        // proceeds: the members may be waiting because their current version does not run at all.
        (Some(next), _) => next,
        (None, Some(upgrade)) => (upgrade.action, upgrade.progress),
        (None, None) => volumes::next(group, observed.stateful_set.as_ref())
            .or(waits)
            .or_else(|| caches::volumes(group, observed))
            .unwrap_or_else(|| (Action::Nothing, membership_progress(group, observed, &step))),
    };
    let progress = match progress {
        // Outdated pods can be identified only once the pod template is current and the StatefulSet controller has
        // observed it.
        Progress::Complete if !is_current => Progress::updating_template(),
        progress => progress,
    };
    Plan {
        pods,
        action,
        progress,
        upgrading,
    }
}

/// What to wait for while too few members have responded to bootstrap the group safely.
///
/// A missing bootstrap marker may have been lost, so only the members' disks show whether a group already exists. A
/// majority of empty disks proves that none can run. A deleted resource's volume may still hold the last copy of one.
fn why_too_early(group: &Validated, observed: &Observed) -> Option<&'static str> {
    let answered = Vec::from_iter(observed.answers.values().flatten());
    let may_hide_group = observed.has_old_volumes && answered.iter().all(|status| status.node_id.is_none());
    // A restore can be taken back only until its group exists, so that waits until it could have a quorum.
    let has_begun = match observed.initialization {
        Initialization::Never => false,
        Initialization::Asked { .. } => {
            !observed.is_switching || answered.iter().any(|status| status.node_id.is_some())
        }
        Initialization::Done { .. } => true,
    };
    match answered.len() {
        _ if has_begun => None,
        count if count <= group.replicas_usize() / 2 => {
            Some("waiting for a majority of the members to start")
        }
        count if count < group.replicas_usize() && may_hide_group => {
            Some("waiting for all members to start, because their volumes may hold a deleted resource's data")
        }
        _ => None,
    }
}

/// The `replicas` value that the StatefulSet should have now. Scaling up takes effect at once. Scaling down waits until
/// the members in the surplus pods have left the group.
fn pods(group: &Validated, observed: &Observed, step: &Step, wanted: i32) -> i32 {
    let there = match &observed.stateful_set {
        Some(found) => found.replicas,
        // The StatefulSet was deleted, by the operator or by a user, but its pods are still members.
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

/// Number of pods needed to run every voter of a leaderless group; 0 if the group has a leader.
///
/// Scaling or deleting the StatefulSet by hand can stop members that are still voters. An election may need their
/// votes, even if the resource no longer wants those members.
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

/// Converts a membership step into an action. `None` if the step needs no action now, so that an upgrade may proceed.
fn membership_action(observed: &Observed, step: &Step) -> Option<Action> {
    match step {
        Step::Wait { .. } | Step::Stuck { .. } | Step::Done => None,
        // Nothing to do here: scaling down the StatefulSet deletes the pods of removed members (see `pods`), and
        // `claims.rs` handles their volumes.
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
        Step::Initialize { member, .. } => {
            Progress::Moving("Initializing", format!("{member} bootstraps the group"))
        }
        Step::RecordInitialized { .. } => Progress::Moving("Initializing", "the group exists".to_owned()),
        Step::AddLearner { member, .. } => {
            Progress::Moving("AddingMember", format!("{} joins the group", member.name))
        }
        Step::Join { member, .. } => Progress::Moving("AddingMember", format!("{member} joins the group")),
        Step::Promote { node_id, .. } => Progress::Moving(
            "AddingMember",
            format!("the member with the node id {node_id} is promoted to a voter"),
        ),
        Step::Remove { node_id, .. } => Progress::Moving(
            "RemovingMember",
            format!("the member with the node id {node_id} leaves the group of {members}"),
        ),
        Step::Transfer { leader, .. } => Progress::Moving(
            "RemovingMember",
            format!("{leader} transfers leadership before it leaves the group"),
        ),
        Step::Reset { member } => Progress::Moving(
            "ResettingMember",
            format!("{member} was removed from the group, and restarts with an empty disk"),
        ),
        Step::Retire { member } => Progress::Moving(
            "RemovingMember",
            format!("{member} has left the group and is being stopped"),
        ),
    }
}

/// Progress of a group whose membership is complete. Pods may still be unready or terminating.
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
        None if observed.pods.len() > group.replicas_usize() => Progress::Moving(
            "RemovingMember",
            "the pods of removed members are terminating".to_owned(),
        ),
        None => volumes::expansion(group, observed).unwrap_or(Progress::Complete),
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
