//! Has the state machine check what may change while a proposal is in flight: who owns a lease, and what a user may do.

use std::borrow::Cow;

use kv_core::auth::Need;
use kv_core::{Change, Owner};

use crate::requests::Requester;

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
pub(super) fn guard<'a>(change: &'a Change, requester: Requester<'_>) -> Cow<'a, Change> {
    if let Some((user, stamp)) = requester.grant.user() {
        // `AsUser` refuses the leases of a user who may write no key.
        if change.is_of_lease() && !requester.grant.permits(Need::WriteSomewhere) {
            let (user, change) = (user.clone(), Box::new(change.clone()));
            return Cow::Owned(Change::AsLeaseUser { user, stamp, change });
        }
        return Cow::Owned(as_user(change.clone(), requester));
    }
    let revokes = matches!(change, Change::Revoke { .. });
    let is_exempt = requester.owner() == Owner::NONE
        || match revokes {
            true => requester.grant.is_administrator(),
            false => change.leases().is_empty(),
        };
    if is_exempt {
        return Cow::Borrowed(change);
    }
    let writable = if revokes {
        requester.grant.writable()
    } else {
        Vec::new()
    };
    let change = Box::new(change.clone());
    Cow::Owned(Change::Guarded { writable, change })
}
