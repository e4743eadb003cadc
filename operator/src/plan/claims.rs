//! Decides who owns a group's volume claims, and when one is deleted. Pure.
//!
//! The StatefulSet's retention policy is always `Retain`, so Kubernetes never deletes a claim on its behalf. The
//! operator deletes a claim after its member has left the group. With `storage.whenDeleted: Delete` the custom resource
//! owns the claims, so the garbage collector deletes them with it, even while no operator runs.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use operator_api::membership::Initialization;

use super::{Observed, Plan};
use crate::names::{CLOSED_ANNOTATION, GROUP_ANNOTATION, MAP_RANK_ANNOTATION};
use crate::validate::{ClaimMetadata, Storage, Validated};

/// The inputs for reconciling one StatefulSet's volume claims. Claims are not watched, so the operator rereads them
/// whenever these inputs change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClaimInputs {
    /// Number of pods that the StatefulSet has now. Each must have a claim.
    pub pods: i32,
    is_kept: bool,
    metadata: ClaimMetadata,
    /// The value of [`CLOSED_ANNOTATION`].
    pub closed_by: Option<String>,
    /// The value of [`MAP_RANK_ANNOTATION`]; `None` leaves the present one.
    pub map_rank: Option<String>,
    /// A fingerprint of the current pods. It changes when a pod is replaced, because the new pod may have a new volume
    /// claim.
    pod_marks: Vec<String>,
    /// The group's membership; `None` while no leader reports it.
    membership: Option<Membership>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Membership {
    group_id: String,
    /// Ordinals of the pods that are members, or edge caches, of the group.
    ordinals: Vec<i32>,
    /// Whether scaling has finished: the members are exactly the desired ones, and the StatefulSet has no surplus pods.
    is_settled: bool,
}

/// What to do with one claim.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Change {
    Nothing,
    Delete,
    /// Write these owners, this value of [`GROUP_ANNOTATION`], and the resource's restrictions, labels and annotations.
    Update {
        owners: Vec<OwnerReference>,
        group_id: Option<String>,
    },
}

impl ClaimInputs {
    /// The inputs for the members' claims; `None` with ephemeral storage.
    pub(crate) fn of_members(group: &Validated, observed: &Observed, plan: &Plan) -> Option<Self> {
        let detail = observed.leader().and_then(|leader| leader.detail.as_ref());
        let detail = detail.filter(|detail| detail.group_id.as_ref() == group_id(observed));
        let membership = detail.zip(group_id(observed)).map(|(detail, group_id)| {
            let members = detail.members.iter();
            let ordinals = members.filter_map(|member| group.names.ordinal(&member.name));
            let mut ordinals: Vec<_> = ordinals.collect();
            ordinals.sort_unstable();
            Membership {
                group_id: group_id.clone(),
                is_settled: plan.pods <= group.replicas
                    && ordinals.iter().copied().eq(0..group.replicas)
                    && detail.members.iter().all(|member| member.voter),
                ordinals,
            }
        });
        let pod_marks = observed.pods.values().map(|pod| pod.uid.clone());
        Self::new(group, plan.pods, pod_marks.collect(), membership)
    }

    /// The inputs for the claims of the edge caches at one site, which have `pods` pods now; `None` with ephemeral
    /// storage. An edge cache has no vote, so it counts as removed as soon as `replicas` is lowered.
    pub(crate) fn of_caches(caches: &Validated, observed: &Observed, pods: i32) -> Option<Self> {
        let membership = group_id(observed).map(|group_id| Membership {
            group_id: group_id.clone(),
            ordinals: (0..caches.replicas).collect(),
            is_settled: true,
        });
        // The caches' pods are not watched, but their StatefulSet counts them.
        let set = observed.caches.get(&caches.names.stateful_set());
        let pod_marks = set.map(|set| format!("{}/{}", set.ready, set.pods));
        Self::new(caches, pods, pod_marks.into_iter().collect(), membership)
    }

    fn new(
        set: &Validated,
        pods: i32,
        pod_marks: Vec<String>,
        membership: Option<Membership>,
    ) -> Option<Self> {
        matches!(set.storage, Storage::Persistent { .. }).then(|| Self {
            pods,
            is_kept: set.storage.is_kept(),
            metadata: set.claim_metadata.clone(),
            closed_by: set.restrictions.clone(),
            map_rank: None,
            pod_marks,
            membership,
        })
    }

