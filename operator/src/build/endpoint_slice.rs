//! The EndpointSlice that routes clients to the leader. The operator creates it. After that the leader writes its own
//! address into it, and the operator steps in only if the leader does not.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use operator_api::LeaderEpoch;
use operator_api::epoch::LEADER_EPOCH_ANNOTATION;

use super::metadata;
use crate::ip_family::IpFamily;
use crate::names::SLICE_MANAGER;
use crate::plan::slices::SliceState;
use crate::validate::Validated;

/// The leader's pod, as clients reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaderEndpoint {
    pub pod: String,
    /// The pod's UID.
    pub pod_uid: String,
    pub node: String,
    /// The pod's IP addresses, at most one per family.
    pub addresses: Vec<String>,
    /// Whether the pod was created from an older revision of the resource, and so may have other addresses or ports.
    pub is_outdated: bool,
    /// The leader epoch (Raft term and node id) of the member in this pod.
    pub epoch: LeaderEpoch,
}

impl LeaderEndpoint {
    /// The address to publish in the EndpointSlice of this IP family: the group's virtual IP if it has one, otherwise
    /// the pod's IP.
    fn address(&self, group: &Validated, family: IpFamily) -> Option<String> {
        let of_group = group.agent.service_leads_to().map(|address| address.to_string());
        let mut all = of_group.chain(self.addresses.iter().cloned());
        all.find(|address| family.has(address))
    }
}

/// Builds the desired EndpointSlice. It has no endpoint if no leader is known, which happens only when it is first
/// created.
pub(crate) fn leader_slice(
    group: &Validated,
    family: IpFamily,
    leader: Option<&LeaderEndpoint>,
) -> EndpointSlice {
    let mut metadata = metadata(group, group.names.slice(family));
    metadata
        .labels
        .get_or_insert_default()
        .extend(slice_labels(group));
    let published = leader.and_then(|leader| Some((leader, leader.address(group, family)?)));
    if let Some((leader, _)) = published {
        metadata.annotations = Some(BTreeMap::from([(
            LEADER_EPOCH_ANNOTATION.to_owned(),
            leader.epoch.to_string(),
        )]));
    }
    EndpointSlice {
        metadata,
        address_type: family.name().to_owned(),
        endpoints: published
            .map(|(leader, address)| vec![endpoint(group, leader, &address)])
            .unwrap_or_default(),
        ports: Some(ports(group)),
    }
}

/// Checks whether an EndpointSlice matches what this leader should have written.
pub(crate) fn slice_state(
    found: &EndpointSlice,
    group: &Validated,
    family: IpFamily,
    leader: &LeaderEndpoint,
) -> SliceState {
    let Some(address) = leader.address(group, family) else {
        return SliceState::Right;
    };
    let labels = found.metadata.labels.clone().unwrap_or_default();
    let is_labelled = slice_labels(group)
        .iter()
        .all(|(key, value)| labels.get(key) == Some(value));
    let has_ports = leader.is_outdated || found.ports.as_deref() == Some(&ports(group));
    if !is_labelled || !has_ports {
        return SliceState::Wrong;
    }
    let published = epoch(found);
    if published.is_some_and(|published| published > leader.epoch) {
        return SliceState::Ahead(leader.epoch);
    }
    // After a leadership transfer, the former leader remains for a while as a second endpoint that is not ready.
    let first = match found.endpoints.as_slice() {
        [only] => only,
        [first, leaving] if !is_ready(leaving) => first,
        _ => return SliceState::Wrong,
    };
    let target = first.target_ref.as_ref().and_then(|target| target.name.as_ref());
    let is_right = published == Some(leader.epoch)
        && (leader.is_outdated || first.addresses == [address])
        && target == Some(&leader.pod)
        && is_ready(first);
    if is_right {
        SliceState::Right
    } else {
        SliceState::Wrong
    }
}

/// Name of the pod that an EndpointSlice routes to.
pub(crate) fn routed_pod(slice: &EndpointSlice) -> Option<String> {
    let ready = slice.endpoints.iter().find(|endpoint| is_ready(endpoint))?;
    ready.target_ref.as_ref()?.name.clone()
}

fn is_ready(endpoint: &Endpoint) -> bool {
    let conditions = endpoint.conditions.as_ref();
    conditions.and_then(|conditions| conditions.ready) != Some(false)
}

/// The leader epoch in an EndpointSlice's annotation; `None` if there is none.
fn epoch(slice: &EndpointSlice) -> Option<LeaderEpoch> {
    let annotations = slice.metadata.annotations.as_ref()?;
    annotations.get(LEADER_EPOCH_ANNOTATION)?.parse().ok()
}

fn slice_labels(group: &Validated) -> BTreeMap<String, String> {
    let slices_service = if group.serves_everywhere {
        group.names.leader_service()
    } else {
        group.names.resource.clone()
    };
    BTreeMap::from([
        ("kubernetes.io/service-name".to_owned(), slices_service),
        (
            "endpointslice.kubernetes.io/managed-by".to_owned(),
            SLICE_MANAGER.to_owned(),
        ),
    ])
}

/// The ports have the same names as in the Service: kube-proxy matches them by name and protocol.
fn ports(group: &Validated) -> Vec<EndpointPort> {
    let ports = group.ports.iter().map(|port| EndpointPort {
        name: Some(port.name.to_owned()),
        port: Some(port.route_port().into()),
        protocol: Some(port.protocol.to_owned()),
        ..EndpointPort::default()
    });
    ports.collect()
}

fn endpoint(group: &Validated, leader: &LeaderEndpoint, address: &str) -> Endpoint {
    Endpoint {
        addresses: vec![address.to_owned()],
        conditions: Some(EndpointConditions {
            ready: Some(true),
            serving: Some(true),
            terminating: Some(false),
        }),
        // MetalLB and `externalTrafficPolicy: Local` need the name of the node.
        node_name: Some(leader.node.clone()),
        target_ref: Some(ObjectReference {
            kind: Some("Pod".to_owned()),
            namespace: Some(group.names.namespace.clone()),
            name: Some(leader.pod.clone()),
            uid: Some(leader.pod_uid.clone()),
            ..ObjectReference::default()
        }),
        ..Endpoint::default()
    }
}
