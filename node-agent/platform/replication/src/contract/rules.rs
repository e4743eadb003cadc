//! No rules, no service: a member serves clients only under the newest configuration in its log.

/// Proof that this member had its group's data and access rules when a request arrived. Only
/// [`Replica::rules`](crate::Replica::rules) and its variants yield one, and the services' request handlers take it.
#[derive(Debug)]
pub struct RulesInForce(pub(crate) ());

/// Why a member may serve no client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoRules {
    /// The member is joining, or is putting a new version into force.
    #[error(
        "this member is not up to date with its group's data and access rules: retry, or use another member"
    )]
    Pending,
    /// The member cannot decrypt or run the newest version.
    #[error("this member cannot use its group's access rules, so it serves no client: use another member")]
    Unusable,
    /// The member hears its leader and cannot catch up, as on a full or stalled disk. It would never learn of a revocation.
    #[error("this member cannot keep up with its group, so it serves no client: use another member")]
    Stuck,
}

impl NoRules {
    /// Whether waiting is useless, so that clients must move to another member, also the connected ones.
    #[must_use]
    pub const fn is_lasting(self) -> bool {
        !matches!(self, Self::Pending)
    }
}

/// The number and the time of the version in force. A restored group may use a number again.
pub(crate) type RulesState = Result<(u64, u64), NoRules>;
