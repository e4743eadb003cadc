//! Flood control with token buckets.

use std::time::Duration;

use operator_api::config::{AdcFloodLimits, AdcRate};

/// A token bucket for one kind of message. Its level is kept as the time at which it will be full.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bucket {
    rate: AdcRate,
    full_at: Duration,
    /// Whether the last message was refused: a user is told of the first refusal only.
    refusing: bool,
}

/// Whether a message may pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Pass,
    /// The message is refused, and the previous one was not, so the user must be notified.
    First,
    /// The message is refused, as the one before.
    Again,
}

impl Bucket {
    /// A full bucket.
    const fn new(rate: AdcRate) -> Self {
        Self {
            rate,
            full_at: Duration::ZERO,
            refusing: false,
        }
    }

    pub(super) fn take(&mut self, now: Duration) -> Verdict {
        let every = Duration::from_millis(self.rate.interval_milliseconds.into());
        let full_at = self.full_at.max(now) + every;
        if full_at > now + every * self.rate.burst {
            return if std::mem::replace(&mut self.refusing, true) {
                Verdict::Again
            } else {
                Verdict::First
            };
        }
        self.full_at = full_at;
        self.refusing = false;
        Verdict::Pass
    }
}

pub(super) struct Buckets {
    pub(super) chat: Bucket,
    pub(super) private: Bucket,
    pub(super) search: Bucket,
    pub(super) info: Bucket,
    pub(super) other: Bucket,
}

impl Buckets {
    pub(super) const fn new(rates: &AdcFloodLimits) -> Self {
        Self {
            chat: Bucket::new(rates.chat),
            private: Bucket::new(rates.private),
            search: Bucket::new(rates.search),
            info: Bucket::new(rates.info),
            other: Bucket::new(rates.other),
        }
    }
}
