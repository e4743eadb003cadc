//! A key-value store that answers with and without a quorum, and never leaves a caller guessing.
//!
//! - `api`: what can be asked and answered, in a crate that clients share
//! - `access`: who may do what
//! - `state`: what every member holds
//! - `outbox`: the writes that one member accepted while there was no quorum
//! - `peer`: what members ask each other
//! - `server`: drives all of these, and has the sockets, the clock and the disk

pub mod access;
pub mod outbox;
pub mod peer;
pub mod proto;
pub mod server;

pub use kv_api as api;
pub use kv_store as state;
pub use server::{AccessFiles, Cache, CacheTerms, Kv, Metrics, Options};
