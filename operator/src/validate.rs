//! Converts a custom resource into `Validated`, the description of a group that all later steps use. Pure.
//!
//! The API server has already checked the resource against its schema and rules. This module adds the checks and
//! defaults that only the operator knows.

mod caches;
mod claim_metadata;
mod config_text;
mod network_policy;
mod pod;
mod pod_fragment;
pub(crate) mod restrictions;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
use kube::ResourceExt;
use operator_api::MemberConfig;
use operator_api::config::group::GroupConfig;
use operator_api::config::{Endpoint, KubernetesConfig, PeerTls};
use operator_api::resources::{
    self as api, CommonSpec, InheritedMetadata, PodMonitorSpec, RestoreType, TlsMode,
};
use sha2::{Digest, Sha256};

use crate::ip_family::IpFamily;
use crate::kinds::{ClientPort, Group, Invalid, Mount, ServerCertificate, archive, restore_file};
use crate::names::{
    DATA_CLAIM, DATA_DIR, Names, PAUSE_ANNOTATION, PEER_TLS_DIR, SERVICE_ACCOUNT_DIR, TOKEN_DIR, TOKEN_KEY,
    no_tokens_config_map,
};

pub(crate) use claim_metadata::ClaimMetadata;
pub(crate) use network_policy::Ingress;
pub(crate) use operator_api::resources::{UpgradeSpec, UpgradeType};
pub(crate) use pod::{PodShape, resources};
pub(crate) use schedule::Schedule;

/// Settings from the operator's command line.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The default image for members.
    pub agent_image: Option<String>,
    /// The namespace in which the operator runs.
    pub namespace: String,
    /// DNS domain of the cluster, such as `cluster.local`.
    pub cluster_domain: String,
    /// The cluster's default IP family for Services.
    pub ip_family: IpFamily,
    /// PodMonitor settings for resources that have none of their own.
    pub pod_monitor: PodMonitorSpec,
}

/// The desired state of a group's members, or of its edge caches at one site. Both run the same binary and are built
/// alike.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Validated {
    /// See [`restrictions::of`]. The volume claims record them.
    pub restrictions: Option<String>,
    pub names: Names,
    /// The owner reference that the resource's child objects carry.
    pub owner: OwnerReference,
    /// Generation of the spec that this was derived from.
    pub generation: Option<i64>,
    /// Creation time of the resource, by the API server's clock.
    pub created: Option<Time>,
    pub replicas: i32,
    /// Whether the group hibernates: see `plan/hibernation.rs`.
    pub hibernates: bool,
    /// Whether the operator must change nothing: see `PAUSE_ANNOTATION`.
    pub is_paused: bool,
    pub pod: PodShape,
    /// Labels and annotations for the group's objects other than pods.
    pub metadata: InheritedMetadata,
    /// How many members may be missing after an eviction.
    pub max_unavailable: i32,
    pub pod_monitor: PodMonitorSpec,
    pub storage: Storage,
    pub claim_metadata: ClaimMetadata,
    /// After how long a member whose node or volume is gone is replaced; `None` for never.
    pub replace_lost_after_seconds: Option<i64>,
    /// The clients' Service.
    pub service: ServiceShape,
    /// The ports that clients use.
    pub ports: Vec<ClientPort>,
    /// Additional volumes that members of this kind mount, beyond those common to all kinds.
    pub mounts: Vec<Mount>,
    /// Whether the client Service routes to every member instead of only to the leader.
    pub serves_everywhere: bool,
    /// Whether the group's Secret also holds a key that encrypts user passwords.
    pub keeps_passwords: bool,
    pub agent: MemberConfig,
    /// The agent's configuration, serialized for the ConfigMap.
    pub config_text: String,
    /// Hash of `config_text`, or of the text with which the pods were started: see `plan/live_config.rs`. It is a part
    /// of the ConfigMap's name.
    pub config_hash: String,
    /// Secret with the certificates between peers; `None` without TLS.
    pub tls_secret: Option<String>,
    /// Whether the operator issues the peer certificates.
    pub issues_certificates: bool,
    /// The certificate of a store's client ports; `None` without TLS.
    pub server_certificate: Option<ServerCertificate>,
    /// Whether the pods mount a tokens file without entries.
    pub admits_only_users: bool,
    pub preferred_leader_zone: Option<String>,
    /// Settings for rolling updates.
    pub upgrade: UpgradeSpec,
    /// What the NetworkPolicy admits; `None` if it is disabled.
    pub ingress: Option<Ingress>,
    /// Where backups are kept and how they are taken; `None` without an archive.
    pub backup: Option<api::BackupOptions>,
    /// The backup schedule, if any.
    pub backup_schedule: Option<Schedule>,
    /// The group's edge caches, one entry per site. Empty if this value itself describes edge caches.
    pub caches: Vec<Self>,
}

