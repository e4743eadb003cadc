//! Watches the `QuorateRestore` objects of one kind of group, and writes their statuses. Each group's own reconcile runs
//! its restores, because only that may change its volumes. Does I/O.

use std::sync::Arc;

use futures::{Stream, StreamExt as _};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::SignedDuration;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, Resource as _, ResourceExt as _};
use operator_api::resources::{QuorateRestore, RestorePhase};

use crate::api_server::watch_config;
use crate::apply::{self, Apply};
use crate::decoded::Decoded;
use crate::kinds::Group;
use crate::observe::now;
use crate::records::GroupKey;
use crate::status::kstatus;

/// How long a restore may wait for its group.
pub(crate) const WAIT_MAX: SignedDuration = SignedDuration::from_hours(1);

/// The restores in one namespace or in all. There are few, so they need no index.
pub(crate) struct Restores(Store<Decoded<QuorateRestore>>);

impl Restores {
    /// Returns the restores, and the stream that keeps them current. It yields each group that has a changed one.
    pub(crate) fn watch<K: Group>(
        api: Api<Decoded<QuorateRestore>>,
    ) -> (Self, impl Stream<Item = ObjectRef<Decoded<K>>> + Send + use<K>) {
        let (store, writer) = reflector::store();
        let changes = watcher(api, watch_config())
            .default_backoff()
            .reflect(writer)
            .touched_objects();
        // Without the CRD the watch keeps failing, and there are no restores.
        let groups = changes.filter_map(|changed| {
            let key = changed.ok().and_then(|changed| group_of::<K>(changed.whole()?));
            std::future::ready(key.map(|key| ObjectRef::new(&key.name).within(&key.namespace)))
        });
        (Self(store), groups)
    }

    /// The unfinished restores of the groups that `wanted` selects, in the order in which they run.
    pub(crate) fn unfinished<K: Group>(&self, wanted: impl Fn(&GroupKey) -> bool) -> Vec<QuorateRestore> {
        let all = self.0.state();
        let whole = all.iter().map(Arc::as_ref).filter_map(Decoded::whole);
        let own = whole.filter(|restore| {
            is_unfinished(restore) && group_of::<K>(restore).is_some_and(|key| wanted(&key))
        });
        let mut own = Vec::from_iter(own.cloned());
        own.sort_by_key(|restore| {
            let created = restore.creation_timestamp().map(|time| time.0);
            (
                phase(restore) == RestorePhase::Waiting,
                created,
                restore.name_any(),
            )
        });
        own
    }
}

fn group_of<K: Group>(restore: &QuorateRestore) -> Option<GroupKey> {
    (serde_json::json!(restore.spec.of.kind) == *K::kind(&())).then(|| GroupKey {
        namespace: restore.namespace().unwrap_or_default(),
        name: restore.spec.of.name.clone(),
    })
}

fn phase(restore: &QuorateRestore) -> RestorePhase {
    restore
        .status
        .as_ref()
        .map(|status| status.phase)
        .unwrap_or_default()
}

/// Whether a restore has not begun within [`WAIT_MAX`]. It must not take back what was written long after someone asked for it.
pub(crate) fn has_expired(restore: &QuorateRestore, now: &Time) -> bool {
    let age = restore
        .creation_timestamp()
        .map(|created| now.0.duration_since(created.0));
    phase(restore) == RestorePhase::Waiting && age.is_some_and(|age| age > WAIT_MAX)
}

pub(crate) fn is_unfinished(restore: &QuorateRestore) -> bool {
    !phase(restore).is_final() && restore.meta().deletion_timestamp.is_none()
}

/// Writes a restore's status if it is new.
pub(crate) async fn report(
    client: &Client,
    restore: &QuorateRestore,
    phase: RestorePhase,
    message: &str,
) -> Result<(), Apply> {
    let status = kstatus::of_restore(restore, phase, message, &now());
    if restore
        .status
        .as_ref()
        .is_some_and(|former| (former.phase, &former.message) == (phase, &status.message))
    {
        return Ok(());
    }
    let (namespace, name) = (restore.namespace().unwrap_or_default(), restore.name_any());
    apply::status::<QuorateRestore>(client, (&namespace, &name), &status).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_expires_after_an_hour_unless_it_has_begun() {
        for (phase, time, expected) in [
            ("Waiting", "09:59", false),
            ("Waiting", "10:01", true),
            ("Restoring", "10:01", false),
        ] {
            let restore = serde_json::json!({
                "metadata": {"name": "undo", "creationTimestamp": "2027-01-04T09:00:00Z"},
                "spec": {"of": {"kind": "KvCluster", "name": "store"}, "to": "latest"},
                "status": {"phase": phase, "message": ""},
            });
            let now = Time(format!("2027-01-04T{time}:00Z").parse().unwrap());
            let restore = serde_json::from_value(restore).unwrap();
            assert_eq!(has_expired(&restore, &now), expected, "{phase} at {time}");
        }
    }
}
