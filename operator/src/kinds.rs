//! The kinds of custom resources, and everything in which they differ. The rest of the operator is generic over
//! [`Group`].

mod adc;
pub(crate) mod archive;
mod invalid;
mod kv;
mod restore;
mod tftp;

use std::fmt::Debug;
use std::net::IpAddr;
use std::path::Path;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{KeyToPath, SecretVolumeSource, Volume};
use kube::{CustomResourceExt, Resource};
use operator_api::ServiceKind;
use operator_api::config::{CacheLimits, Protocol, ServerTls, ServiceSettings};
use operator_api::resources::{
    AdcHub, CommonSpec, GroupStatus, KvCluster, LocalName, ResourceStatus, RestoreSpec, SchedulingSpec,
    SecretKeyRef, ServiceSpec, StorageSpec, TftpCluster,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::names::{ADMIN_PORT, PEER_PORT, SECRET_MODE};

pub(crate) use invalid::Invalid;
pub(crate) use restore::file as restore_file;

/// A kind of custom resource.
pub(crate) trait Group:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + CustomResourceExt
    + Clone
    + Debug
    + Serialize
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    /// The service that its members run.
    const SERVICE: ServiceKind;

    /// Whether the service's rules or limits go by a client's address, so that the client Service must keep it.
    const USES_CLIENT_ADDRESSES: bool = false;

    /// The part of the spec that all kinds share.
    fn group(&self) -> &CommonSpec;

    /// The status that the operator wrote last.
    fn reported(&self) -> Option<&ResourceStatus>;

    /// The conditions and members in that status.
    fn status(&self) -> Option<&GroupStatus> {
        self.reported().map(|status| &status.group)
    }

    /// A mistake that refuses a new spec, although a group can run with it.
    fn flaw(&self) -> Option<String> {
        None
    }

    /// Why this resource waits for a statement, if its group runs by the `recorded` spec.
    fn lacks_statement(&self, _recorded: &serde_json::Value) -> Option<String> {
        None
    }

    /// States the defaults that have changed between releases, so that a record of the spec keeps its meaning.
    /// `is_recorded` is whether the spec comes from such a record.
    fn state_defaults(&mut self, _is_recorded: bool) {}

    /// The memory that a member usually needs for as much data as the resource allows, and at most; `None` if that does not
    /// follow from the resource.
    fn memory_needed(&self) -> Option<(operator_api::Bytes, operator_api::Bytes)> {
        None
    }

    /// Whether the operator creates a store's first `KvUser`.
    fn has_default_user(&self) -> bool {
        false
    }

    /// The certificate of a store's client ports, if they use TLS.
    fn server_certificate(&self) -> Option<ServerCertificate> {
        None
    }

    /// Whether the pods mount a tokens file without entries, so that only `KvUser`s have access.
    fn admits_only_users(&self) -> bool {
        false
    }

    /// The most that a store's `KvUser` may get; empty if there is no limit.
    fn allowed_grants(&self) -> &[operator_api::resources::KvGrant] {
        &[]
    }

    /// The service's part of the members' configuration.
    fn service_config(&self, listen: IpAddr) -> Result<ServiceSettings, Invalid>;

    /// The port that every member serves, leader or not, if the service has one.
    fn member_port(&self) -> Option<u16> {
        None
    }

    /// The HTTP port that every member serves, if the resource enables one.
    fn web_port(&self) -> Result<Option<ClientPort>, Invalid> {
        Ok(None)
    }

    /// Additional volumes that members of this kind mount, beyond those common to all kinds.
    fn mounts(&self) -> Vec<Mount> {
        Vec::new()
    }

    /// The files that an option names and that the operator copies into the group's configuration, so that a change
    /// does not wait for the kubelet.
    fn stored_files(&self) -> Vec<StoredFile<'_>> {
        Vec::new()
    }

    /// Whether the client Service routes to every member. A second Service then routes to the leader only.
    fn serves_everywhere(&self) -> bool {
        false
    }

    /// The backup to restore the group from, if any.
    fn restore_from(&self) -> Option<&RestoreSpec> {
        None
    }

    /// Whether the group's Secret also holds a key that encrypts user passwords.
    fn keeps_passwords(&self) -> bool {
        false
    }

    /// The group's edge caches, one entry per site.
    fn caches(&self) -> Vec<Caches<'_>> {
        Vec::new()
    }

    /// Additional volumes that edge caches of this kind mount, beyond those common to all kinds.
    fn cache_mounts(&self) -> Vec<Mount> {
        Vec::new()
    }
}

