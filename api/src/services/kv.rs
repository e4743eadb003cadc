//! The key-value service.

#[cfg(feature = "resources")]
pub mod resource;

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::options::{options, settings};
use super::{Description, Protocol};
use crate::Bytes;
use crate::config::ServerTls;

/// The memory of a member whose store is empty.
const MEMORY_BASE: Bytes = Bytes::mebi(48);
/// The keys take one share of the further memory. The MVCC history, the cache, the requests in flight and what changes during
/// a snapshot take up to two more.
const MEMORY_PER_BYTE: u64 = 3;
/// A volume holds the current snapshot, the next one, and a log of twice their size. A snapshot also has the MVCC history.
const VOLUME_PER_BYTE: u64 = 5;
/// The default quota on a small volume.
pub const KV_QUOTA_DEFAULT_MIN: Bytes = Bytes::mebi(256);
/// The default quota on a large volume, which is also etcd's.
const QUOTA_DEFAULT_MAX: Bytes = Bytes::gibi(2);

/// The memory that a member needs for this many bytes of keys and small values.
#[must_use]
pub fn kv_memory_for(keys: Bytes) -> Bytes {
    Bytes(MEMORY_BASE.0 + keys.min(KV_STORAGE_BYTES_MAX).0 * MEMORY_PER_BYTE)
}

/// The bytes of keys and small values that a member with this much memory can hold, and at least 1 MiB.
#[must_use]
pub fn kv_keys_within(memory: Bytes) -> Bytes {
    Bytes(memory.0.saturating_sub(MEMORY_BASE.0) / MEMORY_PER_BYTE).max(Bytes::mebi(1))
}

/// The storage quota of a store that states none, on a volume of this size.
#[must_use]
pub fn kv_default_quota(volume: Bytes) -> Bytes {
    Bytes::mebi(volume.0 / VOLUME_PER_BYTE / Bytes::mebi(1).0).clamp(KV_QUOTA_DEFAULT_MIN, QUOTA_DEFAULT_MAX)
}

pub(super) const DESCRIPTION: Description = Description {
    name: "kv",
    title: "Key-value store",
    position: 1,
    protocol: Protocol::Tcp,
    client_port: 2390,
    service_port: 2390,
    local_member_port_offset: Some(1),
    has_files: false,
    has_caches: true,
    has_client_ca: true,
    reencrypts_backups: false,
    answers_alone: true,
    has_web: false,
};

/// Maximum storage quota. Members can still transfer and restore a state of this size; a larger one could not be recovered.
pub const KV_STORAGE_BYTES_MAX: Bytes = Bytes::gibi(64);

/// The names of the tokens that the operator makes for `KvUser` resources start with this.
pub const KV_USER_PREFIX: &str = "kvuser/";

options! {
    /// Limits of a key-value store.
    pub struct KvOptions {
        /// Maximum size of a value, and of a key in etcd's API. Like etcd's `--max-request-bytes`.
        [live]
        value_bytes_max: Bytes = Bytes::kibi(1536), Bytes(1)..=Bytes::mebi(10), "a value must fit into one log entry";

        /// Maximum concurrent client connections per member, counting the leader's port and the member's own port
        /// together. Further clients get status 503 after a second.
        [live]
        connections_max: u32 = 10_000, 1..=1_000_000;

        /// Seconds that a request with an uncertain outcome waits beyond its timeout before it fails with `unknown`.
        [live]
        unknown_after_seconds: u32 = 30, 0..=3600;

        /// Storage quota for all keys, values and journals together. Writes that would exceed it are refused. Capped
        /// at 64Gi. Without it, a fifth of the volume, from 256Mi to 2Gi.
        // Unlike the custom resource, a member's configuration file also accepts 0, which refuses all new data.
        #[cfg_attr(feature = "resources", schemars(extend("minimum" = 1)))]
        #[serde(skip_serializing_if = "Option::is_none")]
        [live]
        storage_bytes_max: Option<Bytes> = None;

        /// Seconds for which old revisions stay readable and watchable; 0 until a client compacts them. Like etcd's
        /// `--auto-compaction-retention`.
        [live]
        history_seconds: u32 = 3600, 0..=31_536_000;

        /// Space for old revisions, in addition to the quota. Beyond it, the oldest are compacted whatever their age. 0
        /// means a quarter of a stated `storageBytesMax`, or else 64Mi, and less where memory is short. Capped at 8Gi.
        /// Deleted values do not count.
        [live]
        history_bytes_max: Bytes = Bytes(0);

        /// Maximum number of comparisons, and of operations in each branch, of a transaction in etcd's API. Like etcd's
        /// `--max-txn-ops`.
        [live]
        transaction_ops_max: u32 = 128, 1..=10_000, "the check for duplicate keys is quadratic";

        /// Seconds between progress notifications on an idle etcd watch that asks for them.
        [live]
        progress_notify_seconds: u32 = 1, 1..=86_400;

        /// Each member's URL in etcd's `member list`, such as `https://{name}.example.com:2379`. `{name}` is the member's
        /// name, and `{host}` and `{port}` are those of its own client port. Like etcd's `--advertise-client-urls`.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(length(max = 256), pattern(r"^https?://")))]
        [live]
        advertised_client_url: Option<String> = None;

        /// Origins of web pages that may call etcd's JSON gateway, such as `https://app.example.com`, or `*` for all; at
        /// most 32. Like etcd's `--cors`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        #[cfg_attr(feature = "resources", schemars(length(max = 32), inner(length(min = 1, max = 256)), extend("x-kubernetes-list-type" = "set")))]
        [live]
        cors_origins: Vec<String> = Vec::new();

        /// Seconds for which a user's token is valid after the login; at least 1. Without it, a token is valid until the
        /// password changes. Like the `ttl` of etcd's `--auth-token jwt`.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(feature = "resources", schemars(range(min = 1, max = i32::MAX)))]
        [live]
        user_token_seconds: Option<std::num::NonZeroU32> = None;

        /// Host names or IP addresses, at most 64. If there are any, a client's certificate must be valid for one of
        /// them. Requires mTLS, and applies to new requests. Like etcd's `--client-cert-allowed-hostname`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        #[cfg_attr(feature = "resources", schemars(length(max = 64), inner(length(min = 1, max = 253)), extend("x-kubernetes-list-type" = "set")))]
        [live]
        allowed_client_hostnames: Vec<String> = Vec::new();
    }
}

