//! `BootProfile`, `BootDevice` and `KvUser`: resources that each describe one record of a group. This module watches
//! them, finds those of one group, and writes their statuses. Does I/O.

pub(crate) mod boot;
mod finalizer;
mod index;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use base::error_chain;
use futures::StreamExt as _;
use k8s_openapi::NamespaceResourceScope;
use kube::core::object::HasStatus;
use kube::{Client, Resource, ResourceExt as _};
use operator_api::resources::{BootDevice, BootDeviceStatus, BootProfile, KvUser, RecordStatus};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::apply;
use crate::decoded::Decoded;
use crate::observe::now;
use crate::status::records::{Standing, update};
pub(crate) use finalizer::{add_finalizers, finish_deletions};
pub(crate) use index::{GroupKey, Index, Listed};

/// Status writes that run at a time for one group.
const WRITES_MAX: usize = 8;

/// A kind of resource that describes a record.
pub(crate) trait Record:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + HasStatus<Status: Clone + Default + PartialEq + Serialize + DeserializeOwned + Send + Sync>
    + Clone
    + Debug
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    /// The kind of its group.
    const GROUP: &str;

    /// The name of its group.
    fn cluster(&self) -> &str;

    /// The conditions in its status.
    fn conditions(status: &mut Self::Status) -> &mut RecordStatus;
}

impl Record for KvUser {
    const GROUP: &str = "KvCluster";

    fn cluster(&self) -> &str {
        &self.spec.cluster.name
    }

    fn conditions(status: &mut RecordStatus) -> &mut RecordStatus {
        status
    }
}

impl Record for BootProfile {
    const GROUP: &str = "TftpCluster";

    fn cluster(&self) -> &str {
        &self.spec.cluster.name
    }

    fn conditions(status: &mut RecordStatus) -> &mut RecordStatus {
        status
    }
}

impl Record for BootDevice {
    const GROUP: &str = "TftpCluster";

    fn cluster(&self) -> &str {
        &self.spec.cluster.name
    }

    fn conditions(status: &mut BootDeviceStatus) -> &mut RecordStatus {
        &mut status.record
    }
}

/// A status that differs from the one that the resource has.
pub(crate) struct Update<R: Record> {
    resource: Arc<Decoded<R>>,
    status: R::Status,
}

impl<R: Record> Update<R> {
    /// The status with this standing and with `change`; `None` if the resource has it already.
    pub(crate) fn of(
        resource: &Arc<Decoded<R>>,
        standing: Standing,
        change: impl FnOnce(&mut R::Status),
    ) -> Option<Self> {
        let former = status_of(resource);
        let mut status = former.clone();
        update(
            R::conditions(&mut status),
            standing,
            resource.meta().generation,
            &now(),
        );
        change(&mut status);
        let is_gone = resource.meta().deletion_timestamp.is_some() && !finalizer::has(resource);
        (status != former && !is_gone).then(|| Self {
            resource: Arc::clone(resource),
            status,
        })
    }
}

fn status_of<R: Record>(resource: &Decoded<R>) -> R::Status {
    match resource {
        Decoded::Whole(whole) => whole.status().cloned(),
        Decoded::Partly(object) => serde_json::from_value(object.status.clone()).ok(),
    }
    .unwrap_or_default()
}

/// The resource, or the standing of one that cannot be decoded.
pub(crate) fn whole<R>(resource: &Decoded<R>) -> Result<&R, Standing> {
    match resource {
        Decoded::Whole(whole) => Ok(whole),
        Decoded::Partly(object) => Err(Standing::Stalled("InvalidSpec", object.why.clone())),
    }
}

/// Writes statuses, and returns whether all were written. The caller's next round repeats the others.
pub(crate) async fn write<R: Record>(client: &Client, updates: Vec<Update<R>>) -> bool {
    let writes = futures::stream::iter(updates).map(|Update { resource, status }| async move {
        let (namespace, name) = (resource.namespace().unwrap_or_default(), resource.name_any());
        let written = apply::status::<R>(client, (&namespace, &name), &status).await;
        if let Err(error) = &written {
            tracing::warn!(kind = %R::kind(&()), namespace, name, error = error_chain(error), "cannot write a status");
        }
        written.is_ok()
    });
    !writes
        .buffer_unordered(WRITES_MAX)
        .collect::<Vec<_>>()
        .await
        .contains(&false)
}

/// Says in the status of each record whose group has not been observed that its state is unknown. Deleted records do
/// not wait for a group that is gone, so that no namespace hangs on them. Never returns.
pub(crate) async fn report_unobserved<R: Record>(
    client: &Client,
    index: &Index<R>,
    exists: impl Fn(&GroupKey) -> bool,
) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        for (key, silence) in index.unobserved(SWEEP_INTERVAL) {
            let is_gone = !exists(&key);
            if !is_gone && silence.lasts < NEW_UNKNOWN_AFTER {
                continue;
            }
            let (GroupKey { name, .. }, kind) = (&key, R::GROUP);
            let why = match &silence.error {
                _ if is_gone => "it does not exist",
                Some(error) => error,
                None => "it has no leader, or is paused",
            };
            let is_due = |resource: &&Arc<Decoded<R>>| {
                let is_new = R::conditions(&mut status_of(resource)).conditions.is_empty();
                is_gone
                    || is_new
                    || resource.meta().deletion_timestamp.is_some()
                    || silence.lasts >= UNKNOWN_AFTER
            };
            let unknown = Standing::Unknown(format!("the operator cannot use the {kind} {name}: {why}"));
            let Some(Listed { wanted, mut deleted }) = index.of(&key) else {
                continue;
            };
            if is_gone {
                finish_deletions(client, index, std::mem::take(&mut deleted)).await;
            }
            let updates = deleted
                .iter()
                .chain(&wanted)
                .filter(is_due)
                .filter_map(|resource| Update::of(resource, unknown.clone(), |_| {}));
            let updates = Vec::from_iter(updates.take(SWEPT_MAX));
            write(client, updates).await;
        }
    }
}

/// How often to look for groups that are not observed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of a group's statuses that one sweep writes, so that a group that comes back is soon left alone.
const SWEPT_MAX: usize = 200;

/// After this long, a resource without a status says that its group is not observed.
const NEW_UNKNOWN_AFTER: Duration = Duration::from_secs(15);

/// After this long, all resources do. A failover or a restart of the operator must not rewrite thousands of statuses.
const UNKNOWN_AFTER: Duration = Duration::from_secs(60);
