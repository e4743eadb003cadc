//! The outbox: writes that a member accepted while there was no quorum. They are bounded, in order, and kept
//! until they are merged into the replicated state. Pure; `server` reads and writes the file.

use std::collections::BTreeMap;
use std::sync::Arc;

use kv_store::{Item, Lineage, OfflineWrite, Owner, Policy, Value};
use replication::NodeId;

use super::log::Recovered;

/// Writes that the outbox holds at a time.
pub const WRITES_MAX: usize = 65_536;
/// Bytes that the writes of the outbox may count together, as [`size`] counts them.
pub const BYTES_MAX: usize = 16 << 20;
/// Bytes that each write counts besides its key and value.
const WRITE_BYTES: usize = 64;
/// Limits of one log entry with remembered writes. A reader sees either all writes of an entry or none.
const MERGE_WRITES_MAX: usize = 4096;
const MERGE_BYTES_MAX: usize = 1 << 20;

/// A write in the outbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Own {
    /// Node id that the member had when it accepted the write.
    pub member: NodeId,
    /// The write, as it will be merged.
    pub write: OfflineWrite,
    /// Owner of the original request: always at an edge cache, and at a member if the leader may have ordered the request.
    pub owner: Owner,
}

/// The remembered writes, and the room that is reserved for further ones.
#[derive(Debug, Default)]
pub struct Writes {
    writes: BTreeMap<u64, Own>,
    /// For each key, the numbers of its writes, in order.
    chains: BTreeMap<Arc<str>, Vec<u64>>,
    bytes: usize,
    promised: usize,
    promised_bytes: usize,
    last: u64,
    last_ms: u64,
}

/// A write that is to be remembered, before it has a number.
#[derive(Debug, Clone)]
pub struct Draft {
    /// Node id of the member that accepts the write.
    pub member: NodeId,
    /// The key to write.
    pub key: Arc<str>,
    /// The new value; none removes the key.
    pub value: Option<Value>,
    /// Session and number of the original request, if the leader may have ordered that already; else zeros.
    pub request: (u64, u64),
    /// Owner of the original request.
    pub owner: Owner,
    /// What happens if a quorum writes the key before the merge.
    pub policy: Policy,
    /// When the member accepts the write, by its clock, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

/// Bytes that a write counts against [`BYTES_MAX`].
#[must_use]
pub fn size(key: &str, value: Option<&Value>) -> usize {
    WRITE_BYTES + key.len() + value.map_or(0, |value| value.as_ref().len())
}

impl Writes {
    /// The writes that its file holds.
    #[must_use]
    pub fn of(recovered: &Recovered) -> Self {
        let mut outbox = Self {
            last: recovered.last,
            ..Self::default()
        };
        for own in &recovered.writes {
            outbox.keep(own.clone());
        }
        outbox
    }

    /// How many writes are remembered.
    #[must_use]
    pub fn len(&self) -> usize {
        self.writes.len()
    }

    /// Whether nothing is remembered.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Bytes that the remembered writes count together.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of the last write that was ever remembered.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The remembered writes, in the order of their numbers.
    pub fn iter(&self) -> impl Iterator<Item = &Own> {
        self.writes.values()
    }

    /// Reserves room for a write of so many bytes; `false` when there is none.
    pub fn promise(&mut self, bytes: usize) -> bool {
        let fits = self.writes.len() + self.promised < WRITES_MAX
            && self.bytes + self.promised_bytes + bytes <= BYTES_MAX;
        if fits {
            self.promised += 1;
            self.promised_bytes += bytes;
        }
        fits
    }

    /// Gives back room that [`Writes::promise`] reserved.
    pub fn release(&mut self, bytes: usize) {
        self.promised -= 1;
        self.promised_bytes -= bytes;
    }