settings! {
    /// The options of a member of a key-value store.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    pub struct KvSettings {
        /// The TCP address that the leader serves. A socket passed by the parent (`LISTEN_FDS`) overrides it.
        [machine]
        pub listen: SocketAddr,
        /// The TCP address that this member serves whether or not it is the leader.
        [machine]
        pub member_listen: SocketAddr,
        /// `closed`: clients need TLS and a credential, and the group makes the certificate unless `tls` names one. `open`:
        /// only `tls`, `tokensFile`, `clientCaFile` and the store's users restrict them. Default: `closed`, but `open` under
        /// `local`, and for a store from before this option.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [live]
        pub access: Option<StoreAccess>,
        /// Further DNS names or IP addresses for the certificate that a closed store makes, such as a load balancer's.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        [live]
        pub alternative_names: Vec<String>,
        /// Limits for values, clients and storage. Flattened into this struct.
        #[serde(flatten)]
        [flattened]
        pub limits: KvOptions,
        /// Conflict policies by key prefix. A policy decides what happens to a queued offline write if the quorum has
        /// changed the same key in the meantime. The longest matching prefix applies.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        [live]
        pub conflicts: Vec<KvConflicts>,
        /// File with the clients' tokens and their permissions (docs/reference/kv-access.md). Reloaded
        /// within seconds of a change.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [live]
        pub tokens_file: Option<PathBuf>,
        /// Your own certificate for the client ports. The files are reloaded within seconds of a change and apply to
        /// new connections.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub tls: Option<ServerTls>,
        /// PEM bundle of client CAs. If set, clients must present a certificate signed by one of them (mTLS). Requires
        /// `tls`. Reloaded within seconds of a change; applies to new connections.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [live, of_pod]
        pub client_ca_file: Option<PathBuf>,
        /// Certificate revocation lists of the client CAs, in PEM or DER. Requires `clientCaFile`. Reloaded within
        /// seconds of a change; applies to new connections. Like etcd's `--client-crl-file`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [live, of_pod]
        pub client_crl_file: Option<PathBuf>,
        /// A TCP address that serves only etcd's `/metrics`, `/health`, `/livez`, `/readyz` and `/version`, by plain HTTP
        /// and without authentication. Like etcd's `--listen-metrics-urls`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub metrics_listen: Option<SocketAddr>,
    }
}

/// Whether a store admits clients without TLS and without a credential. Custom resources spell the names capitalized.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StoreAccess {
    /// It admits neither.
    #[serde(alias = "Closed")]
    Closed,
    /// It does, unless other options or its users forbid that.
    #[serde(alias = "Open")]
    Open,
}

impl StoreAccess {
    /// The option that states it.
    pub const OPTION: &str = "service.access";
}

/// The conflict policy for one key prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct KvConflicts {
    /// Key prefix, at most 512 characters; empty for all keys. Prefixes must be unique.
    #[cfg_attr(feature = "resources", schemars(length(max = 512)))]
    pub prefix: String,
    /// What happens to the queued offline write. `Arrival`: it is applied when it arrives. `Base`: it is applied only
    /// if the key has not changed since the member accepted the write. `Latest`: the later write wins, by the members'
    /// clocks. `KeepQuorum`: it is applied only if the quorum holds no value for the key.
    pub policy: KvConflictPolicy,
}

