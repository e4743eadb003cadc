//! `KvUser`: an application's access to a key-value store.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::LocalName;
use super::record::{RecordStatus, cluster_stays, name_fits};

/// An application's rights in a `KvCluster`. The operator writes its endpoints, CA and credentials into a Secret of the
/// same name. Deleting the resource revokes them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "KvUser",
    plural = "kvusers",
    category = "quorate",
    namespaced,
    status = "RecordStatus",
    derive = "PartialEq",
    doc = "An application's access to a key-value store.",
    validation = name_fits(),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster.name"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].status"),
    printcolumn(name = "Message", type_ = "string", json_path = ".status.conditions[?(@.type=='Ready')].message", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[x_kube(validation = cluster_stays())]
#[non_exhaustive]
pub struct KvUserSpec {
    /// The `KvCluster` of this namespace. It must be closed, or have `tokens`. Immutable.
    pub cluster: LocalName,
    /// What the user may do, 1 to 32 entries.
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["prefix".into()]))]
    pub grants: Vec<KvGrant>,
    /// Change this number to get a new password. Reverting it to the number before keeps the passwords. Default: 0.
    #[serde(default)]
    #[schemars(range(min = 0, max = 2_147_483_647))]
    pub rotation: i32,
    /// Seconds for which the former password stays valid after a rotation, 0 to 2592000. Lowering it also ends a running
    /// overlap sooner. Default: 86400.
    #[serde(default = "one_day")]
    #[schemars(range(min = 0, max = 2_592_000))]
    pub overlap_seconds: i32,
    /// The directory at which the application mounts the Secret, for `ETCDCTL_CACERT`. Default: `/etc/quorate/kv`.
    #[serde(default = "usual_mount_path")]
    #[schemars(length(max = 253), regex(pattern = r"^(/[-._A-Za-z0-9]+)+$"))]
    pub mount_path: String,
}

/// A right on the keys with one prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct KvGrant {
    /// The prefix of the keys, such as `/app/`. An empty one stands for all keys.
    #[schemars(length(max = 500))]
    pub prefix: String,
    /// `Read`: read and watch. `Write`: also write. `Admin`: with the empty prefix, also maintenance and all leases.
    pub access: KvAccess,
}

/// A level of access. Each includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum KvAccess {
    /// Read and watch.
    Read,
    /// Read and write.
    Write,
    /// With the empty prefix, also maintenance and all leases.
    Admin,
}

const fn one_day() -> i32 {
    24 * 3600
}

fn usual_mount_path() -> String {
    "/etc/quorate/kv".to_owned()
}
