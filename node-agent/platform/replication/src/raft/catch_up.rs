//! Determines how far a restarted member must apply the log to see every write that was acknowledged before it started.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::storage::types::{TypeConfig, Vote};

/// How long after its start a member waits to catch up. Without a quorum it would wait for ever.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

/// How many heartbeats a restarted member needs from one leader to be sure of a commit index from after its restart. A
/// leader sends heartbeats one at a time. The first may have been in flight before the restart, and the second queued
/// behind it.
const HEARTBEATS_NEEDED: u8 = 3;

#[derive(Clone)]
pub(crate) struct CatchUp {
    started: Instant,
    heard: watch::Sender<Heartbeats>,
}

/// What this process has learned from the current leader's heartbeats.
#[derive(Default)]
struct Heartbeats {
    leader: Option<Vote>,
    /// The number of heartbeats received, up to [`HEARTBEATS_NEEDED`].
    times: u8,
    /// The highest commit index in those heartbeats.
    committed: u64,
}

impl CatchUp {
    /// Starts tracking heartbeats, and starts the timeout for catching up. Call it when the member starts.
    pub(crate) fn begin() -> Self {
        Self {
            started: Instant::now(),
            heard: watch::Sender::default(),
        }
    }

    /// Records a heartbeat. `term` returns the newest term that this member knows; a leader of an older term has been
    /// deposed, and its commit index is stale.
    pub(crate) fn hear(&self, heartbeat: &AppendEntriesRequest<TypeConfig>, term: impl FnOnce() -> u64) {
        // A leader's commit index covers the writes of earlier leaders only once it has committed an entry of its own
        // term.
        if self.heard.borrow().times < HEARTBEATS_NEEDED
            && let Some(committed) = heartbeat.leader_commit
            && committed.leader_id == heartbeat.vote.leader_id
            && committed.leader_id.term >= term()
        {
            self.heard.send_modify(|heard| {
                if heard.leader != Some(heartbeat.vote) {
                    *heard = Heartbeats::default();
                    heard.leader = Some(heartbeat.vote);
                }
                heard.times += 1;
                heard.committed = heard.committed.max(committed.index);
            });
        }
    }

    /// Waits until the heartbeats have revealed the index up to which this member must apply the log.
    pub(crate) async fn index(&self) -> u64 {
        let mut heard = self.heard.subscribe();
        // This cannot fail, because `self` holds the sender.
        let heard = heard.wait_for(|heard| heard.times >= HEARTBEATS_NEEDED).await;
        heard.map_or(0, |heard| heard.committed)
    }

    /// Resolves when [`CATCH_UP_MAX`] has passed since the start.
    pub(crate) async fn is_over(&self) {
        sleep_until(self.started + CATCH_UP_MAX).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::storage::types::{LeaderId, LogId};

    #[tokio::test]
    async fn heartbeats_that_were_on_their_way_before_the_start_do_not_tell() {
        let catch_up = CatchUp::begin();
        let hear = |term, index| {
            let leader = LeaderId { term, node_id: 1 };
            let heartbeat = AppendEntriesRequest {
                vote: Vote::new(term, 1),
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: Some(LogId::new(leader, index)),
            };
            catch_up.hear(&heartbeat, || 2);
        };
        let told = || catch_up.index().now_or_never();
        for index in [7, 7, 9] {
            hear(1, index);
            assert_eq!(told(), None, "this leader was replaced");
        }
        hear(2, 7);
        // Heartbeats are handled concurrently, so the newest is not always handled last.
        hear(2, 9);
        assert_eq!(told(), None);
        hear(2, 8);
        assert_eq!(told(), Some(9));
    }
}
