//! The limits of log compaction that a simulation lowers.

/// The most entries in the log before a snapshot is taken: each costs memory, and time at the next start.
pub(crate) const LOG_ENTRIES_MAX: u64 = 50_000;
/// Bytes of entries that are kept although a snapshot covers them, for followers that lag. One that lags more
/// gets the snapshot.
pub(crate) const KEEP_BYTES: u64 = if cfg!(test) { 256 << 10 } else { 8 << 20 };

/// Limits of the log. Simulated members have lower ones, so that they get there sooner.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// See [`LOG_ENTRIES_MAX`].
    pub(crate) entries_max: u64,
    /// See [`KEEP_BYTES`].
    pub(crate) keep_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            entries_max: LOG_ENTRIES_MAX,
            keep_bytes: KEEP_BYTES,
        }
    }
}
