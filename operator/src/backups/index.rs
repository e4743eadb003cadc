//! Finds the backups of one group in a watch cache, without visiting those of all other groups.

use std::collections::BTreeSet;
use std::sync::Arc;

use kube::ResourceExt as _;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::watcher::Event;
use operator_api::resources::{BackupOf, QuorateBackup};
use parking_lot::{Mutex, MutexGuard};

/// A backup's namespace, its group's name, and its own name.
type Key = (String, String, String);

/// A watch cache with an index by group. Cheap to clone.
#[derive(Clone)]
pub(super) struct ByGroup {
    store: Store<QuorateBackup>,
    keys: Arc<Mutex<BTreeSet<Key>>>,
}

impl ByGroup {
    pub(super) fn new(store: Store<QuorateBackup>) -> Self {
        Self {
            store,
            keys: Arc::default(),
        }
    }

    /// Follows an event that the cache has applied.
    pub(super) fn follow(&self, event: &Event<QuorateBackup>) {
        match event {
            Event::Init => {}
            Event::Apply(backup) | Event::InitApply(backup) => {
                self.keys().insert(key(backup));
            }
            Event::Delete(backup) => {
                self.keys().remove(&key(backup));
            }
            // Deletions have no event while the watch is broken.
            Event::InitDone => *self.keys() = self.store.state().iter().map(|backup| key(backup)).collect(),
        }
    }

    pub(super) fn of(&self, namespace: &str, of: &BackupOf) -> Vec<Arc<QuorateBackup>> {
        self.keys()
            .range((namespace.to_owned(), of.name.clone(), String::new())..)
            .take_while(|(space, group, _)| space == namespace && *group == of.name)
            .filter_map(|(.., name)| self.store.get(&ObjectRef::new(name).within(namespace)))
            .filter(|backup| backup.spec.of == *of)
            .collect()
    }

    fn keys(&self) -> MutexGuard<'_, BTreeSet<Key>> {
        self.keys.lock()
    }
}

fn key(backup: &QuorateBackup) -> Key {
    (
        backup.namespace().unwrap_or_default(),
        backup.spec.of.name.clone(),
        backup.name_any(),
    )
}

#[cfg(test)]
mod tests {
    use operator_api::resources::{GroupKind, QuorateBackupSpec};

    use super::*;

    #[test]
    fn group_gets_only_its_own_backups_after_a_relist() {
        let of = |kind| BackupOf {
            kind,
            name: "group".to_owned(),
        };
        let backup = |namespace: &str, kind, name| {
            let mut backup = QuorateBackup::new(
                name,
                QuorateBackupSpec {
                    of: of(kind),
                    trial: false,
                },
            );
            backup.metadata.namespace = Some(namespace.to_owned());
            backup
        };
        let (store, mut writer) = kube::runtime::reflector::store();
        let index = ByGroup::new(store);
        for event in [
            Event::Apply(backup("a", GroupKind::KvCluster, "gone")),
            Event::Init,
            Event::InitApply(backup("a", GroupKind::KvCluster, "listed")),
            Event::InitApply(backup("a", GroupKind::AdcHub, "other-kind")),
            Event::InitApply(backup("b", GroupKind::KvCluster, "listed")),
            Event::InitDone,
            Event::Apply(backup("a", GroupKind::KvCluster, "new")),
        ] {
            writer.apply_watcher_event(&event);
            index.follow(&event);
        }
        let found = index.of("a", &of(GroupKind::KvCluster));
        assert_eq!(
            Vec::from_iter(found.iter().map(|backup| backup.name_any())),
            ["listed", "new"]
        );
        assert_eq!(index.keys().len(), 4);
    }
}
