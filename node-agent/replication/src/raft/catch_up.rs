//! Tells a started member when it knows again what its group has acknowledged.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::storage::types::{TypeConfig, Vote};

/// How long after its start a member may wait for what it lacks: without a quorum nobody brings it.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

/// The heartbeat of a leader that says, like none before, how far the log goes since this member started. A leader makes one
/// after the other. One may have been on its way before, and the next one may have waited behind it.
const TELLING: u8 = 3;

#[derive(Clone)]
pub(crate) struct CatchUp {
    started: Instant,
    heard: watch::Sender<Heard>,
}

/// What the heartbeats of a leader have said in this run.
#[derive(Default)]
struct Heard {
    leader: Option<Vote>,
    /// How many have come, up to [`TELLING`].
    times: u8,
    /// Up to where the log is committed.
    committed: u64,
}

impl CatchUp {
    /// Call it when the member starts.
    pub(crate) fn begin() -> Self {
        Self {
            started: Instant::now(),
            heard: watch::Sender::default(),
        }
    }

    /// Notes a heartbeat. `term` is the newest one that this member knows: a leader of an older one was replaced, and knows too
    /// little.
    pub(crate) fn hear(&self, heartbeat: &AppendEntriesRequest<TypeConfig>, term: impl FnOnce() -> u64) {
        // Only with an entry of its own does a leader commit all that earlier ones acknowledged.
        if self.heard.borrow().times < TELLING
            && let Some(committed) = heartbeat.leader_commit
            && committed.leader_id == heartbeat.vote.leader_id
            && committed.leader_id.term >= term()
        {
            self.heard.send_modify(|heard| {
                if heard.leader != Some(heartbeat.vote) {
                    *heard = Heard::default();
                    heard.leader = Some(heartbeat.vote);
                }
                heard.times += 1;
                heard.committed = heard.committed.max(committed.index);
            });
        }
    }

    /// The index up to which this member has to apply the log, once a leader has told it.
    pub(crate) async fn index(&self) -> u64 {
        let mut heard = self.heard.subscribe();
        // It cannot fail: this holds the sender.
        let heard = heard.wait_for(|heard| heard.times >= TELLING).await;
        heard.map_or(0, |heard| heard.committed)
    }

    /// Resolves when the time for catching up is over.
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
        // They are dealt with side by side: the newest one is not always the last.
        hear(2, 9);
        assert_eq!(told(), None);
        hear(2, 8);
        assert_eq!(told(), Some(9));
    }
}
