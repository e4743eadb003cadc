//! The watch cache of one kind of record, arranged by group, so that no group visits the records of another.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::error_chain;
use futures::{Stream, StreamExt as _};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Resource as _, ResourceExt as _};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Record;
use crate::api_server::watch_config;
use crate::decoded::Decoded;
use crate::metrics::Metrics;

/// Names a group among those of its kind.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct GroupKey {
    pub namespace: String,
    pub name: String,
}

/// All resources of one kind, in one namespace or in all. Clones share them.
#[derive(Clone)]
pub(crate) struct Index<R>(Arc<Mutex<Groups<R>>>);

struct Groups<R> {
    /// `None` until the API server has listed them.
    listed: Option<ByGroup<R>>,
    /// What a running list request has returned so far.
    listing: ByGroup<R>,
}

type ByGroup<R> = BTreeMap<GroupKey, OfGroup<R>>;

struct OfGroup<R> {
    resources: BTreeMap<String, Arc<Decoded<R>>>,
    /// When the group was last compared with its resources, or else when the first of these was seen.
    observed: Instant,
    /// Why the last attempt has failed.
    error: Option<String>,
}

/// A group's resources of one kind, by name.
pub(crate) struct Listed<R> {
    pub wanted: Vec<Arc<Decoded<R>>>,
    /// Those whose deletion has yet to take effect.
    pub deleted: Vec<Arc<Decoded<R>>>,
}

/// For how long a group has not been observed, and why, if that is known.
pub(crate) struct Silence {
    pub lasts: Duration,
    pub error: Option<String>,
}

impl<R> Default for Listed<R> {
    fn default() -> Self {
        Self {
            wanted: Vec::new(),
            deleted: Vec::new(),
        }
    }
}

impl<R> Default for Index<R> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Groups {
            listed: None,
            listing: BTreeMap::new(),
        })))
    }
}

impl<R: Record> Index<R> {
    /// Keeps the index current while it is polled. Yields each group whose resources have changed, apart from their
    /// statuses.
    pub(crate) fn follow(
        &self,
        api: Api<Decoded<R>>,
        metrics: Metrics,
    ) -> impl Stream<Item = GroupKey> + Send + use<R> {
        let (index, shown) = (self.clone(), self.clone());
        metrics.show_records(R::kind(&()).into_owned(), move |visit| shown.states(visit));
        let events = watcher(api, watch_config()).default_backoff().modify(|resource| {
            // 5,000 devices fit into little memory only without these.
            let metadata = resource.meta_mut();
            (metadata.managed_fields, metadata.annotations, metadata.labels) = (None, None, None);
        });
        events.flat_map(move |event| {
            futures::stream::iter(match event {
                Ok(event) => index.apply(event),
                // Without the CRD there are no such resources.
                Err(watcher::Error::InitialListFailed(kube::Error::Api(status))) if status.code == 404 => {
                    index.apply(Event::Init);
                    index.apply(Event::InitDone)
                }
                Err(error) => {
                    metrics.watch_failed(&R::kind(&()));
                    tracing::warn!(kind = %R::kind(&()), error = error_chain(&error), "a watch failed; restarting it");
                    Vec::new()
                }
            })
        })
    }

    fn apply(&self, event: Event<Decoded<R>>) -> Vec<GroupKey> {
        let Groups { listed, listing } = &mut *self.0.lock();
        match (event, listed.as_mut()) {
            (Event::Init, _) => listing.clear(),
            (Event::InitApply(resource), _) => drop(insert(listing, resource)),
            (Event::InitDone, _) => {
                let former = listed.replace(std::mem::take(listing)).unwrap_or_default();
                return former
                    .keys()
                    .chain(listed.iter().flat_map(BTreeMap::keys))
                    .cloned()
                    .collect();
            }
            (Event::Apply(resource), Some(groups)) => return Vec::from_iter(insert(groups, resource)),
            (Event::Delete(mut resource), Some(groups)) => {
                // A resource without the finalizer is gone before its deletion has taken effect, so the index keeps it.
                let metadata = resource.meta_mut();
                metadata
                    .deletion_timestamp
                    .get_or_insert_with(crate::observe::now);
                (metadata.finalizers, metadata.generation) = (None, None);
                return Vec::from_iter(insert(groups, resource));
            }
            (_, None) => {}
        }
        Vec::new()
    }

    /// A group's resources; `None` until they are listed.
    pub(crate) fn of(&self, key: &GroupKey) -> Option<Listed<R>> {
        let groups = self.0.lock();
        let resources = groups
            .listed
            .as_ref()?
            .get(key)
            .into_iter()
            .flat_map(|group| group.resources.values());
        let (wanted, deleted) = resources
            .cloned()
            .partition(|resource| resource.meta().deletion_timestamp.is_none());
        Some(Listed { wanted, deleted })
    }

