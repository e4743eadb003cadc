//! Layer 9: the handles through which the agent ([`Node`]) and a service ([`Replica`]) use a member, and its gRPC
//! servers.

mod bootstrap_server;
mod certificates;
mod config;
mod edge_cache;
mod integrity;
mod lifecycle;
pub(crate) mod log_export;
mod peer_server;
mod repair_server;
pub(crate) mod replica;
pub(crate) mod reports;
pub(crate) mod volatile;
mod write_probe;

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::{broadcast, watch};
use uuid::Uuid;

use crate::contract::eligibility::Candidacy;
use crate::contract::errors::{MembershipError, StartError};
use crate::contract::group::{Identity, LogEnd, NodeId, NodeStatus};
use crate::contract::health::Health;
use crate::contract::options::Seeds;
use crate::contract::state::State;
use crate::edge::registry::EdgeCacheReport;
use crate::edge::upstream::UpstreamLink;
use crate::member::Member;
use crate::member::options::NodeOptions;
use crate::member::recent::{RecentEntry, recent};
use crate::member::remains::Cause;
use crate::member::status::status;
use crate::member::take_backup::{BackupUse, backup};
use crate::membership::bootstrap::{end_when_removed, find_group, request_promotion};
use crate::membership::changes::{add_learner, promote, record, remove};
use crate::membership::initialize::initialize;
use crate::membership::join::become_member;
use crate::membership::recovery;
use crate::membership::recovery::disk::take_pending_step;
use crate::membership::transfer::transfer;
use crate::node::edge_cache::follow;
use crate::node::lifecycle::{start, stop};
use crate::node::replica::Replica;
use crate::platform::RaftRuntime;
use crate::raft::leadership::Lease;
use crate::raft::state_machine::{Applied, Machine};
use crate::storage::backup::TakenBackup;
use crate::storage::data_dir::StoredIdentity;
use crate::storage::types::MemberNode;
use crate::transport::address_book::AddressSource;
use crate::transport::proto::Message;

/// A running member, whatever service it runs. Cheap to clone.
#[derive(Clone)]
pub struct Node {
    pub(crate) member: Arc<Member>,
    _runtime: Arc<RaftRuntime>,
}

// The futures that start Raft or change its membership are boxed. openraft nests them so deeply that a caller's crate
// would exceed the compiler's recursion limit.
impl Node {
    /// Opens the data directory, serves peers, and resumes as the member that the directory belongs to. With
    /// an empty directory it waits for [`Node::initialize`] or [`Node::join`]; the replica can be used
    /// already, but has no leader. A member that distrusts its disk keeps the data, and repairs it in the background.
    ///
    /// # Errors
    /// When the directory or the port cannot be used, or the log cannot be read for another
    /// reason than corruption.
    pub async fn start<S: State>(options: NodeOptions) -> Result<(Self, Replica<S>), StartError> {
        let alarm = take_pending_step::<S>(&options).await?;
        let state = Applied::<S>::new();
        let (member, runtime) = start_boxed(options, S::SERVICE, state.clone()).await?;
        if let Some(alarm) = alarm {
            member.set_alarm(alarm);
        }
        let replica = Replica::new(member.clone(), state);
        Ok((
            Self {
                member,
                _runtime: Arc::new(runtime),
            },
            replica,
        ))
    }

