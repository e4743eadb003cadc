//! The TFTP service.

pub mod caches;
pub mod http;
pub mod names;
mod networks;
pub mod proxy_dhcp;
#[cfg(feature = "resources")]
pub mod resource;
pub mod sources;
pub mod uploads;

use std::net::SocketAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::options::{options, settings};
use super::{Description, Protocol};
use crate::Bytes;
use crate::config::ServerTls;
use http::HttpSettings;
use names::NameRule;
use proxy_dhcp::ProxyDhcp;
use sources::FileSource;
use uploads::UploadRule;

pub(super) const DESCRIPTION: Description = Description {
    name: "tftp",
    title: "TFTP server",
    position: 0,
    protocol: Protocol::Udp,
    client_port: 6969,
    // Where clients send their first request (RFC 1350 §4).
    service_port: 69,
    local_member_port_offset: None,
    has_files: true,
    has_caches: true,
    has_client_ca: false,
    reencrypts_backups: false,
    answers_alone: false,
    has_web: true,
};

options! {
    /// Limits of a TFTP server.
    #[cfg_attr(feature = "resources", schemars(extend("x-kubernetes-validations" = [{
        "rule": "self.sessionsPerClientMax <= self.sessionsMax",
        "message": "`limits.sessionsPerClientMax` may not be larger than `limits.sessionsMax`",
    }])))]
    pub struct TftpOptions {
        /// Maximum concurrent transfers. Further requests get an ERROR (code 0).
        [live]
        sessions_max: u32 = 10_000, 1..=1_000_000;

        /// Maximum concurrent transfers per client address, at most `sessionsMax`. Further requests get an ERROR (code
        /// 0).
        // The default is high because a phone system or a whole rack behind NAT shares one address, and each boot ROM
        // sends two or three requests at once.
        [live]
        sessions_per_client_max: u32 = 1_000, 1..=1_000_000;

        /// Maximum retransmissions of a packet, with exponential backoff, before the transfer is aborted.
        // With exponential backoff (RFC 1123 4.2.3.2), the default gives up after about 50 s, like U-Boot's own
        // timeout. The limit also bounds how many packets a new leader sends to a client that is gone.
        [live]
        retransmissions_max: u32 = 10, 1..=1000;

        /// Seconds without a packet from the client after which its transfer is aborted. curl waits 72 s before it
        /// retransmits.
        [live]
        idle_seconds_max: u32 = 120, 1..=86_400;

        /// The largest `blksize` (RFC 2348) that is granted, in bytes.
        [live]
        block_size_max: u16 = 65_464, 8..=65_464, "RFC 2348";

        /// Whether blocks may exceed the path MTU. They are then sent as IP fragments, which some firmware reassembles
        /// incorrectly.
        [live]
        fragments: bool = false;

        /// The largest `windowsize` (RFC 7440) that is granted, in blocks, but never more than 8192, or 32 for
        /// uploads.
        [live]
        window_size_max: u16 = 64, 1..=65_535;

        /// Whether a member without a quorum takes the virtual IP, if no other machine has it, and serves downloads from
        /// its own disk. Those files may be stale.
        [live]
        serve_without_quorum: bool = true;

        /// Size of each member's in-memory cache of file content, shared by all transfers.
        [restart, members_only]
        cache_bytes_max: Bytes = Bytes::mebi(64);

        /// Maximum disk space for all files on each member.
        [live, witnesses]
        content_bytes_max: Bytes = Bytes::gibi(1024);

        /// Maximum number of files.
        [live, witnesses]
        files_max: u32 = 100_000, 1..=10_000_000;

        /// Maximum size of an upload. With 0, only empty files are accepted.
        // The default is large enough for firmware images and crash dumps.
        [live]
        upload_bytes_max: Bytes = Bytes::gibi(1);
    }
}

