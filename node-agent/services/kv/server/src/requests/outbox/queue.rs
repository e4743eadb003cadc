//! The in-memory queue of offline writes, which a member accepted without a quorum. It is bounded and ordered, and
//! keeps each write until it is merged into the replicated state. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_core::{Item, KvState, Lineage, OfflineWrite, Outcome, Owner, Policy, Value};
use replication::NodeId;

use super::log::RecoveredOutbox;

/// Maximum number of queued writes.
pub const WRITES_MAX: usize = 65_536;
/// Maximum total [`size`] of the queued writes, in bytes.
pub const BYTES_MAX: usize = 16 << 20;
/// Overhead that each write counts in addition to its key and value.
const WRITE_BYTES: usize = 64;
/// Limits for one log entry that merges offline writes. Readers see all writes of an entry or none.
const MERGE_WRITES_MAX: usize = 4096;
const MERGE_BYTES_MAX: usize = 1 << 20;

/// A queued offline write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedWrite {
    /// The node ID that the member had when it accepted the write.
    pub member: NodeId,
    /// The write, as it will be merged.
    pub write: OfflineWrite,
    /// The identity of the token that sent the write. An edge cache always records it. A member records it only if the
    /// original request may already be in the Raft log.
    pub owner: Owner,
}

/// The queued writes, and the space reserved for further ones.
#[derive(Debug, Default)]
pub struct OutboxQueue {
    writes: BTreeMap<u64, QueuedWrite>,
    /// For each key, the sequence numbers of its writes, in order.
    chains: BTreeMap<Arc<str>, Vec<u64>>,
    bytes: usize,
    promised: usize,
    promised_bytes: usize,
    last: u64,
    last_ms: u64,
}

/// An offline write that has no sequence number yet.
#[derive(Debug, Clone)]
pub struct NewOfflineWrite {
    /// Node id of the member that accepts the write.
    pub member: NodeId,
    /// The key to write.
    pub key: Arc<str>,
    /// The new value; `None` deletes the key.
    pub value: Option<Value>,
    /// Session and sequence number of the original request, if the leader may have logged it already; otherwise zeros.
    pub request: (u64, u64),
    /// Owner of the original request.
    pub owner: Owner,
    /// The conflict policy, which applies if a quorum writes the key before the merge.
    pub policy: Policy,
    /// When the member accepts the write, by its clock, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

/// Bytes that a write counts against [`BYTES_MAX`].
#[must_use]
pub fn size(key: &str, value: Option<&Value>) -> usize {
    WRITE_BYTES + key.len() + value.map_or(0, |value| value.as_ref().len())
}

/// How many of these writes can share a log entry. One whose predecessor may be in the log already must await the outcome of
/// that: see [`OutboxQueue::forget_merged`].
pub(super) fn independent(writes: &[(Owner, OfflineWrite)]) -> usize {
    let mut in_doubt = BTreeSet::new();
    let independent = writes.iter().take_while(|(_, write)| {
        in_doubt.extend((write.session != 0).then_some(write.number));
        write.policy == Policy::Arrival || !in_doubt.contains(&write.after)
    });
    independent.count()
}

impl OutboxQueue {
    /// Builds the queue from a recovered file.
    #[must_use]
    pub fn of(recovered: &RecoveredOutbox) -> Self {
        let mut outbox = Self {
            last: recovered.last,
            ..Self::default()
        };
        for entry in &recovered.writes {
            outbox.keep(entry.clone());
        }
        outbox
    }

    /// The number of queued writes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.writes.len()
    }

    /// Whether no write is queued.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// The total [`size`] of the queued writes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The highest sequence number assigned so far.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The queued writes, in order.
    pub fn iter(&self) -> impl Iterator<Item = &QueuedWrite> {
        self.writes.values()
    }

    /// Reserves space for a write of this size. Returns `false` if the queue is full.
    pub fn promise(&mut self, bytes: usize) -> bool {
        let fits = self.writes.len() + self.promised < WRITES_MAX
            && self.bytes + self.promised_bytes + bytes <= BYTES_MAX;
        if fits {
            self.promised += 1;
            self.promised_bytes += bytes;
        }
        fits
    }

    /// Releases space that [`OutboxQueue::promise`] reserved.
    pub fn release(&mut self, bytes: usize) {
        self.promised -= 1;
        self.promised_bytes -= bytes;
    }

    /// Assigns a sequence number to a new offline write. `present` is the key's item in this member's state. `merged`
    /// is the sequence number of this member's last write that the group has merged.
    pub fn draw_up(&mut self, draft: NewOfflineWrite, present: Option<&Item>, merged: u64) -> QueuedWrite {
        self.last = self.last.max(merged) + 1;
        // A later write gets a later time, even if the clock went back.
        self.last_ms = draft.unix_ms.max(self.last_ms + 1);
        let before = self
            .chains
            .get(&draft.key)
            .and_then(|chain| chain.last())
            .map(|number| &self.writes[number]);
        let (base, after) = match before {
            Some(entry) if entry.write.value.is_none() => (0, 0),
            Some(entry) => (entry.write.base, entry.write.number),
            None => (present.map_or(0, |item| item.revision), 0),
        };
        let (session, seq) = draft.request;
        QueuedWrite {
            member: draft.member,
            owner: draft.owner,
            write: OfflineWrite {
                number: self.last,
                session,
                seq,
                key: draft.key,
                value: draft.value,
                base,
                after,
                unix_ms: self.last_ms,
                policy: draft.policy,
            },
        }
    }