/// A file of the group's configuration, in a key of a Secret or a ConfigMap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredFile<'a> {
    /// The option that names the file, such as `service.tokensFile`.
    pub option: &'static str,
    pub is_secret: bool,
    /// The name of the Secret or ConfigMap.
    pub object: &'a str,
    pub key: &'a str,
}

/// Where the certificate of the client ports comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerCertificate {
    /// The name of its Secret.
    pub secret: String,
    /// Set if the operator issues it: its names besides those of the group's Services and pods.
    pub issued_for: Option<Vec<String>>,
}

/// The spec of the edge caches at one site.
#[derive(Debug, Clone)]
pub(crate) struct Caches<'a> {
    pub name: &'a str,
    pub replicas: i32,
    pub scheduling: &'a SchedulingSpec,
    /// The limits, with `budget` always set.
    pub limits: CacheLimits,
    pub storage: &'a StorageSpec,
    /// As [`Group::memory_needed`], for one cache.
    pub memory_needed: Option<(operator_api::Bytes, operator_api::Bytes)>,
}

/// A callback that is generic over the kind of resource.
pub(crate) trait Visitor {
    /// Called once for each kind.
    fn visit<K: Group>(&mut self);
}

/// Calls the visitor for every kind.
pub(crate) fn each(visitor: &mut impl Visitor) {
    visitor.visit::<TftpCluster>();
    visitor.visit::<KvCluster>();
    visitor.visit::<AdcHub>();
}

/// The name of a boot server's HTTP port, also with TLS.
pub(crate) const WEB_PORT_NAME: &str = "http";

/// A port that clients use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClientPort {
    /// The port's name in the Service, the EndpointSlice and the pod.
    pub name: &'static str,
    /// `UDP` or `TCP`.
    pub protocol: &'static str,
    pub service_port: u16,
    /// Port of the pod at which the leader serves.
    pub pod_port: u16,
    /// The pod port to use when clients arrive only through a Service, not at a virtual IP.
    pub inner_port: u16,
    /// The port that every member serves, leader or not, if the service has one. The `-read` Service routes to it.
    pub member_port: Option<u16>,
}

impl ClientPort {
    /// Derives the main client port from a resource's spec.
    pub(crate) fn of<K: Group>(resource: &K) -> Result<Self, Invalid> {
        let service = K::SERVICE;
        let given = &resource.group().service;
        let service_port = given.port.map_or(Ok(service.service_port()), |port| {
            u16::try_from(port).map_err(|_| Invalid::OutOfRange {
                field: "service.port",
                value: port.into(),
                expected: "from 1 to 65535",
            })
        })?;
        let member_port = resource.member_port();
        check_port(given, "service.port", service_port, member_port)?;
        let inner_port = shifted(given, service.client_port());
        Ok(Self {
            name: service.name(),
            protocol: match service.protocol() {
                Protocol::Udp => "UDP",
                Protocol::Tcp => "TCP",
            },
            service_port,
            pod_port: pod_port(given, inner_port, service_port),
            inner_port,
            member_port,
        })
    }

    /// Describes an HTTP port that every member serves. `field` is the spec field that sets the port number, for error
    /// messages.
    fn web(given: &ServiceSpec, field: &'static str, service_port: u16) -> Result<Self, Invalid> {
        check_port(given, field, service_port, None)?;
        let inner_port = shifted(given, WEB_PORT);
        let pod_port = pod_port(given, inner_port, service_port);
        Ok(Self {
            name: WEB_PORT_NAME,
            protocol: "TCP",
            service_port,
            pod_port,
            inner_port,
            member_port: Some(pod_port),
        })
    }

