//! The member as the agent program sees it: status, membership steps, shutdown.

mod bootstrap_server;
mod edge_cache;
mod lifecycle;
mod peer_server;
pub(crate) mod replica;
pub(crate) mod service;

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use uuid::Uuid;

use crate::contract::errors::{MembershipError, StartError};
use crate::contract::group::{Identity, LogEnd, NodeId, NodeStatus};
use crate::contract::health::Health;
use crate::contract::options::Seeds;
use crate::contract::state::State;
use crate::edge::registry::Guest;
use crate::edge::upstream::Line;
use crate::member::Member;
use crate::member::options::NodeOptions;
use crate::member::recent::{RecentEntry, recent};
use crate::member::status::status;
use crate::member::take_backup::backup;
use crate::membership::bootstrap::{ask_for_vote, end_when_removed, find_group};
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
use crate::raft::state_machine::Applied;
use crate::storage::backup::{BackupSource, TakenBackup};
use crate::storage::data_dir::Stored;
use crate::storage::types::MemberNode;
use crate::transport::address_book::Source;

/// A running member, whatever service it runs. Cheap to clone.
#[derive(Clone)]
pub struct Node {
    pub(crate) member: Arc<Member>,
    _runtime: Arc<RaftRuntime>,
}

impl Node {
    /// Opens the data directory, serves peers, and resumes as the member that the directory belongs to. With
    /// an empty directory it waits for [`Node::initialize`] or [`Node::join`]; the replica can be used
    /// already, but has no leader.
    ///
    /// # Errors
    /// When the directory or the port cannot be used, or the log cannot be read for another
    /// reason than corruption.
    pub async fn start<S: State>(options: NodeOptions) -> Result<(Self, Replica<S>), StartError> {
        let alarm = take_pending_step::<S>(&options).await?;
        let state = Applied::<S>::new();
        let (member, runtime) = start(options, S::SERVICE, state.clone()).await?;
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

    /// Ticks when the status may have changed.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<()> {
        self.member.changed.subscribe()
    }

    /// The Raft term in which this member leads and its service's listener is open to clients; else none.
    #[must_use]
    pub fn listening(&self) -> watch::Receiver<Option<u64>> {
        self.member.listening.subscribe()
    }

    /// Whether this member may answer clients as the leader right now.
    #[must_use]
    pub fn lease(&self) -> Lease {
        self.member.lease.clone()
    }

    /// The member that handed leadership to this one for `term`, as long as it answers: its service still
    /// runs. None after an election that nobody asked for.
    #[must_use]
    pub fn handed_over_by(&self, term: u64) -> Option<NodeId> {
        let running = self.member.running()?;
        let handed_over = *self
            .member
            .handed_over
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        handed_over
            .filter(|(its_term, by)| its_term.checked_add(1) == Some(term) && !running.peers.is_away(*by))
            .map(|(_, by)| by)
    }

    /// Makes this member the only voter of a new group, which begins with the backup that the options name.
    /// Call it once in a group's life, on one member. With a backup, the end of `group_id` is replaced so that the group is
    /// of the backup's lineage ([`same_lineage`](crate::same_lineage)); the result has the group's UUID.
    ///
    /// # Errors
    /// When this member is in a group already, or the backup cannot be used.
    pub async fn initialize(&self, group_id: Uuid) -> Result<Identity, MembershipError> {
        initialize(&self.member, group_id).await
    }

    /// Installs what fetches the backup that the options name. Call it before the group is bootstrapped; only the first
    /// call counts.
    pub fn fetch_backup_with(&self, source: Arc<dyn BackupSource>) {
        self.member.backup_source.get_or_init(|| source);
    }

    /// Admits a member with an empty disk as a learner. Only the leader can. The new node id is the index of
    /// a log entry of its own, so it is unique.
    ///
    /// # Errors
    /// When this member does not lead or the change is not committed in time.
    pub async fn add_learner(
        &self,
        name: String,
        peer_address: String,
        admin_address: String,
    ) -> Result<Identity, MembershipError> {
        let node = MemberNode {
            name,
            peer_address,
            admin_address,
        };
        add_learner(&self.member, node).await
    }

    /// Takes the identity that a leader gave out in [`Node::add_learner`]. Repeating it is harmless.
    ///
    /// # Errors
    /// When this member is in a group already, under another identity.
    pub async fn join(&self, identity: Identity) -> Result<(), MembershipError> {
        let stored = Stored {
            identity,
            founding: false,
        };
        become_member(&self.member, stored, None).await
    }

    /// Founds a group with the other members that were started with the same seeds, or gets into theirs. Resolves once
    /// this member is in a group; until then its status says what it waits for. Members that were started with seeds
    /// also let others in, so call it on every start.
    ///
    /// Whoever may connect to the peer port gets into the group: use TLS between peers.
    pub async fn find_group(&self, seeds: Seeds) {
        find_group(&self.member, seeds).await;
    }

    /// Makes this process a cache of the group at these seeds, and returns the line to it. A cache is no member there: it
    /// is a group of its own, in which it leads. `client_address` is where its clients are, for the members' lists of caches.
    /// `window` is how many bytes may be under way to it on each connection. Call it on every start, in the place of
    /// [`Node::find_group`].
    ///
    /// # Errors
    /// When the data directory is that of a member, or cannot be used.
    pub async fn follow(
        &self,
        seeds: &Seeds,
        client_address: String,
        window: u32,
    ) -> Result<Line, StartError> {
        follow(&self.member, seeds, client_address, window).await
    }

    /// The caches that asked this member in the last hour, each with the time since its last answer ended; zero while one
    /// is being given.
    #[must_use]
    pub fn guests(&self) -> Vec<(Guest, Duration)> {
        self.member.guests.list()
    }

