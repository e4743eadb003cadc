//! The key-value service.

#[cfg(feature = "resources")]
pub mod resource;

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::options::options;
use super::{Description, Protocol};
use crate::Bytes;
use crate::config::ServerTls;

pub(super) const DESCRIPTION: Description = Description {
    name: "kv",
    title: "Key-value store",
    protocol: Protocol::Tcp,
    client_port: 2390,
    service_port: 2390,
    local_member_port_offset: Some(1),
    state_is_everything: true,
    answers_alone: true,
    has_web: false,
};

/// The largest quota of a store. It is also the largest that etcd recommends. Members can send each other a state of this size
/// and take it from a backup; a larger one could not be recovered.
pub const KV_STORAGE_BYTES_MAX: Bytes = Bytes::gibi(8);

options! {
    /// Limits of a key-value store.
    pub struct KvLimits {
        /// Size of the largest value.
        value_bytes_max: Bytes = Bytes::kibi(1536), Bytes(1)..=Bytes::kibi(1536), "etcd's limit for a request";

        /// Client connections of each member at the same time, on both addresses together. Further ones get
        /// status 503 after a second.
        connections_max: u32 = 10_000, 1..=1_000_000;

        /// Seconds for which a request in doubt waits beyond its timeout, before it is answered with `unknown`.
        unknown_after_seconds: u32 = 30, 0..=3600;

        /// Size of all keys, values and journals together. What would grow beyond it is refused. Every member
        /// holds all of it in memory. More than 8Gi counts as 8Gi.
        // A member can be configured with 0, to accept nothing new.
        #[cfg_attr(feature = "resources", schemars(extend("minimum" = 1)))]
        storage_bytes_max: Bytes = Bytes::mebi(256);
    }
}

/// The options of a member of a key-value store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KvConfig {
    /// The TCP address that the leader serves. A socket passed by the parent (`LISTEN_FDS`) takes its place.
    pub listen: SocketAddr,
    /// The TCP address that this member serves, whoever leads.
    pub member_listen: SocketAddr,
    /// Limits for values, clients and storage. They stand directly beside the other options.
    #[serde(flatten)]
    pub limits: KvLimits,
    /// What happens to a write that a member remembered without a quorum, if a quorum has written its key
    /// meanwhile: a policy for each prefix of keys. The longest prefix of a key counts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conflicts: Vec<KvConflicts>,
    /// A file with the clients' tokens, and what each of them allows (docs/guides/kv-authentication.md). Without it
    /// everybody may do everything. Changes of the file are followed within seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokens_file: Option<PathBuf>,
    /// TLS on the client ports; plain TCP without it. Changed files are followed within seconds, for new
    /// connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerTls>,
    /// A file with certificates of authorities, PEM. With it clients must show a certificate that one of them signed. Needs
    /// `tls`. Changes of the file are followed within seconds, for new connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_ca_file: Option<PathBuf>,
}

/// The policy for all keys that begin with a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct KvConflicts {
    /// How the keys begin, at most 512 characters; empty for all keys. Each prefix may stand once.
    #[cfg_attr(feature = "resources", schemars(length(max = 512)))]
    pub prefix: String,
    /// What happens to the remembered write. `Arrival`: it is stored when it arrives. `Base`: it is stored
    /// only if the key has not changed since the member accepted it. `Latest`: the later of both writes
    /// stays, by the members' clocks. `KeepQuorum`: it is stored only if the quorum holds no value for the
    /// key.
    pub policy: KvConflictPolicy,
}

/// What happens to a remembered write if a quorum has written its key meanwhile. Custom resources write the
/// names with capital letters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum KvConflictPolicy {
    /// The remembered write is stored when it arrives.
    #[default]
    #[serde(alias = "Arrival")]
    Arrival,
    /// The remembered write is stored only if the key has not changed since the member accepted it.
    #[serde(alias = "Base")]
    Base,
    /// The later of both writes stays, by the members' clocks.
    #[serde(alias = "Latest")]
    Latest,
    /// The remembered write is stored only if the quorum holds no value for the key.
    #[serde(alias = "KeepQuorum")]
    KeepQuorum,
}

impl KvConfig {
    /// The defaults, listening on `listen` as leader and on `member_listen` always.
    #[must_use]
    pub fn at(listen: SocketAddr, member_listen: SocketAddr) -> Self {
        Self {
            listen,
            member_listen,
            limits: KvLimits::default(),
            conflicts: Vec::new(),
            tokens_file: None,
            tls: None,
            client_ca_file: None,
        }
    }

    /// The certificate of its client port, if that is encrypted.
    #[must_use]
    pub fn client_tls(&self) -> Option<&ServerTls> {
        self.tls.as_ref()
    }

    /// Checks what the types cannot say; the error names the field and what is allowed.
    pub fn validate(&self) -> Result<(), String> {
        if self.client_ca_file.is_some() && self.tls.is_none() {
            return Err(
                "kv option clientCaFile: clients can show certificates only over TLS, so set `tls`, too"
                    .to_owned(),
            );
        }
        self.limits.validate(DESCRIPTION.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ServiceConfig;

    #[test]
    fn minimal_kv_service_reads_with_defaults() {
        let service: ServiceConfig = serde_json::from_str(
            r#"{"kind":"kv","listen":"127.0.0.1:2390","memberListen":"127.0.0.1:2391"}"#,
        )
        .unwrap();
        let (listen, member) = (
            "127.0.0.1:2390".parse().unwrap(),
            "127.0.0.1:2391".parse().unwrap(),
        );
        assert_eq!(service, ServiceConfig::Kv(KvConfig::at(listen, member)));
        let mut config = KvConfig::at(listen, member);
        config.validate().unwrap();
        config.limits.value_bytes_max.0 += 1;
        assert!(
            config
                .validate()
                .unwrap_err()
                .contains("valueBytesMax is 1572865")
        );
        let mut config = KvConfig::at(listen, member);
        config.client_ca_file = Some("ca.pem".into());
        assert!(config.validate().unwrap_err().contains("set `tls`, too"));
    }
}
