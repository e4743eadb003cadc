//! Writes with `consistent=false`. If no quorum commits one in time, this member accepts it alone and queues it.

use std::sync::Arc;
use std::time::Duration;

use kv_core::{Change, KvState, Lifetime, Outcome, Owner, Value};
use replication::{NodeId, Replica};

use super::proposer::{Proposer, accepted};
use crate::requests::consensus::session::WriteIdentity;
use crate::requests::deadline::{Deadline, reached};
use crate::requests::limits::RequestLimits;
use crate::requests::outbox::queue::{self, NewOfflineWrite};
use crate::requests::outbox::{Outbox, OutboxSlot};
use crate::requests::{RequestError, Requester, Upstream};

/// How long a write without a timeout of its own waits for a quorum before it is queued.
const QUEUE_AFTER: Duration = Duration::from_millis(50);

/// The result of a write with `consistent=false`.
#[derive(Debug)]
pub enum OfflineOutcome {
    /// A quorum committed the write in time.
    Committed(Outcome),
    /// The write is in this member's outbox, on disk.
    Queued,
}

/// A put or a deletion of one key.
pub(super) struct KeyWrite {
    pub(super) key: Arc<str>,
    /// `None` deletes the key.
    pub(super) value: Option<Value>,
}

impl KeyWrite {
    pub(super) fn change(&self) -> Change {
        let key = self.key.clone();
        match &self.value {
            Some(value) => Change::set(key, value.clone(), Lifetime::Forever),
            None => Change::Delete { key },
        }
    }
}

/// Serves writes with `consistent=false`: commits each through a quorum if one responds in time, and queues it in the
/// outbox otherwise.
pub(crate) struct OfflineWrites {
    replica: Replica<KvState>,
    proposer: Arc<Proposer>,
    outbox: Outbox,
    upstream: Option<Arc<dyn Upstream>>,
    limits: RequestLimits,
}

/// The time until which a write that starts now waits for a quorum.
pub(super) fn quorum_deadline(requester: Requester<'_>, doubt: Duration) -> Deadline {
    Deadline::new(requester.terms.timeout.unwrap_or(QUEUE_AFTER), doubt)
}

impl OfflineWrites {
    pub(crate) const fn new(
        replica: Replica<KvState>,
        proposer: Arc<Proposer>,
        outbox: Outbox,
        upstream: Option<Arc<dyn Upstream>>,
        limits: RequestLimits,
    ) -> Self {
        Self {
            replica,
            proposer,
            outbox,
            upstream,
            limits,
        }
    }

    pub(super) const fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    pub(super) const fn is_edge_cache(&self) -> bool {
        self.upstream.is_some()
    }

    /// Reserves space in the outbox. Also returns the node ID under which the write would be queued.
    pub(super) fn reserve(&self, write: &KeyWrite) -> Result<(NodeId, OutboxSlot), RequestError> {
        let member = self
            .upstream
            .as_ref()
            .map_or_else(|| self.replica.id(), |upstream| upstream.cache_id());
        if member == 0 {
            return Err(RequestError::NotJoined);
        }
        let slot = self.outbox.reserve(queue::size(&write.key, write.value.as_ref()));
        Ok((member, slot.map_err(outbox_error)?))
    }

    /// Tries a quorum until the deadline, and otherwise queues the write.
    pub(super) async fn write(
        &self,
        write: KeyWrite,
        (member, slot): (NodeId, OutboxSlot),
        requester: Requester<'_>,
        deadline: Deadline,
    ) -> Result<OfflineOutcome, RequestError> {
        // If writes are already queued, queue this one behind them, so that the group merges the writes in the order in
        // which they were accepted. An edge cache queues every write at once, because a round trip over the WAN link is
        // too slow for a local response.
        let in_doubt = if !self.is_edge_cache() && self.outbox.is_empty() {
            match self
                .proposer
                .attempt(
                    super::lease_guard::as_user(write.change(), requester),
                    requester,
                    deadline,
                )
                .await
            {
                Ok((outcome, identity)) => {
                    if self.is_durable_here(&outcome, &write.key, deadline).await {
                        return accepted(outcome, &write.change(), identity.ticket())
                            .map(OfflineOutcome::Committed);
                    }
                    Some(identity)
                }
                Err(identity) => identity,
            }
        } else {
            WriteIdentity::of_client(requester)
        };
        let draft = NewOfflineWrite {
            member,
            policy: self.limits.policy_of(&write.key),
            key: write.key,
            value: write.value,
            request: in_doubt.as_ref().map_or((0, 0), WriteIdentity::ids),
            // The owner's rights are checked again before the merge. A write without an owner would skip that check.
            owner: match requester.owner() {
                Owner::NONE => Owner::anonymous(),
                owner => owner,
            },
            unix_ms: self.replica.wall_ms(),
        };
        let request = match in_doubt {
            Some(WriteIdentity::Own(number)) => Some(number),
            _ => None,
        };
        self.outbox
            .append(draft, request, slot)
            .await
            .map_err(outbox_error)?;
        Ok(OfflineOutcome::Queued)
    }

    /// Waits until local reads on this member see a committed write, and would still see it after a restart without a
    /// quorum. Returns `false` if the deadline passes first. The caller then also queues the write, because local reads
    /// must see every write that this member has acknowledged.
    async fn is_durable_here(&self, outcome: &Outcome, key: &str, deadline: Deadline) -> bool {
        let is_shown = |state: &KvState| match outcome {
            Outcome::Done { revision } => state.revision() >= *revision,
            // There was nothing to delete.
            Outcome::Differs { .. } => state.get(key).is_none(),
            _ => true,
        };
        let mut applied = self.replica.applied();
        while !self.replica.local(is_shown) {
            tokio::select! {
                _ = applied.changed() => {}
                () = reached(deadline.at) => return false,
            }
        }
        self.replica.keep_applied().await.is_ok()
    }
}

const fn outbox_error(reason: String) -> RequestError {
    RequestError::Outbox {
        reason,
        timed_out: false,
    }
}
