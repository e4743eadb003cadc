//! Room in the budget for the responses of etcd's API.

use tonic::{Response, Status};

use super::calls::{Caller, Calls, shown};
use crate::server::budget::{Claim, Taken};
use crate::server::outgoing::Outgoing;
use crate::server::outgoing::protobuf::streamed;
use crate::state::etcd::{Txn, TxnDone};
use crate::state::{Change, KvState, Outcome};

/// The refusal of a transaction beyond [`KvState::pairs_max`].
const READS_TOO_MUCH: &str = "the transaction would read 250,000 keys more than the store holds: nothing was done; split it, or give its ranges a limit";

/// As [`KvState::response_bytes`], with the refusal for the client.
pub(super) fn response_bytes(state: &KvState, txn: &Txn) -> Result<usize, Status> {
    let bytes = state.response_bytes(txn);
    bytes.ok_or_else(|| Status::resource_exhausted(READS_TOO_MUCH))
}

impl Calls {
    /// As [`Calls::read`], with room for the `memory` of what was read.
    pub(super) async fn read_with_room<T>(
        &self,
        caller: &Caller,
        read: impl Fn(&KvState) -> T,
        memory: impl Fn(&T) -> usize,
    ) -> Result<(T, Taken), Status> {
        let claim = self.context.responses.claim();
        let fitting = |state: &KvState| Some(read(state)).filter(|found| claim.covers(memory(found)));
        loop {
            match self.read(caller, &fitting).await? {
                Some(found) => return Ok((found, claim.room())),
                None => claim.wait(caller.deadline.at).await?,
            }
        }
    }

    /// The same for a serializable read, which returns what it found and the store's revision.
    pub(super) async fn read_here<T>(
        &self,
        caller: &Caller,
        read: impl Fn() -> (T, u64),
        memory: impl Fn(&T) -> usize,
    ) -> Result<((T, u64), Taken), Status> {
        let claim = self.context.responses.claim();
        loop {
            let fitting = Some(read()).filter(|(found, _)| claim.covers(memory(found)));
            if let Some((found, revision)) = fitting {
                self.context.reads.may_show(revision).await;
                return Ok(((found, shown(revision)), claim.room()));
            }
            claim.wait(caller.deadline.at).await?;
        }
    }

    /// As [`Calls::change`], with room for what a transaction reads. It waits for the room before it is proposed.
    pub(super) async fn change_with_room(
        &self,
        caller: &Caller,
        change: Change,
    ) -> Result<(Outcome, Taken), Status> {
        let claim = match &change {
            Change::Txn(txn) if change.reads() => Some(self.claim_for(caller, txn).await?),
            _ => None,
        };
        let outcome = self.change(caller, change).await?;
        let room = match (&outcome, claim) {
            (Outcome::Txn { done, .. }, Some(claim)) => claim.settle(TxnDone::memory(done)),
            _ => None,
        };
        Ok((outcome, room))
    }

    async fn claim_for(&self, caller: &Caller, txn: &Txn) -> Result<Claim<'_>, Status> {
        let claim = self.context.responses.claim();
        if !claim.covers(self.context.replica.local(|state| response_bytes(state, txn))?) {
            claim.wait(caller.deadline.at).await?;
        }
        Ok(claim)
    }

    /// A message that keeps its room until it is sent.
    pub(super) fn holding(&self, message: Outgoing, room: Taken) -> Outgoing {
        message.holding(room.map(|room| self.cutoff.hold(room)))
    }

    /// A response that keeps its room until it is sent.
    pub(super) fn streamed<M: Default>(&self, message: Outgoing, room: Taken) -> Response<M> {
        streamed(self.holding(message, room))
    }

    /// The same for a message that shares nothing with the store.
    pub(super) fn copied<M: prost::Message + Default>(&self, message: M, room: Taken) -> Response<M> {
        match room {
            None => Response::new(message),
            room => self.streamed(Outgoing::of(&message), room),
        }
    }
}
