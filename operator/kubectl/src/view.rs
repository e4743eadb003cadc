//! What Kubernetes and the members say about a group: types, and what follows from them alone. Pure.

use std::collections::BTreeMap;

use operator_api::membership::recovery::{self, Quorum};
use operator_api::resources::{GroupSpec, GroupStatus};
pub(crate) use operator_api::resources::{KINDS, Kind};
use operator_api::{LeaderEpoch, MemberStatus, Role};
use serde::Serialize;

/// A group as it was seen.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Group {
    /// The kind of its resource.
    pub kind: String,
    /// The namespace of the resource and of all its objects.
    pub namespace: String,
    /// The resource's name.
    pub name: String,
    /// The generation of the specification.
    pub generation: Option<i64>,
    /// Whether the operator is told to change nothing.
    pub is_paused: bool,
    /// Whether the clients' Service leads to every member, not only to the leader.
    pub serves_everywhere: bool,
    /// The part of the specification that all kinds share; `None` if it cannot be read.
    pub spec: Option<GroupSpec>,
    /// The status that the operator wrote.
    pub status: GroupStatus,
    /// Its pods, by name.
    pub pods: BTreeMap<String, Pod>,
    /// The status of each member, by name, or the reason why it did not answer.
    pub answers: BTreeMap<String, Result<MemberStatus, String>>,
    /// Where the leader's EndpointSlices lead, by the name of the slice.
    pub routes: BTreeMap<String, Route>,
    /// The Service for clients; `None` if there is none, or if it belongs to another resource.
    pub address: Option<Address>,
    /// The other resource that owns the Service of this name, such as `AdcHub chat`.
    pub name_taken_by: Option<String>,
    /// The group's PodDisruptionBudget.
    pub budget: Option<Budget>,
    /// The volumes of its members, by the name of the claim.
    pub volumes: BTreeMap<String, Volume>,
    /// What could not be looked at, and why.
    pub unseen: Vec<String>,
}

/// A pod.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Pod {
    pub node: Option<String>,
    /// Whether Kubernetes calls it ready.
    pub is_ready: bool,
    /// `Pending`, `Running` ...
    pub phase: String,
    /// How often its container was started again.
    pub restarts: i32,
    /// Why it does not run.
    pub trouble: Option<String>,
}

/// Where an EndpointSlice of the leader leads.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Route {
    pub pod: Option<String>,
    pub addresses: Vec<String>,
    /// The leader's epoch in the annotation of the slice.
    pub epoch: Option<String>,
}

/// The Service for clients, as they see it.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Address {
    /// `ClusterIP`, `NodePort` or `LoadBalancer`.
    pub type_: String,
    /// Where it is reached: addresses of the load balancer, else of the cluster.
    pub hosts: Vec<String>,
    /// `69/UDP`, with the node's port after a colon if there is one.
    pub ports: Vec<String>,
    /// Whether it has a selector. It must have none, unless it leads to every member.
    pub has_selector: bool,
}

/// A PodDisruptionBudget.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Budget {
    /// Pods that may be evicted now.
    pub disruptions_allowed: i32,
}

/// A PersistentVolumeClaim.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Volume {
    /// `Bound`, `Pending` or `Lost`.
    pub phase: String,
    /// The size that was asked for.
    pub requested: Option<String>,
    /// The size that the volume has.
    pub capacity: Option<String>,
    pub class: Option<String>,
}

/// A member that reported itself as the leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Leader<'a> {
    pub status: &'a MemberStatus,
    /// Raft term and node id of this leader.
    pub epoch: LeaderEpoch,
}

impl Group {
    /// `TftpCluster/boot`.
    pub(crate) fn title(&self) -> String {
        format!("{}/{}", self.kind, self.name)
    }

    /// The statuses of all members that answered.
    pub(crate) fn answered(&self) -> impl Iterator<Item = &MemberStatus> {
        self.answers.values().flatten()
    }

    /// The serving leader. If several members say that they serve as leader, this is the one with the latest
    /// epoch.
    pub(crate) fn leader(&self) -> Option<Leader<'_>> {
        self.answered()
            .filter(|status| status.role == Role::Leader && serving(status))
            .filter_map(|status| {
                let epoch = LeaderEpoch {
                    term: status.term,
                    node_id: status.node_id?,
                };
                Some(Leader { status, epoch })
            })
            .max_by_key(|leader| leader.epoch)
    }

    /// Whether the members that answered have a quorum.
    pub(crate) fn quorum(&self) -> Quorum<'_> {
        recovery::quorum(self.answered())
    }

    /// What to do if too few members with data answer to elect a leader.
    pub(crate) fn lost_quorum(&self) -> Option<String> {
        match self.quorum() {
            Quorum::Missing(outage) if !outage.has_majority() => {
                Some(outage.advice(&self.command("recover")))
            }
            _ => None,
        }
    }

    /// The command line of `kubectl quorate` that does `verb` to this group.
    pub(crate) fn command(&self, verb: &str) -> String {
        format!("kubectl quorate -n {} {verb} {}", self.namespace, self.name)
    }

    /// What to do about a member whose node may be gone; none if its pod is known to be on a working node, or if the
    /// group has no leader and may need its volume.
    pub(crate) fn lost_node(&self, name: &str) -> Option<String> {
        let pod = self.pods.get(name)?;
        let is_silent = matches!(self.answers.get(name), Some(Err(_)));
        let may_be_lost = pod.node.is_none() || (pod.phase == "Running" && pod.trouble.is_none());
        (is_silent && may_be_lost && self.leader().is_some()).then(|| {
            format!(
                "if the node of {name} is gone for good, run `{} {name}`",
                self.command("replace")
            )
        })
    }

    /// Whether it is to have no pods, which is as it should be then.
    pub(crate) fn hibernates(&self) -> bool {
        self.condition("Hibernated").is_some()
    }

    /// How many members there should be now; 0 if the specification cannot be read.
    pub(crate) fn wanted(&self) -> usize {
        if self.hibernates() {
            return 0;
        }
        let replicas = self.spec.as_ref().map_or(0, |spec| spec.replicas);
        usize::try_from(replicas).unwrap_or(0)
    }

    /// Names of all members that have a pod, that answered, or that the status lists. They are sorted by the
    /// number at their end.
    pub(crate) fn names(&self) -> Vec<String> {
        let reported = self.status.members.iter().map(|member| member.name.clone());
        let mut names: Vec<_> = self
            .pods
            .keys()
            .chain(self.answers.keys())
            .cloned()
            .chain(reported)
            .collect();
        names.sort_by_key(|name| {
            let number = name
                .rsplit('-')
                .next()
                .and_then(|digits| digits.parse::<u32>().ok());
            (number.unwrap_or(u32::MAX), name.clone())
        });
        names.dedup();
        names
    }

    /// How many log entries a member is behind the leader; `None` if that is not known.
    pub(crate) fn lag(&self, name: &str) -> Option<u64> {
        let leader = self.leader()?.status;
        let detail = leader.detail.as_ref()?;
        if leader.name == name {
            return Some(0);
        }
        let matched = detail
            .members
            .iter()
            .find(|member| member.name == name)
            .and_then(|member| member.matched_index);
        matched.map(|matched| detail.last_log_index.saturating_sub(matched))
    }

    /// The condition of this type in the status.
    pub(crate) fn condition(
        &self,
        type_: &str,
    ) -> Option<&k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition> {
        self.status
            .conditions
            .iter()
            .find(|condition| condition.type_ == type_)
    }
}

fn serving(status: &MemberStatus) -> bool {
    status.detail.as_ref().is_some_and(|detail| detail.serving)
}
