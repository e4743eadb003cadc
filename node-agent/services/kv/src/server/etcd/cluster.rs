//! The members of the group. They come and go by the operator, or by `quorate-agent members`.

use std::time::Duration;

use etcd_api::etcdserverpb::cluster_server::Cluster;
use etcd_api::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest,
    MemberUpdateResponse,
};
use futures::StreamExt as _;
use futures::future::join_all;
use replication::Peer;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::calls::Calls;
use crate::peer::{self, Question, Reply};

/// How long a member may take to say where its clients find it. One that is away is listed without an address.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

fn unchangeable<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented(
        "members are managed by the operator (`spec.replicas`), or by `quorate-agent members`",
    ))
}

#[tonic::async_trait]
impl Cluster for Calls {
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
        // As in etcd, this needs no token: Patroni asks before it authenticates.
        let caller = self.anybody(request.metadata())?;
        if request.into_inner().linearizable {
            self.read(&caller, |_| ()).await?;
        }
        let members = self.context.replica.members();
        let members = join_all(members.into_iter().map(|member| self.describe(member))).await;
        Ok(Response::new(MemberListResponse {
            // As in etcd, this is about no revision.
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

impl Calls {
    async fn describe(&self, member: Peer) -> Member {
        let about = match member.id == self.context.replica.id() {
            true => Some(self.context.about()),
            false => self.ask_about(&member).await,
        };
        let host = member
            .address
            .rsplit_once(':')
            .map_or(&*member.address, |(host, _)| host);
        let client_url = match about {
            Some(Reply::About { port, tls }) => {
                let scheme = if tls { "https" } else { "http" };
                Some(format!("{scheme}://{host}:{port}"))
            }
            _ => None,
        };
        let peer_scheme = match self.context.replica.has_peer_tls() {
            true => "https",
            false => "http",
        };
        Member {
            id: member.id,
            peer_urls: vec![format!("{peer_scheme}://{}", member.address)],
            name: member.name,
            client_urls: client_url.into_iter().collect(),
            is_learner: !member.voter,
        }
    }

    async fn ask_about(&self, member: &Peer) -> Option<Reply> {
        let question = peer::encode(&Question::About);
        let answer = async {
            let mut parts = self.context.replica.ask(member.id, question).await.ok()?;
            peer::decode(&parts.next().await?.ok()?).ok()
        };
        timeout(ANSWER_WITHIN, answer).await.ok().flatten()
    }
}
