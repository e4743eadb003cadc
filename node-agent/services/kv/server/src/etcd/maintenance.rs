//! The `Maintenance` service: status, alarms, hashes, snapshots and leadership transfer.

use std::future::ready;

use etcd_api::Error;
use etcd_api::etcdserverpb::maintenance_server::Maintenance;
use etcd_api::etcdserverpb::{
    AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, DowngradeInfo, DowngradeRequest,
    DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest,
    MoveLeaderResponse, SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use replication::{Leadership, MembershipError};
use tonic::{Request, Response, Status};

use crate::etcd::errors::{declined, refused, status};
use crate::etcd::service::{EtcdCaller, EtcdService, reported};
use crate::etcd::snapshot::{self, SnapshotContents};
use crate::etcd::{COMMON_VERSION, VERSION, alarms, messages, requests};
use crate::requests::access::{Grant, Level};
use crate::requests::reads::{Fetched, StoreHash};

#[tonic::async_trait]
impl Maintenance for EtcdService {
    async fn alarm(&self, request: Request<AlarmRequest>) -> Result<Response<AlarmResponse>, Status> {
        alarms::serve(self, request).await.map(Response::new)
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        self.caller(request.metadata())?;
        let replica = self.replica();
        let leader = match *replica.office().borrow() {
            Leadership::Leader { .. } => Some(replica.id()),
            Leadership::Follower { leader } => leader,
        };
        let applied = *replica.applied().borrow();
        let (used, past) = replica.local(|state| (state.used(), state.past_bytes()));
        let mut errors = Vec::from_iter(leader.is_none().then(|| Error::NoLeader.text().to_owned()));
        let alarms = self.handles.writes.alarms().into_iter();
        errors.extend(alarms.map(|alarm| format!("memberID:{} alarm:{} ", alarm.member, alarm.kind.name())));
        Ok(Response::new(StatusResponse {
            header: Some(self.header_now()),
            version: VERSION.to_owned(),
            // Report a size of at least 1, because clients divide by the database size.
            db_size: messages::signed((used + past).max(1)),
            leader: leader.unwrap_or_default(),
            raft_index: applied,
            raft_term: replica.term(),
            raft_applied_index: applied,
            errors,
            db_size_in_use: messages::signed(used.max(1)),
            is_learner: self.handles.cluster.is_learner(),
            storage_version: COMMON_VERSION.to_owned(),
            db_size_quota: messages::signed(self.handles.limits.quota().bytes),
            downgrade_info: Some(DowngradeInfo::default()),
        }))
    }

    /// A no-op: the keys are in memory, and logs and snapshots are compacted automatically.
    async fn defragment(
        &self,
        request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        self.caller(request.metadata())?.check_root_unless_token()?;
        // etcd sends no header either.
        Ok(Response::new(DefragmentResponse { header: None }))
    }

    async fn hash(&self, request: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        check_administrator(&self.caller(request.metadata())?)?;
        let StoreHash { hash, revision, .. } = hash_at(self, 0).await?;
        Ok(Response::new(HashResponse {
            header: Some(self.header(reported(revision))),
            hash,
        }))
    }

    async fn hash_kv(&self, request: Request<HashKvRequest>) -> Result<Response<HashKvResponse>, Status> {
        check_administrator(&self.begin(request.metadata()).await?)?;
        let asked = requests::natural(request.into_inner().revision);
        let StoreHash {
            hash,
            revision,
            compacted,
        } = hash_at(self, asked).await?;
        Ok(Response::new(HashKvResponse {
            header: Some(self.header(revision)),
            hash,
            compact_revision: match compacted {
                0 => -1,
                compacted => messages::signed(compacted),
            },
            hash_revision: messages::signed(if asked == 0 { revision } else { asked }),
        }))
    }

    type SnapshotStream = BoxStream<'static, Result<SnapshotResponse, Status>>;

    /// Streams the store as an etcd snapshot file, which `etcdutl` and `quorate-agent restore` accept.
    async fn snapshot(
        &self,
        request: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let caller = self.begin(request.metadata()).await?;
        check_administrator(&caller)?;
        let (now_ms, barrier) = (self.replica().unix_ms(), self.handles.reads.barrier());
        let memory = |contents: &SnapshotContents| contents.memory(self.handles.limits.value_bytes_max());
        let fetched = barrier.fetch(caller.deadline, SnapshotContents::of, memory).await;
        let Fetched {
            value: contents,
            revision,
            reserved,
        } = fetched.map_err(status)?;
        let confirmed = self
            .handles
            .authenticator
            .confirm(&caller.grant, |grant| grant.check(Level::Admin, ""));
        confirmed.map_err(refused)?;
        let label = self.replica().label();
        let file = base::blocking(move || contents.into_file(now_ms, label)).await;
        let file = file.map_err(|error| Status::internal(error.to_string()))?;
        let file = file.map_err(|error| Status::internal(error.to_string()))?;
        let (header, left) = (self.header(revision), file.bytes());
        let hold = reserved.map(|reserved| self.eviction.hold(reserved));
        let chunks = snapshot::chunks(file).scan(left, move |left, chunk| {
            let answer = chunk.map(|blob| {
                hold.iter().for_each(|hold| hold.moved(blob.len()));
                *left = left.saturating_sub(blob.len() as u64);
                SnapshotResponse {
                    header: Some(header),
                    remaining_bytes: *left,
                    blob,
                    version: COMMON_VERSION.to_owned(),
                }
            });
            ready(Some(answer.map_err(|error| Status::internal(error.to_string()))))
        });
        Ok(Response::new(self.while_allowed(
            &caller.grant,
            Grant::is_administrator,
            chunks.boxed(),
        )))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        check_administrator(&self.caller(request.metadata())?)?;
        let target = request.into_inner().target_id;
        let replica = self.replica();
        if !replica
            .members()
            .iter()
            .any(|member| member.id == target && member.voter)
        {
            return Err(Error::BadLeaderTransferee.into());
        }
        match replica.transfer(target).await {
            Ok(()) => Ok(Response::new(MoveLeaderResponse {
                header: Some(self.header_now()),
            })),
            Err(MembershipError::NotLeader { .. }) => Err(Error::NotLeader.into()),
            Err(error) => Err(unavailable(error)),
        }
    }

    async fn downgrade(&self, _: Request<DowngradeRequest>) -> Result<Response<DowngradeResponse>, Status> {
        Err(Status::unimplemented(
            "the version is determined by the deployed binary: see `kubectl quorate upgrade --check`",
        ))
    }
}

async fn hash_at(service: &EtcdService, revision: u64) -> Result<StoreHash, Status> {
    let hashed = service.handles.reads.hash(revision).await;
    let hashed = hashed.map_err(|error| Status::internal(error.to_string()))?;
    Ok(hashed.map_err(declined)?)
}

fn check_administrator(caller: &EtcdCaller) -> Result<(), Error> {
    match caller.grant.is_administrator() {
        true => Ok(()),
        false => Err(Error::PermissionDenied),
    }
}

fn unavailable(error: MembershipError) -> Status {
    Status::unavailable(error.to_string())
}
