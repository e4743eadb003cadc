//! The `Lease` service. Both APIs share the same leases.

use etcd_api::Error;
use etcd_api::etcdserverpb::lease_server::Lease;
use etcd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use kv_core::{Change, Key, NewLease, Outcome, Span};
use tonic::{Code, Request, Response, Status, Streaming};

use crate::etcd::errors::{refused, status, unexpected};
use crate::etcd::messages;
use crate::etcd::service::{EtcdCaller, EtcdService};
use crate::requests::access::{Grant, Level, ended_by};
use crate::requests::leases::ETCD_IDS_ABOVE;
use crate::requests::reads::Fetched;

/// etcd's maximum TTL, in seconds.
const TTL_MAX: i64 = 9_000_000_000;
/// etcd's minimum TTL with its default timing, in seconds.
const TTL_MIN: i64 = 2;
/// Maximum number of concurrent renewals on one stream; further ones wait in the connection. A client renews all its
/// leases on one stream. If each renewal waited for the one before it, the last leases would expire first.
const RENEWALS_MAX: usize = 256;

#[tonic::async_trait]
impl Lease for EtcdService {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        check_uses_leases(&caller)?;
        let LeaseGrantRequest { ttl, id } = request.into_inner();
        if ttl > TTL_MAX {
            return Err(Error::LeaseTtlTooLarge.into());
        }
        let ttl_ms = ttl.max(TTL_MIN).cast_unsigned() * 1000;
        let grant = Change::OpenLease(NewLease {
            lease: id.cast_unsigned(),
            above: ETCD_IDS_ABOVE,
            ttl_ms,
        });
        match self.write(&caller, &grant).await? {
            Outcome::Leased { lease, ttl_ms } => Ok(Response::new(LeaseGrantResponse {
                header: Some(self.header_now()),
                id: lease.cast_signed(),
                ttl: seconds(ttl_ms),
                error: String::new(),
            })),
            other => Err(unexpected(&other)),
        }
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let lease = request.into_inner().id.cast_unsigned();
        match self.write(&caller, &Change::Revoke { lease }).await? {
            Outcome::Done { revision } => Ok(Response::new(LeaseRevokeResponse {
                header: Some(self.header(revision)),
            })),
            other => Err(unexpected(&other)),
        }
    }

    type LeaseKeepAliveStream = BoxStream<'static, Result<LeaseKeepAliveResponse, Status>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let (service, metadata) = (self.for_renewals(), request.metadata().clone());
        service.admit_stream(&metadata).await?;
        let caller = service.begin(&metadata).await?;
        check_uses_leases(&caller)?;
        let open = (self.until.clone(), request.into_inner());
        let asked = stream::unfold(Some(open), |open| async move {
            let (until, mut requests) = open?;
            tokio::select! {
                asked = requests.message() => Some((Ok(asked.ok()??.id), Some((until, requests)))),
                // This member is stopping. Send an error that makes etcd's client fail over to another member.
                // `NoLeader` would not do, because the client may then abandon its leases.
                () = until.requested() => Some((Err(Status::from(Error::Stopped)), None)),
            }
        });
        let leaderless = self.leader_lost(&metadata);
        let renewals = asked.map(move |id| {
            // Each renewal gets its own deadline, because the stream may stay open indefinitely.
            let (service, caller) = (service.clone(), service.caller(&metadata));
            async move { keep_alive(&service, &caller?, id?).await }
        });
        // The first error ends the stream.
        let kept = renewals.buffered(RENEWALS_MAX).boxed();
        let kept = ended_by(kept, async { Err(leaderless.await.into()) });
        Ok(Response::new(self.while_allowed(
            &caller.grant,
            Grant::uses_leases,
            kept,
        )))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let LeaseTimeToLiveRequest { id, keys } = request.into_inner();
        let leases = &self.handles.leases;
        let inspected = leases.inspect(id.cast_unsigned(), keys, caller.requester()).await;
        let Fetched {
            value: lease,
            revision,
            reserved,
        } = inspected.map_err(status)?;
        // The keys were filtered by the rights from before the read.
        let grant = self.handles.authenticator.renew(&caller.grant).map_err(refused)?;
        let is_readable = |key: &&Key| grant.allows_span(Level::Read, &Span::one((*key).clone()));
        let answer = LeaseTimeToLiveResponse {
            header: Some(self.header(revision)),
            id,
            ttl: -1,
            ..LeaseTimeToLiveResponse::default()
        };
        let Some(lease) = lease else {
            return Ok(Response::new(answer));
        };

        let response = LeaseTimeToLiveResponse {
            ttl: seconds(leases.remaining_ms(lease.expires_ms)),
            granted_ttl: seconds(lease.ttl_ms),
            keys: lease.keys.iter().filter(is_readable).map(messages::key).collect(),
            ..answer
        };
        Ok(self.copied(response, reserved))
    }

    async fn lease_leases(
        &self,
        request: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let caller = self.begin(request.metadata()).await?;
        let listed = self.handles.leases.list(caller.requester()).await;
        let Fetched {
            value: leases,
            revision,
            reserved,
        } = listed.map_err(status)?;
        let status = |lease: u64| LeaseStatus {
            id: lease.cast_signed(),
        };
        let response = LeaseLeasesResponse {
            header: Some(self.header(revision)),
            leases: leases.into_iter().map(status).collect(),
        };
        Ok(self.copied(response, reserved))
    }
}

async fn keep_alive(
    service: &EtcdService,
    caller: &EtcdCaller,
    id: i64,
) -> Result<LeaseKeepAliveResponse, Status> {
    let lease = id.cast_unsigned();
    let ttl = match service.write(caller, &Change::KeepAlive { lease }).await {
        Ok(Outcome::Leased { ttl_ms, .. }) => seconds(ttl_ms),
        Ok(other) => return Err(unexpected(&other)),
        // etcd reports an expired lease as a TTL of 0.
        Err(status) if status.code() == Code::NotFound => 0,
        Err(status) => return Err(status),
    };
    Ok(LeaseKeepAliveResponse {
        header: Some(service.header_now()),
        id,
        ttl,
    })
}

fn check_uses_leases(caller: &EtcdCaller) -> Result<(), Error> {
    match caller.grant.uses_leases() {
        true => Ok(()),
        false => Err(Error::PermissionDenied),
    }
}

fn seconds(millis: u64) -> i64 {
    messages::signed(millis / 1000)
}
