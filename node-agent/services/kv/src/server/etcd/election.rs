//! Locks and elections: keys with a common prefix that wait for each other. The key that was made first has the lock, or
//! leads.

use std::pin::pin;

use bytes::Bytes;
use etcd_api::Error;
use etcd_api::v3electionpb::election_server::Election;
use etcd_api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use etcd_api::v3lockpb::lock_server::Lock;
use etcd_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use kv_api::KEY_BYTES_MAX;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use super::calls::{Caller, Calls, unexpected};
use super::{large, messages, requests};
use crate::access::{Grant, Level};
use crate::server::budget::Taken;
use crate::server::outgoing::Outgoing;
use crate::server::outgoing::protobuf::{streamed, streamed_all};
use crate::state::etcd::{
    Compare, Delete, Field, Order, Pair, Put, Range, Relation, Span, Step, StepDone, Target, Txn, TxnDone,
};
use crate::state::{Change, Key, KvState, Outcome, Value};

/// How long a place lasts whose client brings no lease: as in etcd.
const OWN_LEASE_MS: u64 = 60_000;
/// The longest name: its keys also have a slash, and the lease in up to 16 digits.
const NAME_BYTES_MAX: usize = KEY_BYTES_MAX - 17;
/// What etcd answers to one who does not lead (any more), and where nobody leads.
const NOT_LEADER: &str = "election: not leader";
const NO_LEADER: &str = "election: no leader";
/// What etcd answers when the lease ended before its turn came.
const SESSION_EXPIRED: &str = "mutex: session is expired";

/// A key that waits for its turn, or has it.
struct Place {
    key: Key,
    /// The revision at which the key was made.
    created: u64,
    lease: u64,
}

/// Gives a place up when its client leaves before its turn has come.
struct Waiting<'a> {
    calls: &'a Calls,
    place: Option<Place>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Some(place) = self.place.take() else {
            return;
        };
        let calls = self.calls.clone();
        let runtime = calls.context.runtime.clone();
        let leave = async move {
            // If nobody carries it out, the lease ends the place.
            calls.leave(&calls.member(), place).await.ok();
        };
        self.calls.context.tasks.spawn_on(leave, &runtime);
    }
}

#[tonic::async_trait]
impl Lock for Calls {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let metadata = request.metadata().clone();
        let LockRequest { name, lease } = request.into_inner();
        let (place, revision) = self
            .wait_for_turn(&metadata, &name, lease, Value::empty())
            .await?;
        Ok(Response::new(LockResponse {
            header: Some(self.header(revision)),
            key: messages::key(&place.key),
        }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Result<Response<UnlockResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let key = request.into_inner().key;
        let span = requests::span(&key, &Bytes::new())?;
        caller.check(Level::Write, &span)?;
        let delete = Step::Delete(Delete {
            span,
            previous: false,
        });
        let (_, revision) = self
            .transact(&caller, Vec::new(), vec![delete], Vec::new())
            .await?;
        Ok(Response::new(UnlockResponse {
            header: Some(self.header(revision)),
        }))
    }
}

#[tonic::async_trait]
impl Election for Calls {
    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let metadata = request.metadata().clone();
        let CampaignRequest { name, lease, value } = request.into_inner();
        let value = Value::from(&value[..]);
        let (place, revision) = self.wait_for_turn(&metadata, &name, lease, value).await?;
        Ok(Response::new(CampaignResponse {
            header: Some(self.header(revision)),
            leader: Some(LeaderKey {
                name,
                key: messages::key(&place.key),
                rev: messages::signed(place.created),
                lease: place.lease.cast_signed(),
            }),
        }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let ProclaimRequest { leader, value } = request.into_inner();
        let leader = named(leader)?;
        caller.check(Level::Write, &Span::one(leader.key.clone()))?;
        let put = Step::Put(Put {
            key: leader.key.clone(),
            value: Some(Value::from(&value[..])),
            lease: Some(leader.lease),
            previous: false,
        });
        let (done, revision) = self
            .transact(&caller, vec![leader.is_there()], vec![put], Vec::new())
            .await?;
        match done.holds {
            true => Ok(Response::new(ProclaimResponse {
                header: Some(self.header(revision)),
            })),
            false => Err(Status::unknown(NOT_LEADER)),
        }
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Result<Response<LeaderResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let prefix = prefix(&request.into_inner().name)?;
        caller.check(Level::Read, &Span::of_prefix(&prefix))?;
        let read = |state: &KvState| (first(state, &prefix), state.revision());
        let memory = |(leader, _): &(Option<Pair>, u64)| leader.as_ref().map_or(0, Pair::memory);
        let ((leader, revision), room) = self.read_with_room(&caller, read, memory).await?;
        let leader = leader.ok_or_else(|| Status::unknown(NO_LEADER))?;
        Ok(streamed(self.leads(leader, revision, room)))
    }

    type ObserveStream = BoxStream<'static, Result<LeaderResponse, Status>>;

    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let prefix = prefix(&request.into_inner().name)?;
        caller.check(Level::Read, &Span::of_prefix(&prefix))?;
        let may_read = may_use(Level::Read, &prefix);
        // So that what was acknowledged before is seen.
        self.read(&caller, |_| ()).await?;
        let calls = self.clone();
        let mut applied = self.context.replica.applied();
        applied.mark_changed();
        let told = stream::unfold((calls, applied, 0), move |(calls, mut applied, mut told)| {
            let prefix = prefix.clone();
            async move {
                loop {
                    tokio::select! {
                        changed = applied.changed() => changed.ok()?,
                        () = calls.until.requested() => return None,
                    }
                    let read = |state: &KvState| (first(state, &prefix), state.revision());
                    let (leader, revision) = calls.context.replica.local(read);
                    if let Some(leader) = leader.filter(|leader| leader.record.modified != told) {
                        told = leader.record.modified;
                        let room = calls.context.responses.take(leader.memory()).await;
                        let answer = calls.leads(leader, revision, room);
                        return Some((Ok(answer), (calls, applied, told)));
                    }
                }
            }
        });
        Ok(streamed_all(self.while_allowed(
            caller.grant,
            may_read,
            told.boxed(),
        )))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Result<Response<ResignResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let leader = named(request.into_inner().leader)?;
        caller.check(Level::Write, &Span::one(leader.key.clone()))?;
        let revision = self.leave(&caller, leader).await?;
        Ok(Response::new(ResignResponse {
            header: Some(self.header(revision)),
        }))
    }
}

impl Calls {
    /// A `LeaderResponse`.
    fn leads(&self, leader: Pair, revision: u64, room: Taken) -> Outgoing {
        let header = Some(self.header(revision));
        self.holding(
            large::with_pairs(&LeaderResponse { header, kv: None }, 2, vec![leader]),
            room,
        )
    }

