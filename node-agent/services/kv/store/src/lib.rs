//! The replicated store: keys in order, each with its value and the revision that wrote it.
//!
//! Pure: a command and the log's time in, an outcome out. Whether a swap takes place is decided here and
//! nowhere else.

mod command;
mod describe;
mod effort;
pub mod etcd;
mod history;
mod journal;
mod key;
mod large_reads;
mod leases;
mod logs;
mod mirror;
mod owner;
#[cfg(simulation)]
pub mod planted;
mod reading;
mod session;
mod snapshot;
mod transaction;

use std::collections::btree_map::Entry as Place;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use replication::{Frozen, LogTime, NodeId, RestoreError, State, Words};
use serde::{Deserialize, Serialize};

pub use command::{Change, Command, Outcome, Policy, Remembered, Request};
use etcd::{Declined, Record};
use history::History;
pub use history::{Compacted, Event, Trace};
pub use journal::Entry;
use journal::Journals;
pub use key::Key;
pub use kv_api::{Comparison, Condition, Lifetime, Step, Transaction, Value};
use large_reads::Reads;
pub use large_reads::{Audience, RequestId};
use leases::Leases;
use logs::Logs;
pub use logs::lines;
pub use mirror::{Copied, Extent, Merged, Mirrored, Walk};
pub use owner::{Caller, Owner};
pub use reading::cost;
use session::{Admission, Asked, Sessions};
pub use transaction::Made;

const SNAPSHOT_VERSION: u8 = 2;
/// Revisions of a group restored from a backup are greater: they go on from the time of the restore, in
/// microseconds since the Unix epoch, and this value was reached in 2005. In such a group a new journal may
/// have had a namesake in the old group, so its entries are numbered from the current revision on.
const RESTORED_MIN: u64 = 1 << 50;
/// For each member, how many dropped remembered writes are known by their number. Older ones are only
/// counted.
const DROPPED_MAX: usize = 1024;

/// A key's value, and where it came from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The stored bytes.
    pub value: Value,
    /// The store's revision at which the value was written.
    pub revision: u64,
    /// When the value was written, in milliseconds since the Unix epoch: by the log's time, or by the clock
    /// of the member that accepted the write without a quorum.
    pub unix_ms: u64,
    /// The member that accepted the write without a quorum; 0 if a quorum wrote it.
    pub member: NodeId,
    /// Number of the write among those that this member accepted without a quorum; 0 if a quorum wrote it.
    pub number: u64,
    /// Counted once a client has used etcd's API. Members do not send it to caches, and snapshots hold it in a part of its
    /// own.
    #[serde(skip)]
    pub lineage: Lineage,
}

/// Where a key's value stands in the row of its values. Zeros where nobody counted: then it is the first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The revision at which the key was made.
    pub created: u64,
    /// How often the key was written since it was made.
    pub version: u64,
}

impl Item {
    /// The revision at which the key was made.
    #[must_use]
    pub const fn created(&self) -> u64 {
        match self.lineage.created {
            0 => self.revision,
            revision => revision,
        }
    }

    /// How often the key was written since it was made, from 1.
    #[must_use]
    pub const fn version(&self) -> u64 {
        match self.lineage.version {
            0 => 1,
            version => version,
        }
    }

    /// What etcd's API tells of the item, whose key ends with this lease.
    fn into_record(self, lease: u64) -> Record {
        Record {
            created: self.created(),
            modified: self.revision,
            version: self.version(),
            lease,
            value: self.value,
        }
    }

    /// Whether a remembered write of `member` replaces `present`, by the write's conflict policy.
    #[must_use]
    pub fn yields_to(present: Option<&Self>, member: NodeId, remembered: &Remembered) -> bool {
        // If the present value is the member's own previous write, there is no conflict.
        let follows = remembered.after != 0
            && present.is_some_and(|item| (item.member, item.number) == (member, remembered.after));
        match remembered.policy {
            Policy::Arrival => true,
            Policy::Base => follows || present.map_or(0, |item| item.revision) == remembered.base,
            Policy::Latest => {
                present.is_none_or(|item| (item.unix_ms, item.member) < (remembered.unix_ms, member))
            }
            Policy::KeepQuorum => follows || present.is_none(),
        }
    }
}

/// Who wrote a value, and when.
#[derive(Clone, Copy)]
struct Origin {
    unix_ms: u64,
    member: NodeId,
    number: u64,
}

impl Origin {
    /// A write that a quorum ordered at this time.
    const fn quorum(at: LogTime) -> Self {
        Self {
            unix_ms: at.unix_ms,
            member: 0,
            number: 0,
        }
    }
}

