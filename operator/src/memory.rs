//! Per-resource state that the operator keeps in memory between reconciles. It may be lost at any time: a restarted
//! operator rebuilds it by observation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim};
use kube::runtime::watcher;
use kube::{Resource, ResourceExt};
use operator_api::membership::Offer;
use operator_api::resources::ResourceStatus;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::addresses::Addresses;
use crate::build::Child;
use crate::ip_family::IpFamily;
use crate::observe::GroupSecret;
use crate::plan::Progress;
use crate::plan::claims::ClaimInputs;
use crate::plan::kv_users::Credentials;
use crate::plan::slices::SliceState;

/// An object's kind and name.
pub(crate) type ChildKey = (String, String);

/// An observed value, and since when it has been unchanged; `None` before the first observation.
pub(crate) type Since<T> = Option<(T, Instant)>;

/// Records the current observation, and returns for how long it has been unchanged.
pub(crate) fn lasting<T: PartialEq>(since: &mut Since<T>, seen: T, now: Instant) -> Duration {
    match since {
        Some((known, since)) if *known == seen => now - *since,
        _ => {
            *since = Some((seen, now));
            Duration::ZERO
        }
    }
}

/// The in-memory state of one resource.
#[derive(Debug, Default)]
pub(crate) struct ResourceState {
    /// Fingerprint of the last apply of each child object.
    pub applied: BTreeMap<ChildKey, Applied>,
    /// Identity that the leader allocated for a new member, until it is sent to that member.
    pub offer: Option<Offer>,
    /// The group's Secret; `None` before it is read.
    pub secret: Option<GroupSecret>,
    /// When it was last read.
    pub secret_read: Option<Instant>,
    /// The generation and the pods' UIDs for which the volume claims were last read, and when.
    pub claims_read: Since<(Option<i64>, Vec<String>)>,
    /// The claims that were found then, by name.
    pub found_claims: BTreeMap<String, PersistentVolumeClaim>,
    /// The restore whose group has not been bootstrapped yet, and since when.
    pub unstarted_restore: Since<Option<String>>,
    /// The object of the spec that the API server refuses.
    pub refusal: Option<Refusal>,
    /// The record of the last valid spec.
    pub accepted: Option<ConfigMap>,
    /// The CA bundle for a store's clients, if there is one, and when its Secret was last read.
    pub server_ca: Option<(Option<String>, Instant)>,
    /// The generation and the addresses for which it was read.
    pub server_ca_for: Option<(Option<i64>, Addresses)>,
    /// What is in the Secret of each `KvUser`, by that resource's UID.
    pub users: BTreeMap<String, UserSecret>,
    /// The addresses of the load balancer, with the version of the Service that had them.
    pub balancer: Option<(String, Vec<String>)>,
    /// When the operator last looked for a better node or leader.
    pub placed: Option<Instant>,
    /// The nodes for which it has deleted a pod, since members began to share a node.
    pub tried_nodes: BTreeSet<String>,
    /// What the rotation of the peer certificates is waiting for, if anything, and when it was last checked.
    pub renewal: Option<(Option<String>, Instant)>,
    /// Whether the NetworkPolicies have been deleted because the resource disables them.
    pub has_no_network_policy: bool,
    /// The ConfigMaps that were current when the old ones were last pruned.
    pub pruned_for: Vec<String>,
    /// For each StatefulSet name, the inputs with which its volume claims were last reconciled. The claims are reread
    /// only when the inputs change.
    pub claims: BTreeMap<String, ClaimInputs>,
    /// The states of the leader's EndpointSlices.
    pub slices: BTreeMap<IpFamily, Since<SliceState>>,
    /// A hash of the configuration that was last sent to the leader, with the group and version that it led to.
    pub sent_config: Option<String>,
    /// The [rank](crate::validate::restrictions::map_rank) of its map file; `None` if that is unknown.
    pub map_rank: Option<usize>,
    /// The version that this reconcile has committed, which the observed members do not show yet.
    pub committed_version: Option<u64>,
    /// The status that was last written, and when.
    pub status: Option<(ResourceStatus, Instant)>,
    pub progress: Since<Progress>,
    /// Whether any of the group's pods are missing, and since when.
    pub are_pods_missing: Since<bool>,
    /// Whether hibernation waits for the withdrawal of installations, and since when.
    pub withdraws: Since<bool>,
    /// Number of consecutive failed reconciles.
    pub failures: u32,
    /// The last error that was logged, so that it is not logged again at each retry.
    pub last_error: String,
}

/// An object that the API server refuses as invalid.
#[derive(Debug)]
pub(crate) struct Refusal {
    /// The generation of the spec that it was built from.
    pub generation: Option<i64>,
    pub child: Child,
    pub why: String,
    /// When the API server last refused it.
    pub at: Instant,
}

/// The Secret of a `KvUser`, as it was last read or written.
#[derive(Debug)]
pub(crate) struct UserSecret {
    pub credentials: Credentials,
    /// A hash of the whole Secret.
    pub hash: String,
    pub at: Instant,
}

/// How long what was read from a Secret is used, because the operator need not be allowed to watch Secrets.
pub(crate) const SECRET_FRESH_FOR: Duration = Duration::from_secs(60);