    /// Takes a place behind all keys with the prefix `NAME/`, and waits until these are gone. The client's deadline is no
    /// limit: whoever stops waiting leaves.
    async fn wait_for_turn(
        &self,
        metadata: &MetadataMap,
        name: &Bytes,
        lease: i64,
        value: Value,
    ) -> Result<(Place, u64), Status> {
        let caller = self.begin(metadata).await?;
        let prefix = prefix(name)?;
        caller.check(Level::Write, &Span::of_prefix(&prefix))?;
        let lease = match lease.cast_unsigned() {
            0 => match self
                .change(&caller, Change::Grant { ttl_ms: OWN_LEASE_MS })
                .await?
            {
                Outcome::Leased { lease, .. } => lease,
                other => return Err(unexpected(&other)),
            },
            lease => lease,
        };
        let place = self.take_place(&caller, &prefix, lease, value).await?;
        let (key, created) = (place.key.clone(), place.created);
        let mut waiting = Waiting {
            calls: self,
            place: Some(place),
        };
        let earlier = last_before(&prefix, created);
        let mut withdrawn = pin!(self.withdrawn(&caller.grant, may_use(Level::Write, &prefix)));
        let mut applied = self.context.replica.applied();
        applied.mark_changed();
        // The place right before this one. Only when it is gone is the line searched again: every client that waits looks
        // after every change of the store.
        let mut before: Option<Pair> = None;
        loop {
            tokio::select! {
                biased;
                status = &mut withdrawn => return Err(status),
                () = self.until.requested() => return Err(Error::Stopped.into()),
                changed = applied.changed() => changed.map_err(|_| Status::from(Error::Stopped))?,
            }
            let read = |state: &KvState| {
                let is_there =
                    |key: &Key, created| state.record(key).is_some_and(|record| record.created == created);
                if !before
                    .as_ref()
                    .is_some_and(|pair| is_there(&pair.key, pair.record.created))
                {
                    // The present revision can always be read.
                    before = state.find(&earlier).unwrap_or_default().pairs.pop();
                }
                (
                    state.revision() >= created,
                    is_there(&key, created),
                    before.is_none(),
                    state.revision(),
                )
            };
            match self.context.replica.local(read) {
                // This member has not heard of the place yet.
                (false, ..) => {}
                (true, false, ..) => {
                    waiting.place = None;
                    return Err(Status::unknown(SESSION_EXPIRED));
                }
                (true, true, true, revision) => {
                    let place = waiting.place.take();
                    return place
                        .map(|place| (place, revision))
                        .ok_or_else(|| Status::unknown(SESSION_EXPIRED));
                }
                (true, true, false, _) => {}
            }
        }
    }

