//! The gRPC messages, server and client. `e2e/run protocols` generates them from `kv/proto/kv.proto`.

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
    include!("../../../proto/kv.rs");
}

pub use generated::*;
