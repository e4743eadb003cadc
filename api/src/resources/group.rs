//! What every kind has in common: how many members, and how their pods are run.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::backup::BackupSpec;
use super::network_policy::NetworkPolicySpec;
use super::pods::{InheritedMetadata, PodDisruptionBudgetSpec, PodMonitorSpec, PodSpec};
use super::quantity::Quantity;
use super::scheduling::Scheduling;
use super::service::ServiceSpec;
use super::storage::StorageSpec;
use super::tls::TlsSpec;
use super::upgrade::UpgradeSpec;
use crate::config::{self, Durability, LogFormat, Timing};

/// The fields that all kinds share. They stand directly in `spec`, beside the service's own fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupSpec {
    /// Number of members: 1, 3, 5 or 7. A group of three goes on when one is lost, a group of five when two
    /// are. Default: 3.
    #[serde(default = "default_replicas")]
    #[schemars(range(min = 1, max = 7))]
    #[x_kube(validation = Rule::new("self % 2 == 1").message("`replicas` must be odd: 1, 3, 5 or 7"))]
    pub replicas: i32,
    /// Whether the group hibernates: no pod runs and nobody is served, while every volume stays with its data. With
    /// false again, the group goes on where it was. Default: false.
    #[serde(default)]
    pub hibernate: bool,
    /// The members' image. Default: the agent image with which the operator was installed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512), regex(pattern = r"^[!-~]+$"))]
    pub image: Option<String>,
    /// When nodes pull the image: `Always` (before each start), `IfNotPresent` (when the node does not have
    /// it) or `Never`. Without it Kubernetes decides by the image's tag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<ImagePullPolicy>,
    /// Secrets of this namespace with the credentials for the image's registry, at most 8.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub image_pull_secrets: Vec<LocalName>,
    /// What each pod requests and may use. Without a request or a limit, 50m of `cpu` and 64Mi of `memory`
    /// are requested. A CPU limit throttles heartbeats and so causes elections; there is none by default.
    #[serde(default)]
    pub resources: Resources,
    /// Where members keep their log, snapshots and files.
    #[serde(default)]
    pub storage: StorageSpec,
    /// The Service for clients.
    #[serde(default)]
    pub service: ServiceSpec,
    /// How soon a lost leader is replaced. `Lan`, for members at one site: heartbeats every 30 ms, a new
    /// leader after about 0.3 s. `Edge`, for slow or lossy links between members: every 100 ms, after about 1
    /// s. Default: `Lan`.
    #[serde(default)]
    pub timing: Timing,
    /// When a write counts as stored. `Strict`: when a majority has synced it to disk; it survives power
    /// cuts. `Relaxed`: when a majority has written it, not synced; it survives killed processes.
    /// Default: `Strict`.
    #[serde(default)]
    pub durability: Durability,
    /// On which nodes pods may run, and how they are spread.
    #[serde(default)]
    pub scheduling: Scheduling,
    /// What the members' pods have besides what the operator gives them. A change replaces the pods one by one,
    /// as an upgrade does.
    #[serde(default)]
    pub pod: PodSpec,
    /// Labels and annotations of all objects that the operator makes for the resource, except the members' pods, volumes, Secrets and
    /// EndpointSlices. Pods and the clients' Service can have more. A change replaces no pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited_metadata: Option<InheritedMetadata>,
    /// How many members may be evicted at a time, for example while nodes are drained.
    #[serde(default)]
    pub pod_disruption_budget: PodDisruptionBudgetSpec,
    /// The PodMonitor by which Prometheus finds the members, where the Prometheus operator is installed.
    #[serde(default)]
    pub pod_monitor: PodMonitorSpec,
    /// Which sources may connect. Default: all to the client and admin ports, only the group's own pods to the peer port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_policy: Option<NetworkPolicySpec>,
    /// Mutual TLS between members.
    #[serde(default)]
    pub tls: TlsSpec,
    /// Which log lines are written: `off`, `error`, `warn`, `info`, `debug` or `trace`, for all or by module
    /// (`info,tftp=debug`). Default: `info`.
    #[serde(default = "default_log_level")]
    #[schemars(
        length(min = 1, max = 256),
        regex(
            pattern = r"^([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace)(,([A-Za-z0-9_:]+=)?(off|error|warn|info|debug|trace))*$"
        )
    )]
    pub log_level: String,
    /// How log lines look. `Json`: one JSON object a line. `Text`: plain text for people. Default: `Json`.
    #[serde(default)]
    pub log_format: LogFormat,
    /// Seconds for which a stopping member lets running work go on after it has handed leadership over, 0 to
    /// 600. Default: 5.
    #[serde(default = "default_drain_seconds")]
    #[schemars(range(min = 0, max = 600))]
    pub drain_seconds: i32,
    /// How a new image or configuration reaches the members: one at a time, followers first, the leader last.
    #[serde(default)]
    pub upgrade: UpgradeSpec,
    /// Backups that happen by themselves, and where all backups of the group are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSpec>,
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LocalName {
    /// The object's name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// What each pod requests and may use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Resources {
    /// What the scheduler reserves for each pod, by resource: `cpu`, `memory`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    pub requests: BTreeMap<String, Quantity>,
    /// What a pod may use at most, by resource: `cpu`, `memory`. Default: no limit.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 16))]
    pub limits: BTreeMap<String, Quantity>,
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
