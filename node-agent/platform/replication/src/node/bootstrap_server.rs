//! The `Bootstrap` gRPC service, for callers outside the group: introductions, bootstrap plans, joins, and the requests
//! of edge caches.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};
use tracing::info;
use uuid::Uuid;

use crate::contract::config::{ConfigVersion, ExportTo};
use crate::contract::errors::MembershipError;
use crate::contract::formats::below_floor;
use crate::contract::group::NodeId;
use crate::member::Member;
use crate::member::discovery::SeedDiscovery;
use crate::member::requests::{ReplyStreamOf, answer};
use crate::membership::bootstrap::client::introduction;
use crate::membership::changes::{admit, dismiss};
use crate::membership::step::{invalid, not_leader, running, take};
use crate::storage::bootstrap_plan::BootstrapPlan;
use crate::storage::types::MemberNode;
use crate::transport::proto::{self, Introduction, Place, Verdict, bootstrap_server};

/// Maximum number of members in a group that uses seeds.
const MEMBERS_MAX: usize = 64;
/// How often a member that streams the configuration checks that it is still caught up.
const CAUGHT_UP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct BootstrapServer {
    member: Arc<Member>,
}

impl BootstrapServer {
    pub(crate) fn new(member: Arc<Member>) -> Self {
        Self { member }
    }

    fn bootstrap(&self) -> Result<&SeedDiscovery, Status> {
        let bootstrap = self.member.bootstrap.get();
        bootstrap.ok_or_else(|| {
            Status::failed_precondition("this member is still starting, or was started without seeds")
        })
    }

    /// If mTLS is mandatory, it has authenticated the caller. Otherwise edge caches are served only in a group that
    /// uses seeds, where any caller could also join and read the data.
    fn admit_edge_cache(&self) -> Result<(), Status> {
        let certificates = self.member.certificates.as_ref();
        if certificates.is_none_or(|certificates| certificates.are_optional) {
            self.bootstrap()?;
        }
        Ok(())
    }
}

/// The service's response to an edge cache.
type ResponseStream = ReplyStreamOf<proto::Message>;

fn refused(error: MembershipError) -> Status {
    Status::failed_precondition(error.to_string())
}

#[tonic::async_trait]
impl bootstrap_server::Bootstrap for BootstrapServer {
    async fn introduce(&self, request: Request<Introduction>) -> Result<Response<Introduction>, Status> {
        let (bootstrap, caller) = (self.bootstrap()?, request.into_inner());
        if caller.service == self.member.service
            && let Ok(group) = Uuid::parse_str(&caller.group)
        {
            bootstrap.sightings.note(group, caller.peer_address);
        }
        Ok(Response::new(introduction(&self.member, &bootstrap.seeds())))
    }

    async fn prepare(&self, request: Request<proto::Founding>) -> Result<Response<proto::Empty>, Status> {
        let seeds = self.bootstrap()?.seeds();
        let plan = BootstrapPlan::try_from(request.into_inner())
            .map_err(|error| Status::invalid_argument(format!("invalid group UUID: {error}")))?;
        let is_ours = plan.node_id(&self.member.own_node()).is_some();
        if !is_ours || !plan.is_sound() || seeds.addresses().len() != plan.member_count() {
            return Err(Status::invalid_argument(
                "the bootstrap plan does not match this seed's name, address or seed list",
            ));
        }
        if self.member.options.restore.is_some() {
            return Err(Status::failed_precondition("this seed holds a backup to restore"));
        }
        let allowed = self.bootstrap()?.sightings.allow_bootstrap();
        let allowed = allowed.and_then(|()| self.member.may_bootstrap());
        allowed.map_err(Status::failed_precondition)?;
        let stored = take(&self.member, |member| async move {
            if let Some(running) = member.running() {
                let group = running.identity.group_id;
                return Err(MembershipError::Invalid(format!(
                    "it is in the group {group} already"
                )));
            }
            let stored = base::blocking(move || member.data.set_bootstrap_plan(&plan));
            stored.await.flatten().map_err(|error| invalid(&error))
        });
        stored.await.map_err(refused)?;
        Ok(Response::new(proto::Empty {}))
    }

