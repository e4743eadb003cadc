//! Keeps a deleted resource visible until its group has dropped the record, or is deleted too. Does I/O.

use std::sync::Arc;

use futures::StreamExt as _;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, Resource as _, ResourceExt as _};
use serde_json::json;

use super::{Index, Record, WRITES_MAX};
use crate::decoded::Decoded;

const FINALIZER: &str = "quorate.dev/record";

/// Maximum number of resources that one call adds the finalizer to.
const ADDED_MAX: usize = 250;

/// Adds the finalizer to the resources that lack it. The next round retries after a failure.
pub(crate) async fn add_finalizers<R: Record>(client: &Client, resources: &[Arc<Decoded<R>>]) {
    let lacking = Vec::from_iter(
        resources
            .iter()
            .filter(|resource| !has(resource))
            .take(ADDED_MAX)
            .cloned(),
    );
    let adding = futures::stream::iter(lacking).for_each_concurrent(WRITES_MAX, |resource| async move {
        set(client, &resource, true).await;
    });
    adding.await;
}

/// Lets these deleted resources go.
pub(crate) async fn finish_deletions<R: Record>(
    client: &Client,
    index: &Index<R>,
    deleted: Vec<Arc<Decoded<R>>>,
) {
    let finishing = futures::stream::iter(deleted).for_each_concurrent(WRITES_MAX, |resource| async move {
        if !has(&resource) || set(client, &resource, false).await {
            index.forget(&resource);
        }
    });
    finishing.await;
}

/// Whether the resource has the finalizer.
pub(super) fn has<R: Record>(resource: &Decoded<R>) -> bool {
    resource
        .finalizers()
        .iter()
        .any(|finalizer| finalizer == FINALIZER)
}

/// Returns whether the change was made. The resource's version keeps it from undoing another controller's.
async fn set<R: Record>(client: &Client, resource: &Decoded<R>, is_wanted: bool) -> bool {
    let others = resource
        .finalizers()
        .iter()
        .map(String::as_str)
        .filter(|other| *other != FINALIZER);
    let finalizers = Vec::from_iter(others.chain(is_wanted.then_some(FINALIZER)));
    let patch =
        json!({"metadata": {"resourceVersion": resource.meta().resource_version, "finalizers": finalizers}});
    let (namespace, name) = (resource.namespace().unwrap_or_default(), resource.name_any());
    let api = Api::<Decoded<R>>::namespaced(client.clone(), &namespace);
    match api
        .patch(&name, &PatchParams::default(), &Patch::Merge(patch))
        .await
    {
        Ok(_) => return true,
        Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
        Err(error) => {
            tracing::warn!(kind = %R::kind(&()), namespace, name, %error, "cannot change the finalizer")
        }
    }
    false
}
