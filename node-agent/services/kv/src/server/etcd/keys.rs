//! Reads and changes of keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use etcd_api::Error;
use etcd_api::etcdserverpb::kv_server::Kv;
use etcd_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use kv_api::Answer;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status};

use super::calls::{self, Caller, Calls, unexpected};
use super::responses::response_bytes;
use super::{large, messages, requests};
use crate::access::Level;
use crate::outbox::Shown;
use crate::state::etcd::{Declined, Found, Pair, Put, Range, Record, Span, Step, StepDone, Txn, TxnDone};
use crate::state::{Change, Key, KvState, Lifetime, Outcome};

/// Metadata of a put that need not wait for a quorum, and of the answer to one that a member remembers.
const CONSISTENT: &str = "quorate-consistent";
pub(super) const REMEMBERED: &str = "quorate-remembered";

#[tonic::async_trait]
impl Kv for Calls {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let range = requests::range(request.get_ref())?;
        let ((found, revision), room) = if request.get_ref().serializable {
            let caller = self.begin_here(request.metadata()).await?;
            caller.check(Level::Read, &range.span)?;
            self.read_here(&caller, || self.find_here(&range), found_memory)
                .await?
        } else {
            let caller = self.begin(request.metadata()).await?;
            caller.check(Level::Read, &range.span)?;
            let read = |state: &KvState| (state.find(&range), state.revision());
            self.read_with_room(&caller, read, |(found, _)| found_memory(found))
                .await?
        };
        let (found, header) = (found.map_err(messages::declined)?, self.header(revision));
        Ok(match room {
            None => Response::new(messages::found(found, header)),
            room => self.streamed(large::found(found, header), room),
        })
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let put = requests::put(request.get_ref())?;
        if request
            .metadata()
            .get(CONSISTENT)
            .is_some_and(|given| given == "false")
        {
            return Box::pin(self.put_here(request.metadata(), put)).await;
        }
        let caller = self.begin(request.metadata()).await?;
        caller.check(Level::Write, &Span::one(put.key.clone()))?;
        self.check_size(put.value.as_ref().map_or(0, |value| value.len()))?;
        let (outcome, room) = self.change_with_room(&caller, stored(put)).await?;
        let (revision, previous) = match outcome {
            Outcome::Done { revision } => (revision, None),
            Outcome::Txn { done, revision } => match only_step(done) {
                Some(StepDone::Put { previous }) => (revision, previous),
                _ => (revision, None),
            },
            other => return Err(unexpected(&other)),
        };
        if room.is_some() {
            return Ok(self.streamed(large::put(previous, self.header(revision)), room));
        }
        Ok(Response::new(PutResponse {
            header: Some(self.header(revision)),
            prev_kv: previous.map(messages::pair),
        }))
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let delete = requests::delete(request.get_ref())?;
        let caller = self.begin(request.metadata()).await?;
        caller.check(Level::Write, &delete.span)?;
        let (outcome, room) = self
            .change_with_room(&caller, alone(Step::Delete(delete)))
            .await?;
        match outcome {
            Outcome::Txn { done, revision } => {
                let (deleted, previous) = match only_step(done) {
                    Some(StepDone::Delete { deleted, previous }) => (deleted, previous),
                    _ => (0, Vec::new()),
                };
                if room.is_some() {
                    return Ok(self.streamed(large::deleted(deleted, previous, self.header(revision)), room));
                }
                Ok(Response::new(DeleteRangeResponse {
                    header: Some(self.header(revision)),
                    deleted: messages::signed(deleted),
                    prev_kvs: previous.into_iter().map(messages::pair).collect(),
                }))
            }
            other => Err(unexpected(&other)),
        }
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        let txn = requests::txn(request.get_ref())?;
        let is_serializable = requests::is_serializable(request.get_ref());
        let caller = match is_serializable {
            true => self.begin_here(request.metadata()).await?,
            false => self.begin(request.metadata()).await?,
        };
        check(&caller, &txn)?;
        let read = |state: &KvState| {
            let answer = |_| {
                state
                    .answer_txn(&txn)
                    .map_err(|why| Status::from(messages::declined(why)))
            };
            (response_bytes(state, &txn).and_then(answer), state.revision())
        };
        let memory = |done: &Result<TxnDone, Status>| done.as_ref().map_or(0, TxnDone::memory);
        let ((done, revision), room) = if is_serializable {
            self.read_here(&caller, || self.context.replica.local(read), memory)
                .await?
        } else if txn.only_reads() {
            self.read_with_room(&caller, read, |(done, _)| memory(done))
                .await?
        } else {
            self.check_size(txn.bytes() / 2)?;
            match self.change_with_room(&caller, Change::Txn(Box::new(txn))).await? {
                (Outcome::Txn { done, revision }, room) => ((Ok(done), revision), room),
                (other, _) => return Err(unexpected(&other)),
            }
        };
        Ok(match room {
            None => Response::new(messages::txn(done?, self.header(revision))),
            room => self.streamed(large::txn(done?, self.header(revision)), room),
        })
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        if !caller.grant.allows(Level::Write, "") {
            return Err(Error::PermissionDenied.into());
        }
        if request.get_ref().revision == 0 {
            // There is nothing before revision 0, so the log needs no entry.
            let read = |state: &KvState| (state.compacted(), state.revision());
            return match self.read(&caller, read).await? {
                (0, revision) => Ok(Response::new(CompactionResponse {
                    header: Some(self.header(revision)),
                })),
                _ => Err(Error::Compacted.into()),
            };
        }
        let revision = requests::natural(request.get_ref().revision);
        match self.change(&caller, Change::Compact { revision }).await? {
            Outcome::Done { revision } => Ok(Response::new(CompactionResponse {
                header: Some(self.header(revision)),
            })),
            other => Err(unexpected(&other)),
        }
    }
}

