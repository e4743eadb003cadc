//! The files over HTTP.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::config::ServerTls;
use crate::services::options::options;

options! {
    /// What the HTTP port of a TFTP server does.
    pub struct HttpLimits {
        /// Whether the address of a directory answers with a list of its files.
        list_directories: bool = false;

        /// HTTP connections to a member at the same time. Further clients are answered with the status 503.
        // A rack of machines that boot at once opens a few each.
        connections_max: u32 = 4_096, 1..=1_000_000;
    }
}

/// The HTTP port of a member of a TFTP server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HttpConfig {
    /// The TCP address that every member serves. A socket passed by the parent (`LISTEN_FDS`) takes its place.
    pub listen: SocketAddr,
    /// What the port does. These options stand directly beside the others.
    #[serde(flatten)]
    pub limits: HttpLimits,
    /// The certificate, for HTTPS; plain HTTP without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerTls>,
}

impl HttpConfig {
    /// The defaults, listening on `listen`.
    #[must_use]
    pub fn at(listen: SocketAddr) -> Self {
        Self {
            listen,
            limits: HttpLimits::default(),
            tls: None,
        }
    }
}
