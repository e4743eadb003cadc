//! Options for serving the files over HTTP.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::config::ServerTls;
use crate::services::options::{options, settings};

options! {
    /// Options of a TFTP server's HTTP port.
    pub struct HttpPortOptions {
        /// Whether a request for a directory returns a listing of its files.
        [live]
        list_directories: bool = false;

        /// Maximum concurrent HTTP connections per member. Further clients get status 503.
        // The default allows a whole rack to boot at once, with a few connections per machine.
        [live]
        connections_max: u32 = 4_096, 1..=1_000_000;
    }
}

settings! {
    /// The HTTP port of a member of a TFTP server.
    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "camelCase", deny_unknown_fields)]
    pub struct HttpSettings {
        /// The TCP address that every member serves. A socket passed by the parent (`LISTEN_FDS`) overrides it.
        [restart]
        pub listen: SocketAddr,
        /// Options of the port. Flattened into this struct.
        #[serde(flatten)]
        [flattened]
        pub limits: HttpPortOptions,
        /// The certificate, for HTTPS; plain HTTP without it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        [machine]
        pub tls: Option<ServerTls>,
        /// Whether a password from another machine is taken only over HTTPS. Default: true.
        #[serde(default = "crate::config::yes", skip_serializing_if = "Clone::clone")]
        [machine]
        pub passwords_need_tls: bool,
    }
}

impl HttpSettings {
    /// The defaults, listening on `listen`.
    #[must_use]
    pub fn at(listen: SocketAddr) -> Self {
        Self {
            listen,
            limits: HttpPortOptions::default(),
            tls: None,
            passwords_need_tls: true,
        }
    }
}
