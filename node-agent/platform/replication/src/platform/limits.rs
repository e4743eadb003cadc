//! The default thresholds of log compaction. Simulations use lower ones.

/// A snapshot is taken after this many log entries: each entry costs memory, and replay time at the next start.
pub(crate) const LOG_ENTRIES_MAX: u64 = 50_000;
/// Bytes of entries that stay in the log after a snapshot, for lagging followers. A follower that lags further receives
/// the snapshot.
pub(crate) const KEEP_BYTES: u64 = if cfg!(test) { 256 << 10 } else { 8 << 20 };

/// Thresholds of log compaction. Simulated members use lower ones, so that they compact sooner.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CompactionLimits {
    /// The number of log entries after which a snapshot is taken; see [`LOG_ENTRIES_MAX`].
    pub(crate) entries_max: u64,
    /// Bytes of entries that stay in the log after a snapshot; see [`KEEP_BYTES`].
    pub(crate) keep_bytes: u64,
}

impl Default for CompactionLimits {
    fn default() -> Self {
        Self {
            entries_max: LOG_ENTRIES_MAX,
            keep_bytes: KEEP_BYTES,
        }
    }
}
