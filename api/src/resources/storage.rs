//! Where members keep their log, snapshots and files.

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
    validation = Rule::new("has(self.storageClassName) == has(oldSelf.storageClassName) && \
            (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)")
        .message("`storage.storageClassName` may not be changed"),
    validation = Rule::new("self.type != 'Ephemeral' || !has(self.storageClassName)")
        .message("`storage.storageClassName` may not be set with type 'Ephemeral'"),
    validation = Rule::new("self.type != 'Ephemeral' || self.whenDeleted == 'Delete'")
        .message("`storage.whenDeleted` must be 'Delete' with type 'Ephemeral'")
)]
pub struct StorageSpec {
    /// What kind of disk each member has. `PersistentVolume`: a volume that outlives its pod; a restarted
    /// member goes on where it was. `Ephemeral`: a disk that is deleted with its pod; a restarted member
    /// copies everything from the others. May not be changed. Default: `PersistentVolume`.
    #[serde(default, rename = "type")]
    pub type_: StorageType,
    /// Size of each member's disk, at least 256Mi. Volumes grow where their storage class allows it, and
    /// never shrink. Default: 2Gi.
    #[serde(default = "default_size")]
    #[schemars(with = "Bytes")]
    #[x_kube(validation = Rule::new("quantity(string(self)).compareTo(quantity('256Mi')) >= 0")
        .message("`storage.size` must be at least 256Mi"))]
    pub size: Quantity,
    /// The storage class of the volumes. May not be changed. Default: the cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub storage_class_name: Option<String>,
    /// What happens to the volumes when the resource is deleted. `Retain`: they stay. `Delete`: they are
    /// deleted, too; `Ephemeral` disks need this value. The volume of a member that is scaled away is always
    /// deleted: it must not vote again. Default: `Retain`.
    #[serde(default)]
    pub when_deleted: WhenDeleted,
}

impl Default for StorageSpec {
    fn default() -> Self {
        Self {
            type_: StorageType::default(),
            size: default_size(),
            storage_class_name: None,
            when_deleted: WhenDeleted::default(),
        }
    }
}

/// What kind of disk a member has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StorageType {
    /// A PersistentVolumeClaim: a restarted member goes on where it was.
    #[default]
    PersistentVolume,
    /// A disk that goes with the pod: a restarted member is a new one and copies everything from the others.
    Ephemeral,
}

/// What happens to the volumes when the resource is deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum WhenDeleted {
    /// They stay.
    #[default]
    Retain,
    /// They are deleted with it.
    Delete,
}

fn default_size() -> Quantity {
    Quantity("2Gi".to_owned())
}
