//! Ownership of sessions and leases.
//!
//! A session belongs to the token that opened it. To callers with another token it appears not to exist, so no caller
//! can read another's outcomes. A lease belongs to the token that it was granted to.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{Change, Key, KvState};

/// A caller's identity: a digest of its token's name. It survives a rotation of the token, so retries are still
/// deduplicated. It is [`Owner::NONE`] if the store does not require tokens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner(u64);

impl Owner {
    /// The identity of the members themselves, and of all callers if the store does not require tokens.
    pub const NONE: Self = Self(0);

    /// The owner of offline writes that an edge cache accepted without a token. It is derived from the empty name,
    /// which no token can have.
    #[must_use]
    pub fn anonymous() -> Self {
        Self::of("")
    }

    /// The identity of a user of etcd's Auth API. It differs from that of a token with the same name.
    #[must_use]
    pub fn of_user(name: &str) -> Self {
        Self::of(&format!("\0user {name}"))
    }

    /// Maps [`Owner::anonymous`], which must not enter the log, to [`Owner::NONE`]. Other owners are unchanged.
    #[must_use]
    pub fn unmarked(self) -> Self {
        if self == Self::anonymous() {
            Self::NONE
        } else {
            self
        }
    }

    /// The identity of all callers whose token has this name.
    #[must_use]
    pub fn of(name: &str) -> Self {
        let digest = Sha256::digest(name.as_bytes());
        let number = digest
            .iter()
            .take(8)
            .fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
        Self(number.max(1))
    }
}

/// The sender of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// The owner of the request.
    pub owner: Owner,
    /// Whether the caller supplied the request ID. Otherwise the member that received the request assigned one from its
    /// own session.
    pub has_numbered: bool,
}

impl Change {
    /// The change as it enters the log: wrapped in [`Change::By`] if the caller has a token.
    #[must_use]
    pub fn asked_by(self, caller: Caller) -> Self {
        if caller.owner == Owner::NONE {
            return self;
        }
        Self::By {
            caller,
            change: Box::new(self),
        }
    }

    /// Unwraps a [`Change::By`]. Any other change gets the default caller.
    pub(crate) fn split_caller(self) -> (Caller, Self) {
        match self {
            Self::By { caller, change } => (caller, *change),
            other => (Caller::default(), other),
        }
    }
}

impl KvState {
    /// Whether a lease was granted to a token other than the caller's.
    #[must_use]
    pub fn is_foreign_lease(&self, lease: u64, caller: Owner) -> bool {
        let owner = self.leases.owner(lease);
        owner.is_some_and(|owner| owner != Owner::NONE && owner != caller)
    }

    /// Whether a caller may use the leases that a change renews, attaches keys to or revokes. No lease may belong to
    /// another token, and each key of a revoked lease must have one of the prefixes in `writable`.
    #[must_use]
    pub fn may_use_leases(&self, caller: Owner, writable: &[Arc<str>], change: &Change) -> bool {
        let Change::Revoke { lease } = change else {
            let mut leases = change.leases().into_iter();
            return !leases.any(|lease| self.is_foreign_lease(lease, caller));
        };
        let is_writable = |key: &Key| writable.iter().any(|prefix| key.starts_with(prefix.as_bytes()));
        !self.is_foreign_lease(*lease, caller)
            && self
                .leases
                .get(*lease)
                .is_none_or(|(_, _, mut keys)| keys.all(is_writable))
    }
}
