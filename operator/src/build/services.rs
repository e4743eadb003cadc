//! The Services of a group.

use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{add, metadata};
use crate::validate::Validated;

/// Headless Service that gives each pod a name, also before it is ready: members must find each other to
/// become ready.
pub(super) fn pods(group: &Validated) -> Service {
    Service {
        metadata: metadata(group, group.names.pods_service()),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".to_owned()),
            publish_not_ready_addresses: Some(true),
            selector: Some(group.names.selector()),
            ports: Some(vec![
                tcp("peer", group.names.peer_port()),
                tcp("admin", group.names.admin_port()),
            ]),
            ..families(group)
        }),
        ..Service::default()
    }
}

/// The client Service. It usually has no selector, because the leader writes the EndpointSlice itself. It has a
/// selector only if it routes to every member.
pub(super) fn clients(group: &Validated) -> Service {
    let shape = &group.service;
    let mut ports: Vec<_> = client_ports(group).collect();
    if let Some(first) = ports.first_mut() {
        first.node_port = shape.node_port;
    }
    let mut object = Service {
        metadata: metadata(group, group.names.resource.clone()),
        spec: Some(ServiceSpec {
            type_: Some(shape.type_.to_owned()),
            selector: group.serves_everywhere.then(|| group.names.selector()),
            ports: Some(ports),
            external_traffic_policy: shape.external_traffic_policy.map(str::to_owned),
            load_balancer_class: shape.load_balancer_class.clone(),
            load_balancer_source_ranges: (!shape.load_balancer_source_ranges.is_empty())
                .then(|| shape.load_balancer_source_ranges.clone()),
            ..families(group)
        }),
        ..Service::default()
    };
    if !group.serves_everywhere {
        skip_mirroring(&mut object);
    }
    add(object.metadata.labels.get_or_insert_default(), &shape.labels);
    if !shape.annotations.is_empty() {
        object.metadata.annotations = Some(shape.annotations.clone());
    }
    object
}

/// The client Service of the edge caches at one site. It prefers a cache in the client's own zone.
pub(super) fn caches(caches: &Validated) -> Service {
    Service {
        metadata: metadata(caches, caches.names.stateful_set()),
        spec: Some(ServiceSpec {
            selector: Some(caches.names.selector()),
            ports: Some(client_ports(caches).collect()),
            // `PreferClose` is the only value that Kubernetes 1.33 supports; `PreferSameNode` needs 1.34.
            traffic_distribution: Some("PreferClose".to_owned()),
            ..families(caches)
        }),
        ..Service::default()
    }
}

/// The leader-only Service, for groups whose client Service routes to every member. It has no selector.
pub(super) fn leader(group: &Validated) -> Service {
    let mut object = Service {
        metadata: metadata(group, group.names.leader_service()),
        spec: Some(ServiceSpec {
            ports: Some(client_ports(group).collect()),
            ..families(group)
        }),
        ..Service::default()
    };
    skip_mirroring(&mut object);
    object
}

/// A selector that an administrator adds leaves an Endpoints object behind, which Kubernetes would turn into EndpointSlices.
/// That object inherits this label.
fn skip_mirroring(service: &mut Service) {
    let labels = service.metadata.labels.get_or_insert_default();
    labels.insert(
        "endpointslice.kubernetes.io/skip-mirror".to_owned(),
        "true".to_owned(),
    );
}

fn client_ports(group: &Validated) -> impl Iterator<Item = ServicePort> {
    group.ports.iter().map(|port| ServicePort {
        name: Some(port.name.to_owned()),
        port: port.service_port.into(),
        protocol: Some(port.protocol.to_owned()),
        target_port: Some(IntOrString::Int(port.route_port().into())),
        ..ServicePort::default()
    })
}

/// The Service of all ready members, for requests that any member can serve.
pub(super) fn every_member(group: &Validated) -> Service {
    let mut ports = vec![tcp("admin", group.names.admin_port())];
    let open = group.ports.iter();
    let open = open.filter_map(|port| Some((port, port.member_port?)));
    ports.extend(open.map(|(port, member_port)| ServicePort {
        name: Some(port.name.to_owned()),
        port: port.service_port.into(),
        protocol: Some(port.protocol.to_owned()),
        target_port: Some(IntOrString::Int(member_port.into())),
        ..ServicePort::default()
    }));
    Service {
        metadata: metadata(group, group.names.every_member_service()),
        spec: Some(ServiceSpec {
            selector: Some(group.names.selector()),
            ports: Some(ports),
            ..families(group)
        }),
        ..Service::default()
    }
}

fn families(group: &Validated) -> ServiceSpec {
    let shape = &group.service;
    ServiceSpec {
        ip_families: (!shape.ip_families.is_empty()).then(|| {
            let families = shape.ip_families.iter();
            families.map(|family| family.name().to_owned()).collect()
        }),
        ip_family_policy: shape.ip_family_policy.map(str::to_owned),
        ..ServiceSpec::default()
    }
}

fn tcp(name: &str, port: u16) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: port.into(),
        protocol: Some("TCP".to_owned()),
        target_port: Some(IntOrString::String(name.to_owned())),
        ..ServicePort::default()
    }
}
