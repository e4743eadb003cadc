//! Decides whether an upload is slow enough to be evicted while other clients wait for a slot. Pure.

use std::time::Duration;

/// Minimum upload rate in bytes per second. Even a 9,600 baud serial line exceeds it.
const RATE_MIN: u64 = 512;
/// How far an upload may fall behind `RATE_MIN`. TFTP clients retransmit a lost block after 5 s.
const LAG_MAX: Duration = Duration::from_secs(8);

/// The error message for the client of an evicted upload.
pub const TOO_SLOW: &str = "the upload is too slow while other clients are waiting: try again later";

/// Tracks how far an upload has fallen behind the minimum rate. Fast periods earn no credit for later.
#[derive(Debug, Default)]
pub struct UploadRate {
    lag: Duration,
}

impl UploadRate {
    /// Records that `bytes` arrived after the server had `waited` for them.
    pub fn record(&mut self, waited: Duration, bytes: u64) {
        let earned = Duration::from_micros(bytes.saturating_mul(1_000_000) / RATE_MIN);
        self.lag = (self.lag + waited).saturating_sub(earned);
    }

    /// Whether the upload is too slow, given that nothing has arrived for `idle`.
    pub fn is_too_slow(&self, idle: Duration) -> bool {
        self.lag + idle > LAG_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trickle_is_too_slow_however_fast_it_began() {
        let (mut rate, second) = (UploadRate::default(), Duration::from_secs(1));
        rate.record(second, 1 << 30);
        (0..100).for_each(|_| rate.record(second, RATE_MIN));
        assert!(!rate.is_too_slow(LAG_MAX) && rate.is_too_slow(LAG_MAX + second));
        (0..9).for_each(|_| rate.record(second, 1));
        assert!(rate.is_too_slow(Duration::ZERO));
    }
}
