//! The part of the key-value store that handles clients' requests. Each module uses only those above it.
//!
//! | module | job |
//! |---|---|
//! | [`requests`] | writes, reads, watches, leases, locks and access control, for every protocol |
//! | [`transport`] | the bodies of requests and responses |
//! | [`native`], [`etcd`] | the front ends, which only translate. Neither uses the other |
//! | [`cache`] | the edge cache |
//! | [`server`] | the sockets |

pub mod cache;
pub mod etcd;
pub mod native;
pub mod requests;
pub mod server;
pub mod transport;

pub use server::{KvCacheLink, KvCacheOptions, Metrics, Options, serve};