settings! {
    /// The options of a member of a TFTP server.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    pub struct TftpSettings {
        /// The UDP address that the leader serves. A socket passed by the parent (`LISTEN_FDS`) overrides it.
        [machine]
        pub listen: SocketAddr,
        /// Limits for transfers and files. Flattened into this struct.
        #[serde(flatten)]
        [flattened]
        pub limits: TftpOptions,
        /// Directories and web servers from which the leader syncs files.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        [live, members_only]
        pub sources: Vec<FileSource>,
        /// Which files clients may upload. Without any rule all uploads are refused.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        [live, witnesses, members_only]
        pub uploads: Vec<UploadRule>,
        /// Rules that rewrite or refuse requested file names.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        [live, witnesses]
        pub names: Vec<NameRule>,
        /// A remap file in the format of tftpd-hpa's `--map-file`. Its rules apply before those of `names`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [live, witnesses]
        pub map_file: Option<PathBuf>,
        /// A file with a line `NAME:PASSWORD` for each user that the `users` of a name rule can admit.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [live, witnesses]
        pub users_file: Option<PathBuf>,
        /// Whether to fall back to a case-insensitive match if no file has the exact name.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        [live, witnesses]
        pub ignore_case: bool,
        /// Also serve the files over HTTP. Disabled if unset.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [restart; HttpSettings]
        pub http: Option<HttpSettings>,
        /// Tell network boot clients where to boot from, beside the site's DHCP server. Disabled if unset.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [live]
        pub proxy_dhcp: Option<ProxyDhcp>,
    }
}

impl TftpSettings {
    /// The defaults, listening on `listen`.
    #[must_use]
    pub fn at(listen: SocketAddr) -> Self {
        Self {
            listen,
            limits: TftpOptions::default(),
            sources: Vec::new(),
            uploads: Vec::new(),
            names: Vec::new(),
            map_file: None,
            users_file: None,
            ignore_case: false,
            http: None,
            proxy_dhcp: None,
        }
    }

    /// The server certificate of the HTTP port; `None` without TLS.
    #[must_use]
    pub fn client_tls(&self) -> Option<&ServerTls> {
        self.http.as_ref()?.tls.as_ref()
    }

    /// Validates the options. The error names the field and its allowed values.
    pub fn validate(&self) -> Result<(), String> {
        self.validate_runnable()?;
        self.flaw().map_or(Ok(()), Err)
    }

    /// Describes the first mistake that earlier versions accepted. It is refused in a change, but a member starts with
    /// it, so that an upgrade stops no group.
    #[must_use]
    pub fn flaw(&self) -> Option<String> {
        names::flaw(&self.names)
    }

    /// Like [`Self::validate`], but accepts a [flaw](Self::flaw).
    pub fn validate_runnable(&self) -> Result<(), String> {
        self.limits.validate(DESCRIPTION.name)?;
        uploads::validate(&self.uploads)?;
        names::validate(&self.names)?;
        if let Some(http) = &self.http {
            http.limits.validate("tftp: http")?;
            if self.users_file.is_none() && self.names.iter().any(|rule| rule.users.is_some()) {
                return Err(
                    "names: a rule has `users`, so set `usersFile` (in a TftpCluster: `http.usersSecretRef`)"
                        .to_owned(),
                );
            }
        }
        sources::validate(&self.sources)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_size_outside_rfc_2348_is_refused() {
        let mut config = TftpSettings::at("127.0.0.1:6969".parse().unwrap());
        config.limits.block_size_max = 7;
        assert!(config.validate().unwrap_err().contains("blockSizeMax is 7"));
    }

    #[test]
    fn amounts_are_numbers_or_text_and_typing_errors_are_refused() {
        let read = |options: &str| {
            let text = format!(r#"{{"kind":"tftp","listen":"127.0.0.1:6969",{options}}}"#);
            serde_json::from_str::<crate::config::ServiceSettings>(&text)
        };
        let text = read(r#""cacheBytesMax":"8Mi""#).unwrap();
        assert_eq!(text, read(r#""cacheBytesMax":8388608"#).unwrap());
        // Sizes must serialize as plain numbers, because older agents cannot parse suffixes.
        assert_eq!(serde_json::to_value(&text).unwrap()["cacheBytesMax"], 8_388_608);
        let error = read(r#""cacheByteMax":1"#).unwrap_err();
        assert!(error.to_string().contains("`cacheByteMax`"), "{error}");
    }

    #[test]
    fn upload_limit_may_be_zero() {
        let mut config = TftpSettings::at("127.0.0.1:6969".parse().unwrap());
        config.limits.upload_bytes_max = Bytes(0);
        assert_eq!(config.validate(), Ok(()));
    }
}
