//! A member's configuration as of commit 693aa96.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::released;
use crate::Bytes;
use crate::config::group::{GroupConfig, Scope, differing_options, placeholder};
use crate::config::*;

/// Stands in for an address that the conversion then sets.
const ANY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

fn any_member() -> MemberConfig {
    MemberConfig::deserialize(placeholder(ServiceKind::Kv)).expect("the placeholder is a configuration")
}

released! {
    AgentConfig => MemberConfig, any_member();
    name: String,
    data_dir: PathBuf,
    peer: Endpoint,
    admin: Endpoint,
    timing: Timing,
    durability: Durability,
    peer_tls: Option<PeerTls>,
    token_file: Option<PathBuf>,
    log_format: LogFormat,
    log_level: String,
    drain_seconds: u32,
    client_address: Option<String>,
    addresses: Vec<String>,
    interface: Option<String>,
    virtual_mac: bool,
    kubernetes: Option<KubernetesConfig>,
    cache: Option<CacheConfig>,
    exit_with_stdin: bool,
    restore_from: Option<PathBuf>,
    accepts_backup: bool,
    restore_archived: Option<ArchivedBackup>,
    service: ServiceConfig,
}

impl AgentConfig {
    /// See [`MemberConfig::leader_addresses`].
    pub fn leader_addresses(&self) -> impl Iterator<Item = IpAddr> {
        Vec::from_iter(MemberConfig::from(self.clone()).leader_addresses()).into_iter()
    }

    /// See [`MemberConfig::virtual_client_address`].
    #[must_use]
    pub fn virtual_client_address(&self) -> Option<String> {
        MemberConfig::from(self.clone()).virtual_client_address()
    }

    /// See [`MemberConfig::service_leads_to`].
    pub fn service_leads_to(&self) -> impl Iterator<Item = IpAddr> {
        Vec::from_iter(MemberConfig::from(self.clone()).service_leads_to()).into_iter()
    }
}

/// [`ServiceSettings`] as of commit 693aa96. It lacks newer options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "ServiceSettings", into = "ServiceSettings")]
pub enum ServiceConfig {
    /// A TFTP server.
    Tftp(TftpConfig),
    /// A key-value store.
    Kv(KvConfig),
    /// An ADC hub.
    Adc(Box<AdcConfig>),
}

impl From<ServiceSettings> for ServiceConfig {
    fn from(service: ServiceSettings) -> Self {
        match service {
            ServiceSettings::Tftp(options) => Self::Tftp(options.into()),
            ServiceSettings::Kv(options) => Self::Kv(options.into()),
            ServiceSettings::Adc(options) => Self::Adc(Box::new((*options).into())),
        }
    }
}

impl From<ServiceConfig> for ServiceSettings {
    fn from(service: ServiceConfig) -> Self {
        match service {
            ServiceConfig::Tftp(options) => Self::Tftp(options.into()),
            ServiceConfig::Kv(options) => Self::Kv(options.into()),
            ServiceConfig::Adc(options) => Self::Adc(Box::new((*options).into())),
        }
    }
}

impl ServiceConfig {
    /// See [`ServiceSettings::kind`].
    #[must_use]
    pub const fn kind(&self) -> ServiceKind {
        match self {
            Self::Tftp(_) => ServiceKind::Tftp,
            Self::Kv(_) => ServiceKind::Kv,
            Self::Adc(_) => ServiceKind::Adc,
        }
    }

    /// See [`ServiceSettings::validate`].
    pub fn validate(&self) -> Result<(), String> {
        ServiceSettings::from(self.clone()).validate()
    }

    /// See [`ServiceSettings::validate_runnable`].
    pub fn validate_runnable(&self) -> Result<(), String> {
        ServiceSettings::from(self.clone()).validate_runnable()
    }

    /// See [`ServiceSettings::client_tls`].
    #[must_use]
    pub fn client_tls(&self) -> Option<&ServerTls> {
        match self {
            Self::Tftp(options) => options.client_tls(),
            Self::Kv(options) => options.client_tls(),
            Self::Adc(options) => options.client_tls(),
        }
    }
}

