//! Expiry: keys with their own TTL, and leases with their attached keys.
//!
//! Time comes from the Raft log. Everything that is due expires before the next command is applied. If there is no
//! other command, the leader proposes `Change::Expire`.
//!
//! A *leader-timed* lease, which log format 5 adds, has no expiry time here. The leader keeps that time in memory, so a
//! renewal needs no log entry, and proposes `Change::ExpireLeases` when it has passed. Older leases are *log-timed*: see
//! `legacy.rs`.

use std::collections::{BTreeMap, BTreeSet};

use kv_api::Lifetime;
use replication::LogTime;
use serde::{Deserialize, Serialize};

use crate::keyspace::Tree;
use crate::{Declined, Key, KvState, Outcome, Owner};

/// All leases, and all keys that expire.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(crate) struct Leases {
    last: u64,
    open: BTreeMap<u64, Lease>,
    keys: Tree<KeyExpiry>,
    /// The leader-timed leases by ID, each with the log index at which its TTL started. Snapshots store them in a separate
    /// section.
    #[serde(skip)]
    leader_timed: BTreeMap<u64, u64>,
    /// The same leases as pairs of log index and ID.
    #[serde(skip)]
    started: BTreeSet<(u64, u64)>,
    /// Owners by lease ID, for leases granted to a token. Snapshots store them in a separate section.
    #[serde(skip)]
    owners: BTreeMap<u64, Owner>,
    /// Index of leases and keys by expiry time, in milliseconds since the Unix epoch.
    #[serde(skip)]
    due: BTreeSet<(u64, Expiring)>,
}

/// A leader-timed lease, and the log index at which its TTL started. The index tells it from a later lease with the same
/// ID. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeaseStart {
    /// Index of the log entry that granted the lease, or that renewed it last.
    pub index: u64,
    /// ID of the lease.
    pub lease: u64,
}

/// The request for a leader-timed lease. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewLease {
    /// ID of the lease; 0 lets the store choose.
    pub lease: u64,
    /// An ID that the store chooses is greater than this.
    pub above: u64,
    /// The TTL in milliseconds.
    pub ttl_ms: u64,
}

