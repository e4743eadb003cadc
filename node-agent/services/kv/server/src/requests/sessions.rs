//! Client sessions, which make requests idempotent: opening one, and looking up or cancelling a request in it.

use std::sync::Arc;

use kv_api::Ticket;
use kv_core::{KvState, Outcome};
use replication::Replica;

use crate::requests::consensus::sequence::SequenceTracker;
use crate::requests::consensus::session::{WriteIdentity, opening};
use crate::requests::reads::ReadBarrier;
use crate::requests::writes::proposer::Proposer;
use crate::requests::{RequestError, Requester};

/// Serves the session operations of clients.
pub struct Sessions {
    replica: Replica<KvState>,
    barrier: Arc<ReadBarrier>,
    proposer: Arc<Proposer>,
    numbers: Arc<SequenceTracker>,
}

impl Sessions {
    pub(crate) const fn new(
        replica: Replica<KvState>,
        barrier: Arc<ReadBarrier>,
        proposer: Arc<Proposer>,
        numbers: Arc<SequenceTracker>,
    ) -> Self {
        Self {
            replica,
            barrier,
            proposer,
            numbers,
        }
    }

    /// Opens a session, and returns its ID.
    ///
    /// # Errors
    /// When no quorum commits it in time, or the leader's disk is full.
    pub async fn open(&self, requester: Requester<'_>) -> Result<u64, RequestError> {
        let identity = WriteIdentity::Client {
            session: 0,
            seq: 0,
            floor: 0,
            first: true,
            owner: requester.owner(),
        };
        let open = opening(&self.replica, None);
        match self
            .proposer
            .commit_as(&identity, &open, requester.deadline)
            .await
        {
            Ok(Outcome::Opened { session }) => Ok(session),
            Err(refused @ RequestError::NotOrdered(_)) => Err(refused),
            // A session whose ID never reaches the client expires by itself.
            _ => Err(RequestError::Timeout),
        }
    }

    /// The outcome of an earlier request; `None` if it has not been applied so far.
    ///
    /// # Errors
    /// When no quorum responds in time.
    pub async fn outcome(
        &self,
        ticket: Ticket,
        requester: Requester<'_>,
    ) -> Result<Option<Outcome>, RequestError> {
        let (Ticket { session, seq }, owner) = (ticket, requester.owner());
        let read = |state: &KvState| state.answer(owner, session, seq);
        let outcome = self.barrier.linearizable(requester.deadline, read).await;
        let outcome = outcome.ok_or(RequestError::Timeout)?;
        if outcome.is_some() {
            self.numbers.settle(owner, session, seq);
        }
        Ok(outcome)
    }

    /// Cancels a request unless it has been applied, and returns its final outcome.
    ///
    /// # Errors
    /// When no quorum responds in time.
    pub async fn cancel(&self, ticket: Ticket, requester: Requester<'_>) -> Result<Outcome, RequestError> {
        let (Ticket { session, seq }, owner) = (ticket, requester.owner());
        // A cancellation is idempotent, so it needs no request ID of its own.
        let identity = WriteIdentity::Client {
            session,
            seq,
            floor: 0,
            first: false,
            owner,
        };
        let outcome = self.proposer.cancel(&identity, requester.deadline).await;
        let outcome = outcome
            .filter(|outcome| *outcome != Outcome::KeysFull)
            .ok_or(RequestError::CancelInDoubt)?;
        self.numbers.settle(owner, session, seq);
        Ok(outcome)
    }
}
