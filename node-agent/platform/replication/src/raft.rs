//! Layer 6: connects openraft to our storage, our transport and a service's state, and decides on elections and leases.

pub(crate) mod admission;
pub(crate) mod capabilities;
pub(crate) mod catch_up;
pub(crate) mod clock;
pub(crate) mod delays;
pub(crate) mod detector;
pub(crate) mod elections;
pub(crate) mod freshness;
pub(crate) mod leadership;
pub(crate) mod log_floor;
pub(crate) mod network;
pub(crate) mod pacing;
pub(crate) mod pauses;
pub(crate) mod pipeline;
pub(crate) mod promise;
pub(crate) mod running;
pub(crate) mod state_machine;
pub(crate) mod timers;
pub(crate) mod volatile;
pub(crate) mod votes;
