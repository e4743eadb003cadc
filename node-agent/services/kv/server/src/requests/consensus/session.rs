//! This member's own session. It gives a request ID to each write that arrives without one, so that the member can
//! retry the write without applying it twice.

use std::sync::Arc;

use kv_api::Ticket;
use kv_core::{Change, KvState, Outcome, Owner, RequestId};
use replication::{NodeId, Replica};
use tokio::sync::{Notify, watch};

use super::batcher::{Batcher, PendingRequest, Proposal};
use super::leader::wait_before_retry;
use super::sequence::{SequenceNumber, SequenceTracker};
use crate::requests::Requester;
use crate::requests::deadline::{Deadline, reached};

/// The change that opens a session. Its ID is from this group's range, so that a store that was rebuilt empty does not
/// take an old client's request for the retry of another client's.
pub(crate) fn opening(replica: &Replica<KvState>, member: Option<NodeId>) -> Change {
    let above = crate::requests::leases::ids_above(replica.group());
    match replica.local(KvState::last_session) < above {
        true => Change::OpenAbove { member, above },
        false => Change::Open { member },
    }
}

/// The session and sequence number that identify a write.
#[derive(Debug)]
pub(crate) enum WriteIdentity {
    /// This member assigned the ID, in its own session.
    Own(SequenceNumber),
    /// The client assigned the ID.
    Client {
        session: u64,
        seq: u64,
        /// The lowest sequence number in this session whose response the client still awaits.
        floor: u64,
        /// Whether the client promises that it has not sent the request before, to any member.
        first: bool,
        owner: Owner,
    },
}

impl WriteIdentity {
    /// The ID that the client gave its request; `None` if it gave none.
    pub(crate) fn of_client(requester: Requester<'_>) -> Option<Self> {
        requester.terms.request.map(|ticket| Self::Client {
            session: ticket.session,
            seq: ticket.seq,
            floor: requester.terms.floor,
            first: requester.terms.first,
            owner: requester.owner(),
        })
    }

    pub(crate) const fn ids(&self) -> (u64, u64) {
        match self {
            Self::Own(number) => (number.session, number.seq),
            Self::Client { session, seq, .. } => (*session, *seq),
        }
    }

    pub(crate) const fn ticket(&self) -> Ticket {
        let (session, seq) = self.ids();
        Ticket { session, seq }
    }

    pub(crate) const fn owner(&self) -> Owner {
        match self {
            Self::Own(number) => number.owner,
            Self::Client { owner, .. } => *owner,
        }
    }

    pub(crate) fn request(&self) -> RequestId {
        let ((session, seq), owner) = (self.ids(), self.owner());
        RequestId { session, seq, owner }
    }

    /// Builds a proposal under this ID.
    pub(crate) fn proposal(&self, change: Change, confirmed: bool) -> (Proposal, PendingRequest) {
        let floor = match self {
            Self::Own(_) => None,
            Self::Client { floor, .. } => Some(*floor),
        };
        Proposal::numbered(self.ids(), floor, self.owner(), change, confirmed)
    }
}

/// Keeps this member's session open, and assigns request IDs in it.
pub(crate) struct MemberSession {
    replica: Replica<KvState>,
    batcher: Batcher,
    numbers: Arc<SequenceTracker>,
    /// Publishes the session's ID each time one is opened.
    opened: watch::Sender<u64>,
    /// Notified when the group has expired the session.
    lost: Notify,
}

impl MemberSession {
    pub(crate) fn new(replica: Replica<KvState>, batcher: Batcher, numbers: Arc<SequenceTracker>) -> Self {
        Self {
            replica,
            batcher,
            numbers,
            opened: watch::channel(0).0,
            lost: Notify::new(),
        }
    }

    /// The client's request ID, or else a new one in this member's session. Returns `None` if no session is open by the
    /// deadline.
    pub(crate) async fn identity(
        &self,
        requester: Requester<'_>,
        deadline: Deadline,
    ) -> Option<WriteIdentity> {
        match WriteIdentity::of_client(requester) {
            Some(identity) => Some(identity),
            None => self
                .number(requester.owner(), deadline)
                .await
                .map(WriteIdentity::Own),
        }
    }

    async fn number(&self, owner: Owner, deadline: Deadline) -> Option<SequenceNumber> {
        loop {
            if let Some(number) = self.numbers.next(owner) {
                return Some(number);
            }
            let mut opened = self.opened.subscribe();
            // A session may have been opened before the subscription began.
            if self.numbers.session() != 0 {
                continue;
            }
            tokio::select! {
                _ = opened.changed() => {}
                () = reached(deadline.at) => return None,
            }
        }
    }

    /// Opens the session, and a new one whenever the group has expired it. Never returns.
    pub(crate) async fn keep_open(&self) {
        loop {
            let member = self.replica.id();
            if member != 0 && self.numbers.session() == 0 {
                let open = opening(&self.replica, Some(member));
                if let Ok(Outcome::Opened { session }) = self.batcher.propose_internal(open).await {
                    self.numbers.begin(session);
                    self.opened.send_replace(session);
                    continue;
                }
                wait_before_retry(&self.replica, None).await;
            } else if member == 0 {
                // This member has not joined its group yet. Joining changes the leadership, which ends the wait.
                wait_before_retry(&self.replica, None).await;
            } else {
                self.lost.notified().await;
                self.numbers.begin(0);
            }
        }
    }

    /// Requests a new session, unless `session` has been replaced already.
    pub(crate) fn report_lost(&self, session: u64) {
        if self.numbers.session() == session {
            self.lost.notify_one();
        }
    }
}