    /// Notes where a member of the group is now. For the next 30 seconds, connections are opened there first, and only then
    /// where it is recorded.
    pub fn is_at(&self, member: NodeId, address: IpAddr) {
        if let Some(running) = self.member.running() {
            running.peers.heard(member, Source::Gossip, address);
        }
    }

    /// Notes that a member of `group` has its peer port at `address` (`host:port`). For the next 15 seconds,
    /// [`Node::find_group`] bootstraps no group, and asks there if no seed is in one.
    pub fn sees_group(&self, group: Uuid, address: String) {
        if let Some(bootstrap) = self.member.bootstrap.get() {
            bootstrap.sightings.note(group, address);
        }
    }

    /// Tells this member that a process with its identity is ready at `address` (`host:port` of its peer port). If that is so
    /// and no leader calls this member, it ends ([`Node::failed`]), and is rebuilt as a new member from its next start on.
    /// Takes up to 2 s.
    pub async fn sees_twin(&self, address: &str) {
        self.member.yield_to_successor(address).await;
    }

    /// Ends this member ([`Node::failed`]) when its group has removed it while it was off. It is a new member from its next
    /// start on. Call it after [`Node::find_group`]; it resolves only then, or when the member stops.
    pub async fn end_when_removed(&self) {
        end_when_removed(&self.member).await;
    }

    /// Asks the leader to let this member vote, which it does once the member has caught up.
    ///
    /// # Errors
    /// When there is no leader, or it refuses: enough members vote.
    pub async fn ask_for_vote(&self) -> Result<(), MembershipError> {
        ask_for_vote(&self.member).await
    }

    /// Makes a learner a voter, once it has caught up.
    ///
    /// # Errors
    /// When this member does not lead, the learner is unknown, or it does not catch up in time.
    pub async fn promote(&self, id: NodeId) -> Result<(), MembershipError> {
        promote(&self.member, id).await
    }

    /// Records another name and other addresses of a member, which has moved. Nothing happens if they are recorded already.
    ///
    /// # Errors
    /// When this member does not lead, `id` is no member, or the change is not committed in time.
    pub async fn record(
        &self,
        id: NodeId,
        name: String,
        peer_address: String,
        admin_address: String,
    ) -> Result<(), MembershipError> {
        let node = MemberNode {
            name,
            peer_address,
            admin_address,
        };
        record(&self.member, id, node).await
    }

    /// Removes a member for good: its node id is never used again.
    ///
    /// # Errors
    /// When this member does not lead, or is the one to be removed.
    pub async fn remove(&self, id: NodeId) -> Result<(), MembershipError> {
        remove(&self.member, id).await
    }

    /// Hands leadership to `to`, or to the voter whose log is furthest. Stops serving clients before it does.
    ///
    /// # Errors
    /// When this member does not lead, or nobody takes over.
    pub async fn transfer(&self, to: Option<NodeId>) -> Result<(), MembershipError> {
        transfer(&self.member, to).await
    }

    /// The last entry of this member's log, committed or not.
    #[must_use]
    pub fn log_end(&self) -> LogEnd {
        recovery::log_end(&self.member)
    }

    /// Disaster recovery: ends this member of `group` ([`Node::failed`]). Its next start makes it the only voter of a new
    /// group that has all of its data, uncommitted log entries included. If that fails, it starts as it was, with an alarm
    /// that begins with [`RECOVERY_FAILED`](crate::RECOVERY_FAILED).
    ///
    /// The caller must know that the other members are no quorum, and that none of them has a newer log.
    ///
    /// # Errors
    /// When this member holds no data of `group`, knows a leader, or cannot write to its disk.
    pub fn recover(&self, group: Uuid) -> Result<(), MembershipError> {
        recovery::recover(&self.member, group)
    }

    /// Asks the peers, for up to a second, whether disaster recovery has replaced this member's group. If so, ends the
    /// member ([`Node::failed`]) and returns true. Its next start sets its data aside. Call it before serving clients.
    pub async fn end_if_replaced(&self) -> bool {
        recovery::end_if_replaced(&self.member).await
    }

    /// Repeats [`Node::end_if_replaced`] while peers do not answer. Resolves when the member ends or stops.
    pub async fn end_when_replaced(&self) {
        recovery::end_when_replaced(&self.member).await;
    }

    /// Whether the member has ended for a step of disaster recovery, which its next start takes.
    #[must_use]
    pub fn needs_restart(&self) -> bool {
        self.member.data.pending().is_ok_and(|pending| pending.is_some())
    }

    /// Takes a backup of `service` from this member's state. It holds everything up to an index of at least
    /// `at_least`; the call waits up to 10 s for that. The state goes on while the backup is written.
    ///
    /// # Errors
    /// When this member is in no group, or has not applied that index in time.
    pub async fn backup(&self, service: &str, at_least: u64) -> Result<TakenBackup, MembershipError> {
        backup(&self.member, service.to_owned(), at_least).await
    }

    /// The youngest entries of this member's log in words, the newest first: at most `entries_max`, and fewer if
    /// they are large. The last ones may not be committed yet.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub async fn recent(&self, entries_max: u64) -> io::Result<Vec<RecentEntry>> {
        recent(&self.member, entries_max).await
    }

    /// Hands leadership over if this member leads, then stops it. Afterwards the log is synced and another
    /// process can use the data directory.
    pub async fn stop(&self) {
        stop(&self.member).await;
    }

    /// Resolves with the reason when the member cannot go on (a failed sync, a bug). The process has
    /// to end then.
    pub async fn failed(&self) -> String {
        let mut failure = self.member.failure.subscribe();
        loop {
            if let Some(reason) = failure.borrow_and_update().clone() {
                return reason;
            }
            if failure.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}
