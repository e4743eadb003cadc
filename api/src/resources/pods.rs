//! Pod settings, inherited metadata, the PodDisruptionBudget and the PodMonitor.

use std::borrow::Cow;
use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Additional settings for the members' pods. A change triggers a rolling update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.volumeMounts) || self.volumeMounts.all(mount, \
            has(self.volumes) && self.volumes.exists(volume, volume.name == mount.name))")
        .message("each of `pod.volumeMounts` must have the name of one of `pod.volumes`")
)]
#[non_exhaustive]
pub struct PodOptions {
    /// Labels of the pods, at most 32. The prefixes `app.kubernetes.io/` and `quorate.dev/` are reserved.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32, "additionalProperties" = {"type": "string", "maxLength": 63}))]
    #[x_kube(validation = Rule::new("self.all(key, key.size() <= 317 && !key.startsWith('app.kubernetes.io/') && !key.startsWith('quorate.dev/'))")
        .message("keys of `pod.labels` may not begin with 'app.kubernetes.io/' or 'quorate.dev/', which are reserved, and may have at most 317 characters"))]
    pub labels: BTreeMap<String, String>,
    /// Annotations of the pods, at most 64, for service meshes, log collectors and the like. The prefix `quorate.dev/`
    /// is reserved.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64, "additionalProperties" = {"type": "string", "maxLength": 4096}))]
    #[x_kube(validation = Rule::new("self.all(key, key.size() <= 317 && !key.startsWith('quorate.dev/'))")
        .message("keys of `pod.annotations` may not begin with 'quorate.dev/', which is reserved, and may have at most 317 characters"))]
    pub annotations: BTreeMap<String, String>,
    /// The user and the groups that pods run as, and their seccomp profile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security_context: Option<PodSecurityOptions>,
    /// Environment variables of the members, at most 32. Names that the operator sets, such as `POD_NAME`, are
    /// reserved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub env: Vec<EnvVar>,
    /// Additional volumes of the pods, at most 16. Each is a Kubernetes `Volume`, as in `pod.spec.volumes`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub volumes: Vec<Volume>,
    /// Read-only mounts of `volumes` in the members' container, at most 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["mountPath".into()]))]
    pub volume_mounts: Vec<VolumeMountSpec>,
}

/// A fragment of a Kubernetes pod spec. Its schema would be larger than the rest of the CRD, so the operator validates
/// it instead of the API server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PodPart(pub Map<String, Value>);

impl JsonSchema for PodPart {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "PodPart".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
    }
}

/// A volume of a pod, as Kubernetes defines it: a [`PodPart`] with a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Volume(pub PodPart);

impl JsonSchema for Volume {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Volume".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "object",
            "x-kubernetes-preserve-unknown-fields": true,
            "required": ["name"],
            "properties": {"name": {
                "description": "Name of the volume, unique in the pod. The volume source, such as `configMap`, is a sibling field.",
                "type": "string",
                "maxLength": 59,
                "pattern": "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$",
            }},
        })
    }
}

/// A read-only mount of a volume in the members' container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct VolumeMountSpec {
    /// Name of one of `volumes`.
    #[schemars(length(min = 1, max = 59))]
    pub name: String,
    /// The directory below `/mnt` at which the volume is mounted.
    #[schemars(length(max = 253), regex(pattern = r"^/mnt(/[A-Za-z0-9_][-A-Za-z0-9_.]*)+$"))]
    pub mount_path: String,
    /// The file or directory of the volume to mount, without a leading slash. Kubernetes does not update such a mount
    /// when a ConfigMap or Secret changes. Default: the whole volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 253),
        regex(pattern = r"^\.?[^/.][^/]*(/\.?[^/.][^/]*)*/?$")
    )]
    pub sub_path: Option<String>,
}

/// An environment variable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.value) || !has(self.valueFrom)")
        .message("`value` and `valueFrom` may not both be set")
)]
pub struct EnvVar {
    /// Name of the variable.
    #[schemars(length(min = 1, max = 128), regex(pattern = r"^[A-Za-z_][A-Za-z0-9_]*$"))]
    pub name: String,
    /// Value of the variable. Default: empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 4096))]
    pub value: Option<String>,
    /// Where the value comes from: an `EnvVarSource` of Kubernetes, such as `secretKeyRef`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_from: Option<PodPart>,
}

