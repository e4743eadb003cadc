//! What every kind has in common: how many members, and how their pods are run.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::backup::BackupOptions;
use super::network_policy::NetworkPolicySpec;
use super::pods::{InheritedMetadata, PodDisruptionBudgetSpec, PodMonitorSpec, PodOptions};
use super::quantity::Quantity;
use super::scheduling::SchedulingSpec;
use super::service::ServiceSpec;
use super::storage::StorageSpec;
use super::tls::TlsSpec;
use super::upgrade::UpgradeSpec;
use crate::config::{self, Durability, LogFormat, Timing};

/// The fields that all kinds share. They are flattened into `spec`, next to the service's own fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct CommonSpec {
    /// Number of members: 1, 3, 5 or 7. A group of three tolerates the loss of one member, a group of five the loss of
    /// two. Default: 3.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 1, max = 7))]
    #[x_kube(validation = Rule::new("self % 2 == 1").message("`replicas` must be odd: 1, 3, 5 or 7"))]
    pub replicas: i32,
    /// Hibernate the group: stop all pods and keep every volume with its data. No clients are served. Set it back to
    /// false to resume. Default: false.
    #[serde(default)]
    pub hibernate: bool,
    /// The members' image. Default: the agent image with which the operator was installed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512), regex(pattern = r"^[!-~]+$"))]
    pub image: Option<String>,
    /// Image pull policy: `Always` (before each start), `IfNotPresent` (if the node lacks the image) or `Never`. If
    /// unset, Kubernetes decides by the image's tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<ImagePullPolicy>,
    /// Secrets of this namespace with the credentials for the image's registry, at most 8.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub image_pull_secrets: Vec<LocalName>,
    /// Resource requests and limits of each pod. Without a request or a limit, 50m of `cpu` and 64Mi of `memory` are
    /// requested. The request and the limit of a store follow from its quota instead. A CPU limit throttles heartbeats and so causes elections; there is none by default.
    #[serde(default)]
    pub resources: Resources,
    /// Where members keep their log, snapshots and files.
    #[serde(default)]
    pub storage: StorageSpec,
    /// Seconds after which the operator replaces a member whose node or volume is gone, and a boot server's edge cache whose
    /// node is deleted, 0 to 604800. 0 leaves that to you. Default: 1800.
    #[serde(default = "default_replace_lost_after_seconds")]
    #[schemars(range(min = 0, max = 604_800))]
    pub replace_lost_after_seconds: i32,
    /// The Service for clients.
    #[serde(default)]
    pub service: ServiceSpec,
    /// Raft timeouts, which determine the failover time. `Lan`, for members at one site: heartbeats every 30 ms,
    /// failover in about 0.3 s. `Edge`, for slow or lossy links between members: heartbeats every 100 ms, failover in
    /// about 1 s. Default: `Lan`.
    #[serde(default)]
    pub timing: Timing,
    /// When a write is acknowledged. `Strict`: after a majority has fsynced it; it survives a power failure. `Relaxed`:
    /// after a majority has written it without fsync; it survives process crashes. Default: `Strict`.
    #[serde(default)]
    pub durability: Durability,
    /// On which nodes pods may run, and how they are spread.
    #[serde(default)]
    pub scheduling: SchedulingSpec,
    /// The zone in which the leader should run: a value of the node label `topology.kubernetes.io/zone`. While the group
    /// is healthy, the operator transfers leadership to a member there. Default: any zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub preferred_leader_zone: Option<String>,
    /// Additional settings for the members' pods. A change triggers a rolling update.
    #[serde(default)]
    pub pod: PodOptions,
    /// Labels and annotations for all objects that the operator creates for the resource, except the members' pods,
    /// volumes, Secrets and EndpointSlices. Use `pod` and `service` to set metadata on the pods and the client Service.
    /// Changing this field restarts no pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited_metadata: Option<InheritedMetadata>,
    /// How many members may be evicted at a time, for example while nodes are drained.
    #[serde(default)]
    pub pod_disruption_budget: PodDisruptionBudgetSpec,
    /// The PodMonitor for the members, created if the Prometheus operator is installed.
    #[serde(default)]
    pub pod_monitor: PodMonitorSpec,
    /// The NetworkPolicy for the group's pods. By default, any source may reach the client and admin ports, but only
    /// the group's own pods may reach the peer port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_policy: Option<NetworkPolicySpec>,
    /// Mutual TLS between members.
    #[serde(default)]
    pub tls: TlsSpec,
    /// Log filter: `off`, `error`, `warn`, `info`, `debug` or `trace`, globally or by module (`info,tftp=debug`).
    /// Default: `info`.
    #[serde(default = "default_log_level")]
    #[schemars(
        length(min = 1, max = 256),
        regex(
            pattern = r"^([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace)(,([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace))*$"
        )
    )]
    pub log_level: String,
    /// Log format. `Json`: one JSON object per line. `Text`: human-readable text. Default: `Json`.
    #[serde(default)]
    pub log_format: LogFormat,
    /// Seconds for which a stopping member lets in-flight work finish after it has transferred leadership, from 0 to
    /// 600. Default: 5.
    #[serde(default = "default_drain_seconds")]
    #[schemars(range(min = 0, max = 600))]
    pub drain_seconds: i32,
    /// Rolling updates of the image or configuration: one member at a time, followers first, the leader last.
    #[serde(default)]
    pub upgrade: UpgradeSpec,
    /// Scheduled backups, and the archive for all backups of the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupOptions>,
}

