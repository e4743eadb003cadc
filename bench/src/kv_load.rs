//! A load generator for Quorate's native key-value API and for etcd.
//!
//! It shares the machine with the servers, and uses one thread. A request over gRPC costs it several times as much as one
//! over HTTP/1.1, which lowers the rate, but not the servers' CPU time.

pub(crate) mod generator;
mod grpc;
mod http;

/// What a request does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Stores a value under a quorum.
    Put,
    /// Reads linearizably.
    Get,
    /// Reads the member's local state, without a quorum (serializable, in etcd's terms).
    LocalGet,
}

/// One request.
#[derive(Debug, Clone, Copy)]
struct Request<'a> {
    /// What it does.
    operation: Operation,
    /// The key.
    key: &'a str,
    /// The value that a put stores. For a get, only its length is checked.
    value: &'a [u8],
}
