//! Room in the budget for the responses of the store's own API, whatever protocol carries them.

use std::sync::Arc;

use kv_api::{Answer, Operation, Refusal, Row, Step, Terms};
use replication::Shutdown;

use super::Context;
use super::budget::Taken;
use super::deadline::now;
use super::perform::{Reply, TIMEOUT};
use crate::access::Grant;
use crate::state::KvState;

impl Context {
    /// As [`Context::perform`], with the room that the response takes. A read that finds no room is repeated once there is
    /// some. A change waits for room before it is proposed, so a refusal means that nothing was done.
    pub(super) async fn respond(
        self: &Arc<Self>,
        mut operation: Operation,
        terms: &Terms,
        grant: &Grant,
        until: &Shutdown,
    ) -> Result<(Reply, Taken), Refusal> {
        let (claim, mut terms) = (self.responses.claim(), *terms);
        let mut has_room = claim.covers(self.expected_bytes(&operation));
        loop {
            if !has_room {
                let deadline = (!terms.blocking).then(|| now() + terms.timeout.unwrap_or(TIMEOUT));
                claim.wait(deadline).await?;
                // The token may have been withdrawn during the wait.
                let present = self.access.renew(grant)?;
                present.check_operation(&operation)?;
                present.check_whole(&operation)?;
                terms.timeout = deadline.map(|at| at.saturating_duration_since(now()));
            }
            let again = is_read(&operation).then(|| operation.clone());
            let reply = self.perform(operation, &terms, grant, until.clone()).await?;
            let bytes = match &reply {
                Reply::Answer(answer) => memory(answer),
                Reply::Outbox(outbox) => outbox.writes.iter().map(|write| write.key.len()).sum(),
                Reply::Events(_) => 0,
            };
            match again {
                Some(read) if !claim.covers(bytes) => (operation, has_room) = (read, false),
                _ => return Ok((reply, claim.settle(bytes))),
            }
        }
    }

    /// Bytes of values that the response to a change would have if it took place now.
    fn expected_bytes(&self, operation: &Operation) -> usize {
        let stored = |state: &KvState, key: &str| state.get(key).map_or(0, |item| item.value.len());
        match operation {
            Operation::Swap { key, new, .. } => self.replica.local(|state| stored(state, key)).max(new.len()),
            Operation::Transact(transaction) => self.replica.local(|state| {
                let read = |step: &Step| match step {
                    Step::Get { key } => stored(state, key),
                    Step::Set { .. } | Step::Delete { .. } => 0,
                };
                let branch = |steps: &[Step]| steps.iter().map(read).sum::<usize>();
                branch(&transaction.then).max(branch(&transaction.otherwise))
            }),
            Operation::Extract { log, .. } => log.len(),
            _ => 0,
        }
    }
}

const fn is_read(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::Get { .. }
            | Operation::Range { .. }
            | Operation::Lease { .. }
            | Operation::Entries { .. }
            | Operation::Outbox
    )
}

/// Bytes of memory that a response takes or keeps from being freed.
fn memory(answer: &Answer) -> usize {
    let rows = [&answer.items, &answer.results, &answer.entries]
        .into_iter()
        .flatten()
        .flatten();
    let row = |row: &Row| size_of::<Row>() + row.key.as_ref().map_or(0, |key| key.len()) + row.value.len();
    answer.value.len() + rows.map(row).sum::<usize>()
}
