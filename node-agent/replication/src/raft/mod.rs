//! Raft behind the contract: ties openraft to our log, our network and a service's state.

pub(crate) mod capabilities;
pub(crate) mod codec;
pub(crate) mod elections;
pub(crate) mod incoming;
pub(crate) mod leadership;
pub(crate) mod log_store;
pub(crate) mod network;
pub(crate) mod peers;
mod pipeline;
pub(crate) mod promise;
pub(crate) mod proto;
pub(crate) mod server;
pub(crate) mod snapshot;
pub(crate) mod state_machine;
pub(crate) mod types;
pub(crate) mod whereabouts;