/// The replicated state, equal on every member.
#[derive(Debug, Default)]
pub struct KvState {
    items: BTreeMap<Key, Item>,
    /// Goes up by one with each change of a key. Once a client has used etcd's API, changes that are made together share a
    /// revision.
    revision: u64,
    /// The revision of the changes that are being made together.
    shared_revision: Option<u64>,
    sessions: Sessions,
    /// By member, the number of the last remembered write that was merged.
    merged: BTreeMap<NodeId, u64>,
    /// How many remembered writes lost a conflict.
    dropped: u64,
    /// For each member, the numbers of its last dropped writes, at most [`DROPPED_MAX`].
    dropped_last: BTreeMap<NodeId, VecDeque<u64>>,
    logs: Logs,
    leases: Leases,
    history: History,
    journals: Journals,
    /// Size of all keys and values together.
    bytes: u64,
    /// How far the copy reaches that a cache has of its group; none for members.
    extent: Option<Extent>,
    reads: Reads,
}

impl KvState {
    fn request(&mut self, at: LogTime, request: Request) -> Outcome {
        let Request {
            session,
            seq,
            floor,
            change,
        } = request;
        let (caller, change) = change.caller();
        let owner = caller.owner;
        if session == 0 {
            return self.change(at, owner, change);
        }
        let asked = Asked {
            session,
            seq,
            floor,
            caller,
            cancels: matches!(change, Change::Cancel),
        };
        match self.sessions.admit(asked, at.unix_ms) {
            Admission::Answered(outcome) => outcome,
            Admission::New => {
                let outcome = self.change(at, owner, change);
                self.sessions.record(session, seq, owner, &outcome);
                outcome
            }
        }
    }

    fn change(&mut self, at: LogTime, owner: Owner, change: Change) -> Outcome {
        let by_quorum = Origin::quorum(at);
        match change {
            Change::Set { key, value } => self.set(key.into(), value, by_quorum),
            Change::Delete { key } => self.delete(key.as_bytes()),
            Change::Swap { key, old, new } => self.swap(at, key.into(), &old, new, Lifetime::Forever),
            Change::SwapFor {
                key,
                old,
                new,
                lifetime,
            } => self.swap(at, key.into(), &old, new, lifetime),
            Change::SetFor { key, value, lifetime } => {
                self.set_for(key.into(), value, lifetime, by_quorum, at)
            }
            Change::Transact(transaction) => self.transact(at, transaction),
            Change::Grant { ttl_ms } => match self.leases.grant(owner, ttl_ms, at.unix_ms) {
                Some(lease) => Outcome::Leased { lease, ttl_ms },
                None => Outcome::Full,
            },
            Change::KeepAlive { lease } => match self.leases.keep_alive(lease, at.unix_ms) {
                Some(ttl_ms) => Outcome::Leased { lease, ttl_ms },
                None => Outcome::NoLease,
            },
            Change::GrantAs { lease, ttl_ms } => match self.leases.grant_as(lease, owner, ttl_ms, at.unix_ms)
            {
                Some(true) => Outcome::Leased { lease, ttl_ms },
                Some(false) => Outcome::Declined(Declined::LeaseExists),
                None => Outcome::Full,
            },
            Change::Revoke { lease } => self.revoke(lease),
            Change::Append { journal, value } => self.append(at, journal, value),
            Change::RemoveJournal { journal } => match self.journals.remove(&journal) {
                true => Outcome::Done {
                    revision: self.revision,
                },
                false => differs(None),
            },
            // `apply` ends whatever is due before it carries out the first request.
            Change::Expire => Outcome::Done {
                revision: self.revision,
            },
            Change::Open { member } => Outcome::Opened {
                session: self.sessions.open(member, owner, at.unix_ms),
            },
            Change::Cancel => Outcome::Cancelled,
            Change::Merge { member, remembered } => {
                let nobodys = remembered.into_iter().map(|one| (Owner::NOBODY, one));
                self.merge(at, member, nobodys)
            }
            Change::MergeFor { member, remembered } => self.merge(at, member, remembered.into_iter()),
            // Only a change that was wrapped twice gets here, and nobody sends one.
            Change::By { caller, change } => self.change(at, caller.owner, *change),
            Change::Extract { server, digests } => self.logs.extract(&server, &digests),
            Change::Mirror(part) => self.take_in(part),
            Change::KeepPast { bytes_max } => self.keep_past(bytes_max),
            Change::Txn(txn) => self.carry_out(at, *txn),
            Change::Compact { revision } => self.compact(revision),
            Change::Guarded { writable, change } => self.guarded(at, owner, &writable, *change),
        }
    }

    fn append(&mut self, at: LogTime, journal: Arc<str>, value: Value) -> Outcome {
        let entry = Entry {
            unix_ms: at.unix_ms,
            value,
        };
        let begin = if self.revision < RESTORED_MIN {
            0
        } else {
            self.revision
        };
        self.journals.append(journal, entry, begin)
    }

