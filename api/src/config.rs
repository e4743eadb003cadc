//! The agent's configuration: what the operator or the `local` command writes and `quorate-agent run` reads
//! (JSON).

pub(crate) mod archive;
mod declaration;
mod document;
pub mod group;
mod kubernetes;
mod lapses;
pub mod read_rules;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub use crate::services::adc::{
    AdcAdmissionOptions, AdcClass, AdcFloodLimits, AdcFrontends, AdcGeneralOptions, AdcHybrid,
    AdcLimitOptions, AdcRate, AdcSettings,
};
pub use crate::services::kv::{
    KV_QUOTA_DEFAULT_MIN, KV_STORAGE_BYTES_MAX, KV_USER_PREFIX, KvConflictPolicy, KvConflicts, KvOptions,
    KvSettings, StoreAccess, kv_default_quota, kv_keys_within, kv_memory_for,
};
use crate::services::options::settings;
pub use crate::services::tftp::caches::{CacheConfig, CacheLimits};
pub use crate::services::tftp::http::{HttpPortOptions, HttpSettings};
pub use crate::services::tftp::names::{NameRule, Template};
pub use crate::services::tftp::proxy_dhcp::ProxyDhcp;
pub use crate::services::tftp::sources::{FileSource, LOCAL_ROOT};
pub use crate::services::tftp::uploads::UploadRule;
pub use crate::services::tftp::{TftpOptions, TftpSettings};
pub use crate::services::{
    Description, Listeners, OtherSettings, Protocol, ServiceKind, ServiceSettings, Unknown,
};
pub use archive::{
    ArchiveConfig, ArchivedBackup, ContinuousBackup, DEFAULT_KEEP_VARIABLE, GroupKeys, OWN_ARCHIVE_VARIABLE,
    SCHEDULE_VARIABLE,
};
pub use declaration::Declaration;
pub use document::{CERTIFICATE, Document};
pub use kubernetes::{KubernetesConfig, POD_USER, VARIABLES};
pub use lapses::Lapse;

/// With this variable, a long command logs its progress. The operator sets it for a restore.
pub const PROGRESS_VARIABLE: &str = "QUORATE_LOG_PROGRESS";

/// What such a line begins with.
pub const PROGRESS_PREFIX: &str = "progress: ";

/// The `NAME/UID` of the `QuorateRestore` that a restore runs for.
pub const RESTORE_VARIABLE: &str = "QUORATE_RESTORE";