    /// Adds a write that is on disk or is being written.
    pub fn keep(&mut self, entry: QueuedWrite) {
        let write = &entry.write;
        self.last = self.last.max(write.number);
        self.last_ms = self.last_ms.max(write.unix_ms);
        self.bytes += size(&write.key, write.value.as_ref());
        self.chains
            .entry(write.key.clone())
            .or_default()
            .push(write.number);
        self.writes.insert(write.number, entry);
    }

    /// Removes a write that was merged or could not be stored.
    pub fn forget(&mut self, number: u64) {
        let Some(entry) = self.writes.remove(&number) else {
            return;
        };
        self.bytes -= size(&entry.write.key, entry.write.value.as_ref());
        if let Some(chain) = self.chains.get_mut(&entry.write.key) {
            chain.retain(|other| *other != number);
            if chain.is_empty() {
                self.chains.remove(&entry.write.key);
            }
        }
    }

    /// Like [`OutboxQueue::forget`], for a write that the group has merged. If a leader has committed its original request
    /// instead, the key does not show whose write it has. The key's next queued write then expects that revision, so that it
    /// does not conflict with its own predecessor.
    pub(super) fn forget_merged(&mut self, number: u64, state: &KvState) {
        let Some(QueuedWrite { write, owner, .. }) = self.writes.get(&number) else {
            return;
        };
        let original = state.get(&*write.key).filter(|item| {
            let done = Outcome::Done {
                revision: item.revision,
            };
            item.number != number && state.answer(owner.unmarked(), write.session, write.seq) == Some(done)
        });
        let next = self.chains[&write.key].iter().find(|next| **next > number);
        if let Some((item, next)) = original.zip(next.and_then(|next| self.writes.get_mut(next)))
            && next.write.policy != Policy::Arrival
        {
            (next.write.policy, next.write.base) = (Policy::Base, item.revision);
        }
        self.forget(number);
    }

    /// The sequence numbers of the queued writes that the group has merged. `merged` returns a member's last merged
    /// sequence number.
    pub fn merged(&self, merged: impl Fn(NodeId) -> u64) -> Vec<u64> {
        let done = self
            .writes
            .values()
            .filter(|entry| entry.write.number <= merged(entry.member));
        done.map(|entry| entry.write.number).collect()
    }

    /// The oldest writes up to sequence number `upto` that fit into one log entry, with their owners, and the node ID
    /// under which they were accepted.
    #[must_use]
    pub fn first_batch(&self, upto: u64) -> Option<(NodeId, Vec<(Owner, OfflineWrite)>)> {
        let member = self.writes.values().next()?.member;
        let mut bytes = 0;
        let batch: Vec<_> = self
            .writes
            .values()
            .take_while(|entry| entry.member == member && entry.write.number <= upto)
            .take(MERGE_WRITES_MAX)
            .take_while(|entry| {
                let fits = bytes < MERGE_BYTES_MAX;
                bytes += size(&entry.write.key, entry.write.value.as_ref());
                fits
            })
            .map(|entry| (entry.owner, entry.write.clone()))
            .collect();
        (!batch.is_empty()).then_some((member, batch))
    }

    /// Predicts a key's item after the queued writes up to sequence number `upto` are merged, assuming that no other
    /// write intervenes. `present` is the key's item in the replicated state. Returns `None` if no such write is queued
    /// for the key, or all of them would lose their conflict.
    #[must_use]
    pub fn shows(&self, key: &str, present: Option<&Item>, upto: u64) -> Option<PendingItem> {
        let chain = self.chains.get(key)?;
        let mut shown: Option<PendingItem> = None;
        let chain = chain
            .iter()
            .filter(|number| **number <= upto)
            .map(|number| &self.writes[number]);
        for QueuedWrite { member, write, .. } in chain {
            let present = match &shown {
                None => present,
                Some(PendingItem(item)) => item.as_ref(),
            };
            let wins = Item::yields_to(present, *member, write);
            if wins {
                let item = write.value.clone().map(kv_core::Blob::new).map(|value| Item {
                    value,
                    revision: write.base,
                    unix_ms: write.unix_ms,
                    member: *member,
                    number: write.number,
                    lineage: Lineage::default(),
                });
                shown = Some(PendingItem(item));
            }
        }
        shown
    }
}

/// A key's item with the queued writes applied; `None` if they delete it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingItem(pub Option<Item>);

#[cfg(test)]
mod tests;
