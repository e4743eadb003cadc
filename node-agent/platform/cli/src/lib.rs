//! The commands of `quorate-agent` that are clients of a running group. Each has a module with `Args` and `run`.
//!
//! [`group`] finds the groups on this machine. Requests go to the admin API, except those of `kv`, which uses the store's
//! client API.

pub mod accept_secret;
#[cfg(feature = "adc")]
pub mod adc;
pub mod backup;
#[cfg(feature = "tftp")]
pub mod boot;
mod command;
pub mod config;
#[cfg(any(feature = "tftp", feature = "kv"))]
mod copy_back;
#[cfg(feature = "tftp")]
pub mod devices;
#[cfg(feature = "tftp")]
pub mod files;
pub mod group;
#[cfg(feature = "kv")]
pub mod kv;
mod listing;
pub mod local;
pub mod members;
pub mod output;
#[cfg(feature = "tftp")]
pub mod profiles;
pub mod progress;
pub mod recover;
pub mod services;
#[cfg(feature = "tftp")]
mod sheet;
pub mod status;
pub mod table;
pub mod target;
pub mod tokens;

pub use command::Command;
