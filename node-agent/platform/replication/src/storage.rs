//! Layer 3: a member's data directory and the formats in it: identity, log entries, snapshots and backups.

pub(crate) mod backup;
pub(crate) mod blob;
pub(crate) mod bootstrap_plan;
pub(crate) mod codec;
pub(crate) mod compaction;
pub(crate) mod data_dir;
pub(crate) mod envelope;
pub(crate) mod facts;
pub(crate) mod inventory;
pub(crate) mod legacy;
pub(crate) mod log_hash;
pub(crate) mod log_store;
pub(crate) mod progress;
pub(crate) mod replacement;
pub(crate) mod replay;
pub(crate) mod snapshot;
pub(crate) mod space;
pub(crate) mod types;
