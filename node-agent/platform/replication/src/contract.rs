//! Layer 1: the types that services, the agent and all other layers share. Does no I/O.

pub(crate) mod config;
pub(crate) mod eligibility;
pub(crate) mod errors;
pub(crate) mod formats;
pub(crate) mod group;
pub(crate) mod health;
pub(crate) mod lineage;
pub(crate) mod messages;
pub(crate) mod observer;
pub(crate) mod options;
pub(crate) mod recoverable;
pub(crate) mod repairs;
pub(crate) mod rules;
pub(crate) mod shutdown;
pub(crate) mod state;
pub(crate) mod summary;
