//! Public paths of items that now live in the crates below this one.

/// Authentication and authorization.
pub mod access {
    pub use kv_requests::access::{Authorization, Grant, Level, SCHEME, Tokens};
}

/// The queue of offline writes, and its file format.
pub mod outbox {
    pub use kv_requests::outbox::log::{Recovered, Stored, encode, recover};
    pub use kv_requests::outbox::queue::{BYTES_MAX, Draft, Own, Shown, WRITES_MAX, Writes, size};
}

/// Messages between members, and between members and edge caches.
pub mod peer {
    pub use kv_cache::{Copying, Step, Taken};
    pub use kv_requests::peer::{
        Bus, Follow, Handed, Next, NotOrdered, Question, Reply, Told, Wanted, decode, decode_question,
        encode, encode_order, is_answered_in_parts,
    };
}

pub(crate) mod server {
    #[doc(hidden)]
    pub use kv_requests::status::StatusHandle as Shown;
}