    /// Whether the claims need no new check when the inputs change from `self` to `next`. Merely losing the leader, as
    /// in an election, does not count as a change.
    pub(crate) fn covers(&self, next: &Self) -> bool {
        (self.pods, self.is_kept, &self.pod_marks) == (next.pods, next.is_kept, &next.pod_marks)
            && (&self.metadata, &self.closed_by, &self.map_rank)
                == (&next.metadata, &next.closed_by, &next.map_rank)
            && (next.membership.is_none() || self.membership == next.membership)
    }

    /// Decides whether to keep, update or delete the volume claim of the pod with this ordinal.
    pub(crate) fn change(&self, set: &Validated, ordinal: i32, claim: &ObjectMeta) -> Change {
        if claim.deletion_timestamp.is_some() {
            return Change::Nothing;
        }
        let annotations = claim.annotations.as_ref();
        let noted = |name| annotations.and_then(|annotations| annotations.get(name));
        let marked = noted(GROUP_ANNOTATION);
        let is_noted = noted(CLOSED_ANNOTATION) == self.closed_by.as_ref()
            && (self.map_rank.is_none() || noted(MAP_RANK_ANNOTATION) == self.map_rank.as_ref());
        let membership = self.membership.as_ref();
        let member_of = membership.filter(|membership| membership.ordinals.contains(&ordinal));
        // Check that the claim belongs to this group. A claim left by a deleted resource may hold the last copy of
        // another group's data.
        let is_of_group = match marked {
            Some(marked) => membership.is_some_and(|membership| membership.group_id == *marked),
            None => was_created_for(set, claim),
        };
        let is_used = ordinal < set.replicas.max(self.pods) || member_of.is_some();
        if !is_used && is_of_group && membership.is_some_and(|membership| membership.is_settled) {
            return Change::Delete;
        }
        let found = claim.owner_references.as_deref().unwrap_or_default();
        let owners = owners(set, found, !self.is_kept && (is_used || is_of_group));
        let group_id = member_of.map(|membership| &membership.group_id).or(marked);
        let (labels, annotations) = self.metadata.patches(claim);
        if owners == found && group_id == marked && is_noted && labels.is_empty() && annotations.is_empty() {
            return Change::Nothing;
        }
        Change::Update {
            owners,
            group_id: group_id.cloned(),
        }
    }
}

/// The desired owner references of a claim. Removes references to the StatefulSet and its pods, which earlier operator
/// versions set. Kubernetes would remove them itself only for claims whose pods exist.
fn owners(set: &Validated, found: &[OwnerReference], goes_with_resource: bool) -> Vec<OwnerReference> {
    let stays = |owner: &&OwnerReference| match owner.kind.as_str() {
        "StatefulSet" => owner.name != set.names.stateful_set(),
        "Pod" => set.names.ordinal(&owner.name).is_none(),
        // A group that has lost its Secret may return to volumes that a restore holds. Deleting that must not delete them.
        "QuorateRestore" => false,
        _ => owner.uid != set.owner.uid || goes_with_resource,
    };
    let mut owners: Vec<_> = found.iter().filter(stays).cloned().collect();
    if goes_with_resource && owners.iter().all(|owner| owner.uid != set.owner.uid) {
        // Add the resource as a plain owner, not as the controller: the StatefulSet controller warns about claims that
        // have another controller.
        owners.push(OwnerReference {
            controller: None,
            block_owner_deletion: None,
            ..set.owner.clone()
        });
    }
    owners
}

fn group_id(observed: &Observed) -> Option<&String> {
    match &observed.initialization {
        Initialization::Done { group_id } => Some(group_id),
        _ => None,
    }
}

/// Whether the claim was created by this resource's StatefulSet, rather than for an earlier resource of the same name.
fn was_created_for(set: &Validated, claim: &ObjectMeta) -> bool {
    let labels = claim.labels.as_ref();
    let has = |(name, value): (&String, &String)| labels.and_then(|labels| labels.get(name)) == Some(value);
    let times = claim.creation_timestamp.as_ref().zip(set.created.as_ref());
    set.names.selector().iter().all(has) && times.is_some_and(|(claim, resource)| claim.0 >= resource.0)
}