    /// Makes the key `NAME/LEASE`, or finds it where the same client has made it before. Either way it has the value then.
    async fn take_place(
        &self,
        caller: &Caller,
        prefix: &[u8],
        lease: u64,
        value: Value,
    ) -> Result<Place, Status> {
        let key = [prefix, format!("{lease:x}").as_bytes()].concat();
        let key = Key::from(&key[..]);
        let is_absent = Compare {
            span: Span::one(key.clone()),
            relation: Relation::Equal,
            target: Target::Created(0),
        };
        let differs = Compare {
            span: Span::one(key.clone()),
            relation: Relation::NotEqual,
            target: Target::Value(value.clone()),
        };
        let put = Step::Put(Put {
            key: key.clone(),
            value: Some(value),
            lease: Some(lease),
            previous: false,
        });
        let proclaim = Step::Txn(Box::new(Txn {
            compare: vec![differs],
            then: vec![put.clone()],
            otherwise: Vec::new(),
        }));
        let get = Step::Range(Range::now(Span::one(key.clone())));
        let (done, revision) = self
            .transact(caller, vec![is_absent], vec![put], vec![get, proclaim])
            .await?;
        let created = match done.steps.into_iter().next() {
            Some(StepDone::Range(found)) => found.pairs.first().map_or(revision, |pair| pair.record.created),
            _ => revision,
        };
        Ok(Place { key, created, lease })
    }

    /// Removes the key of a place, unless somebody has made it anew. Returns the store's revision.
    async fn leave(&self, caller: &Caller, place: Place) -> Result<u64, Status> {
        let delete = Step::Delete(Delete {
            span: Span::one(place.key.clone()),
            previous: false,
        });
        let left = self.transact(caller, vec![place.is_there()], vec![delete], Vec::new());
        left.await.map(|(_, revision)| revision)
    }

    async fn transact(
        &self,
        caller: &Caller,
        compare: Vec<Compare>,
        then: Vec<Step>,
        otherwise: Vec<Step>,
    ) -> Result<(TxnDone, u64), Status> {
        let txn = Txn {
            compare,
            then,
            otherwise,
        };
        match self.change(caller, Change::Txn(Box::new(txn))).await? {
            Outcome::Txn { done, revision } => Ok((done, revision)),
            other => Err(unexpected(&other)),
        }
    }
}

impl Place {
    /// Whether the key is still the one that was made then.
    fn is_there(&self) -> Compare {
        Compare {
            span: Span::one(self.key.clone()),
            relation: Relation::Equal,
            target: Target::Created(self.created),
        }
    }
}

fn prefix(name: &Bytes) -> Result<Vec<u8>, Error> {
    match name.len() {
        0 => Err(Error::EmptyKey),
        1..=NAME_BYTES_MAX => Ok([name, &b"/"[..]].concat()),
        _ => Err(Error::RequestTooLarge),
    }
}

/// Tests whether a grant covers all keys with a prefix.
fn may_use(level: Level, prefix: &[u8]) -> impl Fn(&Grant) -> bool + use<> {
    let span = Span::of_prefix(prefix);
    move |grant| grant.allows_span(level, &span)
}

/// Finds the key with a prefix that was made last before the revision `created`.
fn last_before(prefix: &[u8], created: u64) -> Range {
    Range {
        created: (0, created - 1),
        order: Some(Order {
            by: Field::Created,
            falls: true,
        }),
        limit: 1,
        keys_only: true,
        ..Range::now(Span::of_prefix(prefix))
    }
}

/// The key with a prefix that was made first.
fn first(state: &KvState, prefix: &[u8]) -> Option<Pair> {
    let range = Range {
        order: Some(Order {
            by: Field::Created,
            falls: false,
        }),
        limit: 1,
        ..Range::now(Span::of_prefix(prefix))
    };
    state.find(&range).ok()?.pairs.pop()
}

fn named(leader: Option<LeaderKey>) -> Result<Place, Status> {
    let leader = leader.ok_or_else(|| Status::invalid_argument("\"leader\" field must be provided"))?;
    Ok(Place {
        key: Key::from(&leader.key[..]),
        created: requests::natural(leader.rev),
        lease: leader.lease.cast_unsigned(),
    })
}
