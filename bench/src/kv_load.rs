//! The key-value benchmark: one load generator for Quorate and for
//! etcd, and what their processes cost meanwhile.
//!
//! The generator shares the machine with the servers, so it must cost little and the
//! same for both: one thread, requests written into buffers by hand, answers read only
//! as far as it takes to tell whether they are right.

pub(crate) mod generator;
pub(crate) mod grpc;
pub(crate) mod http;
pub(crate) mod wire;