    /// Makes old revisions readable from now on.
    fn keep_past(&mut self, bytes_max: u64) -> Outcome {
        self.history.keep(self.revision, bytes_max);
        // In etcd's API, 0 stands for no revision. So an empty store begins with 1, as etcd does.
        self.revision = self.revision.max(1);
        Outcome::Done {
            revision: self.revision,
        }
    }

    fn compact(&mut self, revision: u64) -> Outcome {
        if revision > self.revision {
            Outcome::Declined(Declined::Future)
        } else if self.history.compact(revision) {
            Outcome::Done {
                revision: self.revision,
            }
        } else {
            Outcome::Declined(Declined::Compacted)
        }
    }

    /// Makes changes that share one revision, if a client has used etcd's API. Before that, each has its own.
    fn together<T>(&mut self, make: impl FnOnce(&mut Self) -> T) -> T {
        if self.history.is_traced() {
            self.shared_revision = Some(self.revision + 1);
        }
        let made = make(self);
        self.shared_revision = None;
        made
    }

    fn next_revision(&mut self) -> u64 {
        #[cfg(simulation)]
        planted::before_revision(self);
        self.revision = self.shared_revision.unwrap_or(self.revision + 1);
        self.revision
    }

    fn merge(
        &mut self,
        at: LogTime,
        member: NodeId,
        all: impl Iterator<Item = (Owner, Remembered)>,
    ) -> Outcome {
        let (mut stored, mut dropped) = (0, Vec::new());
        for (owner, remembered) in all {
            let last = self.merged.entry(member).or_default();
            if remembered.number <= *last {
                continue;
            }
            *last = remembered.number;
            let (session, seq, number) = (remembered.session, remembered.seq, remembered.number);
            // The request may have been ordered before the member gave up waiting for it.
            let admission = if session == 0 {
                Admission::New
            } else {
                self.sessions
                    .admit(Asked::remembered(owner, session, seq), at.unix_ms)
            };
            let outcome = match admission {
                Admission::Answered(Outcome::Done { .. } | Outcome::Differs { .. }) => {
                    stored += 1;
                    continue;
                }
                Admission::Answered(Outcome::Cancelled) => Outcome::Cancelled,
                _ => self.merge_one(member, remembered),
            };
            if outcome == Outcome::Cancelled {
                self.drop_remembered(member, number);
                dropped.push(number);
            } else {
                stored += 1;
            }
            self.sessions.record(session, seq, owner, &outcome);
        }
        Outcome::Merged { stored, dropped }
    }

    fn merge_one(&mut self, member: NodeId, remembered: Remembered) -> Outcome {
        if !Item::yields_to(self.get(&*remembered.key), member, &remembered) {
            return Outcome::Cancelled;
        }
        match remembered.value {
            Some(value) => {
                let origin = Origin {
                    unix_ms: remembered.unix_ms,
                    member,
                    number: remembered.number,
                };
                self.set(remembered.key.into(), value, origin)
            }
            None => self.delete(remembered.key.as_bytes()),
        }
    }

    fn drop_remembered(&mut self, member: NodeId, number: u64) {
        self.dropped += 1;
        let last = self.dropped_last.entry(member).or_default();
        if last.len() == DROPPED_MAX {
            last.pop_front();
        }
        last.push_back(number);
    }

    fn revoke(&mut self, lease: u64) -> Outcome {
        let Some(keys) = self.leases.revoke(lease) else {
            return Outcome::NoLease;
        };
        self.delete_together(&keys);
        Outcome::Done {
            revision: self.revision,
        }
    }

    fn delete_together(&mut self, keys: &[Key]) {
        self.together(|state| {
            for key in keys {
                state.delete(key);
            }
        });
    }

    /// Removes the keys whose lifetime or lease is over.
    fn expire(&mut self, at: LogTime) {
        if self.leases.first_due().is_none_or(|due| due > at.unix_ms) {
            return;
        }
        let ended = self.leases.end_due(at.unix_ms);
        self.delete_together(&ended);
    }

    fn swap(&mut self, at: LogTime, key: Key, old: &Value, new: Value, lifetime: Lifetime) -> Outcome {
        let item = self.items.get(&key);
        let present = item.map_or(&[][..], |item| item.value.as_ref());
        if present == old.as_ref() {
            self.set_for(key, new, lifetime, Origin::quorum(at), at)
        } else {
            differs(item)
        }
    }

    fn set_for(
        &mut self,
        key: Key,
        value: Value,
        lifetime: Lifetime,
        origin: Origin,
        at: LogTime,
    ) -> Outcome {
        let former_lease = self.leases.lease_of(&key);
        if !self.leases.bind(&key, lifetime, at.unix_ms) {
            return Outcome::NoLease;
        }
        self.put(key, value, origin, former_lease)
    }

