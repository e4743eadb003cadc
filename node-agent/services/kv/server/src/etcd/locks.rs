//! The `Lock` and `Election` services.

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
use futures::stream::BoxStream;
use kv_core::etcd::Pair;
use kv_core::{Key, Value};
use tonic::{Request, Response, Status};

use crate::etcd::errors::{status, unexpected};
use crate::etcd::service::EtcdService;
use crate::etcd::{large, messages, requests};
use crate::requests::locks::{Contender, LockError};
use crate::requests::reads::Fetched;
use crate::transport::outgoing::Outgoing;
use crate::transport::outgoing::protobuf::{streamed, streamed_all};

// These error texts are etcd's; its clients compare them.
const NOT_LEADER: &str = "election: not leader";
const NO_LEADER: &str = "election: no leader";
const SESSION_EXPIRED: &str = "mutex: session is expired";

#[tonic::async_trait]
impl Lock for EtcdService {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let LockRequest { name, lease } = request.into_inner();
        let entry = (lease.cast_unsigned(), Value::empty());
        let acquired = self
            .handles
            .locks
            .acquire(&name, entry, caller.requester(), &self.until);
        let (holder, revision) = acquired.await.map_err(lock_status)?;
        Ok(Response::new(LockResponse {
            header: Some(self.header(revision)),
            key: messages::key(&holder.key),
        }))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> Result<Response<UnlockResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let key = requests::span(&request.into_inner().key, &Bytes::new())?.key;
        let revision = self.handles.locks.release(key, caller.requester()).await;
        Ok(Response::new(UnlockResponse {
            header: Some(self.header(revision.map_err(lock_status)?)),
        }))
    }
}

#[tonic::async_trait]
impl Election for EtcdService {
    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let CampaignRequest { name, lease, value } = request.into_inner();
        let entry = (lease.cast_unsigned(), Value::from(&value[..]));
        let acquired = self
            .handles
            .locks
            .acquire(&name, entry, caller.requester(), &self.until);
        let (leader, revision) = acquired.await.map_err(lock_status)?;
        Ok(Response::new(CampaignResponse {
            header: Some(self.header(revision)),
            leader: Some(LeaderKey {
                name,
                key: messages::key(&leader.key),
                rev: messages::signed(leader.created),
                lease: leader.lease.cast_signed(),
            }),
        }))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let ProclaimRequest { leader, value } = request.into_inner();
        let (leader, value) = (contender(leader)?, Value::from(&value[..]));
        let revision = self
            .handles
            .locks
            .proclaim(&leader, value, caller.requester())
            .await;
        Ok(Response::new(ProclaimResponse {
            header: Some(self.header(revision.map_err(lock_status)?)),
        }))
    }

    async fn leader(&self, request: Request<LeaderRequest>) -> Result<Response<LeaderResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let holder = self
            .handles
            .locks
            .holder(&request.get_ref().name, caller.requester());
        let Fetched {
            value,
            revision,
            reserved,
        } = holder.await.map_err(status)?;
        let value = value.ok_or_else(|| Status::unknown(NO_LEADER))?;
        Ok(streamed(leader_response(
            self,
            Fetched {
                value,
                revision,
                reserved,
            },
        )))
    }

    type ObserveStream = BoxStream<'static, Result<LeaderResponse, Status>>;

    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let leaders =
            self.handles
                .locks
                .observe(&request.get_ref().name, caller.requester(), self.until.clone());
        let (leaders, service) = (leaders.await.map_err(status)?, self.clone());
        Ok(streamed_all(leaders.map(move |leader| {
            Ok(leader_response(&service, leader.map_err(status)?))
        })))
    }

    async fn resign(&self, request: Request<ResignRequest>) -> Result<Response<ResignResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let leader = contender(request.into_inner().leader)?;
        let revision = self.handles.locks.resign(&leader, caller.requester()).await;
        Ok(Response::new(ResignResponse {
            header: Some(self.header(revision.map_err(lock_status)?)),
        }))
    }
}

/// Encodes a `LeaderResponse`.
fn leader_response(service: &EtcdService, leader: Fetched<Pair>) -> Outgoing {
    let head = LeaderResponse {
        header: Some(service.header(leader.revision)),
        kv: None,
    };
    service.holding(large::with_pairs(&head, 2, vec![leader.value]), leader.reserved)
}

fn contender(leader: Option<LeaderKey>) -> Result<Contender, Status> {
    let leader = leader.ok_or_else(|| Status::invalid_argument("\"leader\" field must be provided"))?;
    Ok(Contender {
        key: Key::from(&leader.key[..]),
        created: requests::natural(leader.rev),
        lease: leader.lease.cast_unsigned(),
    })
}

fn lock_status(error: LockError) -> Status {
    match error {
        LockError::Request(error) => status(error),
        LockError::LeaseExpired => Status::unknown(SESSION_EXPIRED),
        LockError::NotHolder => Status::unknown(NOT_LEADER),
        LockError::Stopping => Error::Stopped.into(),
        LockError::Unexpected(outcome) => unexpected(&outcome),
    }
}
