//! The observed state of a group, from Kubernetes and from its members, and facts derived from it. Pure.

use std::collections::BTreeMap;

use operator_api::membership::recovery::{self, Quorum};
use operator_api::resources::{CommonSpec, GroupStatus, RecoverablePeriod};
pub(crate) use operator_api::resources::{KINDS, Kind};
use operator_api::{LeaderEpoch, MemberStatus, Role};
use serde::Serialize;

/// The observed state of a group.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Group {
    /// The kind of its resource.
    pub kind: String,
    /// The namespace of the resource and of all its objects.
    pub namespace: String,
    /// The resource's name.
    pub name: String,
    /// Generation of the resource's spec.
    pub generation: Option<i64>,
    /// Whether reconciliation is paused.
    pub is_paused: bool,
    /// Whether the client Service routes to every member instead of only to the leader.
    pub serves_everywhere: bool,
    /// The part of the spec that all kinds share; `None` if it cannot be parsed.
    pub spec: Option<CommonSpec>,
    /// The status that the operator wrote.
    pub status: GroupStatus,
    /// The field of that name in the status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub continuous_backup: Option<RecoverablePeriod>,
    /// What the group began from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<operator_api::verdict::GroupOrigin>,
    /// The members' pods, by name.
    pub pods: BTreeMap<String, Pod>,
    /// Each member's status, or why it is unreachable, by name.
    pub answers: BTreeMap<String, Result<MemberStatus, String>>,
    /// Targets of the leader's EndpointSlices, by slice name.
    pub routes: BTreeMap<String, Route>,
    /// The Service for clients; `None` if there is none, or if it belongs to another resource.
    pub address: Option<Address>,
    /// The other resource that owns the Service of this name, such as `AdcHub chat`.
    pub name_taken_by: Option<String>,
    /// The group's PodDisruptionBudget.
    pub budget: Option<Budget>,
    /// The volumes of its members, by the name of the claim.
    pub volumes: BTreeMap<String, Volume>,
    /// Objects that could not be read, with the errors.
    pub unseen: Vec<String>,
    /// Its profiles, devices and users that are not ready, each with the reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unready_records: Vec<String>,
}

/// A pod.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Pod {
    pub node: Option<String>,
    /// Whether the pod's `Ready` condition is true.
    pub is_ready: bool,
    /// `Pending`, `Running` ...
    pub phase: String,
    /// Restart count of the container.
    pub restarts: i32,
    /// Why the pod is not running, if known.
    pub trouble: Option<String>,
}

/// The target of one of the leader's EndpointSlices.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Route {
    pub pod: Option<String>,
    pub addresses: Vec<String>,
    /// The leader's epoch (Raft term and node id), from the EndpointSlice's annotation.
    pub epoch: Option<String>,
}

/// The addresses and ports at which clients reach the group's Service.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Address {
    /// `ClusterIP`, `NodePort` or `LoadBalancer`.
    pub type_: String,
    /// Addresses of the load balancer, or else the cluster IPs.
    pub hosts: Vec<String>,
    /// `69/UDP`, with the node's port after a colon if there is one.
    pub ports: Vec<String>,
    /// Whether the Service has a selector. It must have none, unless it routes to every member.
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
    /// The requested size.
    pub requested: Option<String>,
    /// The actual size.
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
    /// The resource's kind and name, such as `TftpCluster/boot`.
    pub(crate) fn title(&self) -> String {
        format!("{}/{}", self.kind, self.name)
    }

    /// The statuses of all reachable members.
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

    /// Whether the reachable members have a quorum.
    pub(crate) fn quorum(&self) -> Quorum<'_> {
        recovery::quorum(self.answered())
    }

    /// Recovery advice for the administrator if too few reachable members have data to elect a leader; otherwise
    /// `None`.
    pub(crate) fn lost_quorum(&self) -> Option<String> {
        match self.quorum() {
            Quorum::Missing(outage) if !outage.has_majority() => {
                Some(outage.advice(&self.command("recover")))
            }
            _ => None,
        }
    }

    /// The `kubectl quorate` command line that runs the subcommand `verb` on this group.
    pub(crate) fn command(&self, verb: &str) -> String {
        format!("kubectl quorate -n {} {verb} {}", self.namespace, self.name)
    }

    /// Advice on replacing a member whose node may be gone. `None` if the member's pod is on a working node. Also
    /// `None` if the group has no leader, because a recovery may then need the member's volume.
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

    /// Whether the group hibernates, so that missing pods are expected.
    pub(crate) fn hibernates(&self) -> bool {
        self.condition("Hibernated").is_some()
    }

    /// Desired number of members right now; 0 if the spec cannot be parsed.
    pub(crate) fn wanted(&self) -> usize {
        if self.hibernates() {
            return 0;
        }
        let replicas = self.spec.as_ref().map_or(0, |spec| spec.replicas);
        usize::try_from(replicas).unwrap_or(0)
    }

    /// What the names of the members' volume claims begin with.
    pub(crate) fn claim_prefix(&self) -> String {
        format!(
            "{}-",
            self.status.volume_claim_prefix.as_deref().unwrap_or("data")
        )
    }

    /// Whether a member is beyond the wanted ones, as during a scale-down.
    pub(crate) fn is_surplus(&self, name: &str) -> bool {
        let ordinal = name
            .rsplit('-')
            .next()
            .and_then(|digits| digits.parse::<usize>().ok());
        ordinal.is_some_and(|ordinal| ordinal >= self.wanted())
    }

    /// Names of all members that have a pod, responded, or are listed in the status, sorted by ordinal.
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
