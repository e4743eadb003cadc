//! A load generator for Quorate's key-value store and for etcd.
//!
//! The generator shares the machine with the servers, so its overhead must be small and equal for both. It uses one
//! thread, encodes requests by hand, and parses a response only far enough to check that it is correct.

pub(crate) mod generator;
pub(crate) mod grpc;
pub(crate) mod http;
pub(crate) mod wire;
