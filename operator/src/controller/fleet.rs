//! Hands out the slots of a fleet upgrade across all kinds and namespaces. `plan/fleet.rs` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt;
use kube::runtime::reflector::Store;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::observe;
use crate::plan::fleet::{self, Mark, Slot};
use crate::plan::{Observed, Plan};
use crate::validate::Validated;

/// The slots of all groups.
pub(crate) struct Fleet {
    /// Maximum number of groups that roll at a time.
    limit: usize,
    /// Number of controllers, each of which registers its StatefulSets.
    controllers: usize,
    state: Mutex<State>,
}

/// Groups are identified as `NAMESPACE/NAME`, which is unique across kinds because it names their StatefulSet.
#[derive(Default)]
struct State {
    stateful_sets: Vec<Store<StatefulSet>>,
    /// When groups got a slot that the watch has not reported yet.
    granted: BTreeMap<String, Instant>,
    /// Paused groups with a slot. They do not count, so that an administrator can skip a failed group.
    paused: BTreeSet<String>,
}

/// What a reconcile does with the group's StatefulSets.
pub(super) enum Turn {
    /// Leave the existing StatefulSets as they are.
    Wait,
    /// Apply them, with this mark on the members' StatefulSet.
    Apply(Mark),
}

impl Fleet {
    /// A fleet in which `limit` groups may roll at a time. None starts before all `controllers` have registered.
    pub(crate) fn new(limit: usize, controllers: usize) -> Self {
        Self {
            limit,
            controllers,
            state: Mutex::default(),
        }
    }

    /// Registers the StatefulSets of one controller, once they have been listed.
    pub(super) fn register(&self, stateful_sets: Store<StatefulSet>) {
        self.state.lock().stateful_sets.push(stateful_sets);
    }

    /// Decides whether the pod templates with the hash `templates` may be applied, and updates the plan's progress.
    pub(super) fn turn(
        &self,
        group: &Validated,
        observed: &Observed,
        plan: &mut Plan,
        templates: String,
        is_stalled: bool,
    ) -> Turn {
        let key = format!("{}/{}", group.names.namespace, group.names.resource);
        let found = observed.stateful_set.as_ref().map(|set| &set.fleet);
        let slot = if fleet::needs_slot(group, observed, plan, &templates) {
            if let Some(why) = self.acquire(key, group.is_paused) {
                fleet::queue(plan, why);
                return Turn::Wait;
            }
            Some(Slot::Running)
        } else {
            let mut state = self.state.lock();
            state.granted.remove(&key);
            if group.is_paused && found.is_some_and(|found| found.slot.is_some()) {
                state.paused.insert(key);
            } else {
                state.paused.remove(&key);
            }
            found.and_then(|found| fleet::next_slot(group, found, plan, &templates, is_stalled))
        };
        fleet::await_templates(plan, observed, &templates);
        Turn::Apply(Mark {
            templates: Some(templates),
            slot,
        })
    }

    /// Takes a slot, or returns why the group must wait.
    fn acquire(&self, key: String, is_paused: bool) -> Option<String> {
        if is_paused {
            return Some("the group is upgraded when it is resumed".to_owned());
        }
        let mut state = self.state.lock();
        if state.stateful_sets.len() < self.controllers {
            return Some("waiting until the operator has listed all groups".to_owned());
        }
        let mut slots: BTreeMap<_, _> = state.stateful_sets.iter().flat_map(occupied).collect();
        state.granted.retain(|_, at| at.elapsed() < GRANT_TTL);
        state.paused.retain(|paused| slots.contains_key(paused));
        for granted in state.granted.keys() {
            slots.entry(granted.clone()).or_insert(Slot::Running);
        }
        slots.retain(|other, _| *other != key && !state.paused.contains(other));
        let refusal = fleet::refusal(&Vec::from_iter(slots), self.limit);
        if refusal.is_none() {
            state.granted.insert(key, Instant::now());
        }
        refusal
    }
}

/// The groups whose StatefulSets have a slot.
fn occupied(store: &Store<StatefulSet>) -> impl Iterator<Item = (String, Slot)> + use<> {
    let marked = store.state_filter(|set| observe::slot(set).is_some());
    marked.into_iter().filter_map(|set| {
        let key = format!("{}/{}", set.namespace()?, set.name_any());
        Some((key, observe::slot(&set)?))
    })
}

/// How long a slot stays reserved for a group whose StatefulSet does not show it, for example because the resource was
/// deleted. A group that fails to apply its StatefulSet renews the reservation with every retry, at most 5 minutes apart.
const GRANT_TTL: Duration = Duration::from_secs(360);