    /// The distinct pod ports: the leader's port, and the port that every member serves if that differs.
    pub(crate) fn pod_ports(&self) -> impl Iterator<Item = u16> {
        let another = self.member_port.filter(|port| *port != self.pod_port);
        std::iter::once(self.pod_port).chain(another)
    }

    /// The `targetPort` of the client Service. Prefers the port that every member keeps open, if the service has one. A
    /// former leader then still accepts connections while the nodes update their routes.
    pub(crate) fn route_port(&self) -> u16 {
        self.member_port.unwrap_or(self.pod_port)
    }
}

/// Adds `service.portOffset` to one of the pods' default ports.
fn shifted(given: &ServiceSpec, port: u16) -> u16 {
    port.saturating_add(given.port_offset.unwrap_or_default())
}

/// The port on which the pod listens. With a virtual IP this is the Service's port, because no node translates the port
/// of traffic to a virtual IP.
fn pod_port(given: &ServiceSpec, inner: u16, service_port: u16) -> u16 {
    if given.addresses.is_empty() {
        inner
    } else {
        service_port
    }
}

fn check_port(
    given: &ServiceSpec,
    field: &str,
    service_port: u16,
    member_port: Option<u16>,
) -> Result<(), Invalid> {
    let own = [PEER_PORT, ADMIN_PORT].map(|port| shifted(given, port));
    let is_taken = own.contains(&service_port) || member_port == Some(service_port);
    if given.addresses.is_empty() || !is_taken {
        return Ok(());
    }
    Err(Invalid::Service(format!(
        "`{field}` is {service_port}: choose another one, since members need this port themselves, and with \
         `service.addresses` pods listen on it directly"
    )))
}

/// A read-only volume mount of the members' pods.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Mount {
    pub volume: Volume,
    /// The mount path.
    pub path: String,
}

/// The name of the volume with the server certificate for client TLS.
pub(crate) const CLIENT_TLS_VOLUME: &str = "client-tls";

/// Mounts the Secret with the server certificate for client TLS.
fn client_tls_mount(secret: Option<&LocalName>) -> Option<Mount> {
    let keys = [CERTIFICATE, CERTIFICATE_KEY].map(|key| (key, key));
    secret.map(|secret| keys_mount(CLIENT_TLS_VOLUME, &secret.name, CLIENT_TLS_DIR, &keys))
}

/// Paths of the server certificate and key that [`client_tls_mount`] mounts.
fn server_tls(secret: Option<&LocalName>) -> Option<ServerTls> {
    secret.map(|_| ServerTls {
        cert_file: Path::new(CLIENT_TLS_DIR).join(CERTIFICATE),
        key_file: Path::new(CLIENT_TLS_DIR).join(CERTIFICATE_KEY),
    })
}

/// Mounts one entry of a Secret as `file`, which is also the entry's usual key.
fn secret_mount(volume: &str, secret: &SecretKeyRef, path: &str, file: &str) -> Mount {
    keys_mount(volume, &secret.name, path, &[(secret.key_or(file), file)])
}

/// Mounts keys of a Secret under these names, as files that only members may read.
fn keys_mount(volume: &str, secret: &str, path: &str, keys: &[(&str, &str)]) -> Mount {
    let items = keys.iter().map(|(key, file)| KeyToPath {
        key: (*key).to_owned(),
        path: (*file).to_owned(),
        ..KeyToPath::default()
    });
    Mount {
        volume: Volume {
            name: volume.to_owned(),
            secret: Some(SecretVolumeSource {
                secret_name: Some(secret.to_owned()),
                items: Some(items.collect()),
                default_mode: Some(SECRET_MODE),
                ..SecretVolumeSource::default()
            }),
            ..Volume::default()
        },
        path: path.to_owned(),
    }
}

/// The pods' HTTP port behind a Service.
const WEB_PORT: u16 = 8069;

/// Where the certificate for clients is mounted.
const CLIENT_TLS_DIR: &str = "/etc/quorate/client-tls";

/// Key of the certificate in a Secret of the type `kubernetes.io/tls`.
const CERTIFICATE: &str = "tls.crt";

/// Key of the private key in a Secret of the type `kubernetes.io/tls`.
const CERTIFICATE_KEY: &str = "tls.key";
