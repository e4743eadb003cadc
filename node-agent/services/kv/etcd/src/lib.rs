//! The API of etcd 3.6: its messages in protobuf and JSON, its methods and its errors. Pure.
//!
//! - [`etcdserverpb`], [`v3lockpb`], [`v3electionpb`]: gRPC messages, servers and clients, which `e2e/run protocols`
//!   generates from `proto/`
//! - [`json`]: the JSON form of the same messages
//! - [`Method`]: the methods and their HTTP paths
//! - [`gateway`]: error bodies, stream framing and status codes of the JSON gateway
//! - [`Error`]: etcd's errors, with its exact messages

mod errors;
pub mod gateway;
pub mod json;
mod method;
pub mod snapshot;

pub use errors::Error;
pub use generated::{etcdserverpb, v3electionpb, v3lockpb};
pub use method::Method;

#[allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    clippy::disallowed_types,
    reason = "generated code"
)]
mod generated {
    /// Keys, watches, leases, members, maintenance and users.
    pub mod etcdserverpb {
        include!("../proto/etcd.rs");
    }
    /// Locks.
    pub mod v3lockpb {
        include!("../proto/lock.rs");
    }
    /// Elections.
    pub mod v3electionpb {
        include!("../proto/election.rs");
    }
}