    /// Numbers a write. `present` is the key's item as the member knows it, `merged` the last number of the
    /// member that the group has merged.
    pub fn draw_up(&mut self, draft: Draft, present: Option<&Item>, merged: u64) -> Own {
        self.last = self.last.max(merged) + 1;
        // A later write gets a later time, even if the clock went back.
        self.last_ms = draft.unix_ms.max(self.last_ms + 1);
        let before = self
            .chains
            .get(&draft.key)
            .and_then(|chain| chain.last())
            .map(|number| &self.writes[number]);
        let (base, after) = match before {
            Some(own) if own.write.value.is_none() => (0, 0),
            Some(own) => (own.write.base, own.write.number),
            None => (present.map_or(0, |item| item.revision), 0),
        };
        let (session, seq) = draft.request;
        Own {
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

    /// Adds a write that is on the disk, or on its way there.
    pub fn keep(&mut self, own: Own) {
        let write = &own.write;
        self.last = self.last.max(write.number);
        self.last_ms = self.last_ms.max(write.unix_ms);
        self.bytes += size(&write.key, write.value.as_ref());
        self.chains
            .entry(write.key.clone())
            .or_default()
            .push(write.number);
        self.writes.insert(write.number, own);
    }

    /// Removes a write that was merged, or did not get onto the disk.
    pub fn forget(&mut self, number: u64) {
        let Some(own) = self.writes.remove(&number) else {
            return;
        };
        self.bytes -= size(&own.write.key, own.write.value.as_ref());
        if let Some(chain) = self.chains.get_mut(&own.write.key) {
            chain.retain(|other| *other != number);
            if chain.is_empty() {
                self.chains.remove(&own.write.key);
            }
        }
    }

    /// Numbers of the writes that the group has merged. `merged` returns the number of a member's last merged
    /// write.
    pub fn merged(&self, merged: impl Fn(NodeId) -> u64) -> Vec<u64> {
        let done = self
            .writes
            .values()
            .filter(|own| own.write.number <= merged(own.member));
        done.map(|own| own.write.number).collect()
    }

    /// The first writes up to the number `upto`, as many as fit into one log entry, with the owners of their
    /// requests; and the node id under which the member accepted them.
    #[must_use]
    pub fn first_batch(&self, upto: u64) -> Option<(NodeId, Vec<(Owner, OfflineWrite)>)> {
        let member = self.writes.values().next()?.member;
        let mut bytes = 0;
        let batch: Vec<_> = self
            .writes
            .values()
            .take_while(|own| own.member == member && own.write.number <= upto)
            .take(MERGE_WRITES_MAX)
            .take_while(|own| {
                let fits = bytes < MERGE_BYTES_MAX;
                bytes += size(&own.write.key, own.write.value.as_ref());
                fits
            })
            .map(|own| (own.owner, own.write.clone()))
            .collect();
        (!batch.is_empty()).then_some((member, batch))
    }

    /// What the member shows of a key whose item in the replicated state is `present`: what the key will hold
    /// once the writes are merged, if nothing else happens. None when nothing up to the number `upto` is
    /// remembered for the key.
    #[must_use]
    pub fn shows(&self, key: &str, present: Option<&Item>, upto: u64) -> Option<Shown> {
        let chain = self.chains.get(key)?;
        let mut shown: Option<Shown> = None;
        let chain = chain
            .iter()
            .filter(|number| **number <= upto)
            .map(|number| &self.writes[number]);
        for Own { member, write, .. } in chain {
            let present = match &shown {
                None => present,
                Some(Shown(item)) => item.as_ref(),
            };
            let wins = Item::yields_to(present, *member, write);
            if wins {
                let item = write.value.clone().map(|value| Item {
                    value,
                    revision: write.base,
                    unix_ms: write.unix_ms,
                    member: *member,
                    number: write.number,
                    lineage: Lineage::default(),
                });
                shown = Some(Shown(item));
            }
        }
        shown
    }
}

/// What a member shows of a key: an item, or that there is none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown(pub Option<Item>);

#[cfg(test)]
mod tests;
