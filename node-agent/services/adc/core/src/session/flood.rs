//! Flood control with token buckets.

use std::time::Duration;

/// A limit: `burst` messages at once, and one more each time that `every` has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// Messages that may come at once.
    pub burst: u32,
    /// How long until one more message is allowed; zero: no limit.
    pub every: Duration,
}

/// Rates for each kind of message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rates {
    /// Messages to many: the main chat.
    pub chat: Rate,
    /// Private messages.
    pub private: Rate,
    /// Searches. A passive DC++ client (one that accepts no incoming connections) sends each search twice, to different
    /// sets of users.
    pub search: Rate,
    /// Changes of `INF`.
    pub info: Rate,
    /// Everything else: results, requests to connect.
    pub other: Rate,
}

/// A token bucket for one kind of message. Its level is kept as the time at which it will be full.
#[derive(Debug, Clone, Copy)]
pub struct Bucket {
    rate: Rate,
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
    #[must_use]
    pub const fn new(rate: Rate) -> Self {
        Self {
            rate,
            full_at: Duration::ZERO,
            refusing: false,
        }
    }

    pub(super) fn take(&mut self, now: Duration) -> Verdict {
        let full_at = self.full_at.max(now) + self.rate.every;
        if full_at > now + self.rate.every * self.rate.burst {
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
    pub(super) const fn new(rates: &Rates) -> Self {
        Self {
            chat: Bucket::new(rates.chat),
            private: Bucket::new(rates.private),
            search: Bucket::new(rates.search),
            info: Bucket::new(rates.info),
            other: Bucket::new(rates.other),
        }
    }
}
