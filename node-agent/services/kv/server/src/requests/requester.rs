//! The client on whose behalf a request runs.

use kv_api::RequestOptions;
use kv_core::Owner;

use crate::requests::access::Grant;
use crate::requests::deadline::Deadline;

/// The client of one request: its options, rights and deadline.
#[derive(Clone, Copy)]
pub struct Requester<'a> {
    /// Consistency, timeout and request ID, as the client sent them.
    pub terms: &'a RequestOptions,
    /// The client's rights.
    pub grant: &'a Grant,
    /// When the client stops waiting.
    pub deadline: Deadline,
    /// Whether the response to a write waits until this member has applied the write. etcd's clients rely on that: a
    /// later serializable read on this member must see the write, and a new watch must not report it.
    pub awaits_apply: bool,
}

impl Requester<'_> {
    /// The owner of the sessions and leases that the client may use.
    #[must_use]
    pub fn owner(&self) -> Owner {
        self.grant.owner()
    }

    /// Whether this may be a retry of a request that the client has already sent to some member.
    #[must_use]
    pub const fn may_be_retry(&self) -> bool {
        self.terms.request.is_some() && !self.terms.first
    }
}
