//! Tells whether an upload is too slow to keep its place while other clients wait for one. Pure.

use std::time::Duration;

/// Bytes a second that keep a place: a serial line of 9,600 baud manages this.
const RATE_MIN: u64 = 512;
/// How far an upload may fall behind that rate. TFTP clients retry a lost block after 5 s.
const LAG_MAX: Duration = Duration::from_secs(8);

/// What the client of such an upload is told.
pub(super) const TOO_SLOW: &str = "the upload is too slow, and other clients wait: try again later";

/// How far an upload is behind [`RATE_MIN`]. Speed earns no credit for later.
#[derive(Debug, Default)]
pub(super) struct UploadRate {
    lag: Duration,
}

impl UploadRate {
    /// Notes that `bytes` have arrived after the server has waited so long for them.
    pub(super) fn record(&mut self, waited: Duration, bytes: u64) {
        let earned = Duration::from_micros(bytes.saturating_mul(1_000_000) / RATE_MIN);
        self.lag = (self.lag + waited).saturating_sub(earned);
    }

    /// Whether the upload is too slow, if nothing more has arrived for `silence`.
    pub(super) fn is_too_slow(&self, idle: Duration) -> bool {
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
