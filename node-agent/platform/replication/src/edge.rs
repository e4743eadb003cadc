//! The link between an edge cache and the group that it follows.
//!
//! An edge cache takes no part in that group's Raft. Its link belongs to this crate because it uses the members' peer
//! port, protocol and mTLS. What is cached, and how, is up to each service.

mod feed;
pub(crate) mod identity;
pub(crate) mod registry;
pub(crate) mod upstream;

pub use feed::Feed;
pub use registry::EdgeCacheReport;
pub use upstream::{UpstreamLink, UpstreamMember};
