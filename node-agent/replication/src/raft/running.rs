//! A running Raft instance, with its log, its connections, and what it has learned from its leader.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::AppendEntriesRequest;
use openraft::{Raft, RaftMetrics};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::debug;
use wal::Wal;

use crate::contract::group::{Identity, NodeId};
use crate::raft::capabilities::Capabilities;
use crate::raft::catch_up::CatchUp;
use crate::raft::elections::Rhythm;
use crate::raft::freshness::Freshness;
use crate::raft::promise::Promise;
use crate::raft::state_machine::StateMachine;
use crate::storage::compaction::{Seen, Step};
use crate::storage::space::DiskSpace;
use crate::storage::types::{LogId, MemberNode, TypeConfig};
use crate::transport::peers::Peers;

/// A member that has joined its group.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) identity: Identity,
    pub(crate) raft: Raft<TypeConfig, StateMachine>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) capabilities: Arc<Capabilities>,
    pub(crate) wal: Wal,
    /// The last index that was known to be committed when the log was opened.
    pub(crate) committed_at_start: u64,
    pub(crate) catch_up: CatchUp,
    pub(crate) freshness: Arc<Mutex<Freshness>>,
    /// Whether this member has led in this run, or a heartbeat has shown that its log has what it acknowledged.
    pub(crate) is_log_confirmed: watch::Sender<bool>,
    /// When a leader last called this member.
    pub(crate) heard_leader: Arc<Mutex<Instant>>,
    /// How regularly heartbeats come.
    pub(crate) rhythm: Rhythm,
    /// The promise that this member made in its last run and that may still bind it.
    pub(crate) promise: Promise,
    pub(crate) space: DiskSpace,
}

impl Running {
    /// Notes that a leader called this member just now.
    pub(crate) fn hear_leader(&self) {
        *self.heard_leader.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    /// Notes up to where a leader has committed the log, as a heartbeat says it.
    pub(crate) fn hear_committed(&self, heartbeat: &AppendEntriesRequest<TypeConfig>) {
        let (term, applied) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (
                metrics.current_term,
                metrics.last_applied.map_or(0, |id| id.index),
            )
        };
        self.catch_up.hear(heartbeat, || term);
        // A new leader knows the group's commit index only once it has committed an entry of its own.
        if let Some(committed) = heartbeat.leader_commit
            && committed.leader_id == heartbeat.vote.leader_id
            && committed.leader_id.term >= term
        {
            self.freshness().hear(committed.index, applied, Instant::now());
        }
    }

    /// Whether this member, as a follower, has applied what was committed a moment ago.
    pub(crate) fn freshness(&self) -> MutexGuard<'_, Freshness> {
        self.freshness.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets [`Running::is_log_confirmed`]. Returns whether that is new.
    pub(crate) fn confirm_log(&self) -> bool {
        let confirm = |is_confirmed: &mut bool| !std::mem::replace(is_confirmed, true);
        self.is_log_confirmed.send_if_modified(confirm)
    }

    /// For how long no leader has called this member.
    pub(crate) fn leader_silent_for(&self) -> Duration {
        let heard = self.heard_leader.lock().unwrap_or_else(PoisonError::into_inner);
        heard.elapsed()
    }

    /// How many members vote.
    pub(crate) fn voters(&self) -> usize {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().count()
    }

    /// `host:port` of the peer ports of all members, as the effective membership records them.
    pub(crate) fn peer_addresses(&self) -> Vec<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        nodes.map(|(_, node)| node.peer_address.clone()).collect()
    }

    /// The addresses of `id`, as the effective membership records them.
    pub(crate) fn node(&self, id: NodeId) -> Option<MemberNode> {
        self.raft
            .metrics()
            .borrow_watched()
            .membership_config
            .membership()
            .get_node(&id)
            .cloned()
    }

    pub(crate) fn seen(&self, metrics: &RaftMetrics<TypeConfig>) -> Seen {
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        Seen {
            snapshot: index(metrics.snapshot),
            applied: index(metrics.last_applied),
            written: self.wal.stats().bytes_written,
            is_tight: self.wal.space() != wal::Space::Ok,
        }
    }

    /// Asks Raft to carry a step out.
    pub(crate) async fn compact(&self, step: Step) {
        let trigger = self.raft.trigger();
        let asked = match step {
            Step::Fold => trigger.snapshot().await,
            Step::Purge { upto, keep } => {
                let upto = self.wal.before_youngest(upto, keep);
                trigger.purge_log(upto).await
            }
        };
        if let Err(error) = asked {
            debug!(%error, "not asked: Raft is stopping");
        }
    }
}
