//! A service's handle on its replicated state.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::error::{LinearizableReadError, RaftError};
use openraft::{Instant as _, LinearizerOption, ServerState};
use tokio::sync::{mpsc, watch};

use crate::contract::config::ExportTo;
use crate::contract::errors::{MembershipError, ProposeError, ReadError};
use crate::contract::formats::FORMAT_FLOOR;
use crate::contract::group::{Leadership, NodeId, Peer};
use crate::contract::health::Health;
use crate::contract::messages::{AskError, PeerMessage, ReplyStream, RequestHandler};
use crate::contract::observer::Observer;
use crate::contract::repairs::Repairs;
use crate::contract::rules::{NoRules, RulesInForce};
use crate::contract::state::State;
use crate::member::Member;
use crate::member::commit::commit_reserved;
use crate::member::rules::stamp;
use crate::member::status::status;
use crate::membership::transfer::transfer;
use crate::node::volatile::VolatileTable;
use crate::raft::clock::Clock;
use crate::raft::leadership::Lease;
use crate::raft::running::Running;
use crate::raft::state_machine::{Applied, Machine as _};
use crate::raft::votes::last_two_leaders;
use crate::storage::backup::BackupHook;
use crate::storage::codec;
use crate::storage::log_store::stored;
use crate::storage::types::is_quorum;
use crate::transport::proto::Message;

/// Maximum size of an encoded command. A larger one is a bug in the service.
const COMMAND_BYTES_MAX: usize = 16 << 20;

/// A service's handle on its replicated state: cheap to clone, usable before the member has joined its group.
pub struct Replica<S: State> {
    member: Arc<Member>,
    state: Arc<Applied<S>>,
}

impl<S: State> Clone for Replica<S> {
    fn clone(&self) -> Self {
        Self {
            member: self.member.clone(),
            state: self.state.clone(),
        }
    }
}

impl<S: State> Replica<S> {
    pub(crate) fn new(member: Arc<Member>, state: Arc<Applied<S>>) -> Self {
        Self { member, state }
    }

