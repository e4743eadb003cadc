//! Public paths and former names of items that now live in the crates below this one.

/// Authentication and authorization.
pub mod access {
    pub use kv_requests::access::{Authorization, Grant, Level, SCHEME, Tokens};
}

/// The queue of offline writes, and its file format.
pub mod outbox {
    pub use kv_requests::outbox::log::{OutboxRecord, RecoveredOutbox, encode, recover};
    pub use kv_requests::outbox::queue::{
        BYTES_MAX, NewOfflineWrite, OutboxQueue, PendingItem, QueuedWrite, WRITES_MAX, size,
    };

    #[doc(hidden)]
    pub use self::{
        NewOfflineWrite as Draft, OutboxQueue as Writes, OutboxRecord as Stored, PendingItem as Shown,
        QueuedWrite as Own, RecoveredOutbox as Recovered,
    };
}

/// Messages between members, and between members and edge caches.
pub mod peer {
    pub use kv_cache::{CacheSync, SyncStep, SyncUpdate};
    pub use kv_requests::peer::{
        BusRequest, FeedPart, FeedRequest, FeedScope, FeedStep, ForwardedRequest, NotOrdered, PeerRequest,
        PeerResponse, decode, decode_question, encode, encode_order, is_answered_in_parts,
    };

    #[doc(hidden)]
    pub use self::{
        BusRequest as Bus, CacheSync as Copying, FeedPart as Told, FeedRequest as Follow,
        FeedScope as Wanted, FeedStep as Next, ForwardedRequest as Handed, PeerRequest as Question,
        PeerResponse as Reply, SyncStep as Step, SyncUpdate as Taken,
    };
}

pub(crate) mod server {
    #[doc(hidden)]
    pub use kv_cache::{KvCacheLink as Cache, KvCacheOptions as CacheTerms};
    #[doc(hidden)]
    pub use kv_requests::status::StatusHandle as Shown;
}