/// What happens to a queued offline write if the quorum has changed the same key in the meantime. Custom resources
/// spell the policy names capitalized.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum KvConflictPolicy {
    /// The queued write is applied when it arrives.
    #[default]
    #[serde(alias = "Arrival")]
    Arrival,
    /// The queued write is applied only if the key has not changed since the member accepted the write.
    #[serde(alias = "Base")]
    Base,
    /// The later write wins, by the members' clocks.
    #[serde(alias = "Latest")]
    Latest,
    /// The queued write is applied only if the quorum holds no value for the key.
    #[serde(alias = "KeepQuorum")]
    KeepQuorum,
}

impl KvSettings {
    /// The default options. The member serves `listen` only while it is the leader, and `member_listen` at all times.
    #[must_use]
    pub fn at(listen: SocketAddr, member_listen: SocketAddr) -> Self {
        Self {
            listen,
            member_listen,
            access: None,
            alternative_names: Vec::new(),
            limits: KvOptions::default(),
            conflicts: Vec::new(),
            tokens_file: None,
            tls: None,
            client_ca_file: None,
            client_crl_file: None,
            metrics_listen: None,
        }
    }

    /// The server certificate of the client port; `None` without TLS.
    #[must_use]
    pub fn client_tls(&self) -> Option<&ServerTls> {
        self.tls.as_ref()
    }

    /// Validates the options. The error names the field and its allowed values.
    pub fn validate(&self) -> Result<(), String> {
        if self.client_ca_file.is_some() && self.tls.is_none() {
            return Err(
                "kv option clientCaFile: client certificates require TLS, so set `tls`, too".to_owned(),
            );
        }
        if self.client_crl_file.is_some() && self.client_ca_file.is_none() {
            return Err("kv option clientCrlFile: set `clientCaFile`, too".to_owned());
        }
        let hostnames = &self.limits.allowed_client_hostnames;
        if !hostnames.is_empty() && self.client_ca_file.is_none() {
            return Err(
                "kv option allowedClientHostnames: clients present certificates only with mTLS, so set a client CA, too"
                    .to_owned(),
            );
        }
        if hostnames.len() > 64 {
            return Err("kv option allowedClientHostnames may list at most 64 names".to_owned());
        }
        let is_name = |name: &String| {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.:*".contains(&byte);
            (1..=253).contains(&name.len()) && name.bytes().all(is_plain)
        };
        if self.alternative_names.len() > 16 || !self.alternative_names.iter().all(is_name) {
            return Err(
                "kv option alternativeNames may list at most 16 DNS names or IP addresses".to_owned(),
            );
        }
        let is_url = |url: &String| url.starts_with("http://") || url.starts_with("https://");
        if !self.limits.advertised_client_url.iter().all(is_url) {
            return Err("kv option advertisedClientUrl must start with http:// or https://".to_owned());
        }
        let is_origin =
            |origin: &&String| *origin == "*" || is_url(origin) && origin.matches('/').count() == 2;
        if let Some(wrong) = self.limits.cors_origins.iter().find(|origin| !is_origin(origin)) {
            return Err(format!(
                "kv option corsOrigins: {wrong:?} must be `*`, or a scheme and a host without a path"
            ));
        }
        if self.limits.cors_origins.len() > 32 {
            return Err("kv option corsOrigins may list at most 32 origins".to_owned());
        }
        self.limits.validate(DESCRIPTION.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ServiceSettings;

    #[test]
    fn minimal_kv_service_reads_with_defaults() {
        let service: ServiceSettings = serde_json::from_str(
            r#"{"kind":"kv","listen":"127.0.0.1:2390","memberListen":"127.0.0.1:2391"}"#,
        )
        .unwrap();
        let (listen, member) = (
            "127.0.0.1:2390".parse().unwrap(),
            "127.0.0.1:2391".parse().unwrap(),
        );
        assert_eq!(service, ServiceSettings::Kv(KvSettings::at(listen, member)));
        let mut config = KvSettings::at(listen, member);
        config.validate().unwrap();
        config.limits.value_bytes_max.0 = Bytes::mebi(10).0 + 1;
        assert!(
            config
                .validate()
                .unwrap_err()
                .contains("valueBytesMax is 10485761")
        );
        let mut config = KvSettings::at(listen, member);
        config.client_ca_file = Some("ca.pem".into());
        assert!(config.validate().unwrap_err().contains("set `tls`, too"));
        let mut config = KvSettings::at(listen, member);
        config.limits.allowed_client_hostnames = vec!["app.example.com".into()];
        assert!(config.validate().unwrap_err().contains("set a client CA"));
        config.client_crl_file = Some("revoked.pem".into());
        assert!(config.validate().unwrap_err().contains("set `clientCaFile`"));
    }
}
