//! The agent's configuration: what the operator or the `local` command writes and `quorate-agent run` reads
//! (JSON).

mod archive;
mod kubernetes;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub use crate::services::adc::{
    AdcAdmission, AdcConfig, AdcFloodLimits, AdcFrontends, AdcHubOptions, AdcHybrid, AdcLimits, AdcRate,
};
pub use crate::services::kv::{KV_STORAGE_BYTES_MAX, KvConfig, KvConflictPolicy, KvConflicts, KvLimits};
pub use crate::services::tftp::caches::{CacheConfig, CacheLimits};
pub use crate::services::tftp::http::{HttpConfig, HttpLimits};
pub use crate::services::tftp::names::{NameRule, Template};
pub use crate::services::tftp::sources::{FileSource, LOCAL_ROOT};
pub use crate::services::tftp::uploads::UploadRule;
pub use crate::services::tftp::{TftpConfig, TftpLimits};
pub use crate::services::{Protocol, ServiceConfig, ServiceKind, Unknown};
pub use archive::{ArchiveConfig, ArchivedBackup};
pub use kubernetes::{KubernetesConfig, POD_USER, VARIABLES};

/// The configuration of one member. The names of [`VARIABLES`] may stand in its strings as `$(POD_NAME)`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AgentConfig {
    /// The member's name, unique in its group and stable over restarts: a pod's name, or `tftp-0` under
    /// `local`.
    pub name: String,
    /// Where the member keeps its identity, log, snapshots and files. A lock file makes sure that only one
    /// process uses it.
    pub data_dir: PathBuf,
    /// The port for peers.
    pub peer: Endpoint,
    /// The port for health, metrics, status and the admin API.
    pub admin: Endpoint,
    /// How soon a lost leader is replaced.
    #[serde(default)]
    pub timing: Timing,
    /// When a write counts as stored.
    #[serde(default)]
    pub durability: Durability,
    /// Mutual TLS between peers; plain TCP without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_tls: Option<PeerTls>,
    /// A file with the token that admin requests must carry if they change something. Without it such
    /// requests are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// How log lines look.
    #[serde(default)]
    pub log_format: LogFormat,
    /// Which log lines are written: a level for all, or levels by module (`info`, `info,tftp=debug`).
    #[serde(default = "default_log_level")]
    pub log_level: String,
    /// Seconds for which a stopping member lets running work go on after it has handed leadership over.
    #[serde(default = "default_drain_seconds")]
    pub drain_seconds: u32,
    /// `host:port` where clients reach the leader, as the status shows it. Without it the status shows the
    /// service's own address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_address: Option<String>,
    /// Addresses that follow the leader, each with the length of its network's prefix (`10.0.0.100/24`), at most 8.
    /// The leader's machine has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// The interface for `addresses`. Without it, the one that has another address in their network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
    /// Whether each IPv4 address of `addresses` has a hardware address of its own, which moves with it. GRUB needs that to go
    /// on when another machine leads. Many wireless networks, and hosts of virtual machines, do not let such addresses pass.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub virtual_mac: bool,
    /// The member's pod, and where the leader publishes its address. Only in Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<KubernetesConfig>,
    /// Makes this process a cache of a TFTP group, and no member. Without it, it is a member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<CacheConfig>,
    /// End the process when standard input ends, because the parent process that held its other end is gone.
    #[serde(default)]
    pub exit_with_stdin: bool,
    /// A backup (`quorate-agent backup`) with which the group begins if this member founds it. A member that
    /// is in a group already ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<PathBuf>,
    /// Wait with the founding of the group until the backup has been sent to the admin port
    /// (`PUT /v1/backup`). It is kept at `restoreFrom` until the group exists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_backup: bool,
    /// Fetch the backup with which the group begins from an archive, if this member is to found it. It is kept at
    /// `restoreFrom` until the group exists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_archived: Option<ArchivedBackup>,
    /// The service this member runs, with its options.
    pub service: ServiceConfig,
}