/// Fingerprint of the last apply of a child object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Applied {
    /// A hash of the object as it was sent.
    pub hash: [u8; 32],
    /// The object's [`version`] after the apply.
    pub version: String,
}

/// The in-memory state of all resources, by UID.
#[derive(Debug, Default)]
pub(crate) struct ResourceStates {
    entries: Mutex<BTreeMap<String, Entry>>,
}

#[derive(Debug, Default)]
struct Entry {
    memory: Arc<tokio::sync::Mutex<ResourceState>>,
    seen: ChildEvents,
}

/// Watch events of a resource's children since the last reconcile.
#[derive(Debug, Default)]
pub(crate) struct ChildEvents {
    /// Versions that the watches reported; `None` for a child that was deleted.
    versions: BTreeMap<ChildKey, Option<String>>,
    /// Whether a watch restarted and may have missed events.
    is_incomplete: bool,
}

impl ResourceStates {
    /// Returns a resource's state, and drains the watch events of its children.
    pub(crate) fn take(&self, uid: &str) -> (Arc<tokio::sync::Mutex<ResourceState>>, ChildEvents) {
        let mut entries = self.entries.lock();
        let entry = entries.entry(uid.to_owned()).or_default();
        (Arc::clone(&entry.memory), std::mem::take(&mut entry.seen))
    }

    /// Records a watch event of a child.
    pub(crate) fn saw<K>(&self, event: &watcher::Event<K>)
    where
        K: Resource<DynamicType = ()>,
    {
        match event {
            watcher::Event::Apply(child) | watcher::Event::InitApply(child) => {
                self.note(child, Some(version(child)));
            }
            watcher::Event::Delete(child) => self.note(child, None),
            watcher::Event::Init => {
                let mut entries = self.entries.lock();
                for entry in entries.values_mut() {
                    entry.seen.is_incomplete = true;
                }
            }
            watcher::Event::InitDone => {}
        }
    }

    fn note<K>(&self, child: &K, version: Option<String>)
    where
        K: Resource<DynamicType = ()>,
    {
        let key = (K::kind(&()).into_owned(), child.name_any());
        let mut entries = self.entries.lock();
        for owner in child.owner_references() {
            // A resource without an entry has not been reconciled yet, and its first reconcile applies every child
            // anyway.
            if let Some(entry) = entries.get_mut(&owner.uid) {
                entry.seen.versions.insert(key.clone(), version.clone());
            }
        }
    }

    /// Forgets the resources that are gone.
    pub(crate) fn keep(&self, is_there: impl Fn(&str) -> bool) {
        let mut entries = self.entries.lock();
        entries.retain(|uid, _| is_there(uid));
    }
}

impl ResourceState {
    /// Forgets for how long the group has been in trouble, so that a changed spec gets its own deadlines.
    pub(crate) fn restart_deadlines(&mut self) {
        (self.progress, self.are_pods_missing, self.failures) = (None, None, 0);
    }

    /// Drops the apply fingerprints of child objects that were changed or deleted since their last apply, so that they
    /// are applied again.
    pub(crate) fn notice(&mut self, seen: ChildEvents) {
        if seen.is_incomplete {
            self.applied.clear();
        }
        for (key, version) in seen.versions {
            if self
                .applied
                .get(&key)
                .is_some_and(|applied| Some(&applied.version) != version.as_ref())
            {
                self.applied.remove(&key);
            }
        }
    }
}

/// A version that changes when an object's desired state changes: its generation, which ignores the status, or its
/// resource version for kinds without a generation.
pub(crate) fn version<K: Resource>(object: &K) -> String {
    let meta = object.meta();
    match meta.generation {
        Some(generation) if generation > 0 => generation.to_string(),
        _ => meta.resource_version.clone().unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::policy::v1::PodDisruptionBudget;

    use super::*;

    fn child(generation: i64, resource_version: &str) -> PodDisruptionBudget {
        serde_json::from_value(serde_json::json!({
            "metadata": {
                "name": "boot", "generation": generation, "resourceVersion": resource_version,
                "ownerReferences": [{"apiVersion": "v", "kind": "K", "name": "boot", "uid": "1"}],
            }
        }))
        .unwrap()
    }

    /// Whether the object still counts as applied after an event.
    fn is_applied_after(event: &watcher::Event<PodDisruptionBudget>) -> bool {
        let memories = ResourceStates::default();
        let key = ("PodDisruptionBudget".to_owned(), "boot".to_owned());
        let (memory, _) = memories.take("1");
        let mut memory = memory.try_lock().unwrap();
        let applied = Applied {
            hash: [0; 32],
            version: version(&child(3, "100")),
        };
        memory.applied.insert(key.clone(), applied);
        memories.saw(event);
        let (_, seen) = memories.take("1");
        memory.notice(seen);
        memory.applied.contains_key(&key)
    }

    #[test]
    fn changed_and_deleted_objects_are_applied_again() {
        use watcher::Event;
        // Only its status changed, which the operator does not apply.
        assert!(is_applied_after(&Event::Apply(child(3, "101"))));
        assert!(!is_applied_after(&Event::Apply(child(4, "101"))));
        assert!(!is_applied_after(&Event::Delete(child(3, "101"))));
        // The watch restarted, and does not report objects that were deleted in the meantime.
        assert!(!is_applied_after(&Event::Init));
    }
}
