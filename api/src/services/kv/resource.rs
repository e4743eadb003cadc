//! `KvCluster`: a replicated key-value store.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{KvConflicts, KvLimits};
use crate::Bytes;
use crate::resources::{LocalName, RestoreFrom, Scheduling, StorageSpec, resource};

resource! {
    Kv, "KvCluster", "kvclusters", "kvc",
    "A key-value store over HTTP that survives its machines: what it acknowledged is on a majority of disks.";
    /// The wanted state of a key-value store.
    #[kube(validation = crate::resources::cache_names())]
    #[x_kube(
        validation = crate::resources::restore_from_stays(),
        validation = crate::resources::archive_is_named(),
        validation = crate::resources::caches_have_certificates()
    )]
    pub struct KvClusterSpec {
        /// Limits for values, clients and storage.
        #[serde(default)]
        pub limits: KvLimits,
        /// What happens to a write that a member remembered without a quorum, if a quorum has written its key
        /// meanwhile: a policy for each prefix of keys, at most 64. The longest prefix of a key counts. Keys
        /// without one follow the policy `Arrival`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(length(max = 64))]
        #[x_kube(
            merge_strategy = ListMerge::Atomic,
            validation = Rule::new("self.all(one, self.exists_one(other, other.prefix == one.prefix))")
                .message("each prefix may stand once in `conflicts`")
        )]
        pub conflicts: Vec<KvConflicts>,
        /// Who may read and write. Without it everybody who reaches the store may do everything.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub tokens: Option<KvTokens>,
        /// TLS for clients, instead of plain TCP. Default: plain TCP.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub client_tls: Option<KvClientTls>,
        /// The backup with which the new store begins, as `kubectl quorate backup` writes it. It is used once;
        /// later it may be removed, but neither added nor changed. Without it the store begins empty.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub restore_from: Option<RestoreFrom>,
        /// Caches near clients, an entry for each place, at most 32. They hold the store's keys and are no members: they
        /// answer reads with `consistent=false`, and remember writes with it, also while the line to the members is down.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(length(max = 32))]
        #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
        pub caches: Vec<KvCache>,
    }
}

/// The caches at one place. What is not set here, such as the image, is as members have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = crate::resources::budget_fits())]
pub struct KvCache {
    /// Name of the place, unique: 1 to 20 lowercase letters, digits or `-`. The Service `config-cache-NAME` of a resource
    /// `config` leads to the caches there.
    #[schemars(
        length(min = 1, max = 20),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")
    )]
    pub name: String,
    /// Number of caches there, 1 to 32. Each fetches the keys by itself. Default: 1.
    #[serde(default = "crate::resources::one")]
    #[schemars(range(min = 1, max = 32))]
    pub replicas: i32,
    /// On which nodes they run, and how they are spread: the fields of the resource's own `scheduling`.
    #[serde(default)]
    pub scheduling: Scheduling,
    /// How the keys begin that a cache holds, at most 64. Default: all keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 64),
        inner(length(min = 1, max = 500)),
        extend("x-kubernetes-list-type" = "atomic")
    )]
    pub prefixes: Vec<String>,
    /// How many bytes the keys and values of a cache may have together. They have room in their order, and a cache asks
    /// the members for the rest. Default: the resource's `limits.storageBytesMax`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Bytes", extend("minimum" = 1))]
    pub budget: Option<Bytes>,
    /// How much a cache fetches in a second at most, such as `256Ki`. Default: as much as the line carries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Bytes", extend("minimum" = 1))]
    pub rate: Option<Bytes>,
    /// The disk of each cache: the fields of the resource's own `storage`. The volumes of an entry that is taken out are
    /// always deleted. Default: a volume of 2Gi.
    #[serde(default)]
    pub storage: StorageSpec,
}

/// TLS for clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KvClientTls {
    /// A Secret with `tls.crt` and `tls.key`, which all members share; cert-manager writes such Secrets. Members
    /// follow changes without a restart.
    pub secret_ref: LocalName,
    /// A Secret with `ca.crt`: certificates of authorities. Clients must show a certificate that one of them signed, as with
    /// etcd's `--client-cert-auth`. Members follow changes without a restart. Default: clients need no certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_ca_secret_ref: Option<LocalName>,
}

/// Who may read and write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KvTokens {
    /// A Secret with the key `tokens.json`: `{"tokens": [{"name": ..., "token": ..., "access": "read" |
    /// "write" | "admin", "prefix": ...}]}`. Members follow its changes within a minute or two, without a
    /// restart.
    pub secret_ref: LocalName,
}
