//! Layer 4: connections between members, with gRPC and optional mTLS.

pub(crate) mod address_book;
pub(crate) mod dial;
pub(crate) mod exchange;
mod identity;
pub(crate) mod incoming;
pub(crate) mod peers;
pub(crate) mod proto;
pub(crate) mod throughput;
pub(crate) mod tls;
