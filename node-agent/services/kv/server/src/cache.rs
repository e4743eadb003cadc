//! The edge cache of the key-value service: a copy of a group's keys behind a WAN link that may be slow or down.
//!
//! An edge cache is a Raft group of one member, whose state mirrors the upstream group's keys. It serves reads with
//! `consistent=false` and watches from its own disk, and queues writes with `consistent=false` in its outbox. It
//! forwards all other requests to a member.
//!
//! - `link`: the connection to the group, and the loop that copies the keys; `sync` decides what to copy
//! - `tokens`: the copy of the group's tokens
//! - `router`: serves a client's request locally or forwards it, in the messages of `forwarded`
//! - `origin`: the member's side, which feeds edge caches and executes their forwarded requests

mod edge;
mod forwarded;
mod link;
mod origin;
mod router;
mod sync;
mod tokens;

pub use edge::EdgeCache;
pub use link::{KvCacheLink, KvCacheOptions};
pub use origin::CacheOrigin;
pub use sync::{CacheSync, SyncStep, SyncUpdate};
