//! Keeps a rolled-back disk from electing a leader that lacks an acknowledged write.
//!
//! A voter refuses candidates whose logs are older than its own. That protects nothing if its own log was rolled back,
//! which a restarted member cannot know until a leader has checked it. Until then it compares candidates, and itself, with
//! the newest log of all voters that it reaches.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::VoteRequest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::contract::group::NodeId;
use crate::raft::state_machine::StateMachine;
use crate::storage::types::{LogId, TypeConfig, Vote};
use crate::transport::dial::Lane;
use crate::transport::peers::Peers;
use crate::transport::proto;

/// How long a restarted member waits for voters that do not respond. They may be starting too.
const SILENT_WAIT: Duration = Duration::from_secs(2);
/// How long the voter with the newest log may fail to win before this member warns. Its disk may have stalled.
const WARN_AFTER: Duration = Duration::from_secs(5);
/// Longer than the [`Promise`](super::promise::Promise) for which a restarted voter delays its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const SURVEY_INTERVAL: Duration = Duration::from_millis(100);

/// The oldest log that this member helps to elect. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogFloor(watch::Sender<Floor>);

#[derive(Debug, Clone, Copy, Default)]
enum Floor {
    #[default]
    Unknown,
    At(Option<LogId>),
}

impl LogFloor {
    /// Whether a candidate whose log ends at `last` may get this member's vote.
    pub(crate) fn admits(&self, last: Option<LogId>) -> bool {
        matches!(*self.0.borrow(), Floor::At(floor) if last >= floor)
    }

    /// Makes Raft refuse a candidate below the floor, as it refuses any outdated one.
    pub(crate) fn enforce(&self, request: &mut VoteRequest<TypeConfig>) {
        request.last_log_id.take_if(|last| !self.admits(Some(*last)));
    }

    /// Follows the other voters' logs, and lifts the floor when this member's log is confirmed.
    pub(crate) async fn follow(
        self,
        raft: Raft<TypeConfig, StateMachine>,
        peers: Arc<Peers>,
        mut is_confirmed: watch::Receiver<bool>,
    ) {
        tokio::select! {
            () = self.survey(&raft, &peers) => {}
            _ = is_confirmed.wait_for(|is_confirmed| *is_confirmed) => {}
        }
        self.0.send_replace(Floor::At(None));
    }

    /// Returns only if there is no other voter.
    async fn survey(&self, raft: &Raft<TypeConfig, StateMachine>, peers: &Peers) {
        let (me, began) = (raft.metrics().borrow_watched().id, Instant::now());
        let others = raft.with_raft_state(move |state| {
            let members = state.membership_state.effective();
            let others = members.voter_ids().filter(|id| *id != me);
            Vec::from_iter(others.filter_map(|id| Some((id, members.get_node(&id)?.peer_address.clone()))))
        });
        let (others, mut has_warned) = (others.await.unwrap_or_default(), false);
        if others.is_empty() {
            return;
        }
        loop {
            let replies = join_all(others.iter().map(|(id, address)| ask(peers, *id, address))).await;
            let logs = replies.into_iter().zip(&others);
            let logs = Vec::from_iter(
                logs.filter_map(|(reply, (_, address))| Some((reply?.last.map(LogId::from), address))),
            );
            let newest = logs.iter().max();
            if logs.len() == others.len() || began.elapsed() >= SILENT_WAIT {
                self.0.send_replace(Floor::At(newest.and_then(|(last, _)| *last)));
            }
            if !has_warned
                && began.elapsed() >= WARN_AFTER
                && let Some((last, voter)) = newest
                && raft
                    .with_raft_state(|state| state.log_ids.last().copied())
                    .await
                    .is_ok_and(|own| own < *last)
            {
                has_warned = true;
                warn!(%voter, "this voter has the newest log, and no member with an older one is elected while it runs");
            }
            sleep(SURVEY_INTERVAL).await;
        }
    }
}

/// A pre-vote changes nothing, and members of all versions respond to it with their last log ID.
async fn ask(peers: &Peers, voter: NodeId, address: &str) -> Option<proto::VoteReply> {
    let mut client = peers.client(voter, address, Lane::Heartbeat).ok()?;
    let request = proto::VoteRequest::from(VoteRequest::new(Vote::new(0, 0), None));
    Some(
        timeout(RESPONSE_TIMEOUT, client.pre_vote(request))
            .await
            .ok()?
            .ok()?
            .into_inner(),
    )
}
