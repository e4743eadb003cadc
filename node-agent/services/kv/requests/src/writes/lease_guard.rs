//! Has the state machine check what may change while a proposal is in flight: who owns a lease, and what a user may do.

use std::borrow::Cow;

use kv_store::etcd::Declined;
use kv_store::{Change, KvState, Owner};
use replication::{Feature, Replica};

use crate::reads::ReadBarrier;
use crate::{RequestError, Requester};

/// Makes the state machine check a user's rights, which this member may know only in an outdated form.
pub(super) fn as_user(change: Change, requester: Requester<'_>) -> Change {
    match requester.grant.user() {
        Some((user, stamp)) => Change::AsUser {
            user: user.clone(),
            stamp,
            change: Box::new(change),
        },
        None => change,
    }
}

/// Returns the change to propose for `change`.
///
/// Once all members can read [`Change::Guarded`], the state machine checks the ownership. Until then this member checks
/// it before proposing, which misses changes to the lease while the proposal is in flight.
pub(super) async fn guard<'a>(
    replica: &Replica<KvState>,
    barrier: &ReadBarrier,
    change: &'a Change,
    requester: Requester<'_>,
) -> Result<Cow<'a, Change>, RequestError> {
    if let Some((user, stamp)) = requester.grant.user() {
        // The older entry needs no upgrade of the group, and serves all users who may write.
        if change.is_of_lease()
            && !requester.grant.writes_somewhere()
            && replica.supports(Feature::EtcdAlarms)
        {
            let (user, change) = (user.clone(), Box::new(change.clone()));
            return Ok(Cow::Owned(Change::AsLeaseUser { user, stamp, change }));
        }
        return Ok(Cow::Owned(as_user(change.clone(), requester)));
    }
    let (owner, revokes) = (requester.owner(), matches!(change, Change::Revoke { .. }));
    let is_exempt = owner == Owner::NONE
        || match revokes {
            true => requester.grant.is_administrator(),
            false => change.leases().is_empty(),
        };
    if is_exempt {
        return Ok(Cow::Borrowed(change));
    }
    let writable = if revokes {
        requester.grant.writable()
    } else {
        Vec::new()
    };
    if replica.supports(Feature::LeaseOwners) {
        let change = Box::new(change.clone());
        return Ok(Cow::Owned(Change::Guarded { writable, change }));
    }
    let check = |state: &KvState| state.may_use_leases(owner, &writable, change);
    // This member may lag behind the leader, and so may not know the lease or all of its keys yet.
    let check_locally = |state: &KvState| {
        let is_known = |lease: &u64| state.lease_owner(*lease).is_some();
        (!revokes && change.leases().iter().all(is_known)).then(|| check(state))
    };
    let is_allowed = match replica.local(check_locally) {
        None => barrier.linearizable(requester.deadline, check).await,
        known => known,
    };
    match is_allowed {
        Some(true) => Ok(Cow::Borrowed(change)),
        Some(false) => Err(RequestError::Declined(Declined::ForeignLease)),
        // Do not report a timeout for a retry: a timeout promises that the request was not applied, but an earlier
        // attempt may have been.
        None if requester.may_be_retry() => Err(RequestError::LeaseOwnerUnknown),
        None => Err(RequestError::Timeout),
    }
}
