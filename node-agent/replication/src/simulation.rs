//! What a deterministic simulation needs from this crate: the simulated platform, counters, and bugs that can be planted.
//! Compiled only with `--cfg simulation`.

use std::time::Duration;

#[doc(hidden)]
pub use base::blocking;
use tokio::time::Instant;
pub use wal::planted::{Bug, is_planted};

use crate::contract::errors::MembershipError;
use crate::contract::options::Timing;
use crate::membership::transfer::hand_over;
use crate::node::Node;
pub use crate::platform::simulated::{Platform, unix_ms, voting_messages, with_seed};
use crate::raft::elections::Rhythm;
use crate::raft::leadership::Lease;
use crate::raft::timers::{Timers, timers};

/// How long a follower bears the silence of its leader, for models of networks. Times count from any one moment.
pub struct Patience {
    rhythm: Rhythm,
    timers: Timers,
    epoch: Instant,
}

impl Patience {
    /// The patience of a follower that has heard nothing yet.
    #[must_use]
    pub fn new(timing: Timing) -> Self {
        let timers = timers(timing);
        Self {
            rhythm: Rhythm::new(&timers),
            timers,
            epoch: Instant::now(),
        }
    }

    /// Notes that a heartbeat came at `now`.
    pub fn heard(&self, now: Duration) {
        self.rhythm.heard(self.epoch + now);
    }

    /// Notes that this member leads from now on.
    pub fn leads(&self) {
        self.rhythm.leads();
    }

    /// The silence after which the follower stands for election, with a new random part. Without `by_degrees` it is
    /// that of a fixed time-out.
    #[must_use]
    pub fn silence(&self, by_degrees: bool) -> Duration {
        let pause = self.timers.pause();
        if by_degrees {
            self.rhythm.bearable(pause, &self.timers)
        } else {
            self.timers.promise() + pause
        }
    }
}

/// Bugs of replication that can be planted.
pub const BUGS: &[Bug] = &[
    (
        "late-answers-lost",
        "An answer to a heartbeat counts only if it comes before the next heartbeat is due.",
    ),
    (
        "promise-forgotten",
        "A restarted voter does not know that it has promised its leader to elect nobody else.",
    ),
    (
        "transfer-abandoned",
        "A transfer of leadership ends when its caller goes away, and then the member never serves again.",
    ),
];

/// Hands leadership over, as [`Node::transfer`] does.
///
/// # Errors
/// Those of [`Node::transfer`].
pub async fn transfer(node: &Node) -> Result<(), MembershipError> {
    /// Leaves the lease given away for good, unless the transfer has ended.
    struct Abandoned(Option<Lease>);
    impl Drop for Abandoned {
        fn drop(&mut self) {
            if let Some(lease) = &self.0 {
                lease.give_away(u64::MAX);
            }
        }
    }
    if !is_planted("transfer-abandoned") {
        return node.transfer(None).await;
    }
    let mut abandoned = Abandoned(Some(node.member.lease.clone()));
    let handed_over = hand_over(&node.member, None).await;
    abandoned.0 = None;
    handed_over
}
