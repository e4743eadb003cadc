//! The command line of `quorate-agent`, and the commands that work for any service. Each has a module with `Args` and `run`.
//!
//! [`main`] adds the services' own commands. [`target`] selects a group, and requests go to its admin API.

pub mod accept_secret;
pub mod backup;
pub mod change;
mod command;
pub mod config;
pub mod copy_back;
mod help;
pub mod listing;
pub mod local;
mod login;
pub mod members;
pub mod output;
mod program;
pub mod progress;
pub mod recover;
pub mod status;
pub mod table;
pub mod target;
pub mod tokens;
mod verbs;

pub use program::{command_line, main, parse};
