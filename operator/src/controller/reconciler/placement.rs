//! Improves a group that matches its spec: moves a member off a shared node, or leadership into the preferred zone.

use std::time::Duration;

use base::error_chain;
use k8s_openapi::api::core::v1::{Node, NodeSelector, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;
use tokio::time::Instant;

use super::GroupReconciler;
use crate::apply::{Apply, is_gone};
use crate::kinds::Group;
use crate::memory::ResourceState;
use crate::names::SURPLUS_LABEL;
use crate::plan::{Action, Progress, nodes, placement};
use crate::validate::Storage;

/// The least time between two attempts, so that one that has no effect disturbs little.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum number of nodes whose pods one attempt lists.
const CANDIDATES_MAX: usize = 8;

/// A volume that only some nodes can mount.
#[derive(Default)]
struct Tie {
    nodes: NodeSelector,
    /// Whether a storage driver has made it, and so can make another one elsewhere.
    is_provisioned: bool,
}

impl<K: Group> GroupReconciler<'_, K> {
    /// Adds such an action to a plan that has none.
    pub(super) async fn place(&mut self, memory: &mut ResourceState) {
        let is_idle = self.plan.progress == Progress::Complete && self.plan.action == Action::Nothing;
        if !is_idle
            || self.plan.is_hibernation()
            || memory.placed.is_some_and(|at| at.elapsed() < ATTEMPT_INTERVAL)
        {
            return;
        }
        if placement::crowded(self.observed).is_empty() {
            memory.tried_nodes.clear();
        } else if placement::may_move(self.group, self.observed) {
            memory.placed = Some(Instant::now());
            match self.move_apart(memory).await {
                Ok(Some(action)) => return self.plan.action = action,
                Ok(None) => {}
                Err(error) => tracing::debug!(
                    error = error_chain(&error),
                    "cannot tell whether a member can move"
                ),
            }
        }
        if let Some(transfer) = placement::transfer(self.group, self.observed) {
            memory.placed = Some(Instant::now());
            self.plan.action = Action::Membership(transfer);
        }
    }

    /// Gives the [`SURPLUS_LABEL`] to the pods beyond `replicas`, and to no others.
    pub(super) async fn mark_surplus(&self) -> Result<(), Apply> {
        let api = Api::<Pod>::namespaced(self.context.shared.client.clone(), &self.group.names.namespace);
        for pod in self.observed.pods.values() {
            let is_surplus = self.group.names.ordinal(&pod.name) >= Some(self.group.replicas);
            if is_surplus != pod.is_marked_surplus && !pod.is_terminating {
                let patch = Patch::Merge(
                    json!({"metadata": {"labels": {SURPLUS_LABEL: is_surplus.then_some("true")}}}),
                );
                let patched = api.patch(&pod.name, &PatchParams::default(), &patch).await;
                is_gone(patched, || format!("labelling the pod {}", pod.name))?;
            }
        }
        Ok(())
    }

    /// Acts only if another node is known to have room. A member whose volume can follow just restarts. Another one is replaced.
    async fn move_apart(&self, memory: &mut ResourceState) -> kube::Result<Option<Action>> {
        let shared = &self.context.shared;
        for (pod, members) in placement::crowded(self.observed) {
            let is_better = |node: &Node| {
                placement::members_on(self.observed, &node.name_any()) + 1 < members
                    && !memory.tried_nodes.contains(&node.name_any())
                    && nodes::admits(node, &self.group.pod)
            };
            let mut candidates = shared.cluster.nodes.state_filter(is_better);
            if candidates.is_empty() {
                continue;
            }
            let tie = self.tie(&pod.name).await?;
            let follows = |node: &Node| tie.as_ref().is_none_or(|tie| nodes::selects(&tie.nodes, node));
            let may_replace = tie.as_ref().is_some_and(|tie| tie.is_provisioned)
                && self.group.replace_lost_after_seconds.is_some();
            candidates.retain(|node| may_replace || follows(node));
            candidates.sort_by_key(|node| !follows(node));
            for node in candidates.iter().take(CANDIDATES_MAX) {
                let name = node.name_any();
                let there = ListParams::default().fields(&format!(
                    "spec.nodeName={name},status.phase!=Succeeded,status.phase!=Failed"
                ));
                let running = Api::<Pod>::all(shared.client.clone()).list(&there).await?;
                if nodes::has_room(node, &running.items, &self.group.pod.resources) {
                    let why = format!("it shares its node with another member, and the node {name} has room");
                    memory.tried_nodes.insert(name);
                    let (pod, uid) = (pod.name.clone(), pod.uid.clone());
                    return Ok(Some(match follows(node) {
                        true => Action::Replace { pod, uid, why },
                        false => Action::Relocate { pod, why },
                    }));
                }
            }
        }
        Ok(None)
    }

    /// What ties a member to nodes; `None` if all can mount its volume.
    async fn tie(&self, pod: &str) -> kube::Result<Option<Tie>> {
        if let Storage::Ephemeral { .. } = self.group.storage {
            return Ok(None);
        }
        let client = &self.context.shared.client;
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &self.group.names.namespace);
        let claim = claims.get(&self.group.names.volume_claim_of(pod)).await?;
        let Some(name) = claim.spec.and_then(|spec| spec.volume_name) else {
            return Ok(Some(Tie::default()));
        };
        let volume = Api::<PersistentVolume>::all(client.clone()).get(&name).await?;
        let is_provisioned = volume
            .annotations()
            .contains_key("pv.kubernetes.io/provisioned-by");
        let volume = volume.spec.unwrap_or_default();
        // A host's directory says nothing about its node, and would be empty on another one.
        let nowhere = volume.host_path.map(|_| NodeSelector::default());
        let nodes = volume
            .node_affinity
            .and_then(|affinity| affinity.required)
            .or(nowhere);
        Ok(nodes.map(|nodes| Tie {
            nodes,
            is_provisioned,
        }))
    }
}
