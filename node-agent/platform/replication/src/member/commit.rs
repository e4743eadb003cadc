//! Appends an entry to the log, and waits for its outcome.

use openraft::error::{ClientWriteError, Fatal, RaftError};

use crate::contract::errors::ProposeError;
use crate::member::Member;
use crate::raft::running::Running;
use crate::storage::space::Reservation;
use crate::storage::types::Proposal;

/// Commits `proposal`, and returns the outcome of applying it here. `T` must be the type of that outcome.
pub(crate) async fn commit<T: 'static>(
    member: &Member,
    running: &Running,
    proposal: Proposal,
) -> Result<T, ProposeError> {
    let reserved = running.reserve_command(proposal.payload().len());
    commit_reserved(member, running, proposal, reserved).await
}

/// Like [`commit`], with the log space that the caller could reserve.
pub(crate) async fn commit_reserved<T: 'static>(
    member: &Member,
    running: &Running,
    proposal: Proposal,
    reserved: Option<Reservation>,
) -> Result<T, ProposeError> {
    if running.is_isolated() {
        return Err(ProposeError::NotLeader { leader: None });
    }
    let _reserved = reserved.ok_or(ProposeError::StorageFull)?;
    match running.raft.client_write(proposal).await {
        Ok(response) => {
            let outcome = response.data.0.and_then(|outcome| outcome.downcast::<T>().ok());
            Ok(*outcome.expect("each kind of entry has one type of outcome"))
        }
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
            Err(ProposeError::NotLeader {
                leader: forward.leader_id,
            })
        }
        Err(RaftError::Fatal(Fatal::Stopped)) if member.stop.is_cancelled() => Err(ProposeError::Stopping),
        Err(_) => Err(ProposeError::OutcomeUnknown),
    }
}