    async fn join(&self, request: Request<Introduction>) -> Result<Response<Place>, Status> {
        self.bootstrap()?;
        let newcomer = request.into_inner();
        if newcomer.service != self.member.service {
            return Err(Status::failed_precondition("this group runs another service"));
        }
        if let Some(leader) = other_leader(&self.member) {
            return Ok(Response::new(Place {
                leader,
                ..Place::default()
            }));
        }
        let node = MemberNode {
            name: newcomer.name,
            peer_address: newcomer.peer_address,
            admin_address: newcomer.admin_address,
        };
        let admitted = take(&self.member, |member| async move {
            make_room(&member, &node).await?;
            admit(&member, node).await
        });
        let identity = admitted.await.map_err(|error| match error {
            MembershipError::NotLeader { .. } => Status::failed_precondition(
                "its group has no leader; `quorate-agent status` on that machine says what to do",
            ),
            error => refused(error),
        })?;
        Ok(Response::new(Place {
            group: identity.group_id.to_string(),
            node: identity.node_id,
            leader: String::new(),
        }))
    }

    async fn check(&self, request: Request<Place>) -> Result<Response<Verdict>, Status> {
        self.bootstrap()?;
        Ok(Response::new(Verdict {
            removed: is_removed(&self.member, &request.into_inner()),
            leader: other_leader(&self.member).unwrap_or_default(),
        }))
    }

    type AskStream = ResponseStream;

    async fn ask(&self, request: Request<proto::Question>) -> Result<Response<ResponseStream>, Status> {
        self.admit_edge_cache()?;
        self.member
            .await_rules()
            .await
            .map_err(|why| Status::unavailable(why.to_string()))?;
        let proto::Question { bytes, guest: report } = request.into_inner();
        if let Some((report, is_older)) = report.as_ref().zip(self.member.hooks.is_older_cache.get())
            && is_older(&report.name)
        {
            let refusal = below_floor(&format!("the edge cache {}", report.name));
            // It stays listed, so that it stays known as an older one.
            drop(self.member.edge_caches.receive(report.clone().into()));
            return Err(Status::failed_precondition(refusal));
        }
        let parts = answer(&self.member, bytes).await?;
        let active = report.and_then(|report| self.member.edge_caches.receive(report.into()));
        let parts = parts.map(move |part| {
            // Hold the guard until the response ends.
            let _ = &active;
            part
        });
        Ok(Response::new(Box::pin(parts)))
    }

    async fn check_in(&self, request: Request<proto::Message>) -> Result<Response<proto::Empty>, Status> {
        self.admit_edge_cache()?;
        // A member that is cut off could not pass the report to the leader, so the edge cache must try another.
        let hear = self
            .member
            .hooks
            .check_in
            .get()
            .filter(|_| self.member.is_caught_up());
        hear.ok_or_else(|| Status::unavailable("this member is not up to date with a leader"))?(
            &request.into_inner().bytes,
        );
        Ok(Response::new(proto::Empty {}))
    }

    type WatchConfigStream = ReplyStreamOf<proto::ConfigVersion>;

    async fn watch_config(
        &self,
        request: Request<proto::ConfigWatch>,
    ) -> Result<Response<Self::WatchConfigStream>, Status> {
        self.admit_edge_cache()?;
        let (asked, member) = (request.into_inner(), self.member.clone());
        let group = member
            .running()
            .map(|running| running.identity.group_id.to_string());
        if !asked.group.is_empty() && group != Some(asked.group) {
            return Err(Status::failed_precondition(
                "the edge cache holds another group's data",
            ));
        }
        let has_config = MetadataValue::from_static(has_config(&member));
        let versions = futures::stream::try_unfold((asked.version, asked.unix_ms), move |known| {
            let member = member.clone();
            async move {
                let next = other_config(&member, known).await?;
                let known = (next.version, next.unix_ms);
                Ok(Some((next, known)))
            }
        });
        let mut response = Response::<Self::WatchConfigStream>::new(Box::pin(versions));
        response.metadata_mut().insert(proto::HAS_CONFIG, has_config);
        Ok(response)
    }
}

/// The value of [`proto::HAS_CONFIG`].
fn has_config(member: &Member) -> &'static str {
    // A member without rules may be about to store the first version.
    let is_current = member.is_caught_up() && member.rules().is_ok();
    let newest = member.applied.config().borrow().newest().cloned();
    let exported = newest.map(|newest| member.exported(&newest, ExportTo::EdgeCache));
    match exported.unwrap_or_else(|| Some(ConfigVersion::default())) {
        Some(exported) if exported.version > 0 => "true",
        Some(_) if is_current => "false",
        _ => "unknown",
    }
}

