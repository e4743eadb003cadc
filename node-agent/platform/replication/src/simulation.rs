//! What a deterministic simulation needs from this crate: the simulated platform, counters, and bugs that can be
//! planted. Compiled only with `--cfg simulation`.

use std::time::Duration;

#[doc(hidden)]
pub use base::blocking;
use tokio::time::Instant;
pub use wal::planted::{Bug, is_planted};

use crate::contract::errors::MembershipError;
use crate::contract::options::Timing;
use crate::membership::transfer::transfer_now;
use crate::node::Node;
pub use crate::platform::simulated::{Platform, unix_ms, voting_messages, with_seed};
use crate::raft::detector::FailureDetector;
use crate::raft::leadership::Lease;
use crate::raft::timers::{Timers, timers};

/// A follower's election timeout, for simulations that model a network. Times are relative to an arbitrary starting
/// point.
pub struct Patience {
    detector: FailureDetector,
    timers: Timers,
    epoch: Instant,
}

impl Patience {
    /// Creates the timeout of a follower that has received no heartbeat yet.
    #[must_use]
    pub fn new(timing: Timing) -> Self {
        let timers = timers(timing);
        Self {
            detector: FailureDetector::new(&timers),
            timers,
            epoch: Instant::now(),
        }
    }

    /// Records a heartbeat that arrived at `now`.
    pub fn heard(&self, now: Duration) {
        self.detector.heard(self.epoch + now);
    }

    /// Records that this member has become the leader.
    pub fn leads(&self) {
        self.detector.leads();
    }

    /// Draws a new randomised election timeout. It adapts to the recorded heartbeats only if `by_degrees` is set.
    #[must_use]
    pub fn silence(&self, by_degrees: bool) -> Duration {
        let pause = self.timers.pause();
        if by_degrees {
            self.detector.election_timeout(pause, &self.timers)
        } else {
            self.timers.promise() + pause
        }
    }
}

/// Bugs of replication that can be planted.
pub const BUGS: &[Bug] = &[
    (
        "late-answers-lost",
        "A heartbeat response counts only if it comes before the next heartbeat is due.",
    ),
    (
        "promise-forgotten",
        "A restarted voter forgets that it has promised not to elect another leader.",
    ),
    (
        "promise-of-sickest",
        "Promises grow as far as the slowest follower needs, and not only as far as a majority does.",
    ),
    (
        "transfer-abandoned",
        "A transfer of leadership ends when its caller goes away, and then the member never serves again.",
    ),
];

/// Transfers leadership like [`Node::transfer`], except when the bug `transfer-abandoned` is planted.
///
/// # Errors
/// As [`Node::transfer`].
pub async fn transfer(node: &Node) -> Result<(), MembershipError> {
    /// Revokes the lease permanently if it is dropped before the transfer has ended.
    struct Abandoned(Option<Lease>);
    impl Drop for Abandoned {
        fn drop(&mut self) {
            if let Some(lease) = &self.0 {
                lease.revoke(u64::MAX);
            }
        }
    }
    if !is_planted("transfer-abandoned") {
        return node.transfer(None).await;
    }
    let mut abandoned = Abandoned(Some(node.member.leader.lease.clone()));
    let handed_over = transfer_now(&node.member, None).await;
    abandoned.0 = None;
    handed_over
}
