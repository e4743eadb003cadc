//! The two writes that every change of a key comes down to: [`KvState::put`] and [`KvState::delete`].
//!
//! Each assigns a revision and updates the keyspace, the key's expiry and the history together.

use replication::{Blob, NodeId, StateChange};

use crate::{Event, Item, Key, KvState, Lifetime, Lineage, Trace};

/// Where and when a write was accepted. See the fields of the same names in [`Item`].
#[derive(Clone, Copy)]
pub(crate) struct WriteOrigin {
    pub(crate) unix_ms: u64,
    pub(crate) member: NodeId,
    pub(crate) number: u64,
}

impl WriteOrigin {
    /// The origin of a write that a quorum committed at this wall time.
    pub(crate) const fn quorum(unix_ms: u64) -> Self {
        Self {
            unix_ms,
            member: 0,
            number: 0,
        }
    }
}

/// How many keys a state has written since it was created, or loaded from a snapshot.
#[derive(Debug, Clone, Copy, Default)]
pub struct WriteCounts {
    /// Stored values.
    pub puts: u64,
    /// Deleted keys.
    pub deletes: u64,
}

impl KvState {
    /// The numbers of puts and deletions on this member.
    #[must_use]
    pub const fn write_counts(&self) -> WriteCounts {
        self.counts
    }

    /// Stores a value and returns its revision.
    ///
    /// A `lifetime` of `None` keeps the key's current TTL or lease. A new TTL counts from `origin.unix_ms`. The caller must
    /// have checked that a new lease exists.
    pub(crate) fn put(
        &mut self,
        key: Key,
        value: Blob,
        lifetime: Option<Lifetime>,
        origin: WriteOrigin,
    ) -> u64 {
        self.counts.puts += 1;
        self.note_change(|| StateChange::Stored(String::from_utf8_lossy(&key).into()));
        let previous_lease = self.leases.lease_of(&key);
        if let Some(lifetime) = lifetime {
            self.leases.bind(
                &key,
                lifetime,
                origin.unix_ms.saturating_sub_signed(self.wall_offset_ms),
            );
        }
        let revision = self.next_revision();
        let is_mvcc = self.history.is_mvcc();
        let mut lineage = Lineage::default();
        // The event shares the stored key's allocation, so the history holds no copies of keys.
        let (key, previous) = self.keyspace.upsert(key, |previous| {
            if is_mvcc {
                lineage.created = previous.map_or(revision, Item::created);
                lineage.version = previous.map_or(1, |previous| previous.version() + 1);
            }
            Item {
                value: value.clone(),
                revision,
                unix_ms: origin.unix_ms,
                member: origin.member,
                number: origin.number,
                lineage,
            }
        });
        let trace = is_mvcc.then(|| Trace {
            created: lineage.created,
            version: lineage.version,
            lease: self.leases.lease_of(&key),
            before: previous.map(|previous| previous.into_record(previous_lease).into()),
        });
        self.history.push(Event {
            revision,
            key,
            value: Some(value),
            trace,
        });
        revision
    }

    /// Deletes a key and returns the revision of the deletion, or `None` if the key does not exist.
    pub(crate) fn delete(&mut self, key: &[u8]) -> Option<u64> {
        let (key, item) = self.keyspace.remove(key)?;
        self.counts.deletes += 1;
        self.note_change(|| StateChange::Deleted(String::from_utf8_lossy(&key).into()));
        let trace = self.history.is_mvcc().then(|| Trace {
            created: 0,
            version: 0,
            lease: 0,
            before: Some(item.into_record(self.leases.lease_of(&key)).into()),
        });
        self.leases.unbind(&key);
        let revision = self.next_revision();
        self.history.push(Event {
            revision,
            key,
            value: None,
            trace,
        });
        Some(revision)
    }

    /// Runs `write` so that all of its puts and deletes share one revision, as etcd requires. In a store from before log
    /// format 19, each of them gets its own revision until MVCC history is enabled.
    pub(crate) fn in_one_revision<T>(&mut self, write: impl FnOnce(&mut Self) -> T) -> T {
        if self.shares_revisions || self.history.is_mvcc() {
            self.shared_revision = Some(self.revision + 1);
        }
        let result = write(self);
        self.shared_revision = None;
        result
    }

    fn next_revision(&mut self) -> u64 {
        #[cfg(simulation)]
        crate::planted::before_revision(self);
        self.revision = self.shared_revision.unwrap_or(self.revision + 1);
        self.revision
    }
}
