//! A replicated TFTP and HTTP boot server. Running TFTP transfers survive a leader failover.
//!
//! This crate gathers the service's parts under one name. Each uses only those above it:
//!
//! | crate | job |
//! |---|---|
//! | `tftp-protocol` | pure: packets, and the state machines of a download and an upload |
//! | `tftp-inventory` | pure: the records of devices and profiles, and the rules of one-time boots |
//! | `tftp-files` | the replicated file store, and the edge cache |
//! | `tftp-sources` | copies files from directories and URLs into the group |
//! | `tftp-boot` | the scripts for profiles and assignments, and each device's recent requests |
//! | `tftp-rules` | maps a requested name to a file; access, upload rules and templates |
//! | `tftp-requests` | the settings in force, the metrics and the request log |
//! | `tftp-server`, `tftp-http`, `tftp-proxy-dhcp` | the three front ends, none of which uses another |

pub use server::{
    Controls, ExplainCacheMiss, HttpOptions, HttpServer, LiveSettings, Metrics, MovingAddress, Naming,
    Options, Preview, Tftp, UploadRule, Uploads, Users, render_templates,
};
pub use tftp_boot::{self as boot, history};
pub use tftp_files::{content, files, path, state};
pub use tftp_protocol::{netascii, packet, transfer, upload};
pub use tftp_rules::boot::{BootFault, WebPort};
pub use tftp_rules::names;
pub use tftp_rules::template::{TemplateRequest, sheet_rows};
pub use tftp_rules::templates::TRIAL_TIME_MAX;
pub use tftp_sources as sources;

/// The three front ends, and their settings.
pub mod server {
    pub use tftp_http::{HttpOptions, HttpServer};
    pub use tftp_proxy_dhcp::{ProxyDhcp, ProxyDhcpOptions, ServerAddress};
    pub use tftp_requests::{Controls, ExplainCacheMiss, LiveSettings, Metrics};
    pub use tftp_rules::{Naming, Preview, UploadRule, Uploads, Users, render_templates};
    pub use tftp_server::{MovingAddress, Options, Tftp, bind, transfers};
}