impl Validated {
    /// The moment of a point-in-time recovery, unless it is the latest.
    pub(crate) fn earlier_moment(&self) -> Option<&str> {
        self.agent.restore_to.as_deref().filter(|to| *to != "latest")
    }

    pub(crate) fn replicas_usize(&self) -> usize {
        usize::try_from(self.replicas).unwrap_or(0)
    }

    /// Makes mTLS optional, so that members also talk to peers that have no certificates yet.
    pub(crate) fn with_optional_certificates(mut self) -> Self {
        if let Some(tls) = &mut self.agent.peer_tls {
            tls.optional = true;
        }
        self.config_text = config_text::config_text(&self.agent);
        self.config_hash = hash(&self.config_text);
        self
    }

    /// The configuration without the options that members can change while they run.
    pub(crate) fn fixed_config_text(&self) -> String {
        let defaults = GroupConfig {
            options: [("service.kind".to_owned(), self.names.kind.name().into())].into(),
            files: BTreeMap::new(),
            is_managed: true,
        };
        let fixed = defaults.overlay_on(&self.agent, |_, _| true);
        fixed.map_or_else(
            |_| self.config_text.clone(),
            |fixed| config_text::config_text(&fixed),
        )
    }

    /// Iterates over the group's sets of pods: first the members, then the edge caches of each site.
    pub(crate) fn sets(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.caches)
    }

    /// Names of the ConfigMaps of the current revision.
    pub(crate) fn config_maps(&self) -> Vec<String> {
        let sets = self.sets();
        let resource = &self.names.resource;
        sets.map(|pods| pods.names.config_map(&pods.config_hash))
            .chain(self.admits_only_users.then(|| no_tokens_config_map(resource)))
            .collect()
    }
}

/// Where members keep their data.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Storage {
    /// A volume that outlives its pod.
    Persistent {
        size: Quantity,
        /// `size` in bytes.
        bytes: u64,
        class: Option<String>,
        /// Whether the volume outlives the resource too.
        is_kept: bool,
    },
    /// A disk that is deleted with its pod.
    Ephemeral { size: Quantity },
}

impl Storage {
    /// Whether members' disks outlive the resource.
    pub(crate) const fn is_kept(&self) -> bool {
        matches!(self, Self::Persistent { is_kept: true, .. })
    }
}

/// Settings of the client Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServiceShape {
    pub type_: &'static str,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub external_traffic_policy: Option<&'static str>,
    pub load_balancer_class: Option<String>,
    pub load_balancer_source_ranges: Vec<String>,
    pub node_port: Option<i32>,
    /// `ipFamilies` of the Services; empty if the cluster decides.
    pub ip_families: Vec<IpFamily>,
    pub ip_family_policy: Option<&'static str>,
    /// IP families for which the leader has an EndpointSlice.
    pub slices: Vec<IpFamily>,
}

/// Like [`validate`], and also refuses a flaw in a spec that no operator has accepted. The group of an accepted one
/// runs, and a stricter operator must keep repairing and upgrading it.
pub(crate) fn admit<K: Group>(resource: &K, settings: &Settings) -> Result<Validated, Invalid> {
    let was_accepted = resource.status().is_some_and(|status| {
        let mut conditions = status.conditions.iter();
        status.observed_generation == resource.meta().generation
            && conditions.all(|condition| condition.reason != Invalid::REASON)
    });
    let group = validate(resource, settings)?;
    match (!was_accepted)
        .then(|| resource.flaw().or_else(|| unstated_encryption(resource)))
        .flatten()
    {
        Some(flaw) => Err(Invalid::Service(flaw)),
        None => Ok(group),
    }
}

fn unstated_encryption<K: Group>(resource: &K) -> Option<String> {
    let archive = &resource.group().backup.as_ref()?.archive;
    (archive.encryption_secret_ref.is_none() && archive.encryption.is_none()).then(|| {
        "backup.archive names no key: set `encryptionSecretRef`, or `encryption: None` for backups in plain text".to_owned()
    })
}