/// The user and the groups that pods run as, and their seccomp profile: fields of a pod's own `securityContext`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PodSecurityOptions {
    /// The UID, 1 to 2147483647. Default: 65532.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 2_147_483_647))]
    pub run_as_user: Option<i32>,
    /// The GID, 0 to 2147483647. Default: the value of `runAsUser`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_147_483_647))]
    pub run_as_group: Option<i32>,
    /// The GID that owns the members' volumes, 0 to 2147483647. Default: the value of `runAsUser`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_147_483_647))]
    pub fs_group: Option<i32>,
    /// Supplemental GIDs, at most 16, for example to read the files of a shared volume.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(range(min = 0, max = 2_147_483_647)))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub supplemental_groups: Vec<i32>,
    /// The seccomp profile. Default: the container runtime's profile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seccomp_profile: Option<SeccompProfile>,
}

/// The seccomp profile, which limits system calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(self.type == 'Localhost') == has(self.localhostProfile)")
        .message("`localhostProfile` must be set with type 'Localhost', and may not be set otherwise")
)]
pub struct SeccompProfile {
    /// Where the profile comes from. `RuntimeDefault`: from the container runtime. `Localhost`: from a file on each node.
    /// `Unconfined`: there is none, which the `restricted` pod security standard does not allow.
    #[serde(rename = "type")]
    pub type_: SeccompProfileType,
    /// With type `Localhost`: the file, below the kubelet's directory for profiles.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub localhost_profile: Option<String>,
}

/// Where a seccomp profile comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum SeccompProfileType {
    /// From the container runtime.
    RuntimeDefault,
    /// From a file on each node.
    Localhost,
    /// No seccomp profile is applied.
    Unconfined,
}

/// Labels and annotations for the objects that the operator creates for a resource.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct InheritedMetadata {
    /// Labels, at most 32. The prefixes `app.kubernetes.io/` and `quorate.dev/` are reserved.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32, "additionalProperties" = {"type": "string", "maxLength": 63}))]
    #[x_kube(validation = Rule::new("self.all(key, key.size() <= 317 && !key.startsWith('app.kubernetes.io/') && !key.startsWith('quorate.dev/'))")
        .message("keys of `inheritedMetadata.labels` may not begin with 'app.kubernetes.io/' or 'quorate.dev/', which are reserved, and may have at most 317 characters"))]
    pub labels: BTreeMap<String, String>,
    /// Annotations, at most 64. The prefix `quorate.dev/` is reserved.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64, "additionalProperties" = {"type": "string", "maxLength": 4096}))]
    #[x_kube(validation = Rule::new("self.all(key, key.size() <= 317 && !key.startsWith('quorate.dev/'))")
        .message("keys of `inheritedMetadata.annotations` may not begin with 'quorate.dev/', which is reserved, and may have at most 317 characters"))]
    pub annotations: BTreeMap<String, String>,
}

/// How many members may be evicted at a time, for example while nodes are drained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodDisruptionBudgetSpec {
    /// How many members may be unavailable after an eviction, 0 to 7. With 0, no member is ever evicted: to drain a
    /// node, delete its pod by hand. The operator lowers the value as far as the quorum needs. Default: 1.
    #[serde(default = "default_max_unavailable")]
    #[schemars(range(min = 0, max = 7))]
    pub max_unavailable: i32,
}

impl Default for PodDisruptionBudgetSpec {
    fn default() -> Self {
        Self {
            max_unavailable: default_max_unavailable(),
        }
    }
}

const fn default_max_unavailable() -> i32 {
    1
}

/// The PodMonitor for the members, created if the Prometheus operator is installed. Unset fields default to the
/// operator's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PodMonitorSpec {
    /// Labels of the PodMonitor, at most 32, in addition to those in the operator's settings. Prometheus often selects
    /// PodMonitors by a label such as `release: prometheus`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32, "additionalProperties" = {"type": "string", "maxLength": 63}))]
    pub labels: BTreeMap<String, String>,
    /// Scrape interval in seconds, 1 to 3600. Default: the operator's setting, or else that of Prometheus.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3600))]
    pub interval_seconds: Option<i32>,
}