/// When nodes pull the image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ImagePullPolicy {
    /// Before each start.
    Always,
    /// When the node does not have it.
    IfNotPresent,
    /// Never: the node must have it already.
    Never,
}

/// The name of an object in the same namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LocalName {
    /// The object's name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

impl LocalName {
    /// Whether the name is empty, which stands for an omitted reference.
    #[must_use]
    pub const fn is_unset(&self) -> bool {
        self.name.is_empty()
    }
}

/// An entry of a Secret in the same namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct SecretKeyRef {
    /// The Secret's name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The entry's key, if it is not the usual one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[-._a-zA-Z0-9]+$"))]
    pub key: Option<String>,
}

impl SecretKeyRef {
    /// Whether the name is empty, which stands for an omitted reference.
    #[must_use]
    pub const fn is_unset(&self) -> bool {
        self.name.is_empty()
    }

    /// The entry's key, or `usual` if the reference names none.
    #[must_use]
    pub fn key_or<'a>(&'a self, usual: &'a str) -> &'a str {
        self.key.as_deref().unwrap_or(usual)
    }
}

impl From<LocalName> for SecretKeyRef {
    fn from(LocalName { name }: LocalName) -> Self {
        Self { name, key: None }
    }
}

impl From<SecretKeyRef> for LocalName {
    fn from(SecretKeyRef { name, .. }: SecretKeyRef) -> Self {
        Self { name }
    }
}

/// Resource requests and limits of each pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// Resources that the scheduler reserves for each pod: `cpu`, `memory`. Write half a CPU as `500m` or `"0.5"`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    pub requests: BTreeMap<String, Quantity>,
    /// Maximum resources that a pod may use: `cpu`, `memory`. Default: no limit, except on the memory of a store.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    #[x_kube(validation = Rule::new("!('memory' in self) || !string(self['memory']).matches('^[1-9][0-9]{0,5}m?$')")
        .message("the `memory` limit is under 1 MB, so no pod could start: write megabytes as `512Mi`"))]
    pub limits: BTreeMap<String, Quantity>,
}

const fn default_replace_lost_after_seconds() -> i32 {
    1800
}

const fn default_replicas() -> i32 {
    3
}

fn default_log_level() -> String {
    config::default_log_level()
}

const fn default_drain_seconds() -> i32 {
    config::default_drain_seconds().cast_signed()
}
