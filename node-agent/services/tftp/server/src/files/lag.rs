//! Decides whether a member's content lags so far behind the replicated state that the member is not ready.
//!
//! After each put, members outside its quorum briefly lack the content. That must not make them unready, or they would
//! never be ready under steady load. Missing content therefore counts only when it has been missing for longer than a
//! fetch should take, or when there is so much of it that the member must be catching up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tftp_core::state::ContentHash;

/// How long missing content is assumed to be on its way from a peer. After that it makes the member unready.
const IN_FLIGHT_TIME_MAX: Duration = Duration::from_secs(1);
/// Maximum number of missing blobs, and of bytes, that are assumed to be on their way from a peer. More makes the
/// member unready.
const IN_FLIGHT_CONTENTS_MAX: usize = 64;
const IN_FLIGHT_BYTES_MAX: u64 = 16 << 20;

/// The content that was missing at the last check, and since when.
#[derive(Debug, Default)]
pub(super) struct Lag {
    since: BTreeMap<ContentHash, Instant>,
    /// The state's `content_changed` at the last check, if nothing was missing then.
    complete_at: Option<u64>,
}

impl Lag {
    /// Whether nothing was missing at this value of `content_changed`, so that the check can be skipped.
    pub(super) fn is_complete_at(&self, content_changed: u64) -> bool {
        self.complete_at == Some(content_changed)
    }

    /// Returns the number of `missing` blobs, or 0 if they may all still be in flight.
    pub(super) fn lacking(
        &mut self,
        missing: &BTreeMap<ContentHash, u64>,
        content_changed: u64,
        now: Instant,
    ) -> usize {
        self.complete_at = missing.is_empty().then_some(content_changed);
        self.since.retain(|hash, _| missing.contains_key(hash));
        for hash in missing.keys() {
            self.since.entry(*hash).or_insert(now);
        }
        let bytes = missing
            .values()
            .fold(0_u64, |sum, size| sum.saturating_add(*size));
        let overdue = self
            .since
            .values()
            .any(|since| now.duration_since(*since) > IN_FLIGHT_TIME_MAX);
        let catching_up = missing.len() > IN_FLIGHT_CONTENTS_MAX || bytes > IN_FLIGHT_BYTES_MAX;
        if overdue || catching_up { missing.len() } else { 0 }
    }
}

#[cfg(test)]
#[expect(
    clippy::disallowed_methods,
    reason = "the tests need an arbitrary starting instant"
)]
mod tests {
    use super::*;

    fn missing(contents: u8, size: u64) -> BTreeMap<ContentHash, u64> {
        (0..contents)
            .map(|number| (ContentHash([number; 32]), size))
            .collect()
    }

    #[test]
    fn content_that_has_just_been_put_is_no_lack() {
        let (mut lag, now) = (Lag::default(), Instant::now());
        assert_eq!(lag.lacking(&missing(3, 10), 1, now), 0);
        // The first blobs have arrived, and different ones are missing now.
        let later = now + 2 * IN_FLIGHT_TIME_MAX;
        let others = missing(3, 10)
            .into_keys()
            .map(|hash| (ContentHash([hash.0[0] + 9; 32]), 10))
            .collect();
        assert_eq!(lag.lacking(&others, 2, later), 0);
        assert_eq!(lag.lacking(&others, 2, later + 2 * IN_FLIGHT_TIME_MAX), 3);
    }

    #[test]
    fn much_content_is_a_lack_at_once() {
        let (mut lag, now) = (Lag::default(), Instant::now());
        assert_eq!(lag.lacking(&missing(65, 1), 1, now), 65);
        assert_eq!(lag.lacking(&missing(1, IN_FLIGHT_BYTES_MAX + 1), 2, now), 1);
    }

    #[test]
    fn complete_content_is_not_checked_again() {
        let (mut lag, now) = (Lag::default(), Instant::now());
        assert_eq!(lag.lacking(&BTreeMap::new(), 7, now), 0);
        assert!(lag.is_complete_at(7));
        assert!(!lag.is_complete_at(8));
        assert_eq!(lag.lacking(&missing(1, 1), 8, now), 0);
        assert!(!lag.is_complete_at(8));
    }
}
