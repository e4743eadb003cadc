//! Which sources the NetworkPolicy of a group admits. Pure.

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use operator_api::resources::{CommonSpec, PodPart};

use super::{Settings, pod_fragment};
use crate::kinds::Invalid;

/// Sources that are admitted besides the group's own pods. `None` admits all.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Ingress {
    pub clients: Option<Vec<NetworkPolicyPeer>>,
    pub admin: Option<Vec<NetworkPolicyPeer>>,
    /// The namespace of the operator, which has to reach the admin port.
    pub operator_namespace: String,
}

/// The admitted sources; `None` if the resource disables the NetworkPolicy.
pub(super) fn ingress(spec: &CommonSpec, settings: &Settings) -> Result<Option<Ingress>, Invalid> {
    let given = spec.network_policy.as_ref();
    if given.is_some_and(|given| !given.enabled) {
        return Ok(None);
    }
    Ok(Some(Ingress {
        clients: read(
            "networkPolicy.clientsFrom",
            given.and_then(|given| given.clients_from.as_deref()),
        )?,
        admin: read(
            "networkPolicy.adminFrom",
            given.and_then(|given| given.admin_from.as_deref()),
        )?,
        operator_namespace: settings.namespace.clone(),
    }))
}

fn read(field: &str, given: Option<&[PodPart]>) -> Result<Option<Vec<NetworkPolicyPeer>>, Invalid> {
    let Some(given) = given else { return Ok(None) };
    let peers: Result<Vec<_>, _> = given.iter().map(|peer| pod_fragment::read(field, peer)).collect();
    peers.map(Some)
}