    /// This member's node id; 0 before it has joined.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.member
            .running()
            .map_or(0, |running| running.identity.node_id)
    }

    /// The UUID of this member's group as a number; 0 before it has joined.
    #[must_use]
    pub fn group(&self) -> u128 {
        self.member
            .running()
            .map_or(0, |running| running.identity.group_id.as_u128())
    }

    /// Appends a command to the log, and waits until it is committed and applied here. Only the leader can propose.
    ///
    /// Dropping the future does not withdraw the command.
    ///
    /// # Errors
    /// See [`ProposeError`]. After [`ProposeError::OutcomeUnknown`] the command may have been applied, or may still be.
    pub async fn propose(&self, command: S::Command) -> Result<S::Outcome, ProposeError> {
        self.propose_until(u64::MAX, command).await
    }

    /// Like [`Replica::propose`], but caps the entry's timestamp at `latest_ms` (milliseconds since the Unix epoch).
    /// The timestamp is still never before the previous entry's. Leases and TTLs expire by these timestamps, so a
    /// service can use the cap to postpone expiry.
    ///
    /// # Errors
    /// As [`Replica::propose`].
    pub async fn propose_until(
        &self,
        latest_ms: u64,
        command: S::Command,
    ) -> Result<S::Outcome, ProposeError> {
        let running = self
            .member
            .running()
            .ok_or(ProposeError::NotLeader { leader: None })?;
        let only_frees = S::only_frees(&command);
        let command = postcard::to_allocvec(&command).expect("a command in memory always serialises");
        debug_assert!(
            command.len() <= COMMAND_BYTES_MAX,
            "a command of {} bytes",
            command.len()
        );
        crate::membership::initialize::await_copies(&self.member, running).await;
        self.member.settle_clock(running);
        let stamp = self.member.clock(|clock, now| clock.stamp(now, latest_ms));
        let proposal = codec::command_proposal(stamp, &command);
        let bytes = proposal.payload().len();
        let reserved = match only_frees {
            true => running.space.reserve_deletion(bytes),
            false => running.reserve_command(bytes),
        };
        commit_reserved(&self.member, running, proposal, reserved).await
    }

    /// The timestamp that an entry would get if it were proposed here now: the log's clock, in milliseconds. It starts
    /// at the Unix time, and counts elapsed time, whatever the wall clocks say. Compare it with deadlines derived from
    /// [`LogTime`](crate::LogTime).
    #[must_use]
    pub fn unix_ms(&self) -> u64 {
        self.member.clock(Clock::log_ms)
    }

    /// The wall time on which a majority of the voters agrees, in milliseconds since the Unix epoch. It can go back. Use it
    /// for dates, and for times that an edge cache compares, which does not share the log's clock.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        self.member.clock(Clock::wall_ms)
    }

    /// Reads linearizably (ReadIndex): sees every command that was acknowledged before the call. Only the
    /// leader can.
    ///
    /// # Errors
    /// When this member does not lead, or no quorum confirms that it does.
    pub async fn read<T>(&self, read: impl FnOnce(&S) -> T) -> Result<T, ReadError> {
        let index = self.read_index(Duration::ZERO, None).await?;
        self.applied_to(index).await;
        Ok(self.local(read))
    }

    /// Returns the log index that a member must have applied to see every command acknowledged before this call.
    /// Together with [`Replica::applied_to`], it lets any member read linearizably.
    ///
    /// Only the leader can call this. It confirms its leadership first: a quorum must have acknowledged an RPC sent at
    /// most `age_max` before the call (with zero, after the call). It waits for the confirmation for at most `wait`, or
    /// for one lease period if `wait` is `None`.
    ///
    /// # Errors
    /// When this member is not the leader, or no quorum confirms that it is.
    pub async fn read_index(&self, age_max: Duration, wait: Option<Duration>) -> Result<u64, ReadError> {
        let running = self
            .member
            .running()
            .filter(|running| !running.is_isolated())
            .ok_or(ReadError::NotLeader { leader: None })?;
        let lease = running.delays.timers.promise();
        let option = LinearizerOption::new(Some(age_max.min(lease)), true)
            .with_wait_timeout(wait.unwrap_or_else(|| self.stretch(lease)));
        match running.raft.get_read_linearizer(option).await {
            Ok(linearizer) => Ok(linearizer.read_log_id().index()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(ReadError::NotLeader {
                    leader: forward.leader_id,
                })
            }
            Err(RaftError::APIError(_)) => Err(ReadError::NotLeader { leader: None }),
            Err(RaftError::Fatal(_)) => Err(ReadError::Stopping),
        }
    }

    /// Whether this member is the leader, and a quorum has acknowledged an RPC that it sent at most `age_max` ago.
    /// Sends nothing and does not wait.
    #[must_use]
    pub fn is_confirmed(&self, age_max: Duration) -> bool {
        self.member.running().is_some_and(|running| {
            let metrics = running.raft.metrics();
            let metrics = metrics.borrow_watched();
            let acked = metrics.last_quorum_acked.map(|acked| acked.into_inner());
            metrics.state == ServerState::Leader && acked.is_some_and(|acked| acked.elapsed() < age_max)
        })
    }

    /// Waits until this member has applied the log up to `index`.
    pub async fn applied_to(&self, index: u64) {
        // This cannot fail, because the sender lives as long as this handle.
        let _ = self.applied().wait_for(|applied| *applied >= index).await;
    }

    /// Waits until this member has applied every write that was acknowledged before it started, or is the leader. Gives
    /// up ten seconds after the start, because it cannot catch up without a quorum.
    pub async fn caught_up(&self) {
        let catch_up = &self.member.catch_up;
        let caught_up = async { self.applied_to(catch_up.index().await).await };
        let mut leadership = self.office();
        tokio::select! {
            biased;
            () = caught_up => {}
            // This cannot fail, because the sender lives as long as this handle.
            _ = leadership.wait_for(|leadership| matches!(leadership, Leadership::Leader { .. })) => {}
            () = catch_up.is_over() => {}
        }
    }

    /// Whether this member is the leader or was recently in contact with it. Its log then lacks only the entries in
    /// flight.
    #[must_use]
    pub fn is_current(&self) -> bool {
        status(&self.member).leader.is_some()
    }

    /// The version and the Unix time in milliseconds of the newest configuration; `None` if edge caches get none. An edge
    /// cache that has copied it returns the same.
    #[must_use]
    pub fn config_stamp(&self) -> Option<(u64, u64)> {
        let newest = self.member.applied.config().borrow().newest().cloned()?;
        let exported = self
            .member
            .exported(&newest, ExportTo::EdgeCache)
            .unwrap_or(newest);
        (exported.version > 0).then(|| stamp(Some(&exported)))
    }

    /// What protects the group's data, for a copy of it that is no backup; `None` if nothing is known to.
    #[must_use]
    pub fn label(&self) -> Option<Vec<u8>> {
        let newest = self.member.applied.config().borrow().newest().cloned()?;
        let exported = self.member.exported(&newest, ExportTo::Backup)?;
        self.member.hooks.read_label.get()?(&exported.bytes)
    }

    /// Time since a quorum last responded to this member as the leader, or since it last heard from a leader or started.
    #[must_use]
    pub fn since_leader_contact(&self) -> Duration {
        let Some(running) = self
            .member
            .running()
            .filter(|_| !self.member.leader.lease.is_valid())
        else {
            return Duration::ZERO;
        };
        let acked = running.raft.metrics().borrow_watched().last_quorum_acked;
        let as_leader = acked.map_or(Duration::MAX, |acked| acked.into_inner().elapsed());
        running.since_leader_contact().min(as_leader)
    }

    /// Whether this member's disk is full, or on a leader a quorum's, and stays so until the state becomes smaller.
    #[must_use]
    pub fn needs_smaller_state(&self) -> bool {
        self.member
            .running()
            .is_some_and(|running| running.needs_smaller_state())
    }

    /// Whether this member has had no leader with a quorum for longer than an election takes. Other members may have one.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        let running = self
            .member
            .running()
            .filter(|_| !self.member.leader.lease.is_valid());
        running.is_some_and(|running| running.delays.is_cut_off()) && !self.is_current()
    }

    /// The member that has transferred leadership to this one for `term`, and the term that it led. No other leader has
    /// committed an entry, or confirmed a read, between the two. `None` after any other election.
    pub async fn predecessor(&self, term: u64) -> Option<(NodeId, u64)> {
        let (its_term, former) = (*self.member.leader.handed_over.lock())?;
        let [before, last] = last_two_leaders(self.member.running()?).await?;
        let is_direct = (before.term, before.node_id) == (its_term, former)
            && (last.term, last.node_id) == (term, self.id());
        is_direct.then_some((former, its_term))
    }

    /// The last log index that this member knows to be committed; 0 before it has joined.
    #[must_use]
    pub fn committed(&self) -> u64 {
        let committed = self.member.running().and_then(|running| running.wal.committed());
        committed.map_or(0, |position| position.index)
    }

    /// Installs the receiver of Raft's measurements. Only the first call has an effect.
    pub fn set_observer(&self, observer: Observer) {
        self.member.hooks.observer.set(observer);
    }

    /// Whether this member serves as the leader, or has applied everything that its leader had committed three seconds
    /// ago, and has the group's access rules in force. Only such a member may serve the group's data to an edge cache.
    #[must_use]
    pub fn is_caught_up(&self) -> bool {
        self.member.is_caught_up() && self.rules().is_ok()
    }

    /// Notes a write that needs the disks before it reaches the log. If no commit follows within 2 s, the leader writes a
    /// probe, which finds stalled disks.
    pub fn expect_commit(&self) {
        self.member
            .faults
            .progress
            .is_commit_expected
            .store(true, std::sync::atomic::Ordering::Relaxed);
    }

    /// Whether this member leads, and an entry has waited for 2 s in which none was committed.
    #[must_use]
    pub fn are_commits_slow(&self) -> bool {
        self.member.faults.progress.commits.lasts() >= self.stretch(crate::storage::progress::SLOW_AFTER)
    }

    /// The proof that this member may serve a client now. Read the service's settings after this call.
    ///
    /// # Errors
    /// See [`NoRules`].
    pub fn rules(&self) -> Result<RulesInForce, NoRules> {
        self.member.rules()
    }

    /// Like [`Replica::rules`], but waits up to 2 s while they are pending.
    ///
    /// # Errors
    /// See [`NoRules`].
    pub async fn await_rules(&self) -> Result<RulesInForce, NoRules> {
        self.member.await_rules().await
    }

    /// Resolves when the rules are [lost for long](NoRules::is_lasting) from now on. Open streams must end then.
    pub async fn rules_lost(&self) {
        let hooks = &self.member.hooks;
        let (mut rules, mut is_stuck) = (hooks.rules.subscribe(), hooks.is_stuck.subscribe());
        loop {
            // `hooks` has the senders, so only a change ends this wait.
            tokio::select! {
                _ = rules.changed() => {}
                _ = is_stuck.changed() => {}
            }
            if self.rules().is_err_and(NoRules::is_lasting) {
                return;
            }
        }
    }

    /// Whether this member is still receiving its first copy of the state, because it is new or has lost its disk. Its
    /// applied state may then be arbitrarily old.
    #[must_use]
    pub fn is_joining(&self) -> bool {
        self.member.running().is_none_or(Running::is_joining)
    }

    /// Whether this member has joined and has applied all that it knew to be committed when it started.
    #[must_use]
    pub fn has_recovered(&self) -> bool {
        self.member
            .running()
            .is_some_and(|running| *self.applied().borrow() >= running.committed_at_start)
    }

    /// Reads this member's applied state, which may be behind the leader's. A lock is held meanwhile, so
    /// `read` must be short.
    pub fn local<T>(&self, read: impl FnOnce(&S) -> T) -> T {
        self.state.read(read)
    }

    /// Like [`Replica::local`], for a status or a metric. It is `None` while a large state is replaced by a snapshot, which
    /// `local` waits for.
    pub fn glance<T>(&self, read: impl FnOnce(&S) -> T) -> Option<T> {
        self.state.glance(read)
    }

    /// Waits until every applied entry and the commit index are on this member's disk. After a restart the member then
    /// shows at least this state, even without a quorum. Without this call, a member that restarts after a power
    /// failure and has no quorum may not show the entries applied in its last 200 ms.
    ///
    /// # Errors
    /// When the log has failed; the process is about to exit.
    pub async fn keep_applied(&self) -> io::Result<()> {
        match self.member.running() {
            Some(running) => stored(&running.wal, wal::Wal::flush_then).await,
            None => Ok(()),
        }
    }

    /// Watches who the leader is; see [`Leadership`].
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.member.leader.leadership.subscribe()
    }

    /// Like [`Replica::leadership`], but a leader needs no lease, only contact with a quorum. That suffices to propose and
    /// to read linearizably, because a quorum confirms both. Two members may briefly hold office, in different terms.
    #[must_use]
    pub fn office(&self) -> watch::Receiver<Leadership> {
        self.member.leader.office.subscribe()
    }

    /// Extends a timeout that suits a quiet LAN by the group's measured delays: about four round trips and four flushes,
    /// and 20 s at most. Use it for every wait for another member or for a commit.
    #[must_use]
    pub fn stretch(&self, timeout: Duration) -> Duration {
        self.member.stretch(timeout)
    }

    /// On the leader, the round trip to its nearest follower; zero elsewhere.
    #[must_use]
    pub fn round_trip(&self) -> Duration {
        self.member
            .running()
            .map_or(Duration::ZERO, |running| running.delays.round_trip())
    }

    /// The group's format of log entries and snapshots, from [`FORMAT_FLOOR`] to [`LOG_FORMAT`](crate::LOG_FORMAT). The
    /// leader raises it once every member and known edge cache reads a newer one. The log records it, so it never
    /// decreases. A service must not propose a command of a later format.
    #[must_use]
    pub fn group_format(&self) -> u32 {
        self.member.applied.format().max(FORMAT_FLOOR)
    }

    /// Whether TLS is configured between members.
    #[must_use]
    pub fn has_peer_tls(&self) -> bool {
        self.member.options.tls.is_some()
    }

    /// The Raft term that this member knows; 0 before it has joined.
    #[must_use]
    pub fn term(&self) -> u64 {
        let running = self.member.running();
        running.map_or(0, |running| running.raft.metrics().borrow_watched().current_term)
    }

    /// Transfers leadership to `to`. Only the leader can call this.
    ///
    /// # Errors
    /// When this member is not the leader, or `to` does not take over.
    pub async fn transfer(&self, to: NodeId) -> Result<(), MembershipError> {
        transfer(&self.member, Some(to)).await
    }

    /// Reports that the service's listener accepts clients in `term`, or is closed (`None`). Clients are routed to the
    /// leader only after this: see [`Node::listening`](crate::Node::listening).
    pub fn set_listening(&self, term: Option<u64>) {
        self.member.set_listening(term);
    }

    /// The health report in which the service records its faults.
    #[must_use]
    pub fn health(&self) -> Health {
        self.member.health.clone()
    }

    /// Where the service records repairs of its own files.
    #[must_use]
    pub fn repairs(&self) -> Repairs {
        self.member.faults.repairs.clone()
    }

    /// The service's table in the memory of a quorum.
    #[must_use]
    pub fn volatile(&self) -> VolatileTable {
        VolatileTable(self.member.clone())
    }

    /// The leader's lease; see [`Lease::is_valid`].
    #[must_use]
    pub fn lease(&self) -> Lease {
        self.member.leader.lease.clone()
    }

    /// The last applied index; changes when commands were applied or a snapshot was installed.
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.state.index()
    }

    /// The other members, voters and learners.
    #[must_use]
    pub fn peers(&self) -> Vec<Peer> {
        let mut members = self.members();
        members.retain(|member| member.id != self.id());
        members
    }

    /// All members, this one included, as far as this one knows; none before it has joined.
    #[must_use]
    pub fn members(&self) -> Vec<Peer> {
        let Some(running) = self.member.running() else {
            return Vec::new();
        };
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        membership
            .nodes()
            .map(|(id, node)| Peer {
                id: *id,
                name: node.name.clone(),
                address: node.peer_address.clone(),
                voter: voters.contains(id),
            })
            .collect()
    }

    /// Whether `ids` are a majority of the voters. This member counts only if its id is in `ids`. During a change of
    /// voters, they must be a majority of both the old and the new voters.
    #[must_use]
    pub fn is_quorum(&self, ids: &BTreeSet<NodeId>) -> bool {
        let Some(running) = self.member.running() else {
            return false;
        };
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        is_quorum(&metrics.membership_config, |id| ids.contains(id))
    }

    /// Broadcasts a message to all other members, outside the log. Best effort: it is dropped for a peer that is slow
    /// or unreachable.
    pub fn tell(&self, message: Bytes) {
        self.member.tell(&Message {
            bytes: message,
            ..Message::default()
        });
    }

    /// Notices that this member is about to transfer leadership or to stop. It still leads, and continues when the
    /// service drops the notice, or after 500 ms. Only the first call's receiver gets notices.
    #[must_use]
    pub fn transfer_notices(&self) -> mpsc::Receiver<tokio::sync::oneshot::Sender<()>> {
        let (notices, receiver) = mpsc::channel(1);
        self.member.hooks.transfer_notices.set(notices).ok();
        receiver
    }

    /// The messages that other members sent with [`Replica::tell`]. Only the first call gets the receiver.
    #[must_use]
    pub fn told(&self) -> Option<mpsc::Receiver<PeerMessage>> {
        self.member.take_inbox()
    }

    /// Sends a request to the service on one peer. The response is a stream of chunks; an error ends it.
    ///
    /// # Errors
    /// When the peer is not a member, is unreachable, or rejects the request.
    pub fn ask(&self, peer: NodeId, request: Bytes) -> BoxFuture<'static, Result<ReplyStream, AskError>> {
        let running: Option<&Running> = self.member.running();
        let found = running.and_then(|running| Some((running, running.node(peer)?)));
        match found {
            Some((running, node)) => Box::pin(running.peers.ask(peer, &node.peer_address, request)),
            None => Box::pin(async move { Err(AskError(format!("node {peer} is not a member"))) }),
        }
    }

    /// Installs the service's [`BackupHook`]. Call it at most once, and before the group is bootstrapped.
    pub fn set_backup_hook(&self, backup_hook: Arc<dyn BackupHook>) {
        self.member.set_backup_hook(backup_hook);
    }

    /// Installs the handler for requests that other members send with [`Replica::ask`]. Call it at most once.
    pub fn set_request_handler(&self, request_handler: RequestHandler) {
        self.member.set_request_handler(request_handler);
    }
}
