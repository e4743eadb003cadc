//! A TFTP server whose transfers outlive the member that serves them.
//!
//! | file | role | I/O? |
//! |---|---|---|
//! | `packet.rs`, `netascii.rs`, `path.rs` | bytes and names as clients send them | no |
//! | `names.rs` | from the name that a client asks for to a file, by rules | no |
//! | `template.rs` | files that are made for one client | no |
//! | `http.rs` | what requests over HTTP mean | no |
//! | `transfer.rs` | one download, a state machine | no |
//! | `upload.rs` | one upload, a state machine | no |
//! | `state.rs` | files and sessions, on every member | no |
//! | `content.rs` | the bytes of files on this member's disk | disk |
//! | `files.rs` | files through the group: put, get, remove, fetch from peers | through `replication` |
//! | `sources.rs` | copies files from directories and URLs into the group | yes |
//! | `server.rs` | the UDP server: runs on every member, answers clients on the leader | yes |
//! | `server/http.rs` | the HTTP server: answers clients on every member | yes |

mod compat;
pub mod content;
pub mod files;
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
    ExplainCacheMiss, HttpOptions, HttpServer, Metrics, MovingAddress, Naming, Options, Tftp, UploadRule,
    Uploads, render_templates,
};

#[doc(hidden)]
pub use crate::compat::{Absent, Web};