impl Calls {
    /// What this member knows by itself, with the writes that it remembers. Their revisions are those of the last write that
    /// a quorum has stored.
    fn find_here(&self, range: &Range) -> (Result<Found, Declined>, u64) {
        let context = &self.context;
        let remembered = match range.revision {
            0 => context.outbox.keys(|key| range.span.has(key.as_bytes())),
            _ => BTreeSet::new(),
        };
        let now = context.replica.unix_ms();
        // While there is no leader, nobody removes what has ended.
        let is_exact = |state: &KvState| {
            range.revision > 0 || (remembered.is_empty() && state.first_due().is_none_or(|due| due > now))
        };
        let found = context.replica.local(|state| {
            let found = is_exact(state).then(|| state.find(range));
            (found, state.revision())
        });
        match found {
            (Some(found), revision) => (found, revision),
            // The store may have changed since.
            (None, _) => {
                let (pairs, revision) = self.alive_here(&range.span, remembered);
                (Ok(range.of(pairs)), revision)
            }
        }
    }

    /// The keys of a span without what has ended by now, and with remembered writes in the place of what a quorum has
    /// stored; and the revision of the store.
    fn alive_here(&self, span: &Span, remembered: BTreeSet<Arc<str>>) -> (Vec<Pair>, u64) {
        let now = self.context.replica.unix_ms();
        let stored = self.context.replica.local(|state| {
            let stored = state.find(&Range::now(span.clone())).unwrap_or_default();
            let is_alive = |pair: &Pair| state.ends(&pair.key).is_none_or(|ends| ends > now);
            let alive = stored.pairs.into_iter().filter(is_alive);
            let records: BTreeMap<Key, Record> = alive.map(|pair| (pair.key, pair.record)).collect();
            (records, state.revision())
        });
        let (mut records, revision) = stored;
        for key in remembered {
            match self.context.outbox.shows(&key) {
                (Some(Shown(Some(item))), _) => records.entry(key.into()).or_default().value = item.value,
                (Some(Shown(None)), _) => drop(records.remove(key.as_bytes())),
                // It was merged meanwhile.
                (None, _) => {}
            }
        }
        let pairs = records.into_iter();
        (
            pairs.map(|(key, record)| Pair { key, record }).collect(),
            revision,
        )
    }

