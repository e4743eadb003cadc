//! Validates a group's edge caches. Pure.
//!
//! They run the members' image with the members' certificates, but replicate from outside the group. Each entry of
//! `caches` is therefore described like a group of its own.

use k8s_openapi::api::core::v1::Toleration;
use operator_api::config::{CacheConfig, Durability, Endpoint, MemberConfig, ServiceSettings};
use operator_api::resources::CommonSpec;

use super::pod::{pod_shape, with_memory};
use super::{ClaimMetadata, Settings, Validated, config_text, hash, storage};
use crate::kinds::{Caches, ClientPort, Group, Invalid, Mount};
use crate::names::Names;

/// Derives the desired state of the edge caches from the already validated members.
pub(super) fn caches<K: Group>(
    resource: &K,
    members: &Validated,
    settings: &Settings,
) -> Result<Vec<Validated>, Invalid> {
    let wanted = resource.caches();
    wanted
        .iter()
        .map(|wanted| {
            let group = (resource.group(), resource.cache_mounts());
            at_one_site(wanted, group, members, settings)
        })
        .collect()
}

fn at_one_site(
    wanted: &Caches<'_>,
    (group, mounts): (&CommonSpec, Vec<Mount>),
    members: &Validated,
    settings: &Settings,
) -> Result<Validated, Invalid> {
    let names = members.names.of_cache(wanted.name.to_owned());
    let mut spec = group.clone();
    spec.storage.clone_from(wanted.storage);
    spec.scheduling.clone_from(wanted.scheduling);
    spec.service.host_network = false;
    if let Some(needed) = wanted.memory_needed {
        spec.resources = with_memory(&spec.resources, needed);
    }
    let mut pod = pod_shape(&spec, settings)?;
    pod.tolerations.extend(DISCONNECTED_TAINTS.map(stays));
    let ports = members.ports.iter().map(|port| ClientPort {
        // Edge caches have no virtual IP, so they always listen on the default pod port, even if the members do not.
        pod_port: port.inner_port,
        member_port: None,
        ..*port
    });
    let ports: Vec<_> = ports.collect();
    let agent = agent(wanted, &names, members, &ports)?;
    let config_text = config_text::config_text(&agent);
    Ok(Validated {
        replicas: wanted.replicas,
        pod,
        storage: storage(&spec)?,
        claim_metadata: ClaimMetadata::of(&spec.storage),
        ports,
        mounts,
        agent,
        config_hash: hash(&config_text),
        config_text,
        names,
        ..members.clone()
    })
}

/// Derives the edge caches' agent configuration from the members', dropping the settings that only members use.
fn agent(
    wanted: &Caches<'_>,
    names: &Names,
    members: &Validated,
    ports: &[ClientPort],
) -> Result<MemberConfig, Invalid> {
    let of_members = &members.agent;
    let peers = |names: &Names, replicas| {
        let all = names.members(replicas).into_iter();
        all.map(|pod| pod.peer_address).collect()
    };
    let cache = CacheConfig {
        members: peers(&members.names, members.replicas),
        near: match of_members.service {
            ServiceSettings::Tftp(_) => peers(names, wanted.replicas),
            // Key-value caches do not share downloads with each other, because keys are small.
            _ => Vec::new(),
        },
        limits: wanted.limits.clone(),
    };
    let wrong = |why| Invalid::Service(format!("`caches`: {}: {why}", wanted.name));
    cache.validate().map_err(wrong)?;
    let mut service = of_members.service.clone();
    let client_port = ports.first().map_or(0, |port| port.pod_port);
    match &mut service {
        ServiceSettings::Tftp(tftp) => {
            // A cache gets its files only from the group.
            tftp.sources = Vec::new();
            tftp.uploads = Vec::new();
            tftp.listen.set_port(client_port);
            if let Some((http, port)) = tftp.http.as_mut().zip(ports.last()) {
                http.listen.set_port(port.pod_port);
            }
        }
        ServiceSettings::Kv(kv) => kv.listen.set_port(client_port),
        _ => {}
    }
    let mut config = of_members.clone();
    config.peer = Endpoint {
        advertise: names.peer_address("$(POD_NAME)"),
        ..of_members.peer.clone()
    };
    config.admin = Endpoint {
        advertise: names.admin_address("$(POD_NAME)"),
        ..of_members.admin.clone()
    };
    // A cache has no replicas from which it could recover writes lost in a crash.
    config.durability = Durability::Strict;
    config.client_address = ports.first().map(|port| names.client_address(port.service_port));
    config.addresses = Vec::new();
    config.interface = None;
    config.virtual_mac = false;
    config.kubernetes = None;
    config.cache = Some(cache);
    config.restore_from = None;
    config.accepts_backup = false;
    config.restore_archived = None;
    config.restore_to = None;
    config.restore_credentials_of_moment = false;
    config.restore_skip_files.clear();
    config.continuous_backup = None;
    config.service = service;
    Ok(config)
}

/// A toleration without a time limit. Without it, Kubernetes evicts pods from a node that has been unreachable for five
/// minutes, which is exactly when an edge cache is needed.
fn stays(taint: &str) -> Toleration {
    Toleration {
        key: Some(taint.to_owned()),
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    }
}

/// The taints of a node that has lost its connection to the API server.
const DISCONNECTED_TAINTS: [&str; 2] = ["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready"];
