//! One member of a group, whatever its service is. Each module uses only those above it.
//!
//! | module | job |
//! |---|---|
//! | [`config`] | the member's file and the group's configuration |
//! | [`group`] | the files by which commands find the groups on a machine |
//! | [`health`], [`telemetry`] | health reports and probes; logs and metrics |
//! | [`kubernetes`] | the leader's EndpointSlices |
//! | [`page`], [`admin`] | the status page; the admin port |
//! | [`service`] | the trait that a service implements |
//! | `machine` | joining a group through seeds |
//! | [`staging`] | the backup that `restore --into` leaves in a data directory |
//! | [`run`] | `quorate-agent run`, which assembles all of these |

pub mod admin;
pub mod config;
mod data_dir;
pub mod group;
pub mod health;
pub mod kubernetes;
mod machine;
pub mod page;
pub mod run;
pub mod service;
pub mod staging;
pub mod telemetry;