/// Waits until the group's configuration differs from the `known` version and time. Fails if this member lags, because
/// it could then give an edge cache an outdated one.
async fn other_config(member: &Member, known: (u64, u64)) -> Result<proto::ConfigVersion, Status> {
    let mut history = member.applied.config();
    let keys = history.borrow().keys().to_vec();
    let mut withheld = known;
    while member.is_caught_up() && !member.stop.is_cancelled() {
        let newest = history.borrow_and_update().newest().cloned().unwrap_or_default();
        // A member counts as caught up while it lags by three seconds, so it may still have the previous version.
        // Only the leader may therefore take an edge cache back to a lower version, as after a restore.
        if newest.version < known.0 && !member.leader.lease.is_valid() {
            break;
        }
        // After a rotation, an edge cache that has only the new token needs the version again.
        if ![known, withheld].contains(&(newest.version, newest.unix_ms))
            || history.borrow().keys() != keys && known.0 > 0
        {
            let stamp = (newest.version, newest.unix_ms);
            let Some(newest) = member.exported(&newest, ExportTo::EdgeCache) else {
                break;
            };
            if newest.version == 0 && known.0 == 0 {
                withheld = stamp;
                continue;
            }
            return Ok(proto::ConfigVersion {
                version: newest.version,
                unix_ms: newest.unix_ms,
                bytes: newest.bytes,
            });
        }
        tokio::select! {
            _ = history.changed() => {}
            () = member.stop.cancelled() => {}
            () = tokio::time::sleep(CAUGHT_UP_CHECK_INTERVAL) => {}
        }
    }
    Err(Status::unavailable("this member is not up to date with a leader"))
}

/// Whether this member is the leader and knows that the node has been removed from its group.
fn is_removed(member: &Member, place: &Place) -> bool {
    let Some(running) = member.running() else {
        return false;
    };
    let metrics = running.raft.metrics();
    let metrics = metrics.borrow_watched();
    let is_known = metrics
        .membership_config
        .membership()
        .get_node(&place.node)
        .is_some();
    // A node id is the index of a log entry. If the leader has applied that entry and the node is not in the
    // membership, the node was removed.
    member.leader.lease.is_valid()
        && place.group == running.identity.group_id.to_string()
        && metrics
            .last_applied
            .is_some_and(|applied| place.node <= applied.index)
        && !is_known
}

/// `host:port` where peers reach the leader; none if this member leads, or knows no leader.
fn other_leader(member: &Member) -> Option<String> {
    let running = member.running()?;
    let leader = running.raft.metrics().borrow_watched().current_leader;
    let leader = leader.filter(|leader| *leader != running.identity.node_id)?;
    Some(running.node(leader)?.peer_address)
}

/// Removes any member that has the same name or address as the joining member. The joining member has lost its disk, so
/// its old node id can never be used again.
async fn make_room(member: &Member, newcomer: &MemberNode) -> Result<(), MembershipError> {
    let running = running(member)?;
    let own = running.identity.node_id;
    let (former, voters, count) = {
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return Err(not_leader(&metrics));
        }
        let membership = metrics.membership_config.membership();
        let former: Vec<NodeId> = membership
            .nodes()
            .filter(|(_, node)| node.name == newcomer.name || node.peer_address == newcomer.peer_address)
            .map(|(id, _)| *id)
            .collect();
        let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        (former, voters, membership.nodes().count())
    };
    let answers = |id: NodeId| id == own || running.peers.away(id).is_none();
    if former.is_empty() && count >= MEMBERS_MAX {
        return Err(MembershipError::Invalid(format!(
            "the group already has the maximum of {MEMBERS_MAX} members"
        )));
    }
    for id in former {
        if answers(id) {
            return Err(MembershipError::Invalid(format!(
                "node {id} is running and already has the name {} or the address {}: both must be unique",
                newcomer.name, newcomer.peer_address
            )));
        }
        let stay = voters.iter().filter(|voter| **voter != id);
        let (live, all) = (
            stay.clone().filter(|voter| answers(**voter)).count(),
            stay.count(),
        );
        if voters.contains(&id) && 2 * live <= all {
            return Err(MembershipError::Invalid(format!(
                "{} was node {id}, which cannot be removed now: only {live} of the other {all} voters are reachable",
                newcomer.name
            )));
        }
        info!(
            node = id,
            name = newcomer.name,
            "a member has returned with an empty disk; removing its old node id"
        );
        dismiss(member, id).await?;
    }
    Ok(())
}
