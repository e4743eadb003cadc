//! Where members keep their log, snapshots and files.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::quantity::Quantity;
use crate::Bytes;

/// The disk that each member has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.type == oldSelf.type").message("`storage.type` may not be changed"),
    validation = Rule::new("self.type != 'Ephemeral' || !has(self.storageClassName)")
        .message("`storage.storageClassName` may not be set with type 'Ephemeral'"),
    validation = Rule::new("self.type != 'Ephemeral' || !has(self.whenDeleted) || self.whenDeleted == 'Delete'")
        .message("`storage.whenDeleted` must be 'Delete' with type 'Ephemeral'")
)]
pub struct StorageSpec {
    /// Type of each member's disk. `PersistentVolume`: a volume that outlives its pod; a restarted member resumes with
    /// its data. `Ephemeral`: a disk that is deleted with its pod; a restarted member copies everything from the
    /// others. Immutable. Default: `PersistentVolume`.
    #[serde(default, rename = "type")]
    pub type_: StorageType,
    /// Size of each member's disk, at least 256Mi. Volumes grow where their storage class allows it. A smaller size
    /// replaces the members one by one; the volumes of edge caches never shrink. Default: 2Gi.
    #[serde(default = "default_size")]
    #[schemars(with = "Bytes")]
    #[x_kube(validation = Rule::new("quantity(string(self)).compareTo(quantity('256Mi')) >= 0")
        .message("`storage.size` must be at least 256Mi"))]
    pub size: Quantity,
    /// The storage class of the volumes. A change replaces the members one by one; that of edge caches is immutable.
    /// Default: the cluster's default class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// What happens to the volumes when the resource is deleted. `Retain`: they are kept. `Delete`: they are deleted
    /// too, as `Ephemeral` disks always are. The volume of a member that is removed by scaling down is always deleted,
    /// because it must not vote again. Default: `Retain`.
    // The CRD has no default, so that its rule can tell an omitted value from a stated `Retain`.
    #[serde(default)]
    #[schemars(skip_serializing_if = "retains")]
    pub when_deleted: WhenDeleted,
    /// Labels of the volume claims, at most 32. The prefixes `app.kubernetes.io/` and `quorate.dev/` are reserved. A
    /// change also applies to existing claims, and restarts no pod.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 32, "additionalProperties" = {"type": "string", "maxLength": 63}))]
    #[x_kube(validation = Rule::new("self.all(key, key.size() <= 317 && !key.startsWith('app.kubernetes.io/') && !key.startsWith('quorate.dev/'))")
        .message("keys of `storage.labels` may not begin with 'app.kubernetes.io/' or 'quorate.dev/', which are reserved, and may have at most 317 characters"))]
    pub labels: BTreeMap<String, String>,
    /// Annotations of the volume claims, at most 64, for backup and GitOps tools. The prefix `quorate.dev/` is
    /// reserved. A change also applies to existing claims, and restarts no pod.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64, "additionalProperties" = {"type": "string", "maxLength": 4096}))]
    #[x_kube(validation = Rule::new("self.all(key, key.size() <= 317 && !key.startsWith('quorate.dev/'))")
        .message("keys of `storage.annotations` may not begin with 'quorate.dev/', which is reserved, and may have at most 317 characters"))]
    pub annotations: BTreeMap<String, String>,
}

impl Default for StorageSpec {
    fn default() -> Self {
        Self {
            type_: StorageType::default(),
            size: default_size(),
            storage_class_name: None,
            when_deleted: WhenDeleted::default(),
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
        }
    }
}

/// What kind of disk a member has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StorageType {
    /// A PersistentVolumeClaim: a restarted member resumes with its data.
    #[default]
    PersistentVolume,
    /// A disk that is deleted with the pod: a restarted member rejoins as a new one and copies everything from the
    /// others.
    Ephemeral,
}

/// What happens to the volumes when the resource is deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum WhenDeleted {
    /// The volumes are kept.
    #[default]
    Retain,
    /// The volumes are deleted with the resource.
    Delete,
}

fn default_size() -> Quantity {
    Quantity("2Gi".to_owned())
}

fn retains(when_deleted: &WhenDeleted) -> bool {
    *when_deleted == WhenDeleted::Retain
}
