//! The `Cluster` service, read-only. The operator or `quorate-agent members` changes the membership.

use etcd_api::etcdserverpb::cluster_server::Cluster;
use etcd_api::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest,
    MemberUpdateResponse,
};
use futures::future::join_all;
use hyper::header::HOST;
use hyper::http::uri::Authority;
use replication::Peer;
use tonic::{Request, Response, Status};

use crate::etcd::errors::status;
use crate::etcd::service::EtcdService;
use crate::requests::cluster::ClientEndpoint;

/// Passes the host and port that a client has named on to `MemberList`, because tonic drops the URI.
pub(super) fn note_authority<B>(request: &mut hyper::Request<B>) {
    if request.uri().path().ends_with("/MemberList") {
        let header = || Authority::try_from(request.headers().get(HOST)?.as_bytes()).ok();
        if let Some(authority) = request.uri().authority().cloned().or_else(header) {
            request.extensions_mut().insert(authority);
        }
    }
}

/// Whether a client that has named `host` may be unable to resolve `member`, the name of a pod. Only a name of the cluster's
/// DNS proves that it can.
fn is_outside_cluster(host: &str, member: &str) -> bool {
    let Some((_, namespace)) = member
        .split_once(".svc.")
        .and_then(|(pod, _)| pod.rsplit_once('.'))
    else {
        return false;
    };
    let is_address = host.starts_with('[') || host == "localhost";
    let is_inner = match Vec::from_iter(host.split('.'))[..] {
        [_] => true,
        [.., last] if last == namespace => true,
        ref labels => labels.contains(&"svc"),
    };
    is_address || !is_inner
}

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
        let named = request.extensions().get::<Authority>();
        if request.get_ref().linearizable {
            let barrier = self.handles.reads.barrier();
            barrier.current(caller.deadline, |_| ()).await.map_err(status)?;
        }
        let members = self.replica().members();
        let members = join_all(members.into_iter().map(|member| describe(self, member, named))).await;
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

/// A member as etcd lists it, for a client that has `named` this host and port.
async fn describe(service: &EtcdService, member: Peer, named: Option<&Authority>) -> Member {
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
        None => {
            match named.filter(|named| named.port().is_some() && is_outside_cluster(named.host(), host)) {
                Some(named) => format!("{}://{named}", scheme(tls)),
                None => format!("{}://{host}:{port}", scheme(tls)),
            }
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_clients_of_the_clusters_dns_get_the_names_of_pods() {
        let pod = "store-0.store-members.shop.svc.cluster.local";
        for host in [
            "store",
            "store.shop",
            "store-read.shop.svc",
            "store.shop.svc.cluster.local",
            pod,
        ] {
            assert!(!is_outside_cluster(host, pod), "{host}");
        }
        for host in ["10.99.0.51", "[fd00::1]", "localhost", "store.example.com"] {
            assert!(is_outside_cluster(host, pod), "{host}");
            assert!(!is_outside_cluster(host, "m1.example.com"), "{host}");
        }
    }
}
