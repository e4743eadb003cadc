//! Layer 2: what a member needs from its machine: clocks, threads, a disk for the WAL, and TCP.
//!
//! `real.rs` and `simulated.rs` define the same items. `--cfg simulation` selects the latter, so the layers above need
//! not know which one they use.

pub(crate) mod limits;
#[cfg(not(simulation))]
mod real;
#[cfg(simulation)]
pub(crate) mod simulated;

#[cfg(not(simulation))]
pub(crate) use real::{
    AsyncRuntime, Platform, RaftRuntime, TcpListener, TcpStream, segment_bytes, uptime,
    watch_acknowledgements,
};
#[cfg(simulation)]
pub(crate) use simulated::{
    AsyncRuntime, Platform, RaftRuntime, TcpListener, TcpStream, segment_bytes, uptime,
    watch_acknowledgements,
};