impl AgentConfig {
    /// [`Self::addresses`] without their prefixes. What is no address is left out: members refuse it.
    pub fn leader_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let texts = self.addresses.iter();
        texts.filter_map(|text| text.split('/').next()?.trim().parse().ok())
    }

    /// Where a Service leads to, instead of the leader's pod, if anywhere. Nodes translate a client's packets to an
    /// address that follows the leader, and need not learn of a new leader: it goes on with the client at once.
    ///
    /// Connections end with their leader. A former leader's pod still serves those that it has, so they lead to the pod.
    pub fn service_leads_to(&self) -> impl Iterator<Item = IpAddr> {
        let has_connections = self.service.kind().protocol() == Protocol::Tcp;
        self.leader_addresses().filter(move |_| !has_connections)
    }
}

/// An address to listen on, and the name or address under which others reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Endpoint {
    /// The socket address that this member binds.
    pub listen: SocketAddr,
    /// `host:port` at which others reach it.
    pub advertise: String,
}

/// Files for TLS with clients, in PEM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ServerTls {
    /// The certificate chain, the server's own first.
    pub cert_file: PathBuf,
    /// The private key of the server's certificate.
    pub key_file: PathBuf,
}

// Custom resources write the names of values with a capital letter. Both ways can be read everywhere.

/// How soon a lost leader is replaced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum Timing {
    /// For members at one site: heartbeats every 30 ms, an election 100 to 200 ms after the lease of 200 ms.
    #[default]
    #[serde(alias = "Lan")]
    Lan,
    /// For slow or lossy links between members: heartbeats every 100 ms, an election 300 to 600 ms after the
    /// lease of 600 ms.
    #[serde(alias = "Edge")]
    Edge,
}

/// When a write counts as stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum Durability {
    /// Synced to disk on a majority: survives power cuts.
    #[default]
    #[serde(alias = "Strict")]
    Strict,
    /// Written, not synced, on a majority: survives killed processes. After an unclean boot of its machine a
    /// member gives up its node id and joins anew, so that it never votes on a log that has lost entries.
    #[serde(alias = "Relaxed")]
    Relaxed,
}

/// Files for mutual TLS between peers, in PEM. Changes are followed within seconds, for new connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PeerTls {
    /// Certificates of the authorities. One of them must have signed each peer's certificate.
    pub ca_file: PathBuf,
    /// This member's certificate chain.
    pub cert_file: PathBuf,
    /// The private key of this member's certificate.
    pub key_file: PathBuf,
    /// The DNS name that every peer's certificate carries (subject alternative name).
    pub server_name: String,
    /// Whether this member also speaks with peers that have no certificates, as those of a group that is about to get its
    /// first ones. Until it is taken out, everybody who reaches the port for peers is let in, as without certificates.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// How log lines look.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum LogFormat {
    /// One JSON object a line.
    #[default]
    #[serde(alias = "Json")]
    Json,
    /// Plain text for people.
    #[serde(alias = "Text")]
    Text,
}

pub(crate) fn default_log_level() -> String {
    "info".to_owned()
}

pub(crate) const fn default_drain_seconds() -> u32 {
    5
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minimal_config_reads_with_defaults() {
        let config: AgentConfig = serde_json::from_str(
            r#"{"name":"tftp-0","dataDir":"d","peer":{"listen":"127.0.0.1:1","advertise":"127.0.0.1:1"},
                "admin":{"listen":"127.0.0.1:2","advertise":"127.0.0.1:2"},
                "service":{"kind":"tftp","listen":"127.0.0.1:6969"}}"#,
        )
        .unwrap();
        let ServiceConfig::Tftp(tftp) = &config.service else {
            panic!("{config:?}");
        };
        assert_eq!(*tftp, TftpConfig::at("127.0.0.1:6969".parse().unwrap()));
        assert_eq!(config.timing, Timing::Lan);
        assert_eq!((&config.client_address, &config.kubernetes), (&None, &None));
        tftp.validate().unwrap();
    }

    #[test]
    fn unknown_field_is_named() {
        let error = serde_json::from_str::<Endpoint>(r#"{"listen":"127.0.0.1:1","advertise":"x","port":3}"#)
            .unwrap_err();
        assert!(error.to_string().contains("`port`"), "{error}");
    }
}
