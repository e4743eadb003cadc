//! What the operator remembers of each resource between two rounds. All of it may be lost at any time: a
//! restarted operator finds everything again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kube::runtime::watcher;
use kube::{Resource, ResourceExt};
use operator_api::membership::{Initialization, Offer};
use operator_api::resources::GroupStatus;
use tokio::time::Instant;

use crate::ip_family::IpFamily;
use crate::plan::Progress;
use crate::plan::claims::Wanted;
use crate::plan::slices::SliceState;

/// An object's kind and name.
pub(crate) type ChildKey = (String, String);

/// Something that was seen, and since when it has been the same; `None` before it is seen.
pub(crate) type Since<T> = Option<(T, Instant)>;

/// Notes what is seen now. Returns for how long it has been the same.
pub(crate) fn lasting<T: PartialEq>(since: &mut Since<T>, seen: T, now: Instant) -> Duration {
    match since {
        Some((known, since)) if *known == seen => now - *since,
        _ => {
            *since = Some((seen, now));
            Duration::ZERO
        }
    }
}

/// What is remembered of one resource.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// What was last applied of each child object.
    pub applied: BTreeMap<ChildKey, Applied>,
    /// Identity that the leader made for a new member, until it is handed over to that member.
    pub offer: Option<Offer>,
    /// Token of the admin API, and the mark whether the group was founded; `None` before they are read.
    pub secret: Option<(String, Initialization)>,
    /// What the renewal of the certificates between members waits for, if for anything, and when it was last
    /// checked.
    pub renewal: Option<(Option<String>, Instant)>,
    /// Whether the NetworkPolicies were deleted, since the resource wants none.
    pub has_no_network_policy: bool,
    /// The ConfigMaps that were kept when all others were deleted.
    pub pruned_for: Vec<String>,
    /// What the volume claims of each StatefulSet were last brought in line with, by its name.
    pub claims: BTreeMap<String, Wanted>,
    /// The states of the leader's EndpointSlices.
    pub slices: BTreeMap<IpFamily, Since<SliceState>>,
    /// The status that was last written, and when.
    pub status: Option<(GroupStatus, Instant)>,
    pub progress: Since<Progress>,
    /// Whether pods are missing.
    pub are_pods_missing: Since<bool>,
    /// Rounds that failed in a row.
    pub failures: u32,
    /// The last error that was logged, so that it is not logged again at each retry.
    pub complaint: String,
}

/// What was applied of a child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Applied {
    /// A hash of the object as it was sent.
    pub hash: [u8; 32],
    /// The `version` of the object after that.
    pub version: String,
}

/// The memories of all resources, by UID.
#[derive(Debug, Default)]
pub(crate) struct Memories {
    entries: Mutex<BTreeMap<String, Entry>>,
}

#[derive(Debug, Default)]
struct Entry {
    memory: Arc<tokio::sync::Mutex<Memory>>,
    seen: Seen,
}

/// What was seen of a resource's children since the last round.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    /// Versions that the watches reported; `None` for a child that was deleted.
    versions: BTreeMap<ChildKey, Option<String>>,
    /// Whether a watch began anew, and may have missed something.
    is_incomplete: bool,
}

impl Memories {
    /// The memory of a resource, with the versions of its children that were seen since it was last taken.
    pub(crate) fn take(&self, uid: &str) -> (Arc<tokio::sync::Mutex<Memory>>, Seen) {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = entries.entry(uid.to_owned()).or_default();
        (Arc::clone(&entry.memory), std::mem::take(&mut entry.seen))
    }

    /// Notes a watch event of a child.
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
                let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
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
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        for owner in child.owner_references() {
            // A resource without an entry had no round yet: its first round applies every child anyway.
            if let Some(entry) = entries.get_mut(&owner.uid) {
                entry.seen.versions.insert(key.clone(), version.clone());
            }
        }
    }

    /// Forgets the resources that are gone.
    pub(crate) fn keep(&self, is_there: impl Fn(&str) -> bool) {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|uid, _| is_there(uid));
    }
}

impl Memory {
    /// Forgets children that were changed or deleted since they were applied, so that they are applied again.
    pub(crate) fn notice(&mut self, seen: Seen) {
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

/// Changes when somebody changes what an object should be. That is the generation, which ignores the status,
/// or the resource version for kinds that have no generation.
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
        let memories = Memories::default();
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
        // The watch starts again: what was deleted in the meantime is not reported.
        assert!(!is_applied_after(&Event::Init));
    }
}
