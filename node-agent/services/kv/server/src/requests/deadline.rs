//! Request deadlines.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The timeout of a request that needs a quorum, on a member that is cut off. It is not 0, so that clients which retry at once
/// do not spin.
pub(crate) const CUT_OFF_TIMEOUT: Duration = Duration::from_millis(20);

/// How often a stream checks that this member has a leader.
pub(crate) const LEADER_CHECK_EVERY: Duration = Duration::from_secs(1);

/// The two deadlines of a request.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    /// When the request is withdrawn or cancelled; `None` for no timeout.
    pub at: Option<Instant>,
    /// When to stop waiting for a write whose outcome is still undecided, and respond with `unknown`.
    pub unknown_at: Option<Instant>,
}

impl Deadline {
    /// No timeout.
    pub const NONE: Self = Self {
        at: None,
        unknown_at: None,
    };

    /// A deadline that is `timeout` from now. If the outcome of a write is still undecided by then, the client waits
    /// for an additional `doubt`.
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

/// The current time on the clock that all deadlines use.
pub fn now() -> Instant {
    Instant::now()
}

/// Whether `at` has passed; `None` never does.
pub fn is_past(at: Option<Instant>) -> bool {
    at.is_some_and(|at| at <= now())
}

/// Sleeps until `at`; forever for `None`.
pub async fn reached(at: Option<Instant>) {
    match at {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}
