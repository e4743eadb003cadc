//! Keeps a Service that follows the leader free of a selector, with which it would also route to followers. Does I/O.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

use super::{Apply, is_gone};
use crate::memory::version;

/// Selects the EndpointSlices that Kubernetes writes for a selector.
const OF_SELECTOR: &str = "endpointslice.kubernetes.io/managed-by=endpointslice-controller.k8s.io";

/// Removes the selector of `service`, and the EndpointSlices that came from one. Server-side apply keeps a field that
/// another manager has set, and Kubernetes keeps the slices of a removed selector. Returns the Service's resource version.
pub(super) async fn remove(
    client: &Client,
    namespace: &str,
    service: &DynamicObject,
) -> Result<String, Apply> {
    let (name, mut current) = (service.name_any(), version(service));
    let what = || format!("removing a selector from the Service {name}");
    let failed = |source| Apply::Api { what: what(), source };
    if !service.data["spec"]["selector"].is_null() {
        let services: Api<Service> = Api::namespaced(client.clone(), namespace);
        let patch = Patch::Merge(json!({"spec": {"selector": null}}));
        let patched = services.patch(&name, &PatchParams::default(), &patch).await;
        current = version(&patched.map_err(failed)?);
    }
    let slices: Api<EndpointSlice> = Api::namespaced(client.clone(), namespace);
    let selected = ListParams::default().labels(&format!("kubernetes.io/service-name={name},{OF_SELECTOR}"));
    for slice in slices.list_metadata(&selected).await.map_err(failed)? {
        let deleted = slices.delete(&slice.name_any(), &DeleteParams::default()).await;
        is_gone(deleted, what)?;
    }
    Ok(current)
}
