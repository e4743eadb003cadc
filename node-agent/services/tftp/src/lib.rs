//! A replicated TFTP and HTTP boot server. Running TFTP transfers survive a leader failover.
//!
//! | file | role | I/O? |
//! |---|---|---|
//! | `packet.rs`, `netascii.rs`, `path.rs` | wire formats and file names | no |
//! | `names.rs` | rules that map a requested name to a file | no |
//! | `template.rs` | renders templates for individual clients, and reads their tables | no |
//! | `http.rs` | HTTP request parsing and response heads | no |
//! | `boot.rs` | boot profiles, and their assignment to devices | no |
//! | `dhcp.rs` | ProxyDHCP messages | no |
//! | `history.rs` | the recent requests of each device | no |
//! | `transfer.rs` | the state machine of one download | no |
//! | `upload.rs` | the state machine of one upload | no |
//! | `state.rs` | the replicated state: files and sessions | no |
//! | `content.rs` | file content on this member's disk | disk |
//! | `files.rs` | put, get and remove; content replication; the edge cache | through `replication` |
//! | `sources.rs` | copies files from directories and URLs into the group | yes |
//! | `server.rs` | the UDP server: runs on every member, serves clients on the leader | yes |
//! | `server/http.rs` | the HTTP server: serves clients on every member | yes |
//! | `server/proxy_dhcp.rs` | the ProxyDHCP server: answers on the member that serves TFTP | yes |

pub mod boot;
mod compat;
pub mod content;
mod dhcp;
pub mod files;
pub mod history;
mod http;
pub mod names;
pub mod netascii;
pub mod packet;
pub mod path;
pub mod server;
pub mod sources;
pub mod state;
mod template;
pub mod transfer;
pub mod upload;

pub use server::{
    Controls, ExplainCacheMiss, HttpOptions, HttpServer, LiveSettings, Metrics, MovingAddress, Naming,
    Options, Preview, Tftp, UploadRule, Uploads, Users, render_templates,
};
pub use template::TemplateRequest;

#[doc(hidden)]
pub use crate::compat::{Absent, Web};
