//! The owner of numbered requests and of leases. A session belongs to the token that opened it. For callers with another
//! token it does not exist, so that nobody learns or is given a stranger's answer. A lease belongs to the token that
//! it was granted to.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{Change, Key, KvState};

/// A digest of the name of a caller's token. The token itself may be renewed under its name: a repeated
/// request then still counts as the same one. [`Owner::NOBODY`] where the store asks for no tokens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner(u64);

impl Owner {
    /// The callers of a store that asks for no tokens, and the members themselves.
    pub const NOBODY: Self = Self(0);

    /// Marks the offline writes that an edge cache accepted without a token. No token has the empty name.
    #[must_use]
    pub fn anonymous() -> Self {
        Self::of("")
    }

    /// [`Owner::NOBODY`] for [`Owner::anonymous`], which never enters the log.
    #[must_use]
    pub fn unmarked(self) -> Self {
        if self == Self::anonymous() {
            Self::NOBODY
        } else {
            self
        }
    }

    /// The owner that stands for all callers whose token has this name.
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

/// Who asks for a change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// The owner of the request.
    pub owner: Owner,
    /// Whether the caller numbered the request. Otherwise the member that was asked numbered it, in its own
    /// session.
    pub has_numbered: bool,
}

impl Change {
    /// The change as it enters the log: wrapped in [`Change::By`] if the caller has a token.
    #[must_use]
    pub fn asked_by(self, caller: Caller) -> Self {
        if caller.owner == Owner::NOBODY {
            return self;
        }
        Self::By {
            caller,
            change: Box::new(self),
        }
    }

    /// Splits the change into its caller and what the caller asks for.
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
        owner.is_some_and(|owner| owner != Owner::NOBODY && owner != caller)
    }

    /// Whether a caller may use the leases that a change renews, attaches keys to or revokes. None may be another token's,
    /// and each key of a revoked lease must have one of the prefixes in `writable`.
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
