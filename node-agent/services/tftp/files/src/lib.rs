//! The boot server's replicated file store. Each module uses only those above it.
//!
//! | module | job | I/O |
//! |---|---|---|
//! | [`path`] | file names | no |
//! | [`state`] | the replicated state: files, their trash, and running downloads | no |
//! | [`content`] | file content on this member's disk | disk |
//! | [`files`] | put, get and remove; content replication; the edge cache | through `replication` |

pub mod content;
pub mod files;
pub mod path;
pub mod state;