    /// The member's own view of itself and its group.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        status(&self.member)
    }

    /// What the service reports about its own health; [`Node::status`] does not include it.
    #[must_use]
    pub fn health(&self) -> Health {
        self.member.health.clone()
    }

    /// Sets whether this member is willing to lead, and its priority. A leader transfers leadership to a voter that is
    /// more eligible, by its candidacy and its [`Health`]. A witness stays one until the process ends.
    pub fn set_candidacy(&self, candidacy: Candidacy) {
        self.member.eligibility.set_candidacy(candidacy);
    }

    /// Returns a receiver that is notified whenever the status may have changed.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<()> {
        self.member.changed.subscribe()
    }

    /// Like [`Node::watch`], only for Raft's role, term, leader and membership. No commit or heartbeat notifies it.
    #[must_use]
    pub fn watch_roles(&self) -> watch::Receiver<()> {
        self.member.roles_changed.subscribe()
    }

    /// Watches the term in which this member is the leader and its service accepts clients; `None` at other times.
    #[must_use]
    pub fn listening(&self) -> watch::Receiver<Option<u64>> {
        self.member.leader.listening.subscribe()
    }

    /// The leader's lease; see [`Lease::is_valid`].
    #[must_use]
    pub fn lease(&self) -> Lease {
        self.member.leader.lease.clone()
    }

    /// The node id of the member that transferred leadership to this one for `term`. `None` after an ordinary election,
    /// or once that member is unreachable and so may no longer run its service.
    #[must_use]
    pub fn handed_over_by(&self, term: u64) -> Option<NodeId> {
        let running = self.member.running()?;
        let handed_over = *self.member.leader.handed_over.lock();
        handed_over
            .filter(|(its_term, by)| its_term.checked_add(1) == Some(term) && !running.peers.is_away(*by))
            .map(|(_, by)| by)
    }

    /// Bootstraps a new group with this member as its only voter, restoring the backup in the options if there is one.
    /// Call it once for each group, on one member.
    ///
    /// With a backup, the last bytes of `group_id` are replaced by those of the backup's group, which marks the new
    /// group as its descendant ([`same_lineage`](crate::same_lineage)). The result has the actual UUID.
    ///
    /// # Errors
    /// When this member is already in a group, or the backup cannot be used.
    pub fn initialize(&self, group_id: Uuid) -> BoxFuture<'_, Result<Identity, MembershipError>> {
        Box::pin(Box::pin(initialize(&self.member, group_id)))
    }

    /// Says how many members the group of [`Self::initialize`] is going to have. If it is restored, this member takes no
    /// command until a majority of that many has the restored state.
    pub fn expect_members(&self, count: usize) {
        if self.member.running().is_none() {
            self.member
                .awaited_copies
                .store(count / 2 + 1, std::sync::atomic::Ordering::Relaxed);
        }
    }

    /// Sets how to remove the backup that the options name, once the group exists. Only the first call has an effect.
    pub fn discard_backup_with(&self, discard: impl Fn() + Send + Sync + 'static) {
        self.member.hooks.discard_backup.get_or_init(|| Box::new(discard));
    }

    /// Sets who records a restore. Call it before the group is bootstrapped. Only the first call has an effect.
    pub fn note_restore_with(&self, note: crate::storage::backup::NoteRestore) {
        self.member.hooks.note_restore.get_or_init(|| note);
    }

    /// Admits a member with an empty disk as a learner. Only the leader can call this. To make the new node id unique,
    /// the leader commits a blank log entry and uses its index.
    ///
    /// # Errors
    /// When this member does not lead or the change is not committed in time.
    pub fn add_learner(
        &self,
        name: String,
        peer_address: String,
        admin_address: String,
    ) -> BoxFuture<'_, Result<Identity, MembershipError>> {
        Box::pin(async move {
            let node = MemberNode {
                name,
                peer_address,
                admin_address,
            };
            Box::pin(add_learner(&self.member, node)).await
        })
    }

    /// Joins a group under the identity that its leader returned from [`Node::add_learner`]. Idempotent.
    ///
    /// # Errors
    /// When this member is already in a group under another identity.
    pub fn join(&self, identity: Identity) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            let stored = StoredIdentity {
                identity,
                is_bootstrapping: false,
            };
            Box::pin(become_member(&self.member, stored, None)).await
        })
    }

    /// Bootstraps a group with the other members that have the same seeds, or joins theirs. Resolves once this member
    /// is in a group; until then its status says what it is waiting for. It also enables this member to admit others,
    /// so call it at every start.
    ///
    /// Any client that can connect to the peer port can join the group: use mTLS between peers.
    pub fn find_group(&self, seeds: Seeds) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            find_group(&self.member, seeds).await;
        })
    }

    /// Replaces the seeds of [`Self::find_group`]. Returns false, and changes nothing, unless this member has found its
    /// group: a bootstrap needs one list from its start to its end.
    pub fn replace_seeds(&self, seeds: Seeds) -> bool {
        let discovery = self
            .member
            .bootstrap
            .get()
            .filter(|_| self.member.running().is_some());
        discovery
            .map(|discovery| *discovery.seeds.lock() = seeds)
            .is_some()
    }

    /// Makes this process an edge cache of the group at these seeds, and returns the link to that group. The cache does
    /// not join it, but runs as a one-member group of its own. Call this at every start, instead of
    /// [`Node::find_group`].
    ///
    /// `client_address` is where the cache serves clients; members show it in their lists of caches. `window` limits
    /// the bytes in flight to the cache on each connection.
    ///
    /// # Errors
    /// When the data directory belongs to a member, or cannot be used.
    pub fn follow<'a>(
        &'a self,
        seeds: &'a Seeds,
        client_address: String,
        window: u32,
    ) -> BoxFuture<'a, Result<UpstreamLink, StartError>> {
        Box::pin(follow(&self.member, seeds, client_address, window))
    }

    /// The edge caches that sent requests to this member in the last hour, each with its idle time. The idle time is
    /// zero while a request is in progress.
    #[must_use]
    pub fn edge_caches(&self) -> Vec<(EdgeCacheReport, Duration)> {
        self.member.edge_caches.list()
    }

    /// Records a member's current IP address. For the next 30 seconds, new connections try it before the recorded
    /// address.
    pub fn is_at(&self, member: NodeId, address: IpAddr) {
        if let Some(running) = self.member.running() {
            running.peers.heard(member, AddressSource::Gossip, address);
        }
    }

    /// Records that a member of `group` has its peer port at `address` (`host:port`). For the next 15 seconds,
    /// [`Node::find_group`] does not bootstrap a group, and contacts that address if no seed is in one.
    pub fn sees_group(&self, group: Uuid, address: String) {
        if let Some(bootstrap) = self.member.bootstrap.get() {
            bootstrap.sightings.note(group, address);
        }
    }

    /// Reports a possible clone: another process with this member's identity is ready at `address` (`host:port` of its
    /// peer port). If a probe confirms the report and no leader contacts this member, this member fails
    /// ([`Node::failed`]). It is then rebuilt as a new member at its next start. Takes up to 2 s.
    pub fn sees_twin<'a>(&'a self, address: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.member.yield_to_successor(address).await;
        })
    }

    /// Fails this member ([`Node::failed`]) if its group removed it while it was down. It joins as a new member at its
    /// next start. Call it after [`Node::find_group`]. Resolves only when the member fails or stops.
    pub fn end_when_removed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            end_when_removed(&self.member).await;
        })
    }

    /// Asks the leader to promote this member to a voter, which it does once the member has caught up.
    ///
    /// # Errors
    /// When there is no leader, or the group already has the maximum number of voters.
    pub fn request_promotion(&self) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(request_promotion(&self.member))
    }

    /// Makes a learner a voter, once it has caught up.
    ///
    /// # Errors
    /// When this member does not lead, the learner is unknown, or it does not catch up in time.
    pub fn promote(&self, id: NodeId) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(Box::pin(promote(&self.member, id)))
    }

    /// Updates a member's name and addresses in the membership. Does nothing if they are unchanged.
    ///
    /// # Errors
    /// When this member is not the leader, `id` is not a member, or the change is not committed in time.
    pub fn record(
        &self,
        id: NodeId,
        name: String,
        peer_address: String,
        admin_address: String,
    ) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(async move {
            let node = MemberNode {
                name,
                peer_address,
                admin_address,
            };
            Box::pin(record(&self.member, id, node)).await
        })
    }

    /// Removes a member for good: its node id is never used again.
    ///
    /// # Errors
    /// When this member does not lead, or is the one to be removed.
    pub fn remove(&self, id: NodeId) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(Box::pin(remove(&self.member, id)))
    }

    /// Transfers leadership to `to`, or to the most eligible voter that is up to date. Stops serving clients
    /// first.
    ///
    /// # Errors
    /// When this member is not the leader, or no other member takes over.
    pub fn transfer(&self, to: Option<NodeId>) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(transfer(&self.member, to))
    }

    /// Sends the service the notice of [`Replica::transfer_notices`], and waits as a transfer does.
    pub fn notify_of_transfer(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.member.notify_of_transfer().await;
        })
    }

    /// Like [`Replica::tell`], but for the other members' agents instead of their service. `message` must not be empty.
    pub fn tell(&self, message: Bytes) {
        self.member.tell(&Message {
            for_agent: message,
            ..Message::default()
        });
    }

    /// The messages that other members send with [`Node::tell`] from now on.
    #[must_use]
    pub fn told(&self) -> broadcast::Receiver<Bytes> {
        self.member.messages.agent_inbox.subscribe()
    }

    /// The last entry of this member's log, committed or not.
    #[must_use]
    pub fn log_end(&self) -> LogEnd {
        recovery::log_end(&self.member)
    }

    /// Disaster recovery: fails this member of `group` ([`Node::failed`]). Its next start makes it the only voter of a
    /// new group with all of its data, including uncommitted log entries. If that fails, it starts unchanged, with an
    /// alarm that starts with [`RECOVERY_FAILED`](crate::RECOVERY_FAILED).
    ///
    /// A member in quarantine does not fail. It salvages the intact entries of all members that it reaches.
    ///
    /// The caller must ensure that the other members have no quorum, and that none of them has a newer log.
    ///
    /// # Errors
    /// When this member holds no data of `group`, knows a leader, or cannot write to its disk.
    pub fn recover(&self, group: Uuid) -> Result<(), MembershipError> {
        recovery::recover(&self.member, group)
    }

    /// Asks the peers, for up to a second, whether disaster recovery has replaced this member's group. If so, fails the
    /// member ([`Node::failed`]) and returns true; its next start sets its data aside. Call it before serving clients.
    pub fn end_if_replaced(&self) -> BoxFuture<'_, bool> {
        Box::pin(recovery::end_if_replaced(&self.member))
    }

    /// Repeats [`Node::end_if_replaced`] whenever peers are unreachable. Resolves when the member fails or stops.
    pub fn end_when_replaced(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            recovery::end_when_replaced(&self.member).await;
        })
    }

    /// Whether disaster recovery, or the rebuild of a diverged state, is waiting for the member's next start.
    #[must_use]
    pub fn needs_restart(&self) -> bool {
        let data = &self.member.data;
        let cause = self
            .member
            .running()
            .and_then(|running| Cause::marked(data, running.identity));
        cause == Some(Cause::Diverged) || data.pending().is_ok_and(|pending| pending.is_some())
    }

    /// Takes a backup of this member's state for `service`. First waits up to 10 s until the log is applied up to
    /// `at_least`. Entries continue to be applied while the backup is written.
    ///
    /// # Errors
    /// When this member is not in a group, or has not applied that index in time.
    pub fn backup<'a>(
        &'a self,
        service: &'a str,
        at_least: u64,
    ) -> BoxFuture<'a, Result<TakenBackup, MembershipError>> {
        Box::pin(backup(
            &self.member,
            service.to_owned(),
            at_least,
            BackupUse::Alone,
        ))
    }

    /// Summarises the newest entries of this member's log, newest first: at most `entries_max`, and fewer if they are
    /// large. The newest may not be committed yet.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn recent(&self, entries_max: u64) -> BoxFuture<'_, io::Result<Vec<RecentEntry>>> {
        Box::pin(recent(&self.member, entries_max))
    }

    /// Transfers leadership if this member is the leader, then stops the member. Afterwards the log is fsynced, and
    /// another process can use the data directory.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            stop(&self.member).await;
        })
    }

    /// Resolves with the reason when the member fails fatally, for example after a failed fsync. The process must then
    /// exit.
    pub fn failed(&self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let mut failure = self.member.faults.failure.subscribe();
            loop {
                if let Some(reason) = failure.borrow_and_update().clone() {
                    return reason;
                }
                if failure.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        })
    }
}

/// The body of an `async fn` is compiled in its caller's crate. This function is not generic, and returns a boxed future
/// like the methods of [`Node`], so openraft and HTTP/2 are compiled here.
fn start_boxed(
    options: NodeOptions,
    service: &'static str,
    state: Arc<dyn Machine>,
) -> BoxFuture<'static, Result<(Arc<Member>, RaftRuntime), StartError>> {
    Box::pin(start(options, service, state))
}