settings! {
    /// The configuration of one member. Its strings may refer to [`VARIABLES`], as in `$(POD_NAME)`.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    pub struct MemberConfig {
        /// The member's name, unique in its group and stable over restarts: a pod's name, or `tftp-0` under
        /// `local`.
        [machine]
        pub name: String,
        /// Directory for the member's identity, log, snapshots and files. A lock file ensures that only one process uses
        /// the directory.
        [machine]
        pub data_dir: PathBuf,
        /// The peer port, which carries Raft traffic.
        [machine]
        pub peer: Endpoint,
        /// The port for health, metrics, status and the admin API.
        [machine]
        pub admin: Endpoint,
        /// Heartbeat and election timeouts, which determine the failover time.
        #[serde(default)]
        [restart, witnesses, members_only]
        pub timing: Timing,
        /// Whether writes are fsynced before they are acknowledged.
        #[serde(default)]
        [machine]
        pub durability: Durability,
        /// Mutual TLS between peers; plain TCP without it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub peer_tls: Option<PeerTls>,
        /// File with the bearer token that mutating admin requests must carry. If unset, all mutating requests are refused.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub token_file: Option<PathBuf>,
        /// Whether the admin port refuses tokens that arrive over plain HTTP from another machine.
        #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
        [machine]
        pub admin_tokens_need_tls: bool,
        /// Format of log lines.
        #[serde(default)]
        [machine]
        pub log_format: LogFormat,
        /// Log filter: one level, or levels by module (`info`, `info,tftp=debug`).
        #[serde(default = "default_log_level")]
        [machine]
        pub log_level: String,
        /// Seconds for which a stopping member lets in-flight work finish after it has transferred leadership.
        #[serde(default = "default_drain_seconds")]
        [machine]
        pub drain_seconds: u32,
        /// The leader's client address (`host:port`) to report in the member's status. Default: the service's own address.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub client_address: Option<String>,
        /// Virtual IPs in CIDR notation (`10.0.0.100/24`), at most 8. They are assigned to the leader's machine.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        [live, members_only, of_pod]
        pub addresses: Vec<String>,
        /// Network interface for the virtual IPs. Default: the interface that already has an address in their subnet.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub interface: Option<String>,
        /// Whether each virtual IPv4 address has its own MAC address, which moves with it on failover. The GRUB boot loader
        /// needs this to continue a download from another machine. Many wireless networks and hypervisors drop frames from
        /// such extra MAC addresses.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        [live, members_only, of_pod]
        pub virtual_mac: bool,
        /// The member's pod, and where the leader publishes its address. Only in Kubernetes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub kubernetes: Option<KubernetesConfig>,
        /// If set, this process runs as an edge cache of the group instead of as a member.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub cache: Option<CacheConfig>,
        /// Exit when standard input closes, which means that the parent process has died.
        #[serde(default)]
        [machine]
        pub exit_with_stdin: bool,
        /// Overrides what [`Self::deployment`] infers. A member with seeds runs on a machine.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub runs_on: Option<Deployment>,
        /// A backup (`quorate-agent backup`) to restore if this member bootstraps the group. Ignored by a member that
        /// already belongs to a group.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub restore_from: Option<PathBuf>,
        /// Delay the bootstrap until a backup has been uploaded to the admin port (`PUT /v1/backup`). The backup is stored
        /// at `restoreFrom` until the group exists.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        [machine]
        pub accepts_backup: bool,
        /// If this member bootstraps the group, download the backup to restore from this archive. The backup is stored
        /// beside `restoreFrom` until the group exists.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub restore_archived: Option<ArchivedBackup>,
        /// With `restoreArchived`: the moment to restore, as a time (RFC 3339), `index:N` or `revision:N`. Default: the
        /// last archived change.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub restore_to: Option<String>,
        /// With `restoreArchived`: take the credentials and the configuration of the restored moment, not the latest ones.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        [machine]
        pub restore_credentials_of_moment: bool,
        /// With `restoreArchived`: the paths of a boot server's files to leave out, because the archive has lost them.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        [machine]
        pub restore_skip_files: Vec<String>,
        /// Restore only the data, and not the group's configuration in the backup.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        [machine]
        pub restore_without_config: bool,
        /// Streams every change to an archive, for point-in-time recovery.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [live, members_only, of_pod]
        pub continuous_backup: Option<ContinuousBackup>,
        /// The service this member runs, with its options.
        [machine]
        pub service: ServiceSettings,
    }
}

impl MemberConfig {
    /// A configuration whose other options have their defaults.
    #[must_use]
    pub fn new(
        name: String,
        data_dir: PathBuf,
        peer: Endpoint,
        admin: Endpoint,
        service: ServiceSettings,
    ) -> Self {
        Self {
            name,
            data_dir,
            peer,
            admin,
            timing: Timing::default(),
            durability: Durability::default(),
            peer_tls: None,
            token_file: None,
            admin_tokens_need_tls: true,
            log_format: LogFormat::default(),
            log_level: default_log_level(),
            drain_seconds: default_drain_seconds(),
            client_address: None,
            addresses: Vec::new(),
            interface: None,
            virtual_mac: false,
            kubernetes: None,
            cache: None,
            exit_with_stdin: false,
            runs_on: None,
            restore_from: None,
            accepts_backup: false,
            restore_archived: None,
            restore_to: None,
            restore_credentials_of_moment: false,
            restore_skip_files: Vec::new(),
            restore_without_config: false,
            continuous_backup: None,
            service,
        }
    }

    /// The file from which this member restores the group, if it bootstraps it. A download gets a name of its own,
    /// because the member replaces and deletes it, and `restoreFrom` may name a user's own backup.
    #[must_use]
    pub fn file_to_restore(&self) -> Option<PathBuf> {
        let mut file = self.restore_from.clone()?;
        if self.restore_archived.is_some() {
            file.as_mut_os_string().push(".download");
        }
        Some(file)
    }

    /// Where this member runs. `local` marks its members with `exitWithStdin`, so that they also end when it does.
    #[must_use]
    pub const fn deployment(&self) -> Deployment {
        match self.runs_on {
            _ if self.kubernetes.is_some() => Deployment::Pod,
            Some(stated) => stated,
            None if self.exit_with_stdin => Deployment::Local,
            None => Deployment::Machine,
        }
    }

