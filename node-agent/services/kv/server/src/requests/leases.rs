//! Lease queries. Grants, renewals and revocations enter through `Writes`; `expiry` removes what is due.
//!
//! No lease expires within a TTL of an acknowledged renewal. Only the log removes a leased key.

pub(crate) mod clock;
pub(crate) mod expiry;
pub(crate) mod renewals;
pub(crate) mod timers;

use std::sync::Arc;

use kv_api::ApiResponse;
use kv_core::auth::AuthError;
use kv_core::etcd::{Declined, Span};
use kv_core::{Key, KvState, Owner};
use replication::Replica;

use crate::requests::access::{Grant, Level};
use crate::requests::peer::{LeaseQuery, LeaseStatus};
use crate::requests::reads::{Fetched, ReadBarrier};
use crate::requests::{RequestError, Requester, rows};
use renewals::Renewals;

/// The store chooses lease IDs above this for etcd's clients, some of which choose small IDs themselves.
pub const ETCD_IDS_ABOVE: u64 = 1 << 40;
/// The list of a lease's keys ends once its keys and values reach this size.
const PAGE_BYTES_MAX: usize = 1 << 20;

const DENIED: RequestError = RequestError::Declined(Declined::Auth(AuthError::Denied));

/// The number above which the group with this UUID chooses lease and session IDs. A client may keep a lease of a store
/// that was then rebuilt empty, and must not renew another client's lease under that ID.
///
/// The last 46 bits of a group's UUID are random. The result has at most 14 digits, which JavaScript and Lua keep exact.
/// It stays below the Unix time in microseconds, from which a restored group counts.
pub(crate) fn ids_above(group: u128) -> u64 {
    ETCD_IDS_ABOVE + u64::try_from(group % (1 << 46)).expect("46 bits fit")
}

/// Serves lease queries. A client sees only its own leases, unless it is an administrator.
pub struct Leases {
    replica: Replica<KvState>,
    barrier: Arc<ReadBarrier>,
    renewals: Renewals,
}

/// A lease that has not expired.
#[derive(Debug)]
pub struct LeaseInfo {
    /// The granted TTL, in milliseconds.
    pub ttl_ms: u64,
    /// When the lease expires, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
    /// The attached keys.
    pub keys: Vec<Key>,
}

impl Leases {
    pub(crate) fn new(barrier: Arc<ReadBarrier>, renewals: Renewals) -> Self {
        Self {
            replica: barrier.replica.clone(),
            barrier,
            renewals,
        }
    }

    /// Completes a lease's expiry time, which only the leader knows if the lease is leader-timed. Returns `None` if the
    /// lease has gone meanwhile. A local read gives the upper bound: the full TTL.
    async fn timed(
        &self,
        id: u64,
        lease: LeaseInfo,
        requester: Requester<'_>,
    ) -> Result<Option<LeaseInfo>, RequestError> {
        if lease.expires_ms != u64::MAX {
            return Ok(Some(lease));
        }
        let query = LeaseQuery {
            lease: id,
            owner: Owner::NONE,
            renews: false,
        };
        let remaining_ms = match requester.terms.local {
            true => lease.ttl_ms,
            false => match self.renewals.ask(query, requester.deadline).await? {
                LeaseStatus::Running { remaining_ms, .. } => remaining_ms,
                LeaseStatus::Missing => return Ok(None),
                _ => 0,
            },
        };
        let expires_ms = self.replica.unix_ms().saturating_add(remaining_ms);
        Ok(Some(LeaseInfo { expires_ms, ..lease }))
    }

    /// A lease with its remaining TTL, and the values of the attached keys that the client may read.
    ///
    /// # Errors
    /// When the lease belongs to another token, or the deadline passes.
    pub async fn describe(&self, id: u64, requester: Requester<'_>) -> Result<ApiResponse, RequestError> {
        let read = |state: &KvState| {
            let lease = lookup(state, id);
            let expires = lease.as_ref().map(|lease| lease.expires_ms);
            let described = check_owner(state, id, requester.grant)
                .map(|()| lease.map(|mut lease| (page(state, std::mem::take(&mut lease.keys)), lease)));
            (described, expires)
        };
        let found = if requester.terms.local {
            let is_recovered = self.barrier.recovered(requester.deadline).await;
            is_recovered.then(|| self.replica.local(|state| read(state).0))
        } else {
            self.barrier.unexpired(requester.deadline, read).await
        };
        let Some(((items, more), lease)) = found.ok_or(RequestError::Timeout)?? else {
            return Ok(ApiResponse::default());
        };
        let Some(LeaseInfo { expires_ms, .. }) = self.timed(id, lease, requester).await? else {
            return Ok(ApiResponse::default());
        };
        Ok(requester.grant.hide_unreadable_keys(ApiResponse {
            valid: true,
            lease: Some(id),
            ttl_ms: Some(self.remaining_ms(expires_ms)),
            items: Some(rows::loaded(items).await),
            more,
            ..ApiResponse::default()
        }))
    }

