//! Limits the download rate of an edge cache.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// A rate limiter shared by all downloads.
#[derive(Debug)]
pub(super) struct RateLimiter {
    /// Bytes per second; `None` for no limit.
    rate_max: Option<u64>,
    /// The earliest time at which more data may be read without exceeding the rate.
    free_at: Mutex<Instant>,
}

impl RateLimiter {
    pub(super) fn new(rate_max: Option<u64>) -> Self {
        Self {
            rate_max,
            free_at: Mutex::new(Instant::now()),
        }
    }

    /// Accounts for received bytes and sleeps long enough to keep the rate. Flow control passes the backpressure on to
    /// the sender.
    pub(super) async fn take(&self, bytes: usize) {
        if let Some(free_at) = self.plan(bytes, Instant::now()) {
            sleep_until(free_at).await;
        }
    }

    /// Accounts for `bytes` received at `now` and returns when the next read is allowed; `None` without a limit.
    fn plan(&self, bytes: usize, now: Instant) -> Option<Instant> {
        let time = (bytes as u64).saturating_mul(1_000_000) / self.rate_max?.max(1);
        let mut free_at = self.free_at.lock();
        // Idle time earns no credit for a later burst.
        *free_at = (*free_at).max(now) + Duration::from_micros(time);
        Some(*free_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_fetches_together_keep_the_rate() {
        let (rate_limiter, seconds) = (RateLimiter::new(Some(1000)), Duration::from_secs);
        let now = Instant::now() + seconds(60);
        assert_eq!(rate_limiter.plan(1500, now), Some(now + seconds(3) / 2));
        assert_eq!(rate_limiter.plan(500, now), Some(now + seconds(2)));
        let later = now + seconds(60);
        assert_eq!(rate_limiter.plan(1000, later), Some(later + seconds(1)));
        assert_eq!(RateLimiter::new(None).plan(usize::MAX, now), None);
    }
}
