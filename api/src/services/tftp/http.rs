//! Options for serving the files over HTTP.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

pub use crate::compat::config::{HttpConfig, HttpLimits};
use crate::config::ServerTls;
use crate::services::options::options;

options! {
    /// Options of a TFTP server's HTTP port.
    pub struct HttpPortOptions {
        /// Whether a request for a directory returns a listing of its files.
        list_directories: bool = false;

        /// Maximum concurrent HTTP connections per member. Further clients get status 503.
        // The default allows a whole rack to boot at once, with a few connections per machine.
        connections_max: u32 = 4_096, 1..=1_000_000;
    }
}

/// The HTTP port of a member of a TFTP server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct HttpSettings {
    /// The TCP address that every member serves. A socket passed by the parent (`LISTEN_FDS`) overrides it.
    pub listen: SocketAddr,
    /// Options of the port. Flattened into this struct.
    #[serde(flatten)]
    pub limits: HttpPortOptions,
    /// The certificate, for HTTPS; plain HTTP without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerTls>,
}

impl HttpSettings {
    /// The defaults, listening on `listen`.
    #[must_use]
    pub fn at(listen: SocketAddr) -> Self {
        Self {
            listen,
            limits: HttpPortOptions::default(),
            tls: None,
        }
    }
}
