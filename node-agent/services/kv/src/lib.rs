//! A replicated key-value service that keeps serving without a quorum, and always reports what happened to a write.
//!
//! This crate assembles the layers, each a crate of its own, and owns the sockets:
//!
//! - `kv-native`, `kv-etcd-server`: the front ends, which only translate; `kv-transport` has what both need
//! - `kv-cache`: the edge cache
//! - `kv-requests`: request logic: writes, reads, watches, leases, locks, access control
//! - `kv-store` ([`state`]): the pure state machine
//! - `kv-api` ([`api`]): operations and responses, shared with clients

pub mod server;

pub use kv_api as api;
pub use kv_native::proto;
pub use kv_requests::peer;
pub use kv_store as state;
pub use server::{AccessFiles, Kv, KvCacheLink, KvCacheOptions, Metrics, Options};