    /// Looks a lease up; the value is `None` if it does not exist. With `with_keys`, lists all attached keys that the
    /// client may read.
    ///
    /// # Errors
    /// When the lease belongs to another token, a user may not read one of the keys, or the deadline passes.
    pub async fn inspect(
        &self,
        id: u64,
        with_keys: bool,
        requester: Requester<'_>,
    ) -> Result<Fetched<Option<LeaseInfo>>, RequestError> {
        let read = |state: &KvState| {
            check_owner(state, id, requester.grant)?;
            if with_keys && requester.grant.is_denied_lease(state, id) {
                return Err(DENIED);
            }
            let keys = |all| if with_keys { all } else { Vec::new() };
            Ok(lookup(state, id).map(|lease| LeaseInfo {
                keys: keys(lease.keys),
                ..lease
            }))
        };
        let memory = |found: &Result<Option<LeaseInfo>, RequestError>| {
            let keys = found.iter().flatten().flat_map(|lease| &lease.keys);
            keys.map(|key| size_of_val(key) + key.len()).sum()
        };
        let mut fetched = self
            .barrier
            .fetch(requester.deadline, read, memory)
            .await?
            .transpose()?;
        if let Some(mut lease) = fetched.value.take() {
            lease
                .keys
                .retain(|key| requester.grant.allows_span(Level::Read, &Span::one(key.clone())));
            fetched.value = self.timed(id, lease, requester).await?;
        }
        Ok(fetched)
    }

    /// The IDs of all leases that the client may see.
    ///
    /// # Errors
    /// When a user may not read all their keys, or the deadline passes.
    pub async fn list(&self, requester: Requester<'_>) -> Result<Fetched<Vec<u64>>, RequestError> {
        let read = |state: &KvState| {
            let mut leases = state.lease_ids();
            leases.retain(|lease| requester.grant.may_inspect(state, *lease));
            let is_denied = |lease: &u64| requester.grant.is_denied_lease(state, *lease);
            match requester.grant.is_guest() || leases.iter().any(is_denied) {
                true => Err(DENIED),
                false => Ok(leases),
            }
        };
        // The response holds a second copy of the list.
        let memory =
            |leases: &Result<Vec<u64>, _>| leases.as_ref().map_or(0, |all| 2 * size_of_val(&all[..]));
        self.barrier
            .fetch(requester.deadline, read, memory)
            .await?
            .transpose()
    }

    /// Milliseconds left until `expires_ms`, by this member's clock.
    #[must_use]
    pub fn remaining_ms(&self, expires_ms: u64) -> u64 {
        expires_ms.saturating_sub(self.replica.unix_ms())
    }
}

fn lookup(state: &KvState, id: u64) -> Option<LeaseInfo> {
    let (ttl_ms, expires_ms, keys) = state.lease(id)?;
    Some(LeaseInfo {
        ttl_ms,
        expires_ms,
        keys,
    })
}

fn check_owner(state: &KvState, id: u64, grant: &Grant) -> Result<(), RequestError> {
    match grant.may_inspect(state, id) {
        true => Ok(()),
        false => Err(RequestError::Declined(Declined::ForeignLease)),
    }
}

/// The keys with their values, and whether the list was cut short.
fn page(state: &KvState, keys: Vec<Key>) -> (Vec<rows::StoredRow>, bool) {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for key in keys {
        let Some(item) = state.get(&key) else { continue };
        if bytes >= PAGE_BYTES_MAX {
            return (page, true);
        }
        bytes += key.len() + item.value.len();
        page.push(rows::item(&key, item));
    }
    (page, false)
}
