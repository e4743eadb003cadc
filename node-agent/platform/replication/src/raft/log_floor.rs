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

use crate::contract::group::NodeId;
use crate::raft::state_machine::StateMachine;
use crate::storage::types::{LogId, TypeConfig, Vote};
use crate::transport::dial::{Lane, ROUND_TRIP_MAX};
use crate::transport::peers::Peers;
use crate::transport::proto;

/// How long a restarted member waits for voters that do not respond. They may be starting too.
const SILENT_WAIT: Duration = ROUND_TRIP_MAX;
const SURVEY_INTERVAL: Duration = Duration::from_millis(100);

/// The oldest log that this member helps to elect. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct LogFloor(watch::Sender<Floor>);

#[derive(Debug, Clone, Copy, Default)]
enum Floor {
    #[default]
    Unknown,
    /// The newest log, and the voter that has it.
    At(Option<(LogId, NodeId)>),
}

impl LogFloor {
    /// Whether a candidate whose log ends at `last` may get this member's vote.
    pub(crate) fn admits(&self, last: Option<LogId>) -> bool {
        matches!(*self.0.borrow(), Floor::At(floor) if last >= floor.map(|(newest, _)| newest))
    }

    /// The voter whose log keeps a candidate with this last entry from being elected.
    pub(crate) fn voter_ahead_of(&self, last: Option<LogId>) -> Option<NodeId> {
        match *self.0.borrow() {
            Floor::At(Some((newest, voter))) if last < Some(newest) => Some(voter),
            _ => None,
        }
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
        let (began, me) = (Instant::now(), raft.metrics().borrow_watched().id);
        let others = raft.with_raft_state(move |state| {
            let members = state.membership_state.effective();
            let others = members.voter_ids().filter(|id| *id != me);
            Vec::from_iter(others.filter_map(|id| Some((id, members.get_node(&id)?.peer_address.clone()))))
        });
        let others = others.await.unwrap_or_default();
        if others.is_empty() {
            return;
        }
        loop {
            let replies = join_all(others.iter().map(|(id, address)| ask(peers, *id, address))).await;
            let wait = SILENT_WAIT;
            // This wait would hide the planted bug `promise-forgotten`.
            #[cfg(simulation)]
            let wait = crate::platform::simulated::remembered(wait);
            if replies.iter().all(Option::is_some) || began.elapsed() >= wait {
                let logs = replies.into_iter().zip(&others);
                let logs = logs.filter_map(|(reply, (id, _))| Some((LogId::from(reply?.last?), *id)));
                self.0.send_replace(Floor::At(logs.max()));
            }
            sleep(SURVEY_INTERVAL).await;
        }
    }
}

/// A pre-vote changes nothing, and its response has the last log ID.
async fn ask(peers: &Peers, voter: NodeId, address: &str) -> Option<proto::VoteReply> {
    let mut client = peers.client(voter, address, Lane::Heartbeat).ok()?;
    let request = proto::VoteRequest::from(VoteRequest::new(Vote::new(0, 0), None));
    Some(
        timeout(SILENT_WAIT, client.pre_vote(request))
            .await
            .ok()?
            .ok()?
            .into_inner(),
    )
}