released! {
    TftpConfig => TftpSettings, Self::at(ANY);
    listen: SocketAddr,
    limits: TftpLimits,
    sources: Vec<FileSource>,
    uploads: Vec<UploadRule>,
    names: Vec<NameRule>,
    map_file: Option<PathBuf>,
    users_file: Option<PathBuf>,
    ignore_case: bool,
    http: Option<HttpConfig> [map],
    proxy_dhcp: Option<ProxyDhcp>,
}

impl TftpConfig {
    /// See [`TftpSettings::at`].
    #[must_use]
    pub fn at(listen: SocketAddr) -> Self {
        TftpSettings::at(listen).into()
    }

    /// See [`TftpSettings::client_tls`].
    #[must_use]
    pub fn client_tls(&self) -> Option<&ServerTls> {
        self.http.as_ref()?.tls.as_ref()
    }

    /// See [`TftpSettings::validate`].
    pub fn validate(&self) -> Result<(), String> {
        TftpSettings::from(self.clone()).validate()
    }

    /// See [`TftpSettings::validate_runnable`].
    pub fn validate_runnable(&self) -> Result<(), String> {
        TftpSettings::from(self.clone()).validate_runnable()
    }

    /// See [`TftpSettings::flaw`].
    #[must_use]
    pub fn flaw(&self) -> Option<String> {
        TftpSettings::from(self.clone()).flaw()
    }
}

released! {
    HttpConfig => HttpSettings, Self::at(ANY);
    listen: SocketAddr,
    limits: HttpLimits,
    tls: Option<ServerTls>,
}

impl HttpConfig {
    /// See [`HttpSettings::at`].
    #[must_use]
    pub fn at(listen: SocketAddr) -> Self {
        HttpSettings::at(listen).into()
    }
}

released! {
    KvConfig => KvSettings, Self::at(ANY, ANY);
    listen: SocketAddr,
    member_listen: SocketAddr,
    limits: KvLimits,
    conflicts: Vec<KvConflicts>,
    tokens_file: Option<PathBuf>,
    tls: Option<ServerTls>,
    client_ca_file: Option<PathBuf>,
}

impl KvConfig {
    /// See [`KvSettings::at`].
    #[must_use]
    pub fn at(listen: SocketAddr, member_listen: SocketAddr) -> Self {
        KvSettings::at(listen, member_listen).into()
    }

    /// See [`KvSettings::client_tls`].
    #[must_use]
    pub fn client_tls(&self) -> Option<&ServerTls> {
        self.tls.as_ref()
    }

    /// See [`KvSettings::validate`].
    pub fn validate(&self) -> Result<(), String> {
        KvSettings::from(self.clone()).validate()
    }
}

released! {
    AdcConfig => AdcSettings, Self::at(ANY, None);
    listen: SocketAddr,
    member_listen: Option<SocketAddr>,
    frontends: AdcFrontends,
    hub: AdcHubOptions,
    admission: AdcAdmission,
    limits: AdcLimits,
    password_key_file: Option<PathBuf>,
    users_file: Option<PathBuf>,
    tls: Option<ServerTls>,
}

impl AdcConfig {
    /// See [`AdcSettings::at`].
    #[must_use]
    pub fn at(listen: SocketAddr, member_listen: Option<SocketAddr>) -> Self {
        AdcSettings::at(listen, member_listen).into()
    }

    /// See [`AdcSettings::client_tls`].
    #[must_use]
    pub fn client_tls(&self) -> Option<&ServerTls> {
        self.tls.as_ref()
    }

    /// See [`AdcSettings::validate`].
    pub fn validate(&self) -> Result<(), String> {
        AdcSettings::from(self.clone()).validate()
    }
}

released! {
    TftpLimits => TftpOptions, Self::default();
    sessions_max: u32,
    sessions_per_client_max: u32,
    retransmissions_max: u32,
    idle_seconds_max: u32,
    block_size_max: u16,
    fragments: bool,
    window_size_max: u16,
    serve_without_quorum: bool,
    cache_bytes_max: Bytes,
    content_bytes_max: Bytes,
    files_max: u32,
    upload_bytes_max: Bytes,
}

impl Default for TftpLimits {
    fn default() -> Self {
        TftpOptions::default().into()
    }
}

