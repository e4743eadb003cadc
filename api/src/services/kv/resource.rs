//! `KvCluster`: a replicated key-value store.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{KvConflicts, KvOptions};
use crate::Bytes;
use crate::resources::{LocalName, RestoreSpec, SchedulingSpec, SecretKeyRef, StorageSpec, resource};

resource! {
    Kv, "KvCluster", "kvclusters", "kvc",
    "A highly available, linearizable key-value store with HTTP, gRPC and etcd APIs: acknowledged writes are on a majority of disks.";
    /// The desired state of a key-value store.
    #[kube(validation = crate::resources::cache_names())]
    #[x_kube(
        validation = crate::resources::restore_from_stays(),
        validation = crate::resources::archive_is_named(),
        validation = crate::resources::caches_have_certificates(),
        validation = quota_fits(),
    )]
    pub struct KvClusterSpec {
        /// `Closed`: clients need TLS and a credential. `clientTls` and `tokens` then default to `{}`, and without `tokens`
        /// and a client CA the operator creates the `KvUser` `NAME-app`. `Open`: only those fields restrict clients.
        /// Default: `Closed`; a store that runs open is held until you state this field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub access: Option<KvClusterAccess>,
        /// Limits for values, clients and storage.
        #[serde(default)]
        pub limits: KvOptions,
        /// Conflict policies by key prefix, at most 64. A policy decides what happens to a queued offline write if the
        /// quorum has changed the same key in the meantime. The longest matching prefix applies. Other keys use the
        /// policy `Arrival`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(length(max = 64))]
        #[x_kube(
            merge_strategy = ListMerge::Atomic,
            validation = Rule::new("self.all(one, self.exists_one(other, other.prefix == one.prefix))")
                .message("prefixes in `conflicts` must be unique")
        )]
        pub conflicts: Vec<KvConflicts>,
        /// Token authentication and authorization. With `{}`, only `KvUser` resources have access. If unset in an open
        /// store, every client has full access.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub tokens: Option<KvTokensSpec>,
        /// TLS for clients, instead of plain TCP. With `{}`, the operator issues the certificate. Default: `{}`, but plain TCP in
        /// an open store.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub client_tls: Option<KvTlsSpec>,
        /// The backup to restore the new store from, as written by `kubectl quorate backup`. It is used once, at
        /// bootstrap; later it may be removed, but not added or changed. If unset, the store starts empty.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub restore_from: Option<RestoreSpec>,
        /// Edge caches, one entry per site, at most 32. They replicate the store's keys but are not members. With
        /// `consistent=false` they serve reads and queue offline writes, even while the WAN link to the members is
        /// down.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        #[schemars(length(max = 32))]
        #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
        pub caches: Vec<KvCacheSpec>,
    }
}

/// Whether a store admits clients without TLS and without a credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum KvClusterAccess {
    /// It admits neither.
    Closed,
    /// It does, unless other fields or its users forbid that.
    Open,
}

/// The edge caches at one site. Other settings, such as the image, are inherited from the members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = crate::resources::budget_fits())]
#[non_exhaustive]
pub struct KvCacheSpec {
    /// Unique name of the site: 1 to 20 lowercase letters, digits or `-`. For a resource `config`, the Service
    /// `config-cache-NAME` routes to the site's caches.
    #[schemars(
        length(min = 1, max = 20),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")
    )]
    pub name: String,
    /// Number of edge caches at the site, 1 to 32. Each fetches the keys independently. Default: 1.
    #[serde(default = "crate::resources::one")]
    #[schemars(range(min = 1, max = 32))]
    pub replicas: i32,
    /// Scheduling of the caches' pods, with the same fields as `spec.scheduling`.
    #[serde(default)]
    pub scheduling: SchedulingSpec,
    /// Key prefixes to cache, at most 64. Default: all keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 64),
        inner(length(min = 1, max = 500)),
        extend("x-kubernetes-list-type" = "atomic")
    )]
    pub prefixes: Vec<String>,
    /// Maximum total size of a cache's keys and values. Keys are cached in sort order up to this limit; requests for
    /// other keys go to the members. Default: the store's quota. If it states none, at most the default quota for this
    /// cache's volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Bytes", extend("minimum" = 1))]
    pub budget: Option<Bytes>,
    /// Rate limit for fetching from the members, in bytes per second, such as `256Ki`. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Bytes", extend("minimum" = 1))]
    pub rate: Option<Bytes>,
    /// The disk of each cache, with the same fields as `spec.storage`. Removing an entry always deletes its volumes.
    /// Default: a volume of 2Gi.
    #[serde(default)]
    #[x_kube(validation = crate::resources::cache_class_stays())]
    pub storage: StorageSpec,
}

/// TLS for clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct KvTlsSpec {
    /// A Secret with `tls.crt` and `tls.key`, shared by all members, as cert-manager writes it. Members reload it
    /// without a restart. Default: the operator issues and renews the certificate, in the Secret `NAME-server-tls`.
    #[serde(default, skip_serializing_if = "LocalName::is_unset")]
    pub secret_ref: LocalName,
    /// Further DNS names or IP addresses for the certificate that the operator issues, at most 16, such as those of a
    /// load balancer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        inner(length(min = 1, max = 253), regex(pattern = r"^(\*\.)?[-.:A-Za-z0-9]+$")),
        extend("x-kubernetes-list-type" = "set")
    )]
    pub alternative_names: Vec<String>,
    /// A Secret with a CA bundle in `ca.crt`. Clients must present a certificate signed by one of these CAs (mTLS), as
    /// with etcd's `--client-cert-auth`. The bundle may also hold the CAs' revocation lists. Members reload it without a
    /// restart. Default: clients need no certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_ca_secret_ref: Option<SecretKeyRef>,
}

/// Token authentication and authorization.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
// Server-side apply would otherwise turn `{}` into null when it removes the last field.
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
#[non_exhaustive]
pub struct KvTokensSpec {
    /// The most that a `KvUser` may get, 1 to 32 entries. Each of its grants must lie within one of these. Default: any
    /// grant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub allowed_grants: Vec<crate::resources::KvGrant>,
    /// A Secret with the key `tokens.json`:
    /// `{"tokens": [{"name": ..., "token": ..., "access": "read" | "write" | "admin", "prefix": ...}]}`. Members reload
    /// it without a restart. Default: no tokens besides those of `KvUser` resources.
    #[serde(default, skip_serializing_if = "SecretKeyRef::is_unset")]
    pub secret_ref: SecretKeyRef,
}

/// Validation rule: the quota fits on a member's disk. A resource that broke it before the rule existed stays valid.
fn quota_fits() -> kube::core::Rule {
    kube::core::Rule::new(
        "!has(self.limits.storageBytesMax) || \
         quantity(string(self.limits.storageBytesMax)).compareTo(quantity(string(self.storage.size))) <= 0 || \
         oldSelf.hasValue() && has(oldSelf.value().limits.storageBytesMax) && \
         oldSelf.value().limits.storageBytesMax == self.limits.storageBytesMax",
    )
        .optional_old_self(true)
        .message("`limits.storageBytesMax` must not exceed `storage.size`: the disk would be full before the quota")
}
