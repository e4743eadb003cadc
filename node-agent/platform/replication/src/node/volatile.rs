//! A service's handle on the volatile table. `raft/volatile.rs` replicates it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, timeout};

use crate::member::Member;
use crate::member::status::status;
use crate::raft::volatile::{Version, read_quorum, replicate};
use crate::storage::types::is_quorum;
use crate::transport::proto::VolatileChange;

/// The table takes no new row once its values have this size.
const BYTES_MAX: usize = 4 << 20;
/// How long a leader waits for a quorum to send or to store rows.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);
/// See [`VolatileTable::awaits_copy`].
const COPY_WAIT_MAX: Duration = Duration::from_secs(3);

/// A service's table in the memory of a quorum, for state that may be lost when most members restart together. Its values
/// have about 4 MiB at most.
#[derive(Clone)]
pub struct VolatileTable(pub(crate) Arc<Member>);

impl VolatileTable {
    /// This member's copy of the rows, which may be behind the leader's.
    #[must_use]
    pub fn rows(&self) -> BTreeMap<u64, Bytes> {
        self.0.volatile.copy().rows.clone()
    }

    /// Whether [`VolatileTable::put`] takes a new row.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.0.volatile.copy().bytes < BYTES_MAX
    }

    /// On the leader: whether it has lost contact with so many voters that a new row would not survive its own failure.
    /// A voter that returns after a restart cannot vouch for the table.
    #[must_use]
    pub fn is_degraded(&self) -> bool {
        self.0.running().is_none_or(|running| {
            let members = running
                .raft
                .server_metrics()
                .borrow_watched()
                .membership_config
                .clone();
            let is_away = |id| running.peers.is_away(id);
            members.voter_ids().any(is_away)
                && !is_quorum(&members, |id| *id != running.identity.node_id && !is_away(*id))
        })
    }

    /// Whether this member has caught up with the log, but has no copy of the table yet. A failover could lose the rows
    /// meanwhile. It is true for 3 s at most, because a leader that does not use the table sends no copy.
    #[must_use]
    pub fn awaits_copy(&self) -> bool {
        let has_copy = self.0.volatile.copy().term > 0;
        !has_copy
            && status(&self.0).ready
            && self.0.volatile.awaited_since.get_or_init(Instant::now).elapsed() < COPY_WAIT_MAX
    }

    /// Returns, within 4 s, the rows that a quorum has. The leader of `term` must call this before it changes any.
    /// The changes are replicated on the caller's runtime, which saves each of them two thread switches.
    #[must_use]
    pub fn take_over(&self, term: u64) -> BoxFuture<'_, BTreeMap<u64, Bytes>> {
        Box::pin(async move {
            let (member, shared) = (&self.0, &self.0.volatile);
            let Some(running) = member.running() else {
                return BTreeMap::new();
            };
            if shared.copy().term < term {
                let rows = timeout(self.0.stretch(QUORUM_TIMEOUT), read_quorum(shared, running))
                    .await
                    .ok()
                    .flatten()
                    .unwrap_or_else(|| {
                        warn_of_loss(shared.copy().rows.len());
                        Vec::new()
                    });
                shared.copy().apply(VolatileChange {
                    term,
                    rows,
                    ..VolatileChange::default()
                });
                let task = member.stop.clone().run_until_cancelled_owned(replicate(
                    shared.clone(),
                    running.clone(),
                    term,
                ));
                member.tasks.spawn(task);
            }
            let (rows, version) = (self.rows(), shared.copy().version);
            if rows.is_empty() || self.is_stored((term, version)).await {
                return rows;
            }
            warn_of_loss(rows.len());
            rows.keys().for_each(|key| self.remove(term, *key));
            BTreeMap::new()
        })
    }

    /// Sets a row at once, as the leader of `term`. The future says whether a quorum has stored it within 2 s.
    #[must_use]
    pub fn put(&self, term: u64, key: u64, value: Bytes) -> BoxFuture<'static, bool> {
        let (table, mut copy) = (self.clone(), self.0.volatile.copy());
        if copy.term != term || copy.bytes >= BYTES_MAX && !copy.rows.contains_key(&key) {
            return Box::pin(async { false });
        }
        let version = (term, copy.set(key, Some(value)));
        self.0.volatile.awaited.send_replace(version);
        Box::pin(async move { table.is_stored(version).await })
    }

    /// Removes a row, as the leader of `term`. The others learn of it with the next put, or after 2 ms.
    pub fn remove(&self, term: u64, key: u64) {
        let mut copy = self.0.volatile.copy();
        if copy.term == term {
            copy.set(key, None);
            self.0.volatile.awaited.send_modify(|_| {});
        }
    }

    async fn is_stored(&self, version: Version) -> bool {
        let mut stored = self.0.volatile.stored.subscribe();
        matches!(timeout(self.0.stretch(QUORUM_TIMEOUT), stored.wait_for(|stored| *stored >= version)).await, Ok(Ok(stored)) if stored.0 == version.0)
    }
}

fn warn_of_loss(sessions: usize) {
    if sessions > 0 {
        tracing::warn!(
            sessions,
            "no quorum confirms the sessions that were kept in memory, so their clients must start again"
        );
    }
}
