//! Keeps a restarted voter from breaking its leader's lease.
//!
//! With each response, a voter promises not to elect another leader for a while. The leader serves clients as long as a
//! quorum is bound by that promise ([`Lease`](super::leadership::Lease)). After a restart, openraft renews the
//! promise only for the time that the *current* `timing` gives. The previous run may have promised more, and two leaders
//! could then serve at the same time. So a restarted member first waits for the longest possible promise.

use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::error::Fatal;
use tokio::time::{Instant, sleep_until};

use crate::raft::state_machine::StateMachine;
use crate::raft::timers::Timers;
use crate::storage::types::TypeConfig;

/// The time until which a restarted member must neither vote nor campaign.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Promise {
    until: Instant,
}

impl Promise {
    /// Assumes that this member promised just now, before its restart, to elect no other leader. Call it before Raft
    /// starts.
    pub(crate) fn of_former_run() -> Self {
        let lease = Timers::longest_promise();
        #[cfg(simulation)]
        let lease = crate::platform::simulated::remembered(lease);
        Self {
            until: Instant::now() + lease,
        }
    }

    /// Lets the member vote at once if no other voter can rely on a promise from before its restart. That is the case
    /// for a new member, and for the only voter of a group.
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

    /// Whether this restarted member must still neither vote nor campaign.
    pub(crate) fn is_binding(&self) -> bool {
        Instant::now() < self.until
    }

    /// Resolves when the promise has expired, so that this member may vote again.
    pub(crate) async fn is_over(&self) {
        sleep_until(self.until).await;
    }
}
