//! Plans for a group's edge caches, which is simple because no quorum depends on them. Pure.

use super::{Action, Observed, Progress, volumes as disks};
use crate::names::Names;
use crate::validate::Validated;

/// The StatefulSet of edge caches that were removed from the resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeftOver {
    pub names: Names,
    /// UID of the StatefulSet.
    pub uid: String,
}

/// Whether all edge caches have the resource's current configuration.
pub(crate) fn are_current(group: &Validated, observed: &Observed) -> bool {
    group.caches.iter().all(|caches| {
        let found = observed.caches.get(&caches.names.stateful_set());
        found.is_some_and(|found| found.is_rolled_out && found.stateful_set.is_current(caches))
    })
}

/// Whether a member runs the current pod template. A running site gets its own only then, because a typo would otherwise take
/// down all sites at once.
pub(crate) fn is_template_proven(group: &Validated, observed: &Observed) -> bool {
    let set = observed.stateful_set.as_ref().filter(|set| set.is_current(group));
    let revision = set.and_then(|set| set.update_revision.as_ref());
    let mut pods = observed.pods.values();
    pods.any(|pod| Some(&pod.revision) == revision && pod.ready_seconds.is_some())
}

/// Why the latest change has not reached all edge caches; `None` if it has.
///
/// Caches must have been ready once for each generation of the spec. After that, an unready cache does not count,
/// because it is normal for a remote site to be disconnected.
pub(super) fn pending(group: &Validated, observed: &Observed, reconciled: Option<i64>) -> Option<String> {
    let must_be_ready = reconciled != group.generation;
    group.caches.iter().find_map(|caches| {
        let name = caches.names.stateful_set();
        let found = observed.caches.get(&name);
        match found.filter(|found| found.is_rolled_out && found.stateful_set.is_current(caches)) {
            None => Some(format!("waiting for the edge caches {name} to be updated")),
            Some(found) if must_be_ready && found.ready < caches.replicas => Some(format!(
                "{} of the {} edge caches {name} are ready",
                found.ready, caches.replicas
            )),
            Some(_) => None,
        }
    })
}

/// Reason of [`Progress::Deferred`] while a change has not reached all edge caches.
pub(crate) const UPDATING: &str = "UpdatingCaches";

/// The StatefulSets of sites that were removed from the resource.
pub(crate) fn left_over(group: &Validated, observed: &Observed) -> Vec<LeftOver> {
    let prefix = group.names.caches_prefix();
    let is_wanted = |name: &str| {
        group
            .caches
            .iter()
            .any(|caches| caches.names.stateful_set() == name)
    };
    let others = observed.caches.iter();
    let others = others.filter(|(name, found)| !is_wanted(name) && !found.stateful_set.is_terminating);
    others
        .filter_map(|(name, found)| {
            let entry = name.strip_prefix(&prefix)?;
            Some(LeftOver {
                names: group.names.of_cache(entry.to_owned()),
                uid: found.stateful_set.uid.clone(),
            })
        })
        .collect()
}

/// The pending resize of the edge caches' volumes, if any.
pub(super) fn volumes(group: &Validated, observed: &Observed) -> Option<(Action, Progress)> {
    group.caches.iter().find_map(|caches| {
        let name = caches.names.stateful_set();
        let found = observed.caches.get(&name)?;
        let (action, progress) = disks::next(caches, Some(&found.stateful_set))?;
        let told = |why| format!("the caches {name}: {why}");
        let progress = match progress {
            Progress::Moving(reason, why) => Progress::Moving(reason, told(why)),
            Progress::Halted(reason, why) => Progress::Halted(reason, told(why)),
            other => other,
        };
        Some((action, progress))
    })
}
