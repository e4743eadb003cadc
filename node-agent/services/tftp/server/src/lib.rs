//! The part of the boot server that handles clients' requests. Each module uses only those above it.
//!
//! | module | job |
//! |---|---|
//! | [`content`] | file content on this member's disk |
//! | [`files`] | put, get and remove; content replication; the edge cache |
//! | [`boot`] | the scripts for profiles and assignments, and each device's recent requests |
//! | [`rules`] | maps a requested name to a file; access, upload rules and templates |
//! | [`requests`] | the settings in force, the metrics and the request log |
//! | [`tftp`], [`http`], [`dhcp`] | the three front ends, none of which uses another |

pub mod boot;
pub mod content;
pub mod dhcp;
pub mod files;
pub mod http;
pub mod requests;
pub mod rules;
pub mod tftp;