    /// Drops a resource whose deletion has taken effect, unless a new one has its name.
    pub(super) fn forget(&self, resource: &Decoded<R>) {
        let (key, name) = (key_of(resource), resource.name_any());
        if let Some(groups) = self.0.lock().listed.as_mut()
            && let Some(group) = groups.get_mut(&key)
            && group
                .resources
                .get(&name)
                .is_some_and(|known| known.uid() == resource.uid())
        {
            group.resources.remove(&name);
            if group.resources.is_empty() {
                groups.remove(&key);
            }
        }
    }

    /// The namespace, the group and the [state](operator_api::resources::RecordStatus::state) of each resource.
    fn states(&self, visit: &mut dyn FnMut(&str, &str, &str)) {
        for (key, group) in self.0.lock().listed.iter().flatten() {
            for resource in group.resources.values() {
                visit(
                    &key.namespace,
                    &key.name,
                    R::conditions(&mut super::status_of(resource)).state(resource.meta()),
                );
            }
        }
    }

    /// Records an attempt to compare a group with its resources.
    pub(crate) fn note(&self, key: &GroupKey, outcome: Result<(), String>) {
        if let Some(group) = self
            .0
            .lock()
            .listed
            .as_mut()
            .and_then(|groups| groups.get_mut(key))
        {
            group.error = outcome.err();
            if group.error.is_none() {
                group.observed = Instant::now();
            }
        }
    }

    /// The groups that have resources, and have not been observed for this long.
    pub(super) fn unobserved(&self, at_least: Duration) -> Vec<(GroupKey, Silence)> {
        let groups = self.0.lock();
        let silent = groups
            .listed
            .iter()
            .flatten()
            .filter(|(_, group)| group.observed.elapsed() >= at_least);
        let silence = |group: &OfGroup<R>| Silence {
            lasts: group.observed.elapsed(),
            error: group.error.clone(),
        };
        silent.map(|(key, group)| (key.clone(), silence(group))).collect()
    }
}

/// Returns the resource's group, unless only its status has changed.
fn insert<R: Record>(groups: &mut ByGroup<R>, resource: Decoded<R>) -> Option<GroupKey> {
    let key = key_of(&resource);
    let group = groups.entry(key.clone()).or_insert_with(|| OfGroup {
        resources: BTreeMap::new(),
        observed: Instant::now(),
        error: None,
    });
    let version = |resource: &Decoded<R>| {
        let meta = resource.meta();
        (resource.uid(), meta.generation, meta.deletion_timestamp.is_some())
    };
    let new = version(&resource);
    let former = group.resources.insert(resource.name_any(), Arc::new(resource));
    former.is_none_or(|former| version(&former) != new).then_some(key)
}

fn key_of<R: Record>(resource: &Decoded<R>) -> GroupKey {
    let name = match resource {
        Decoded::Whole(whole) => whole.cluster(),
        Decoded::Partly(object) => object.spec["cluster"]["name"].as_str().unwrap_or_default(),
    };
    GroupKey {
        namespace: resource.namespace().unwrap_or_default(),
        name: name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use operator_api::resources::KvUser;
    use serde_json::json;

    use super::*;

    #[test]
    fn unfinished_list_never_looks_like_deleted_resources() {
        let user = |name: &str| {
            let spec = json!({"cluster": {"name": "store"}, "grants": []});
            serde_json::from_value(json!({"metadata": {"name": name, "namespace": "lab"}, "spec": spec}))
                .unwrap()
        };
        let (index, key) = (Index::<KvUser>::default(), key_of::<KvUser>(&user("any")));
        for (event, names, is_change) in [
            (Event::InitApply(user("a")), None, false),
            (Event::InitDone, Some("a"), true),
            (Event::Apply(user("a")), Some("a"), false),
            (Event::Init, Some("a"), false),
            (Event::InitApply(user("b")), Some("a"), false),
            (Event::InitDone, Some("b"), true),
            (Event::Delete(user("b")), Some(""), true),
        ] {
            assert_eq!(index.apply(event).contains(&key), is_change);
            let found = index
                .of(&key)
                .map(|users| String::from_iter(users.wanted.iter().map(|user| user.name_any())));
            assert_eq!(found.as_deref(), names);
        }
        let deleted = index.of(&key).unwrap().deleted;
        assert_eq!(
            String::from_iter(deleted.iter().map(|user| user.name_any())),
            "b",
            "`a` is only absent"
        );
        index.forget(&deleted[0]);
        assert!(index.of(&key).unwrap().deleted.is_empty());
    }
}