/// Validates a resource and fills in the operator's defaults.
pub(crate) fn validate<K: Group>(resource: &K, settings: &Settings) -> Result<Validated, Invalid> {
    let spec = resource.group();
    check_replicas(spec.replicas)?;
    let names = Names {
        resource: resource.name_any(),
        namespace: resource.namespace().unwrap_or_default(),
        kind: K::SERVICE,
        cluster_domain: settings.cluster_domain.clone(),
        cache: None,
        port_offset: spec.service.port_offset.unwrap_or_default(),
        claim_template: DATA_CLAIM.to_owned(),
    };
    let pod = members_pod(resource, &names, settings)?;
    let storage = storage(spec)?;
    let service = service_shape(spec, settings.ip_family, K::USES_CLIENT_ADDRESSES);
    let ports = std::iter::once(ClientPort::of(resource)?).chain(resource.web_port()?);
    let ports: Vec<_> = ports.collect();
    let tls_secret = match spec.tls.mode {
        TlsMode::Disabled => None,
        TlsMode::SelfIssued => Some(names.peer_tls_secret()),
        TlsMode::Secret => spec.tls.secret_ref.as_ref().map(|secret| secret.name.clone()),
    };
    let mut agent = agent_config(resource, &names, &service)?;
    check_addresses(&agent)?;
    agent.peer_tls = tls_secret.is_some().then(|| peer_tls(&names));
    agent.client_address = ports
        .first()
        .map(|port| client_address(&agent, &names, port.service_port));
    let config_text = config_text::config_text(&agent);
    let mut group = Validated {
        owner: resource.controller_owner_ref(&()).unwrap_or_default(),
        generation: resource.meta().generation,
        created: resource.meta().creation_timestamp.clone(),
        replicas: spec.replicas,
        hibernates: spec.hibernate,
        is_paused: resource.annotations().get(PAUSE_ANNOTATION).map(String::as_str) == Some("true"),
        pod,
        metadata: spec.inherited_metadata.clone().unwrap_or_default(),
        max_unavailable: spec.pod_disruption_budget.max_unavailable,
        pod_monitor: pod_monitor(&spec.pod_monitor, &settings.pod_monitor),
        storage,
        claim_metadata: ClaimMetadata::of(&spec.storage),
        replace_lost_after_seconds: Some(spec.replace_lost_after_seconds.into())
            .filter(|seconds| *seconds > 0),
        service,
        ports,
        mounts: mounts(resource),
        serves_everywhere: resource.serves_everywhere(),
        keeps_passwords: resource.keeps_passwords(),
        restrictions: restrictions::of(&serde_json::json!(resource)["spec"], &agent),
        agent,
        config_hash: hash(&config_text),
        config_text,
        tls_secret,
        issues_certificates: spec.tls.mode == TlsMode::SelfIssued,
        server_certificate: resource.server_certificate(),
        admits_only_users: resource.admits_only_users(),
        preferred_leader_zone: spec.preferred_leader_zone.clone(),
        upgrade: upgrade(spec),
        ingress: network_policy::ingress(spec, settings)?,
        backup: spec.backup.clone(),
        backup_schedule: backup_schedule(spec)?,
        names,
        caches: Vec::new(),
    };
    group.caches = caches::caches(resource, &group, settings)?;
    Ok(group)
}

fn members_pod<K: Group>(resource: &K, names: &Names, settings: &Settings) -> Result<PodShape, Invalid> {
    let spec = resource.group();
    let mut pod = pod::pod_shape(spec, settings)?;
    if let Some(needed) = resource.memory_needed() {
        pod.resources = resources(&pod::with_memory(&spec.resources, needed));
    }
    if let Some((backup, _)) = archive_access(resource) {
        archive::add_identity(backup, &mut pod.env);
    }
    pod.env
        .extend(archived(resource).and_then(|(backup, from)| archive::own_place(backup, from, names)));
    Ok(pod)
}

fn check_replicas(replicas: i32) -> Result<(), Invalid> {
    match (1..=REPLICAS_MAX).contains(&replicas) {
        true => Ok(()),
        false => Err(Invalid::OutOfRange {
            field: "replicas",
            value: replicas.into(),
            expected: "1, 3, 5 or 7",
        }),
    }
}

fn backup_schedule(spec: &CommonSpec) -> Result<Option<Schedule>, Invalid> {
    let schedule = spec.backup.as_ref().and_then(|backup| backup.schedule.as_deref());
    let read = schedule.map(|text| {
        let wrong = |why| Invalid::Service(format!("`backup.schedule` is `{text}`: {why}"));
        Schedule::read(text).map_err(wrong)
    });
    read.transpose()
}

