//! Exponential backoff: the pauses between the attempts of a retry loop.

use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};

/// So many doublings turn a millisecond into 49 days, which is above every limit.
const DOUBLINGS_MAX: u32 = 32;

/// The pause `first`, doubled so many times, but at most `max`. It has whole milliseconds, and no jitter.
#[must_use]
pub fn backoff(first: Duration, max: Duration, doublings: u32) -> Duration {
    let mut pauses = ExponentialBuilder::new()
        .with_min_delay(first)
        .with_max_delay(max)
        .without_max_times()
        .build();
    let pause = pauses.nth(doublings.min(DOUBLINGS_MAX) as usize).unwrap_or(max);
    // backon computes with `f32`, which makes 200.000003 ms of twice 100 ms. A timer would round that up.
    let millis = (pause + Duration::from_micros(500)).as_millis();
    u64::try_from(millis).map_or(max, Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_exactly_and_stays_at_its_limit() {
        let (first, max) = (Duration::from_millis(100), Duration::from_secs(10));
        let pauses = [0, 1, 2, 6, 7, u32::MAX].map(|doublings| backoff(first, max, doublings));
        assert_eq!(
            pauses,
            [100, 200, 400, 6_400, 10_000, 10_000].map(Duration::from_millis)
        );
    }
}