    /// Stores a value without waiting long for a quorum: this member remembers it then.
    async fn put_here(&self, metadata: &MetadataMap, put: Put) -> Result<Response<PutResponse>, Status> {
        let caller = self.caller(metadata)?.local();
        caller.check(Level::Write, &Span::one(put.key.clone()))?;
        let (Some(key), Some(value), Some(0), false) = (put.key.text(), put.value, put.lease, put.previous)
        else {
            return Err(Status::invalid_argument(
                "without a quorum, a member remembers a value for a key in UTF-8, without a lease, and answers no \
                 previous value",
            ));
        };
        self.check_size(value.len())?;
        let written = self
            .context
            .write_here(key.into(), Some(value), caller.client())
            .await;
        let answer = taken(written.map_err(calls::refused)?)?;
        let revision = self.context.replica.local(KvState::revision);
        let mut response = Response::new(PutResponse {
            header: Some(self.header(answer.revision.unwrap_or(revision))),
            prev_kv: None,
        });
        if answer.remembered {
            let remembered = MetadataValue::from_static("true");
            response.metadata_mut().insert(REMEMBERED, remembered);
        }
        Ok(response)
    }

    /// Refuses a value that is larger than the store allows.
    fn check_size(&self, bytes: usize) -> Result<(), Error> {
        match bytes > self.context.value_bytes_max {
            true => Err(Error::RequestTooLarge),
            false => Ok(()),
        }
    }
}

fn found_memory(found: &Result<Found, Declined>) -> usize {
    found.as_ref().map_or(0, Found::memory)
}

/// The change that stores a value. One that answers nothing has the same form as over HTTP, which takes fewer bytes.
fn stored(put: Put) -> Change {
    let (Some(value), Some(lease), false, Some(key)) = (&put.value, put.lease, put.previous, put.key.text())
    else {
        return alone(Step::Put(put));
    };
    let lifetime = match lease {
        0 => Lifetime::Forever,
        lease => Lifetime::Lease(lease),
    };
    Change::set(key.into(), value.clone(), lifetime)
}

/// Refuses the answer to a write that neither a quorum nor this member is known to have. A member that cannot remember
/// asks a quorum instead, which may be lost meanwhile.
fn taken(answer: Answer) -> Result<Answer, Error> {
    match (answer.valid, answer.timeout) {
        (true, _) => Ok(answer),
        (false, true) => Err(Error::NoLeader),
        (false, false) => Err(Error::TimeoutDueToLeaderFail),
    }
}

/// A transaction of one step.
fn alone(step: Step) -> Change {
    Change::Txn(Box::new(Txn {
        then: vec![step],
        ..Txn::default()
    }))
}

fn only_step(done: TxnDone) -> Option<StepDone> {
    done.steps.into_iter().next()
}

/// Refuses a transaction if the caller may not read or write one of its keys.
fn check(caller: &Caller, txn: &Txn) -> Result<(), Error> {
    for compare in &txn.compare {
        caller.check(Level::Read, &compare.span)?;
    }
    for step in txn.steps() {
        match step {
            Step::Range(Range { span, .. }) => caller.check(Level::Read, span)?,
            Step::Put(put) => caller.check(Level::Write, &Span::one(put.key.clone()))?,
            Step::Delete(delete) => caller.check(Level::Write, &delete.span)?,
            Step::Txn(txn) => check(caller, txn)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_of_unknown_outcome_is_no_success() {
        let unknown = Answer {
            unknown: true,
            ..Answer::default()
        };
        assert_eq!(taken(unknown).err(), Some(Error::TimeoutDueToLeaderFail));
    }
}