/// The `ends_ms` of a leader-timed lease.
const NEVER: u64 = u64::MAX;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Lease {
    ttl_ms: u64,
    ends_ms: u64,
    keys: BTreeSet<Key>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum KeyExpiry {
    /// The key expires at this time, in milliseconds since the Unix epoch.
    At(u64),
    /// The key expires with the lease of this ID.
    Lease(u64),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Expiring {
    Lease(u64),
    Key(Key),
}

impl Leases {
    /// Whether a snapshot can leave the leases out.
    pub(crate) fn is_untouched(&self) -> bool {
        self.last == 0 && self.keys.len() == 0 && self.open.is_empty()
    }

    /// Recomputes the derived fields, which snapshots do not store, after the leases were loaded from one.
    pub(crate) fn index(&mut self) {
        let leases = self
            .open
            .iter()
            .filter(|(id, _)| !self.leader_timed.contains_key(id))
            .map(|(id, lease)| (lease.ends_ms, Expiring::Lease(*id)));
        let keys = self
            .keys
            .starting_at(b"")
            .filter_map(|(key, expiry)| match expiry {
                KeyExpiry::At(ends_ms) => Some((*ends_ms, Expiring::Key(key.clone()))),
                KeyExpiry::Lease(_) => None,
            });
        self.due = leases.chain(keys).collect();
    }

    /// A copy that knows only the lease or TTL of each key. It takes constant time.
    pub(crate) fn of_keys(&self) -> Self {
        Self {
            keys: self.keys.clone(),
            ..Self::default()
        }
    }

    /// The log index at which each leader-timed lease started, by ID.
    pub(crate) const fn leader_timed(&self) -> &BTreeMap<u64, u64> {
        &self.leader_timed
    }

    /// The inverse of [`Leases::leader_timed`].
    pub(crate) fn set_leader_timed(&mut self, leases: BTreeMap<u64, u64>) {
        self.started = leases.iter().map(|(id, index)| (*index, *id)).collect();
        self.leader_timed = leases;
    }

    /// Grants a leader-timed lease at a log index, and returns its ID; `None` if the requested ID is in use.
    pub(crate) fn open(&mut self, new: NewLease, owner: Owner, index: u64) -> Option<u64> {
        let id = match new.lease {
            0 => {
                self.count_from(new.above);
                self.next_id()
            }
            id if self.has(id) => return None,
            id => id,
        };
        self.insert(id, owner, new.ttl_ms, NEVER);
        self.due.remove(&(NEVER, Expiring::Lease(id)));
        self.start(id, index);
        Some(id)
    }

    fn start(&mut self, id: u64, index: u64) {
        if let Some(before) = self.leader_timed.insert(id, index) {
            self.started.remove(&(before, id));
        }
        self.started.insert((index, id));
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.last += 1;
        // Skip IDs that clients have chosen.
        while self.has(self.last) {
            self.last += 1;
        }
        self.last
    }

    /// The keys of a lease in order; `None` if it does not exist.
    pub(crate) fn keys(&self, id: u64) -> Option<&BTreeSet<Key>> {
        self.open.get(&id).map(|lease| &lease.keys)
    }

    /// Makes the IDs of all later leases greater than `number`.
    pub(crate) fn count_from(&mut self, number: u64) {
        self.last = self.last.max(number);
    }

    pub(crate) fn count(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u64> {
        self.open.keys().copied()
    }

    /// When the next log-timed lease expires, in milliseconds since the Unix epoch.
    pub(crate) fn first_end(&self) -> Option<u64> {
        let mut due = self.due.iter();
        due.find(|(_, what)| matches!(what, Expiring::Lease(_)))
            .map(|(ends_ms, _)| *ends_ms)
    }

    /// The owner of a lease; `None` if the lease does not exist.
    pub(crate) fn owner(&self, id: u64) -> Option<Owner> {
        self.has(id)
            .then(|| self.owners.get(&id).copied().unwrap_or_default())
    }

    /// Owners by lease ID, for leases granted to a token.
    pub(crate) const fn owners(&self) -> &BTreeMap<u64, Owner> {
        &self.owners
    }

    /// Restores the owners from a snapshot.
    pub(crate) fn set_owners(&mut self, owners: BTreeMap<u64, Owner>) {
        self.owners = owners;
    }

    pub(crate) fn has(&self, id: u64) -> bool {
        self.open.contains_key(&id)
    }

    /// When the next key or lease expires, in milliseconds since the Unix epoch.
    pub(crate) fn first_due(&self) -> Option<u64> {
        self.due.first().map(|(ends_ms, _)| *ends_ms)
    }

    /// When a key expires, in milliseconds since the Unix epoch; `None` if it never does, or if the leader decides.
    pub(crate) fn ends(&self, key: &[u8]) -> Option<u64> {
        match self.keys.get(key)? {
            KeyExpiry::At(ends_ms) => Some(*ends_ms),
            KeyExpiry::Lease(id) => self
                .open
                .get(id)
                .map(|lease| lease.ends_ms)
                .filter(|ends| *ends != NEVER),
        }
    }

    /// ID of the lease that a key is attached to; 0 for none.
    pub(crate) fn lease_of(&self, key: &[u8]) -> u64 {
        match self.keys.get(key) {
            Some(KeyExpiry::Lease(id)) => *id,
            _ => 0,
        }
    }

    /// A lease's TTL in milliseconds, its expiry in milliseconds since the Unix epoch, and its keys.
    pub(crate) fn get(&self, id: u64) -> Option<(u64, u64, impl Iterator<Item = &Key>)> {
        let lease = self.open.get(&id)?;
        Some((lease.ttl_ms, lease.ends_ms, lease.keys.iter()))
    }

    pub(crate) fn insert(&mut self, id: u64, owner: Owner, ttl_ms: u64, now_ms: u64) {
        let lease = Lease {
            ttl_ms,
            ends_ms: now_ms.saturating_add(ttl_ms),
            keys: BTreeSet::new(),
        };
        self.due.insert((lease.ends_ms, Expiring::Lease(id)));
        self.open.insert(id, lease);
        if owner != Owner::NONE {
            self.owners.insert(id, owner);
        }
    }

    /// Renews a lease for its full TTL. Returns the TTL in milliseconds, or `None` if the lease does not exist.
    pub(crate) fn keep_alive(&mut self, id: u64, at: LogTime) -> Option<u64> {
        let (lease, now_ms) = (self.open.get_mut(&id)?, at.unix_ms);
        if self.leader_timed.contains_key(&id) {
            // A member that did not know the lease yet has renewed it through the log. The leader restarts its timer.
            let ttl_ms = lease.ttl_ms;
            self.start(id, at.index);
            return Some(ttl_ms);
        }
        self.due.remove(&(lease.ends_ms, Expiring::Lease(id)));
        lease.ends_ms = now_ms.saturating_add(lease.ttl_ms);
        self.due.insert((lease.ends_ms, Expiring::Lease(id)));
        Some(lease.ttl_ms)
    }

    /// Removes a lease and returns its keys, or `None` if it does not exist. The caller must delete the keys. Until
    /// then they still refer to the lease, so that their delete events can record its ID.
    pub(crate) fn revoke(&mut self, id: u64) -> Option<Vec<Key>> {
        let lease = self.open.remove(&id)?;
        self.due.remove(&(lease.ends_ms, Expiring::Lease(id)));
        self.owners.remove(&id);
        if let Some(index) = self.leader_timed.remove(&id) {
            self.started.remove(&(index, id));
        }
        Some(lease.keys.into_iter().collect())
    }

    /// Whether a key can be given this lifetime. It cannot be attached to a lease that does not exist.
    pub(crate) fn can_bind(&self, lifetime: Lifetime) -> bool {
        lifetime.lease().is_none_or(|id| self.has(id))
    }

    /// Replaces a key's TTL or lease. The caller must have checked [`Leases::can_bind`].
    pub(crate) fn bind(&mut self, key: &Key, lifetime: Lifetime, now_ms: u64) {
        self.unbind(key);
        let expiry = match lifetime {
            Lifetime::Forever => return,
            Lifetime::Millis(millis) => {
                let ends_ms = now_ms.saturating_add(millis);
                self.due.insert((ends_ms, Expiring::Key(key.clone())));
                KeyExpiry::At(ends_ms)
            }
            Lifetime::Lease(id) => {
                if let Some(lease) = self.open.get_mut(&id) {
                    lease.keys.insert(key.clone());
                }
                KeyExpiry::Lease(id)
            }
        };
        self.keys.upsert(key.clone(), |_| expiry);
    }

    /// Removes a key's TTL or lease.
    pub(crate) fn unbind(&mut self, key: &[u8]) {
        // Look first, because a removal copies the nodes that a view shares.
        let is_bound = self.keys.get(key).is_some();
        let Some((key, expiry)) = is_bound.then(|| self.keys.remove(key)).flatten() else {
            return;
        };
        match expiry {
            KeyExpiry::At(ends_ms) => {
                self.due.remove(&(ends_ms, Expiring::Key(key)));
            }
            KeyExpiry::Lease(id) => {
                if let Some(lease) = self.open.get_mut(&id) {
                    lease.keys.remove(&key);
                }
            }
        }
    }

    /// Removes the leases and TTLs that are due, and returns their keys in order of expiry. The caller must delete the
    /// keys.
    pub(crate) fn take_expired(&mut self, now_ms: u64) -> Vec<Key> {
        let mut expired = Vec::new();
        while let Some((ends_ms, due)) = self.due.pop_first() {
            if ends_ms > now_ms {
                self.due.insert((ends_ms, due));
                break;
            }
            match due {
                Expiring::Lease(id) => expired.extend(self.revoke(id).unwrap_or_default()),
                Expiring::Key(key) => {
                    self.keys.remove(&key);
                    expired.push(key);
                }
            }
        }
        expired
    }
}

impl KvState {
    /// When a key expires, in milliseconds since the Unix epoch; `None` if it has neither a TTL nor a log-timed lease.
    #[must_use]
    pub fn ends(&self, key: impl AsRef<[u8]>) -> Option<u64> {
        self.leases.ends(key.as_ref())
    }

    /// When the next key or lease expires, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn first_due(&self) -> Option<u64> {
        self.leases.first_due()
    }

    /// Number of leases.
    #[must_use]
    pub fn leases(&self) -> usize {
        self.leases.count()
    }

    /// The owner of a lease; `None` if the lease does not exist.
    #[must_use]
    pub fn lease_owner(&self, id: u64) -> Option<Owner> {
        self.leases.owner(id)
    }

    /// The IDs of all leases.
    #[must_use]
    pub fn lease_ids(&self) -> Vec<u64> {
        self.leases.ids().collect()
    }

    /// Number of leader-timed leases.
    #[must_use]
    pub fn leader_timed_leases(&self) -> usize {
        self.leases.leader_timed.len()
    }

    /// Where a lease started; `None` if it is log-timed or does not exist.
    #[must_use]
    pub fn lease_start(&self, lease: u64) -> Option<LeaseStart> {
        let index = *self.leases.leader_timed.get(&lease)?;
        Some(LeaseStart { index, lease })
    }

    /// The leader-timed leases that started at or after a log index, in the order of their starts.
    pub fn leases_started_from(&self, index: u64) -> impl Iterator<Item = LeaseStart> {
        let started = self.leases.started.range((index, 0)..);
        started.map(|&(index, lease)| LeaseStart { index, lease })
    }

    /// A lease's TTL in milliseconds; `None` if it does not exist.
    #[must_use]
    pub fn lease_ttl(&self, lease: u64) -> Option<u64> {
        self.leases.get(lease).map(|(ttl_ms, ..)| ttl_ms)
    }

    /// Whether a key's own TTL has passed at `now_ms`. Never true for a leased key, whose lease may have been renewed.
    #[must_use]
    pub fn is_past_own_ttl(&self, key: &[u8], now_ms: u64) -> bool {
        matches!(self.leases.keys.get(key), Some(KeyExpiry::At(ends_ms)) if *ends_ms <= now_ms)
    }

    /// A lease's TTL in milliseconds, its expiry in milliseconds since the Unix epoch, and its keys. The expiry of a
    /// leader-timed lease is `u64::MAX`.
    #[must_use]
    pub fn lease(&self, id: u64) -> Option<(u64, u64, Vec<Key>)> {
        let (ttl_ms, ends_ms, keys) = self.leases.get(id)?;
        Some((ttl_ms, ends_ms, keys.cloned().collect()))
    }

    pub(crate) fn open_lease(&mut self, at: LogTime, new: NewLease, owner: Owner) -> Outcome {
        self.upgrade();
        match self.leases.open(new, owner, at.index) {
            Some(lease) => Outcome::Leased {
                lease,
                ttl_ms: new.ttl_ms,
            },
            None => Outcome::Declined(Declined::LeaseExists),
        }
    }

    /// Revokes the leases that have not been granted or renewed again since the leader found them due.
    pub(crate) fn expire_leases(&mut self, due: &[LeaseStart]) -> Outcome {
        for start in due {
            if self.lease_start(start.lease) == Some(*start) {
                self.revoke(start.lease);
            }
        }
        self.done()
    }

    pub(crate) fn revoke(&mut self, lease: u64) -> Outcome {
        let Some(keys) = self.leases.revoke(lease) else {
            return Outcome::NoLease;
        };
        self.delete_all(&keys);
        self.done()
    }

    /// Deletes the keys whose TTL or lease has expired.
    pub(crate) fn expire(&mut self, at: LogTime) {
        if self.leases.first_due().is_some_and(|due| due <= at.unix_ms) {
            let expired = self.leases.take_expired(at.unix_ms);
            self.delete_all(&expired);
        }
    }

    fn delete_all(&mut self, keys: &[Key]) {
        self.in_one_revision(|state| {
            for key in keys {
                state.delete(key);
            }
        });
    }
}