released! {
    HttpLimits => HttpPortOptions, Self::default();
    list_directories: bool,
    connections_max: u32,
}

impl Default for HttpLimits {
    fn default() -> Self {
        HttpPortOptions::default().into()
    }
}

released! {
    KvLimits => KvOptions, Self::default();
    value_bytes_max: Bytes,
    connections_max: u32,
    unknown_after_seconds: u32,
    storage_bytes_max: Bytes,
    history_seconds: u32,
    history_bytes_max: Bytes,
    transaction_ops_max: u32,
    progress_notify_seconds: u32,
    advertised_client_url: Option<String>,
    cors_origins: Vec<String>,
}

impl Default for KvLimits {
    fn default() -> Self {
        KvOptions::default().into()
    }
}

released! {
    AdcHubOptions => AdcGeneralOptions, Self::default();
    name: String,
    description: String,
    motd: String,
    rules: String,
    public_address: Option<String>,
    owner: Option<String>,
    website: Option<String>,
    network: Option<String>,
    hybrid: Option<AdcHybrid>,
    history_lines_max: u16,
    history_lines_on_join: u16,
    login_history_hours: Option<u16>,
}

impl Default for AdcHubOptions {
    fn default() -> Self {
        AdcGeneralOptions::default().into()
    }
}

released! {
    AdcAdmission => AdcAdmissionOptions, Self::default();
    users_max: u32,
    reserved_places: u32,
    redirect_when_full: Option<String>,
    registered_only: bool,
    self_registration: bool,
    exact_nicks: bool,
    setup_seconds_max: u32,
    grace_seconds: u32,
    share_bytes_min: Bytes,
    slots_min: u32,
    hubs_max: u32,
    search_chars_min: u32,
    chat_class_min: AdcClass,
    private_class_min: AdcClass,
    search_class_min: AdcClass,
    download_class_min: AdcClass,
    forbidden_nicks: Vec<String>,
    forbidden_words: Vec<String>,
    chat_lines_max: Option<u16>,
    tls_class_min: Option<AdcClass>,
    nat_networks: Vec<String>,
    nat_address: Option<Ipv4Addr>,
}

impl Default for AdcAdmission {
    fn default() -> Self {
        AdcAdmissionOptions::default().into()
    }
}

released! {
    AdcLimits => AdcLimitOptions, Self::default();
    connections_max: u32,
    connections_per_address_max: u32,
    line_bytes_max: Bytes,
    send_queue_bytes_max: Bytes,
    slow_reader_seconds_max: u32,
    keep_alive_seconds: u32,
    flood_limits: AdcFloodLimits,
    accounts_max: u32,
    bans_max: u32,
    proxy_networks: Vec<String>,
    threads: u16,
}

impl Default for AdcLimits {
    fn default() -> Self {
        AdcLimitOptions::default().into()
    }
}

impl GroupConfig {
    /// See [`GroupConfig::of_member`].
    #[must_use]
    pub fn of(config: &AgentConfig, is_managed: bool) -> Self {
        Self::of_member(&config.clone().into(), is_managed)
    }

    /// See [`GroupConfig::overlay_on`].
    pub fn overlay(
        &self,
        own: &AgentConfig,
        takes: impl Fn(&str, Scope) -> bool,
    ) -> Result<AgentConfig, String> {
        self.overlay_on(&own.clone().into(), takes).map(AgentConfig::from)
    }
}

/// See [`differing_options`].
#[must_use]
pub fn differences(one: &AgentConfig, other: &AgentConfig) -> Vec<String> {
    differing_options(&one.clone().into(), &other.clone().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_configuration_reads_and_writes_the_same_json() {
        for kind in ServiceKind::ALL {
            let mut fields = placeholder(kind);
            fields["service"][if kind == ServiceKind::Tftp {
                "filesMax"
            } else {
                "connectionsMax"
            }] = 0.into();
            let (old, new) = (
                AgentConfig::deserialize(&fields).unwrap(),
                MemberConfig::deserialize(&fields).unwrap(),
            );
            assert_eq!(
                serde_json::to_value(&old).unwrap(),
                serde_json::to_value(&new).unwrap()
            );
            assert!(old.service.validate().unwrap_err().contains("Max is 0"));
        }
    }
}
