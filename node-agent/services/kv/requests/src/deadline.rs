//! Until when a caller waits.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The deadlines of a caller.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    /// When the request is taken back or cancelled; none if the caller waits for as long as it takes.
    pub at: Option<Instant>,
    /// When a caller whose request is still in doubt is answered `unknown`.
    pub unknown_at: Option<Instant>,
}

impl Deadline {
    /// The caller waits for as long as it takes.
    pub const NONE: Self = Self {
        at: None,
        unknown_at: None,
    };

    /// Gives the request up after `timeout`. If it is in doubt then, the caller waits `doubt` longer.
    pub fn new(timeout: Duration, doubt: Duration) -> Self {
        let at = now() + timeout;
        Self {
            at: Some(at),
            unknown_at: Some(at + doubt),
        }
    }

    /// Whether the request has timed out.
    pub fn is_over(&self) -> bool {
        is_past(self.at)
    }
}

/// The clock that all deadlines are measured by.
pub fn now() -> Instant {
    Instant::now()
}

/// Whether `at` has passed; `None` never does.
pub fn is_past(at: Option<Instant>) -> bool {
    at.is_some_and(|at| at <= now())
}

/// Waits until then; for ever without a time.
pub async fn reached(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}