    /// The virtual IPs of [`Self::addresses`] without their prefix lengths. Skips malformed entries, which members
    /// reject at startup.
    pub fn leader_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let texts = self.addresses.iter();
        texts.filter_map(|text| text.split('/').next()?.trim().parse().ok())
    }

    /// `host:port` of the service at the first virtual IP, if there is one.
    #[must_use]
    pub fn virtual_client_address(&self) -> Option<String> {
        let port = self.service.kind().service_port();
        self.leader_addresses()
            .next()
            .map(|address| SocketAddr::new(address, port).to_string())
    }

    /// The virtual IPs that a Kubernetes Service should use as its endpoints instead of the leader's pod IP, if any. A
    /// virtual IP stays the same after a failover, so the nodes' NAT entries stay valid and the new leader can resume
    /// transfers at once.
    ///
    /// This applies to UDP only. TCP is always routed to the pod: TCP connections do not survive a failover, and a
    /// former leader's pod keeps serving the connections that it has open.
    pub fn service_leads_to(&self) -> impl Iterator<Item = IpAddr> {
        let has_connections = self.service.kind().protocol() == Protocol::Tcp;
        self.leader_addresses().filter(move |_| !has_connections)
    }
}

/// Where a member runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Deployment {
    /// Under `quorate-agent local`, which writes its file and restarts it.
    Local,
    /// On a machine, from an administrator's file or flags. Edge caches count as this in pods too.
    Machine,
    /// In a pod, whose file the operator writes.
    Pod,
}

/// An address to listen on, and the address to advertise to others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Endpoint {
    /// The socket address that this member binds.
    pub listen: SocketAddr,
    /// `host:port` at which others reach this member.
    pub advertise: String,
}

/// PEM files for TLS on a client port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ServerTls {
    /// The certificate chain, leaf first.
    pub cert_file: PathBuf,
    /// The private key of the server's certificate.
    pub key_file: PathBuf,
}

// Custom resources capitalize enum values and the agent's configuration does not. Both spellings are accepted
// everywhere.

/// Heartbeat and election timeouts, which determine the failover time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum Timing {
    /// For members at one site. Heartbeats are sent every 30 ms. An election starts 100 to 200 ms after the leader's
    /// 200 ms lease expires.
    #[default]
    #[serde(alias = "Lan")]
    Lan,
    /// For slow or lossy links between members. Heartbeats are sent every 100 ms. An election starts 300 to 600 ms
    /// after the leader's 600 ms lease expires.
    #[serde(alias = "Edge")]
    Edge,
}

/// Whether writes are fsynced before they are acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum Durability {
    /// A write is acknowledged once a majority has fsynced it. It survives a power failure.
    #[default]
    #[serde(alias = "Strict")]
    Strict,
    /// A write is acknowledged once a majority has written it, without fsync. It survives process crashes. After an
    /// unclean reboot a member discards its node id and rejoins, so that it never votes with a log that has lost
    /// entries.
    #[serde(alias = "Relaxed")]
    Relaxed,
}

/// PEM files for mutual TLS between peers. They are reloaded within seconds of a change and apply to new connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PeerTls {
    /// CA bundle. Every peer's certificate must be signed by one of these CAs.
    pub ca_file: PathBuf,
    /// This member's certificate chain.
    pub cert_file: PathBuf,
    /// The private key of this member's certificate.
    pub key_file: PathBuf,
    /// The DNS name that every peer's certificate carries (subject alternative name).
    pub server_name: String,
    /// Whether this member also accepts and opens peer connections without TLS. Used to migrate a running group to
    /// mTLS. While this option is set, the peer port is unauthenticated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// Format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum LogFormat {
    /// One JSON object per line.
    #[default]
    #[serde(alias = "Json")]
    Json,
    /// Human-readable text.
    #[serde(alias = "Text")]
    Text,
}

pub(crate) const fn yes() -> bool {
    true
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
        let config: MemberConfig = serde_json::from_str(
            r#"{"name":"tftp-0","dataDir":"d","peer":{"listen":"127.0.0.1:1","advertise":"127.0.0.1:1"},
                "admin":{"listen":"127.0.0.1:2","advertise":"127.0.0.1:2"},
                "service":{"kind":"tftp","listen":"127.0.0.1:6969"}}"#,
        )
        .unwrap();
        let ServiceSettings::Tftp(tftp) = &config.service else {
            panic!("{config:?}");
        };
        assert_eq!(*tftp, TftpSettings::at("127.0.0.1:6969".parse().unwrap()));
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
