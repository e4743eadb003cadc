//! A table in the memory of a quorum. It survives a failover, and changing it needs no disk.
//!
//! The leader numbers its changes, and streams them to all members. A new leader takes the newest copy of a quorum, which
//! overlaps each quorum that stored a change. A member that has restarted counts only once it has a whole copy again.
//! Without such a quorum the table starts empty: rows may be lost, but an outdated row never returns.

mod copy;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::contract::group::NodeId;
use crate::raft::running::Running;
use crate::storage::types::{StoredMembership, is_quorum};
use crate::transport::dial::Lane;
use crate::transport::exchange::exchange;
use crate::transport::peers::RECONNECT_AFTER;
use crate::transport::proto::{Empty, VolatileChange, VolatileRow};
use copy::TableCopy;

/// How long a follower may take to acknowledge a change, which can be the whole table.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest delay of a change that no client waits for.
const DELAY_MAX: Duration = Duration::from_millis(2);
/// The pause before a broken stream is opened again.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A term, and a version of the table in it.
pub(crate) type Version = (u64, u64);

/// A member's part of the table.
#[derive(Default)]
pub(crate) struct Shared {
    copy: Mutex<TableCopy>,
    /// Since when this member has waited for its first copy.
    pub(crate) awaited_since: OnceLock<Instant>,
    /// Notified at each change on the leader. Holds the last version that a caller waits for.
    pub(crate) awaited: watch::Sender<Version>,
    /// On the leader: the last version that a quorum has.
    pub(crate) stored: watch::Sender<Version>,
}

impl Shared {
    pub(crate) fn copy(&self) -> MutexGuard<'_, TableCopy> {
        self.copy.lock()
    }

    pub(crate) fn whole(&self) -> VolatileChange {
        self.copy().since(None)
    }

    /// Applies a leader's change. The term on this member's disk keeps a deposed leader out, even after a restart.
    pub(crate) fn apply(&self, running: &Running, change: VolatileChange) -> Result<Empty, Status> {
        let term = running.raft.server_metrics().borrow_watched().vote.leader_id.term;
        let is_applied = change.term == term && self.copy().apply(change);
        is_applied
            .then_some(Empty {})
            .ok_or_else(|| Status::aborted("the change does not follow this member's copy"))
    }
}

/// The rows of the newest copy in a quorum; `None` if a newer copy may exist.
pub(crate) async fn read_quorum(shared: &Shared, running: &Running) -> Option<Vec<VolatileRow>> {
    let members = running
        .raft
        .server_metrics()
        .borrow_watched()
        .membership_config
        .clone();
    let read = async |id| {
        if id == running.identity.node_id {
            return Some(shared.whole());
        }
        let mut client = running
            .peers
            .client(id, &running.node(id)?.peer_address, Lane::Log)
            .ok()?;
        Some(client.read_volatile(Empty {}).await.ok()?.into_inner())
    };
    let (voters, mut copies) = (Vec::from_iter(members.voter_ids()), BTreeMap::new());
    let mut reads = FuturesUnordered::from_iter(
        voters
            .clone()
            .into_iter()
            .map(|id| async move { (id, read(id).await) }),
    );
    while !is_quorum(&members, |id| matches!(copies.get(id), Some(Some(_)))) {
        if !is_quorum(&members, |id| !matches!(copies.get(id), Some(None))) {
            return None;
        }
        let (id, copy) = reads.next().await?;
        copies.insert(id, copy.filter(|copy| copy.term > 0));
    }
    let newest = copies
        .into_values()
        .flatten()
        .max_by_key(|copy| (copy.term, copy.version))?;
    // A quorum of other voters need not overlap this one.
    (newest.voters == voters).then_some(newest.rows)
}

/// Streams the changes to all members, while this one leads in `term`.
pub(crate) async fn replicate(shared: Arc<Shared>, running: Running, term: u64) {
    let (shared, mut role) = (&*shared, running.raft.server_metrics());
    loop {
        let now = role.borrow_and_update().clone();
        match shared.copy() {
            mut copy if copy.term == term && now.vote.leader_id.term == term => {
                copy.set_voters(now.membership_config.voter_ids().collect())
            }
            _ => return,
        }
        let streams = Streams {
            shared,
            running: &running,
            members: &now.membership_config,
            term,
            acknowledged: Mutex::default(),
        };
        let each = join_all(Vec::from_iter(
            streams
                .members
                .nodes()
                .map(|(id, node)| streams.feed(*id, &node.peer_address)),
        ));
        tokio::select! {
            biased;
            changed = role.changed() => if changed.is_err() { return },
            _ = each => return,
        }
    }
}

/// A leader's streams under one membership.
struct Streams<'a> {
    shared: &'a Shared,
    running: &'a Running,
    members: &'a StoredMembership,
    term: u64,
    acknowledged: Mutex<BTreeMap<NodeId, u64>>,
}

impl Streams<'_> {
    /// Keeps one member's copy current. Returns when this member's own copy is a later leader's.
    async fn feed(&self, to: NodeId, address: &str) {
        let (mut awaited, mut open, mut known) = (self.shared.awaited.subscribe(), None, None);
        let mut connection = None;
        let is_own = to == self.running.identity.node_id;
        if is_own && !is_quorum(self.members, |id| *id == to) {
            return;
        }
        loop {
            awaited.mark_unchanged();
            let change = self.shared.copy().since(known.take());
            let version = change.version;
            if change.term != self.term {
                return;
            }
            if !is_own {
                let client = connection
                    .get_or_insert_with(|| (self.running.peers.dedicated(to, address), Instant::now()));
                let client = client
                    .0
                    .as_mut()
                    .map_err(|error| Status::unavailable(error.to_string()));
                let sent = exchange(open.take(), change, |changes| async move {
                    client?.change_volatile(changes).await
                });
                let Ok(Ok((stream, _))) = timeout(FOLLOWER_TIMEOUT, sent).await else {
                    // Another member may have responded at this address.
                    connection.take_if(|(_, opened)| opened.elapsed() >= RECONNECT_AFTER);
                    sleep(RETRY_AFTER).await;
                    continue;
                };
                open = Some(stream);
            }
            known = Some(version);
            if !self.acknowledge(to, version) {
                sleep(DELAY_MAX).await;
            }
            tokio::select! {
                biased;
                _ = awaited.changed() => {}
                // A member that has restarted needs a copy before the next failover, even if nothing changes.
                Some(()) = async { open.as_mut()?.closed().await; Some(()) } => (open, known) = (None, None),
            }
            timeout(
                DELAY_MAX,
                awaited.wait_for(|awaited| *awaited > (self.term, version)),
            )
            .await
            .ok();
        }
    }

    /// Records that a member has `version`. Returns false if a quorum had it before, so that batches suffice for it.
    fn acknowledge(&self, member: NodeId, version: u64) -> bool {
        let mut acknowledged = self.acknowledged.lock();
        acknowledged.insert(member, version);
        let is_stored = |version: &&u64| {
            is_quorum(self.members, |id| {
                *id == self.running.identity.node_id || acknowledged.get(id) >= Some(version)
            })
        };
        let before = *self.shared.stored.borrow();
        if let Some(stored) = acknowledged
            .values()
            .filter(is_stored)
            .max()
            .filter(|stored| (self.term, **stored) > before)
        {
            self.shared.stored.send_replace((self.term, *stored));
        }
        before < (self.term, version)
    }
}