/// The volumes that members of this kind mount, including the archive if they need it.
fn mounts<K: Group>(resource: &K) -> Vec<Mount> {
    let mut mounts = resource.mounts();
    if let Some((backup, access)) = archive_access(resource) {
        mounts.extend(archive::mounts(backup, access));
    }
    mounts
}

/// The archive, if the members need it.
fn archive_access<K: Group>(resource: &K) -> Option<(&api::ArchiveSpec, archive::Access)> {
    let backup = resource.group().backup.as_ref()?;
    match backup.continuous {
        Some(_) => Some((&backup.archive, archive::Access::Continuous)),
        None => archived(resource).map(|(archive, _)| (archive, archive::Access::Restore)),
    }
}

/// The archive to restore from, and the selection of the backup in it.
fn archived<K: Group>(resource: &K) -> Option<(&api::ArchiveSpec, &api::RestoreSpec)> {
    let from = resource
        .restore_from()
        .filter(|from| from.type_ == RestoreType::Archive)?;
    let backup = resource.group().backup.as_ref()?;
    Some((&backup.archive, from))
}

/// A short hash of a text, as used in the names of ConfigMaps.
pub(crate) fn hash(config_text: &str) -> String {
    hex::encode(&Sha256::digest(config_text.as_bytes())[..HASH_BYTES])
}

/// Builds the members' base configuration. Settings that depend on the resource's ports and TLS are added later.
fn agent_config<K: Group>(
    resource: &K,
    names: &Names,
    service: &ServiceShape,
) -> Result<MemberConfig, Invalid> {
    let spec = resource.group();
    let listen = listen_address(service, &spec.service.addresses);
    let endpoint = |port, advertise| Endpoint {
        listen: SocketAddr::new(listen, port),
        advertise,
    };
    let mut config = MemberConfig::new(
        "$(POD_NAME)".to_owned(),
        Path::new(DATA_DIR).join("data"),
        endpoint(names.peer_port(), names.peer_address("$(POD_NAME)")),
        endpoint(names.admin_port(), names.admin_address("$(POD_NAME)")),
        resource.service_config(listen)?,
    );
    config.timing = spec.timing;
    config.durability = spec.durability;
    config.token_file = Some(Path::new(TOKEN_DIR).join(TOKEN_KEY));
    config.log_format = spec.log_format;
    config.log_level = spec.log_level.clone();
    config.drain_seconds = u32::try_from(spec.drain_seconds).map_err(|_| Invalid::OutOfRange {
        field: "drainSeconds",
        value: spec.drain_seconds.into(),
        expected: "at least 0",
    })?;
    config.addresses = spec.service.addresses.clone();
    config.interface = spec.service.interface.clone();
    config.virtual_mac = spec.service.virtual_mac;
    config.kubernetes = Some(KubernetesConfig {
        namespace: "$(POD_NAMESPACE)".to_owned(),
        leader_slices: service.slices.iter().map(|family| names.slice(*family)).collect(),
        pod_name: "$(POD_NAME)".to_owned(),
        pod_uid: "$(POD_UID)".to_owned(),
        pod_ips: "$(POD_IPS)".to_owned(),
        node_name: "$(NODE_NAME)".to_owned(),
        api_server: None,
        service_account_dir: SERVICE_ACCOUNT_DIR.into(),
    });
    config.restore_from = resource.restore_from().map(restore_file);
    config.accepts_backup = resource
        .restore_from()
        .is_some_and(|from| from.type_ == RestoreType::Upload);
    config.restore_archived = archived(resource).map(|(archive, from)| archive::backup(archive, from, names));
    config.restore_to = archived(resource).and_then(|(_, from)| from.to.clone());
    if let Some((_, from)) = archived(resource) {
        config.restore_credentials_of_moment = from.credentials_of_moment;
        config.restore_skip_files.clone_from(&from.skip_files);
    }
    config.continuous_backup = spec
        .backup
        .as_ref()
        .and_then(|backup| archive::continuous(backup, names));
    Ok(config)
}

/// Rejects a virtual IP that is listed twice with different prefix lengths. Members would refuse it, and the status
/// cannot list it twice.
fn check_addresses(agent: &MemberConfig) -> Result<(), Invalid> {
    let mut seen = BTreeSet::new();
    match agent.leader_addresses().find(|address| !seen.insert(*address)) {
        Some(twice) => Err(Invalid::Service(format!(
            "`service.addresses` names {twice} twice: remove one"
        ))),
        None => Ok(()),
    }
}

