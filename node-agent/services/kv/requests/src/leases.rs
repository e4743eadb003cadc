//! Lease queries. Granting, renewing and revoking a lease are writes; `expiry` removes what is due.

pub(crate) mod expiry;

use std::sync::Arc;

use kv_api::{ApiResponse, Row};
use kv_store::etcd::{Declined, Span};
use kv_store::{Key, KvState};
use replication::Replica;

use crate::access::{Grant, Level};
use crate::reads::{Fetched, ReadBarrier};
use crate::{RequestError, Requester, rows};

/// The list of a lease's keys ends once its keys and values reach this size.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// Serves lease queries. A client sees only its own leases, unless it is an administrator.
pub struct Leases {
    replica: Replica<KvState>,
    barrier: Arc<ReadBarrier>,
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
    pub(crate) fn new(barrier: Arc<ReadBarrier>) -> Self {
        Self {
            replica: barrier.replica.clone(),
            barrier,
        }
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
                .map(|()| lease.map(|lease| (lease.expires_ms, page(state, lease.keys))));
            (described, expires)
        };
        let found = if requester.terms.local {
            let is_recovered = self.barrier.recovered(requester.deadline).await;
            is_recovered.then(|| self.replica.local(|state| read(state).0))
        } else {
            self.barrier.unexpired(requester.deadline, read).await
        };
        let Some((expires_ms, (items, more))) = found.ok_or(RequestError::Timeout)?? else {
            return Ok(ApiResponse::default());
        };
        Ok(requester.grant.hide_unreadable_keys(ApiResponse {
            valid: true,
            lease: Some(id),
            ttl_ms: Some(self.remaining_ms(expires_ms)),
            items: Some(items),
            more,
            ..ApiResponse::default()
        }))
    }

    /// Looks a lease up; the value is `None` if it does not exist. With `with_keys`, lists all attached keys that the
    /// client may read.
    ///
    /// # Errors
    /// When the lease belongs to another token, or the deadline passes.
    pub async fn inspect(
        &self,
        id: u64,
        with_keys: bool,
        requester: Requester<'_>,
    ) -> Result<Fetched<Option<LeaseInfo>>, RequestError> {
        let read = |state: &KvState| {
            check_owner(state, id, requester.grant)?;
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
        if let Some(lease) = &mut fetched.value {
            lease
                .keys
                .retain(|key| requester.grant.allows_span(Level::Read, &Span::one(key.clone())));
        }
        Ok(fetched)
    }

    /// The IDs of all leases that the client may see.
    ///
    /// # Errors
    /// When the deadline passes.
    pub async fn list(&self, requester: Requester<'_>) -> Result<Fetched<Vec<u64>>, RequestError> {
        let read = |state: &KvState| {
            let mut leases = state.lease_ids();
            leases.retain(|lease| requester.grant.may_inspect(state, *lease));
            leases
        };
        // The response holds a second copy of the list.
        let memory = |leases: &Vec<u64>| 2 * size_of_val(&leases[..]);
        self.barrier.fetch(requester.deadline, read, memory).await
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
fn page(state: &KvState, keys: Vec<Key>) -> (Vec<Row>, bool) {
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
