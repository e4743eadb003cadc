//! Makes a restarted voter keep the promise of its last run.
//!
//! With each answer a voter promises its leader to elect nobody else for a while. The leader serves clients
//! as long as a quorum is bound by that ([`Lease`](super::leadership::Lease)). openraft forgets the promise
//! at a restart: it would vote, and stand for election, at once, and a second leader could serve beside the
//! first. Nobody knows when the last answer was sent, but it was before this start. So a started member first
//! waits as long as the longest promise lasts: its last run may have had another `timing`.

use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::error::Fatal;
use tokio::time::{Instant, sleep_until};

use crate::raft::state_machine::StateMachine;
use crate::raft::timers::Timers;
use crate::storage::types::TypeConfig;

/// How long a started member is bound by the promise of its last run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Promise {
    until: Instant,
}

impl Promise {
    /// Assumes that the last promise was made just now. Call it before Raft starts.
    pub(crate) fn of_former_run() -> Self {
        let lease = Timers::longest_promise();
        #[cfg(simulation)]
        let lease = crate::platform::simulated::remembered(lease);
        Self {
            until: Instant::now() + lease,
        }
    }

    /// Ends the promise at once if there is no other voter to whom it could have been made: in a new member,
    /// or in the only voter of a group.
    pub(crate) async fn to_others(
        self,
        raft: &Raft<TypeConfig, StateMachine>,
    ) -> Result<Self, Fatal<TypeConfig>> {
        let me = raft.metrics().borrow_watched().id;
        let has_others = raft.with_raft_state(move |state| {
            let mut voters = state.membership_state.effective().voter_ids();
            voters.any(|voter| voter != me)
        });
        Ok(if has_others.await? {
            self
        } else {
            Self {
                until: Instant::now(),
            }
        })
    }

    /// Whether this member is still bound.
    pub(crate) fn is_binding(&self) -> bool {
        Instant::now() < self.until
    }

    /// Resolves when the promise is over and this member may vote for anybody.
    pub(crate) async fn is_over(&self) {
        sleep_until(self.until).await;
    }
}