/// `host:port` where clients reach the leader: a virtual IP, or else the Service.
fn client_address(agent: &MemberConfig, names: &Names, port: u16) -> String {
    match agent.leader_addresses().next() {
        Some(address) => SocketAddr::new(address, port).to_string(),
        None => names.client_address(port),
    }
}

fn peer_tls(names: &Names) -> PeerTls {
    let at = |file: &str| Path::new(PEER_TLS_DIR).join(file);
    PeerTls {
        ca_file: at("ca.crt"),
        cert_file: at("tls.crt"),
        key_file: at("tls.key"),
        server_name: names.server_name(),
        optional: false,
    }
}

/// Combines the resource's own settings with the operator's defaults. The resource's own settings win.
fn pod_monitor(given: &PodMonitorSpec, usual: &PodMonitorSpec) -> PodMonitorSpec {
    let mut labels = usual.labels.clone();
    labels.extend(given.labels.clone());
    PodMonitorSpec {
        labels,
        interval_seconds: given.interval_seconds.or(usual.interval_seconds),
    }
}

/// A single ephemeral pod has the only copy of the data, so only the administrator may delete it.
fn upgrade(spec: &CommonSpec) -> UpgradeSpec {
    let mut upgrade = spec.upgrade.clone();
    if spec.replicas == 1 && spec.storage.type_ == api::StorageType::Ephemeral {
        upgrade.type_ = UpgradeType::OnDelete;
    }
    upgrade
}

fn storage(spec: &CommonSpec) -> Result<Storage, Invalid> {
    let size = Quantity(spec.storage.size.0.clone());
    let bytes = spec.storage.size.bytes().ok_or_else(|| Invalid::NotBytes {
        field: "storage.size",
        value: size.0.clone(),
    })?;
    Ok(match spec.storage.type_ {
        api::StorageType::PersistentVolume => Storage::Persistent {
            size,
            bytes,
            class: spec.storage.storage_class_name.clone(),
            is_kept: spec.storage.when_deleted == api::WhenDeleted::Retain,
        },
        api::StorageType::Ephemeral => Storage::Ephemeral { size },
    })
}

fn service_shape(spec: &CommonSpec, usual: IpFamily, uses_client_addresses: bool) -> ServiceShape {
    let given = &spec.service;
    let keeps_addresses = uses_client_addresses && given.type_ != api::ServiceType::ClusterIP;
    let traffic_policy = given
        .external_traffic_policy
        .or(keeps_addresses.then_some(api::ExternalTrafficPolicy::Local));
    let ip_families: Vec<_> = given
        .ip_families
        .iter()
        .map(|family| match family {
            api::IpFamily::IPv4 => IpFamily::V4,
            api::IpFamily::IPv6 => IpFamily::V6,
        })
        .collect();
    let slices = match ip_families.as_slice() {
        [] => vec![usual],
        families => families.to_vec(),
    };
    let ip_family_policy = match ip_families.as_slice() {
        [] => None,
        [_] => Some("SingleStack"),
        _ => Some("RequireDualStack"),
    };
    ServiceShape {
        type_: match given.type_ {
            api::ServiceType::ClusterIP => "ClusterIP",
            api::ServiceType::NodePort => "NodePort",
            api::ServiceType::LoadBalancer => "LoadBalancer",
        },
        labels: given.labels.clone(),
        annotations: given.annotations.clone(),
        external_traffic_policy: traffic_policy.map(|policy| match policy {
            api::ExternalTrafficPolicy::Cluster => "Cluster",
            api::ExternalTrafficPolicy::Local => "Local",
        }),
        load_balancer_class: given.load_balancer_class.clone(),
        load_balancer_source_ranges: given.load_balancer_source_ranges.clone(),
        node_port: given.node_port,
        ip_families,
        ip_family_policy,
        slices,
    }
}

/// Where members listen. `[::]` takes both IP families, but fails on nodes without IPv6, so it is used only
/// for groups that need IPv6.
fn listen_address(service: &ServiceShape, addresses: &[String]) -> IpAddr {
    let is_ipv6 = |address: &String| address.contains(':');
    if service.slices.contains(&IpFamily::V6) || addresses.iter().any(is_ipv6) {
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    }
}

/// Maximum number of members, as in the CRD schema.
const REPLICAS_MAX: i32 = 7;

/// How many bytes of the configuration's SHA-256 go into the ConfigMap's name. A short hash is enough, because it only
/// has to distinguish the configurations of one resource.
const HASH_BYTES: usize = 5;
