//! The `KV` service: ranges, puts, deletions, transactions and compaction.

use etcd_api::Error;
use etcd_api::etcdserverpb::kv_server::Kv;
use etcd_api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use kv_core::etcd::{Pair, Put, Span, Step, StepDone, Txn, TxnDone};
use kv_core::{Blob, Change, KvState, Lifetime, Outcome};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status};

use crate::etcd::errors::{refused, status, unexpected};
use crate::etcd::service::{EtcdCaller, EtcdService, reported};
use crate::etcd::{large, messages, requests};
use crate::requests::access::Level;
use crate::requests::budget::Reserved;
use crate::requests::reads::Fetched;
use crate::requests::writes::OfflineOutcome;

/// Name of the response metadata key that tells the client that its put was queued as an offline write.
pub(crate) const QUEUED: &str = "quorate-remembered";

#[tonic::async_trait]
impl Kv for EtcdService {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let range = requests::range(request.get_ref())?;
        let caller = self
            .begin_read(request.metadata(), request.get_ref().serializable)
            .await?;
        let found = self.handles.reads.range(&range, caller.requester()).await;
        let Fetched {
            mut value,
            revision,
            reserved,
        } = found.map_err(status)?;
        let header = self.header(reported(revision));
        Ok(match reserved {
            None => {
                Blob::load_all(value.pairs.iter_mut().map(value_of)).await;
                Response::new(messages::found(value, header))
            }
            reserved => self.streamed(large::found(value, header), reserved),
        })
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let put = requests::put(request.get_ref())?;
        if super::service::is_inconsistent(request.metadata().as_ref()) {
            return Box::pin(put_or_queue(self, request.metadata(), put)).await;
        }
        let caller = self.begin(request.metadata()).await?;
        let (outcome, reserved) = write_reading(self, &caller, put_change(put)).await?;
        let (revision, previous) = match outcome {
            Outcome::Done { revision } => (revision, None),
            Outcome::Txn { done, revision } => match only_step(done) {
                Some(StepDone::Put { previous }) => (revision, previous),
                _ => (revision, None),
            },
            other => return Err(unexpected(&other)),
        };
        if reserved.is_some() {
            return Ok(self.streamed(large::put(previous, self.header(revision)), reserved));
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

        let (outcome, reserved) = write_reading(self, &caller, alone(Step::Delete(delete))).await?;
        match outcome {
            Outcome::Txn { done, revision } => {
                let (deleted, previous) = match only_step(done) {
                    Some(StepDone::Delete { deleted, previous }) => (deleted, previous),
                    _ => (0, Vec::new()),
                };
                if reserved.is_some() {
                    return Ok(
                        self.streamed(large::deleted(deleted, previous, self.header(revision)), reserved)
                    );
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
        let txn = requests::txn(
            request.get_ref(),
            self.handles.limits.settings().limits.transaction_ops_max as usize,
        )?;
        let is_serializable = requests::is_serializable(request.get_ref());
        let caller = self.begin_read(request.metadata(), is_serializable).await?;
        let (mut done, revision, reserved) = if is_serializable || txn.only_reads() {
            let fetched = self
                .handles
                .reads
                .txn(&txn, caller.requester())
                .await
                .map_err(status)?;
            (fetched.value, reported(fetched.revision), fetched.reserved)
        } else {
            if txn.bytes() / 2 > self.handles.limits.value_bytes_max() {
                caller.grant.check_txn(&txn).map_err(refused)?;
                return Err(Error::RequestTooLarge.into());
            }
            match write_reading(self, &caller, Change::Txn(Box::new(txn))).await? {
                (Outcome::Txn { done, revision }, reserved) => (done, revision, reserved),
                (other, _) => return Err(unexpected(&other)),
            }
        };
        Ok(match reserved {
            None => {
                Blob::load_all(done.values_mut()).await;
                Response::new(messages::txn(done, self.header(revision)))
            }
            reserved => self.streamed(large::txn(done, self.header(revision)), reserved),
        })
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        caller.check_root_unless_token()?;
        let compact = Change::Compact {
            revision: requests::natural(request.get_ref().revision),
        };
        let revision = if request.get_ref().revision == 0 {
            // Compacting to revision 0 removes nothing, so it needs no log entry.
            caller.grant.check_change(&compact).map_err(refused)?;
            let read = |state: &KvState| (state.compacted(), state.revision());
            match self
                .handles
                .reads
                .barrier()
                .current(caller.deadline, read)
                .await
                .map_err(status)?
            {
                (0, revision) => revision,
                _ => return Err(Error::Compacted.into()),
            }
        } else {
            match self.write(&caller, &compact).await? {
                Outcome::Done { revision } => revision,
                other => return Err(unexpected(&other)),
            }
        };
        Ok(Response::new(CompactionResponse {
            header: Some(self.header(revision)),
        }))
    }
}

/// Submits a write, and reserves memory for the keys that it returns. If they need none, their values are loaded.
async fn write_reading(
    service: &EtcdService,
    caller: &EtcdCaller,
    change: Change,
) -> Result<(Outcome, Reserved), Status> {
    let claim = service.handles.writes.claim_response(&change, caller.requester());
    let claim = claim.await.map_err(status)?;
    let mut outcome = service.write(caller, &change).await?;
    let reserved = match (&outcome, claim) {
        (Outcome::Txn { done, .. }, Some(claim)) => claim.settle(done.memory()),
        _ => None,
    };
    if reserved.is_none() {
        Blob::load_all(outcome.values_mut()).await;
    }
    Ok((outcome, reserved))
}

/// Serves a put that opts out of consistency: it is queued as an offline write if no quorum commits it quickly.
async fn put_or_queue(
    service: &EtcdService,
    metadata: &MetadataMap,
    put: Put,
) -> Result<Response<PutResponse>, Status> {
    let deadline = service.anonymous(metadata)?.deadline;
    let users = &service.handles.users;
    users.await_first_copy(deadline).await.map_err(status)?;
    let caller = service.caller(metadata)?.local();
    let (Some(key), Some(value), Some(0), false) =
        (native_key(&put), put.value.clone(), put.lease, put.previous)
    else {
        caller
            .grant
            .check_span(Level::Write, &Span::one(put.key.clone()))
            .map_err(refused)?;
        return Err(Status::invalid_argument(
            "a put with `quorate-consistent: false` needs a short UTF-8 key and a value, and supports neither leases \
             nor `prev_kv`",
        ));
    };
    let written = service
        .handles
        .writes
        .submit_or_queue(key.into(), Some(value), caller.requester());
    let (revision, is_queued) = match written.await.map_err(status)? {
        OfflineOutcome::Committed(Outcome::Done { revision }) => (revision, false),
        OfflineOutcome::Queued => (service.replica().local(KvState::revision), true),
        // The other outcomes occur only for blocking requests, which wait until a queued write is merged. etcd's API
        // has no blocking requests.
        _ => return Err(Error::TimeoutDueToLeaderFail.into()),
    };
    let mut response = Response::new(PutResponse {
        header: Some(service.header(revision)),
        prev_kv: None,
    });
    if is_queued {
        response
            .metadata_mut()
            .insert(QUEUED, MetadataValue::from_static("true"));
    }
    Ok(response)
}

/// Converts a put to the change that enters the Raft log. A put without options becomes the native API's `Set`, whose
/// log entry is shorter.
fn put_change(put: Put) -> Change {
    let (Some(value), Some(lease), false, Some(key)) =
        (&put.value, put.lease, put.previous, native_key(&put))
    else {
        return alone(Step::Put(put));
    };
    let lifetime = match lease {
        0 => Lifetime::Forever,
        lease => Lifetime::Lease(lease),
    };
    Change::set(key.into(), value.clone(), lifetime)
}

/// The key of a put, if the native API could name it too.
fn native_key(put: &Put) -> Option<&str> {
    put.key.text().filter(|key| key.len() <= kv_api::KEY_BYTES_MAX)
}

/// A transaction with a single step.
fn alone(step: Step) -> Change {
    Change::Txn(Box::new(Txn {
        then: vec![step],
        ..Txn::default()
    }))
}

const fn value_of(pair: &mut Pair) -> &mut Blob {
    &mut pair.record.value
}

fn only_step(done: TxnDone) -> Option<StepDone> {
    done.steps.into_iter().next()
}
