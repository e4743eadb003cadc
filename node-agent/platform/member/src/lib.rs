//! The parts of a member that all services share.

pub mod admin;
pub mod config;
pub mod health;
pub mod kubernetes;
pub mod page;
pub mod telemetry;
