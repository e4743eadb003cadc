//! The `Cluster` service, read-only. The operator or `quorate-agent members` changes the membership.

use etcd_api::etcdserverpb::cluster_server::Cluster;
use etcd_api::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest,
    MemberUpdateResponse,
};
use futures::future::join_all;
use replication::Peer;
use tonic::{Request, Response, Status};

use crate::etcd::errors::status;
use crate::etcd::service::EtcdService;
use crate::requests::cluster::ClientEndpoint;

fn unchangeable<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented(
        "members are managed by the operator (`spec.replicas`), or by `quorate-agent members`",
    ))
}

#[tonic::async_trait]
impl Cluster for EtcdService {
    async fn member_add(&self, _: Request<MemberAddRequest>) -> Result<Response<MemberAddResponse>, Status> {
        unchangeable()
    }

    async fn member_remove(
        &self,
        _: Request<MemberRemoveRequest>,
    ) -> Result<Response<MemberRemoveResponse>, Status> {
        unchangeable()
    }

    async fn member_update(
        &self,
        _: Request<MemberUpdateRequest>,
    ) -> Result<Response<MemberUpdateResponse>, Status> {
        unchangeable()
    }

    async fn member_list(
        &self,
        request: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        // As in etcd 3.6, this needs no token. etcd 3.7 asks for one, but Patroni 3.0 lists the members before it logs in.
        let caller = self.needing_quorum(self.anonymous(request.metadata())?, request.metadata().as_ref());
        if request.into_inner().linearizable {
            let barrier = self.handles.reads.barrier();
            barrier.current(caller.deadline, |_| ()).await.map_err(status)?;
        }
        let members = self.replica().members();
        let members = join_all(members.into_iter().map(|member| describe(self, member))).await;
        Ok(Response::new(MemberListResponse {
            // As in etcd, this header has no revision.
            header: Some(self.header(0)),
            members,
        }))
    }

    async fn member_promote(
        &self,
        _: Request<MemberPromoteRequest>,
    ) -> Result<Response<MemberPromoteResponse>, Status> {
        unchangeable()
    }
}

/// A member as etcd lists it.
async fn describe(service: &EtcdService, member: Peer) -> Member {
    let scheme = |tls| if tls { "https" } else { "http" };
    let ClientEndpoint { port, tls } = service.handles.cluster.listed_endpoint(&member).await;
    let host = member
        .address
        .rsplit_once(':')
        .map_or(&*member.address, |(host, _)| host);
    let client_url = match &service.handles.limits.settings().limits.advertised_client_url {
        Some(template) => template
            .replace("{name}", &member.name)
            .replace("{host}", host)
            .replace("{port}", &port.to_string()),
        None => format!("{}://{host}:{port}", scheme(tls)),
    };
    let peer_scheme = scheme(service.replica().has_peer_tls());
    Member {
        id: member.id,
        peer_urls: vec![format!("{peer_scheme}://{}", member.address)],
        name: member.name,
        client_urls: vec![client_url],
        is_learner: !member.voter,
    }
}
