//! Expiry: keys with their own TTL, and leases with their attached keys.
//!
//! Time comes from the Raft log. Everything that is due expires before the next command is applied. If there is no
//! other command, the leader proposes `Change::Expire`.

use std::collections::{BTreeMap, BTreeSet};

use kv_api::Lifetime;
use replication::LogTime;
use serde::{Deserialize, Serialize};

use crate::{Key, KvState, Outcome, Owner};

/// Maximum number of leases.
pub(crate) const LEASES_MAX: usize = 65_536;

/// All leases, and all keys that expire.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(crate) struct Leases {
    last: u64,
    open: BTreeMap<u64, Lease>,
    keys: BTreeMap<Key, KeyExpiry>,
    /// Owners by lease ID, for leases granted to a token. Snapshots store them in a separate section.
    #[serde(skip)]
    owners: BTreeMap<u64, Owner>,
    /// Index of leases and keys by expiry time, in milliseconds since the Unix epoch.
    #[serde(skip)]
    due: BTreeSet<(u64, Expiring)>,
}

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
        self.last == 0 && self.keys.is_empty() && self.open.is_empty()
    }

    /// Recomputes the derived fields, which snapshots do not store, after the leases were loaded from one.
    pub(crate) fn index(&mut self) {
        let leases = self
            .open
            .iter()
            .map(|(id, lease)| (lease.ends_ms, Expiring::Lease(*id)));
        let keys = self.keys.iter().filter_map(|(key, expiry)| match expiry {
            KeyExpiry::At(ends_ms) => Some((*ends_ms, Expiring::Key(key.clone()))),
            KeyExpiry::Lease(_) => None,
        });
        self.due = leases.chain(keys).collect();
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

    /// When the next lease expires, in milliseconds since the Unix epoch.
    pub(crate) fn first_end(&self) -> Option<u64> {
        self.open.values().map(|lease| lease.ends_ms).min()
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

    fn has(&self, id: u64) -> bool {
        self.open.contains_key(&id)
    }

    /// When the next key or lease expires, in milliseconds since the Unix epoch.
    pub(crate) fn first_due(&self) -> Option<u64> {
        self.due.first().map(|(ends_ms, _)| *ends_ms)
    }

    /// When a key expires, in milliseconds since the Unix epoch; `None` if it never does.
    pub(crate) fn ends(&self, key: &[u8]) -> Option<u64> {
        match self.keys.get(key)? {
            KeyExpiry::At(ends_ms) => Some(*ends_ms),
            KeyExpiry::Lease(id) => self.open.get(id).map(|lease| lease.ends_ms),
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

    /// Grants a lease and returns its ID; `None` if [`LEASES_MAX`] is reached.
    pub(crate) fn grant(&mut self, owner: Owner, ttl_ms: u64, now_ms: u64) -> Option<u64> {
        if self.open.len() >= LEASES_MAX {
            return None;
        }
        self.last += 1;
        // Skip IDs that clients have chosen.
        while self.has(self.last) {
            self.last += 1;
        }
        self.insert(self.last, owner, ttl_ms, now_ms);
        Some(self.last)
    }

    /// Grants a lease with the given ID. Returns `Some(false)` if the ID is in use, and `None` if [`LEASES_MAX`] is
    /// reached.
    pub(crate) fn grant_as(&mut self, id: u64, owner: Owner, ttl_ms: u64, now_ms: u64) -> Option<bool> {
        if self.has(id) {
            return Some(false);
        }
        if self.open.len() >= LEASES_MAX {
            return None;
        }
        self.insert(id, owner, ttl_ms, now_ms);
        Some(true)
    }

    fn insert(&mut self, id: u64, owner: Owner, ttl_ms: u64, now_ms: u64) {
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
    pub(crate) fn keep_alive(&mut self, id: u64, now_ms: u64) -> Option<u64> {
        let lease = self.open.get_mut(&id)?;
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
        self.keys.insert(key.clone(), expiry);
    }

    /// Removes a key's TTL or lease.
    pub(crate) fn unbind(&mut self, key: &[u8]) {
        let Some((key, expiry)) = self.keys.remove_entry(key) else {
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
    /// When a key expires, in milliseconds since the Unix epoch; `None` if it has neither a TTL nor a lease.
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

    /// When the next lease expires, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn first_lease_end(&self) -> Option<u64> {
        self.leases.first_end()
    }

    /// A lease's TTL in milliseconds, its expiry in milliseconds since the Unix epoch, and its keys.
    #[must_use]
    pub fn lease(&self, id: u64) -> Option<(u64, u64, Vec<Key>)> {
        let (ttl_ms, ends_ms, keys) = self.leases.get(id)?;
        Some((ttl_ms, ends_ms, keys.cloned().collect()))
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
