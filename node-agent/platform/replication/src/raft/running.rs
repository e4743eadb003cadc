//! A running Raft instance, with its log, its connections, and what it has learned from its leader.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::AppendEntriesRequest;
use openraft::{Raft, RaftMetrics};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::debug;
use wal::Wal;

use crate::contract::formats::{LOG_FORMAT, next_format};
use crate::contract::group::{Identity, NodeId};
use crate::raft::capabilities::Capabilities;
use crate::raft::catch_up::CatchUp;
use crate::raft::delays::Delays;
use crate::raft::detector::FailureDetector;
use crate::raft::freshness::Freshness;
use crate::raft::leadership::Lease;
use crate::raft::log_floor::LogFloor;
use crate::raft::pipeline::FirstKept;
use crate::raft::promise::Promise;
use crate::raft::state_machine::{Machine, StateMachine};
use crate::storage::compaction::{CompactionStep, LogProgress};
use crate::storage::inventory::Roster;
use crate::storage::snapshot::SnapshotFile;
use crate::storage::space::DiskSpace;
use crate::storage::types::{LogId, MemberNode, TypeConfig, Vote};
use crate::transport::peers::Peers;

/// The Raft instance and related state of a member that has joined a group.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) identity: Identity,
    pub(crate) raft: Raft<TypeConfig, StateMachine>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) capabilities: Arc<Capabilities>,
    /// See `Hooks::caches_format`.
    pub(crate) caches_format: watch::Receiver<u32>,
    pub(crate) applied: Arc<dyn Machine>,
    pub(crate) wal: Wal,
    pub(crate) snapshots: SnapshotFile,
    /// Notified when a read finds damage on the disk. It starts a scrub.
    pub(crate) damage: Arc<Notify>,
    pub(crate) first_kept: FirstKept,
    /// The last index that was known to be committed when the log was opened.
    pub(crate) committed_at_start: u64,
    pub(crate) catch_up: CatchUp,
    pub(crate) freshness: Arc<Mutex<Freshness>>,
    /// Whether this member's disk is known not to have been rolled back. It becomes true when the member becomes the
    /// leader, or when a heartbeat shows that its log still has all entries that it acknowledged.
    pub(crate) is_log_confirmed: watch::Sender<bool>,
    pub(crate) floor: LogFloor,
    /// When the last RPC from a leader arrived.
    pub(crate) heard_leader: Arc<Mutex<Instant>>,
    /// Adapts the election timeout to the regularity of heartbeats.
    pub(crate) detector: FailureDetector,
    /// Keeps this member from voting while a leader's lease may rely on it.
    pub(crate) promise: Promise,
    pub(crate) lease: Lease,
    pub(crate) delays: Arc<Delays>,
    pub(crate) space: DiskSpace,
}

impl Running {
    /// The format that this member commits as the leader.
    pub(crate) fn next_format(&self) -> u32 {
        let caches = match *self.caches_format.borrow() {
            // A group that starts empty has no edge caches to wait for.
            0 if self.committed_at_start == 0 => LOG_FORMAT,
            stated => stated,
        };
        next_format(self.applied.format(), self.members_format(), caches)
    }

    /// The newest format that every member has stated.
    pub(crate) fn members_format(&self) -> u32 {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership().nodes();
        self.capabilities.common_format(members.map(|(id, _)| *id))
    }

    /// Whether this member is still receiving its first copy of the state.
    pub(crate) fn is_joining(&self) -> bool {
        if self.freshness().has_been_current() {
            return false;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = &metrics.membership_config;
        let is_voter = members.membership().voter_ids().any(|id| id == metrics.id);
        // A new member learns of its promotion before it has applied the entries that precede it.
        let has_state = self.committed_at_start > 0
            || metrics.state.is_leader()
            || metrics.last_applied >= *members.log_id();
        !(is_voter && has_state)
    }

    /// Whether this member leads, and has lost contact with its quorum. It then takes no requests.
    pub(crate) fn is_isolated(&self) -> bool {
        !self.lease.is_valid() && self.delays.is_isolated(&self.raft.metrics().borrow_watched())
    }

    /// Raft's vote, as its metrics last showed it.
    pub(crate) fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Renews the promise to a leader, for `asked` or at least the profile's time, and returns what it may rely on.
    /// Call it before Raft gets any message of a leader.
    pub(crate) async fn hear_leader(&self, leader: Vote, asked: Duration) -> Duration {
        if leader < self.vote() {
            return Duration::ZERO;
        }
        *self.heard_leader.lock() = Instant::now();
        self.promise
            .renew(leader, asked.max(self.delays.timers.promise()))
            .await
    }

    /// The last applied entry, if the log of a current `leader` cannot have both it and the `named` entries. Raft rules
    /// that out, unless a voter's disk was rolled back while the entry's other copies were offline.
    pub(crate) fn lost_commit(&self, leader: Vote, named: impl IntoIterator<Item = LogId>) -> Option<LogId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_current = leader >= metrics.vote && leader.leader_id.term >= metrics.current_term;
        // Log IDs compare by their leaders first. Within one log, that is also the order of their indexes.
        let is_foreign = |own: &LogId| {
            named
                .into_iter()
                .any(|id| id.cmp(own) != id.index.cmp(&own.index))
        };
        metrics.last_applied.filter(|_| is_current).filter(is_foreign)
    }

    /// Records the commit index in a heartbeat.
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

    /// Tracks whether this follower has applied the recent commits.
    pub(crate) fn freshness(&self) -> MutexGuard<'_, Freshness> {
        self.freshness.lock()
    }

    /// Records that this member's disk was not rolled back ([`Running::is_log_confirmed`]). Returns true the first
    /// time.
    pub(crate) fn confirm_log(&self) -> bool {
        let confirm = |is_confirmed: &mut bool| !std::mem::replace(is_confirmed, true);
        self.is_log_confirmed.send_if_modified(confirm)
    }

    /// Time since the last RPC from a leader.
    pub(crate) fn since_leader_contact(&self) -> Duration {
        let heard = self.heard_leader.lock();
        heard.elapsed()
    }

    /// The effective membership.
    pub(crate) fn roster(&self) -> Roster {
        Roster::of(&self.raft.server_metrics().borrow_watched().membership_config)
    }

    /// The number of voters.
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

    pub(crate) fn seen(&self, metrics: &RaftMetrics<TypeConfig>, weight: u64) -> LogProgress {
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        LogProgress {
            snapshot: index(metrics.snapshot),
            applied: index(metrics.last_applied),
            written: self.wal.stats().bytes_written,
            is_tight: self.wal.space() != wal::Space::Ok,
            weight,
        }
    }

    /// Triggers a snapshot or a purge in Raft.
    pub(crate) async fn compact(&self, step: CompactionStep) {
        let trigger = self.raft.trigger();
        let asked = match step {
            CompactionStep::Snapshot => trigger.snapshot().await,
            CompactionStep::Purge { upto, keep } => {
                let upto = self.wal.before_youngest(upto, keep);
                trigger
                    .purge_log(upto)
                    .await
                    .inspect(|()| self.first_kept.purge(upto))
            }
        };
        if let Err(error) = asked {
            debug!(%error, "compaction skipped: Raft is shutting down");
        }
    }
}
