//! What expires: keys with a lifetime of their own, and leases with the keys that are attached to them.
//!
//! Time is that of the replicated log. What is due ends before the next command is carried out, whatever that
//! is. When there is no other command, the leader orders `Change::Expire`.

use std::collections::{BTreeMap, BTreeSet};

use kv_api::Lifetime;
use serde::{Deserialize, Serialize};

use super::{Key, Owner};

/// Leases that exist at a time; a further one is refused.
pub(super) const LEASES_MAX: usize = 65_536;

/// All leases, and all keys that expire.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(super) struct Leases {
    last: u64,
    open: BTreeMap<u64, Lease>,
    keys: BTreeMap<Key, Bound>,
    /// Lease id and owner, for leases of callers with a token. Snapshots hold them in a part of their own.
    #[serde(skip)]
    owners: BTreeMap<u64, Owner>,
    /// The end of each lease and key, in milliseconds since the Unix epoch, the earliest first.
    #[serde(skip)]
    due: BTreeSet<(u64, Due)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Lease {
    ttl_ms: u64,
    ends_ms: u64,
    keys: BTreeSet<Key>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Bound {
    /// Ends at this time, in milliseconds since the Unix epoch.
    At(u64),
    /// Ends with the lease of this id.
    Lease(u64),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Due {
    Lease(u64),
    Key(Key),
}

impl Leases {
    /// Whether a snapshot can leave the leases out.
    pub(super) fn is_untouched(&self) -> bool {
        self.last == 0 && self.keys.is_empty() && self.open.is_empty()
    }

    /// Recomputes the fields that snapshots do not hold.
    pub(super) fn index(&mut self) {
        let leases = self
            .open
            .iter()
            .map(|(id, lease)| (lease.ends_ms, Due::Lease(*id)));
        let keys = self.keys.iter().filter_map(|(key, bound)| match bound {
            Bound::At(ends_ms) => Some((*ends_ms, Due::Key(key.clone()))),
            Bound::Lease(_) => None,
        });
        self.due = leases.chain(keys).collect();
    }

    /// Makes the ids of all later leases greater than `number`.
    pub(super) fn count_from(&mut self, number: u64) {
        self.last = self.last.max(number);
    }

    pub(super) fn count(&self) -> usize {
        self.open.len()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = u64> {
        self.open.keys().copied()
    }

    /// When the first lease ends, in milliseconds since the Unix epoch.
    pub(super) fn first_end(&self) -> Option<u64> {
        self.open.values().map(|lease| lease.ends_ms).min()
    }

    /// The owner of a lease; none when there is no such lease.
    pub(super) fn owner(&self, id: u64) -> Option<Owner> {
        self.has(id)
            .then(|| self.owners.get(&id).copied().unwrap_or_default())
    }

    /// Lease id and owner, for leases of callers with a token.
    pub(super) const fn owners(&self) -> &BTreeMap<u64, Owner> {
        &self.owners
    }

    /// The inverse of [`Leases::owners`].
    pub(super) fn set_owners(&mut self, owners: BTreeMap<u64, Owner>) {
        self.owners = owners;
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.open.contains_key(&id)
    }

    /// When the next key or lease ends, in milliseconds since the Unix epoch; none when nothing ends.
    pub(super) fn first_due(&self) -> Option<u64> {
        self.due.first().map(|(ends_ms, _)| *ends_ms)
    }

    /// When a key expires, in milliseconds since the Unix epoch; none if it does not.
    pub(super) fn ends(&self, key: &[u8]) -> Option<u64> {
        match self.keys.get(key)? {
            Bound::At(ends_ms) => Some(*ends_ms),
            Bound::Lease(id) => self.open.get(id).map(|lease| lease.ends_ms),
        }
    }

    /// Id of the lease with which a key ends; 0 for none.
    pub(super) fn lease_of(&self, key: &[u8]) -> u64 {
        match self.keys.get(key) {
            Some(Bound::Lease(id)) => *id,
            _ => 0,
        }
    }

    /// A lease's TTL in milliseconds, its end in milliseconds since the Unix epoch, and its keys.
    pub(super) fn get(&self, id: u64) -> Option<(u64, u64, impl Iterator<Item = &Key>)> {
        let lease = self.open.get(&id)?;
        Some((lease.ttl_ms, lease.ends_ms, lease.keys.iter()))
    }

    /// Grants a lease and returns its id; none when there are too many.
    pub(super) fn grant(&mut self, owner: Owner, ttl_ms: u64, now_ms: u64) -> Option<u64> {
        if self.open.len() >= LEASES_MAX {
            return None;
        }
        self.last += 1;
        // A client may have chosen this id.
        while self.has(self.last) {
            self.last += 1;
        }
        self.begin(self.last, owner, ttl_ms, now_ms);
        Some(self.last)
    }

    /// Grants a lease with this id. Returns `false` when there is one already, and none when there are too many.
    pub(super) fn grant_as(&mut self, id: u64, owner: Owner, ttl_ms: u64, now_ms: u64) -> Option<bool> {
        if self.has(id) {
            return Some(false);
        }
        if self.open.len() >= LEASES_MAX {
            return None;
        }
        self.begin(id, owner, ttl_ms, now_ms);
        Some(true)
    }

    fn begin(&mut self, id: u64, owner: Owner, ttl_ms: u64, now_ms: u64) {
        let lease = Lease {
            ttl_ms,
            ends_ms: now_ms.saturating_add(ttl_ms),
            keys: BTreeSet::new(),
        };
        self.due.insert((lease.ends_ms, Due::Lease(id)));
        self.open.insert(id, lease);
        if owner != Owner::NOBODY {
            self.owners.insert(id, owner);
        }
    }

    /// Renews a lease for its whole TTL. Returns the TTL in milliseconds, or none when there is no such
    /// lease.
    pub(super) fn keep_alive(&mut self, id: u64, now_ms: u64) -> Option<u64> {
        let lease = self.open.get_mut(&id)?;
        self.due.remove(&(lease.ends_ms, Due::Lease(id)));
        lease.ends_ms = now_ms.saturating_add(lease.ttl_ms);
        self.due.insert((lease.ends_ms, Due::Lease(id)));
        Some(lease.ttl_ms)
    }

    /// Ends a lease. Returns the keys that end with it, or none when there is no such lease. The caller has to remove them.
    /// Until then they name the lease, so that the history can tell it.
    pub(super) fn revoke(&mut self, id: u64) -> Option<Vec<Key>> {
        let lease = self.open.remove(&id)?;
        self.due.remove(&(lease.ends_ms, Due::Lease(id)));
        self.owners.remove(&id);
        Some(lease.keys.into_iter().collect())
    }

    /// Gives a key this lifetime. Returns `false`, and changes nothing, when there is no such lease.
    pub(super) fn bind(&mut self, key: &Key, lifetime: Lifetime, now_ms: u64) -> bool {
        if let Lifetime::Lease(id) = lifetime
            && !self.has(id)
        {
            return false;
        }
        self.unbind(key);
        let bound = match lifetime {
            Lifetime::Forever => return true,
            Lifetime::Millis(millis) => {
                let ends_ms = now_ms.saturating_add(millis);
                self.due.insert((ends_ms, Due::Key(key.clone())));
                Bound::At(ends_ms)
            }
            Lifetime::Lease(id) => {
                if let Some(lease) = self.open.get_mut(&id) {
                    lease.keys.insert(key.clone());
                }
                Bound::Lease(id)
            }
        };
        self.keys.insert(key.clone(), bound);
        true
    }

    /// Ends a key's lifetime: it does not expire.
    pub(super) fn unbind(&mut self, key: &[u8]) {
        let Some((key, bound)) = self.keys.remove_entry(key) else {
            return;
        };
        match bound {
            Bound::At(ends_ms) => {
                self.due.remove(&(ends_ms, Due::Key(key)));
            }
            Bound::Lease(id) => {
                if let Some(lease) = self.open.get_mut(&id) {
                    lease.keys.remove(&key);
                }
            }
        }
    }

    /// Ends what is due. Returns the keys that ended, the earliest first.
    pub(super) fn end_due(&mut self, now_ms: u64) -> Vec<Key> {
        let mut ended = Vec::new();
        while let Some((ends_ms, due)) = self.due.pop_first() {
            if ends_ms > now_ms {
                self.due.insert((ends_ms, due));
                break;
            }
            match due {
                Due::Lease(id) => ended.extend(self.revoke(id).unwrap_or_default()),
                Due::Key(key) => {
                    self.keys.remove(&key);
                    ended.push(key);
                }
            }
        }
        ended
    }
}
