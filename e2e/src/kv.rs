//! Test tools for the key-value service: an HTTP client, a load that records its history while members are killed, and
//! the checks of that history.

pub mod campaign;
mod etcd;
pub mod faults;
pub mod load;
pub mod local_reads;
pub mod offline_writes;
pub mod request;

pub use request::{Answer, Kv, Reply, Request};