    fn set(&mut self, key: Key, value: Value, origin: Origin) -> Outcome {
        let former_lease = self.leases.lease_of(&key);
        self.leases.unbind(&key);
        self.put(key, value, origin, former_lease)
    }

    /// Stores a value that ends when the present one would have.
    fn rewrite(&mut self, key: Key, value: Value, origin: Origin) -> Outcome {
        let former_lease = self.leases.lease_of(&key);
        self.put(key, value, origin, former_lease)
    }

    fn delete(&mut self, key: &[u8]) -> Outcome {
        let Some((key, item)) = self.items.remove_entry(key) else {
            return differs(None);
        };
        self.bytes -= size(&key, &item);
        let before = Some(item.into_record(self.leases.lease_of(&key)));
        self.leases.unbind(&key);
        let revision = self.next_revision();
        let trace = Trace {
            created: 0,
            version: 0,
            lease: 0,
            before,
        };
        self.history.push(Event {
            revision,
            key,
            value: None,
            trace: self.history.is_traced().then(|| trace.into()),
        });
        Outcome::Done { revision }
    }

    /// Stores a value under a key that has its new lifetime already.
    fn put(&mut self, key: Key, value: Value, origin: Origin, former_lease: u64) -> Outcome {
        let revision = self.next_revision();
        let item = Item {
            value: value.clone(),
            revision,
            unix_ms: origin.unix_ms,
            member: origin.member,
            number: origin.number,
            lineage: Lineage::default(),
        };
        self.bytes += size(&key, &item);
        let place = self.items.entry(key);
        // The event shares the bytes of the stored key, so the history holds no copies of it.
        let key = place.key().clone();
        let (item, before) = match place {
            Place::Vacant(place) => (place.insert(item), None),
            Place::Occupied(mut place) => {
                let before = place.insert(item);
                self.bytes -= size(&key, &before);
                (place.into_mut(), Some(before))
            }
        };
        let trace = self.history.is_traced().then(|| {
            item.lineage = Lineage {
                created: before.as_ref().map_or(revision, Item::created),
                version: before.as_ref().map_or(1, |before| before.version() + 1),
            };
            Trace {
                created: item.lineage.created,
                version: item.lineage.version,
                lease: self.leases.lease_of(&key),
                before: before.map(|before| before.into_record(former_lease)),
            }
        });
        self.history.push(Event {
            revision,
            key,
            value: Some(value),
            trace: trace.map(Into::into),
        });
        Outcome::Done { revision }
    }
}

fn differs(item: Option<&Item>) -> Outcome {
    Outcome::Differs {
        value: item.map(|item| item.value.clone()),
        revision: item.map_or(0, |item| item.revision),
    }
}

fn size(key: &[u8], item: &Item) -> u64 {
    (key.len() + item.value.as_ref().len()) as u64
}

impl State for KvState {
    type Command = Command;
    type Outcome = Vec<Outcome>;
    const SERVICE: &'static str = "kv";

    fn apply(&mut self, at: LogTime, command: Command) -> Vec<Outcome> {
        // The bugs that can be planted change what is applied, and what a snapshot brings back.
        #[cfg(simulation)]
        let command = planted::before(self, at, command);
        let Command::Batch(requests) = command;
        self.expire(at);
        requests
            .into_iter()
            .map(|request| self.request_with_reads(at, request))
            .collect()
    }

    fn may_take_long(&self, at: LogTime, command: &Command) -> bool {
        self.is_much_work(at, command)
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let written = snapshot::Frozen::of(self).write(&mut bytes);
        written.expect("a vector takes everything");
        bytes
    }

    fn freeze(&self) -> Frozen {
        let frozen = snapshot::Frozen::of(self);
        Box::new(move |to| frozen.write(to))
    }

    fn restore(mut bytes: &[u8]) -> Result<Self, RestoreError> {
        Self::read(&mut bytes)
    }

    fn read(from: &mut dyn io::Read) -> Result<Self, RestoreError> {
        let state = snapshot::read(from)?;
        #[cfg(simulation)]
        let state = planted::restored(state);
        Ok(state)
    }

    fn count_from(&mut self, number: u64) {
        self.revision = self.revision.max(number);
        // Watchers that resume from a revision of the old group are told to read the keys anew.
        self.history.begin_after(self.revision);
        self.sessions.count_from(number);
        self.leases.count_from(number);
        self.journals.count_from(number);
        // A group that begins with what a cache had follows nobody.
        self.extent = None;
    }

    fn describe(command: &Command) -> Words {
        describe::describe(command)
    }
}

#[cfg(test)]
mod tests;
