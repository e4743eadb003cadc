//! Bootstraps a group from seed addresses, and lets further members join it.
//!
//! A member without a group repeatedly introduces itself to all seeds, and `startup.rs` acts on their responses. If a
//! seed is in a group, the member asks that group's leader to admit it. If none is and all seeds respond, the first
//! seed bootstraps the group in two phases:
//!
//! 1. Every seed stores the [`BootstrapPlan`](crate::storage::bootstrap_plan::BootstrapPlan): the group's UUID and each seed's
//!    node id.
//! 2. The first seed starts Raft under that plan. The others see this, and do the same.
//!
//! This yields exactly one group, whichever seeds are killed and restarted meanwhile. A seed that has stored a plan but
//! not started may accept another plan, because the first cannot have taken effect without it. A seed that has started
//! rejects other plans. A machine that lost its disk has no plan, and joins under a new node id because its old one may
//! have voted.
//!
//! If all seeds lose their disks, they look like those of a new group. `member/discovery.rs` lets them detect the
//! existing one.
//!
//! All seeds are voters from the start, so the first seed never acknowledges a write alone. The seed that holds a backup
//! takes the first seed's part. Only it starts with a snapshot, which Raft must bring to a majority before anything commits.
//!
//! No group is bootstrapped twice, nor over a trace of another.

mod announce;
pub(crate) mod client;
pub(crate) mod seed_survey;
pub(crate) mod two_phase;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::contract::errors::MembershipError;
use crate::contract::group::{Identity, NodeId};
use crate::contract::options::Seeds;
use crate::edge::identity::is_cache;
use crate::member::Member;
use crate::member::discovery::SeedDiscovery;
use crate::member::remains::Cause;
use crate::membership::bootstrap::announce::call_seeds;
use crate::membership::bootstrap::client::{Client, call_seed, introduction};
use crate::membership::bootstrap::seed_survey::SeedSurvey;
use crate::membership::join::become_member;
use crate::membership::step::{CHANGE_TIMEOUT, QUERY_TIMEOUT};
use crate::raft::running::Running;
use crate::storage::data_dir::StoredIdentity;
use crate::storage::space::no_space_to_join;
use crate::transport::dial::{Lane, reason};
use crate::transport::proto::{self, Introduction, Place};

/// After this long without contact from a leader, a member checks whether it has been removed, and repeats the check at
/// this interval.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Gives the member its seeds. Resolves once this member is in a group, or shuts down.
pub(crate) async fn find_group(member: &Arc<Member>, seeds: Seeds) {
    if let Some(running) = member.running()
        && is_cache(running.identity.group_id)
    {
        let dir = member.data.path().display();
        let reason = format!("{dir} holds the data of an edge cache: a member needs its own directory");
        member.faults.failure.send_replace(Some(reason));
        return;
    }
    member.bootstrap.get_or_init(|| {
        let calling = call_seeds(member.clone(), seeds.clone());
        member
            .tasks
            .spawn(member.stop.clone().run_until_cancelled_owned(calling));
        SeedDiscovery::new(seeds)
    });
    let mut changed = member.roles_changed.subscribe();
    let started = changed.wait_for(|()| member.running().is_some());
    member.stop.run_until_cancelled(started).await;
}

/// Introduces this member to its seeds; `None` if it has none.
pub(crate) async fn survey(member: &Member) -> Option<SeedSurvey> {
    let bootstrap = member.bootstrap.get()?;
    let own = introduction(member, &bootstrap.seeds());
    let mut answers = introduce(member, &own, own.seeds.clone()).await;
    let is_member = |answer: &Result<Introduction, String>| {
        let answer = answer.as_ref();
        answer.is_ok_and(|other| !other.group.is_empty() && other.service == own.service)
    };
    if !answers.values().any(is_member) {
        let sighted = bootstrap.sightings.recent().into_keys().collect();
        let sighted = introduce(member, &own, sighted).await;
        answers.extend(sighted.into_iter().filter(|(_, answer)| is_member(answer)));
    }
    // Without space, every attempt would make the leader admit a member that then cannot join.
    let plan = match no_space_to_join(&member.platform, member.data.path()) {
        Some(why) => Err(why),
        None => member.data.bootstrap_plan().map_err(|error| error.to_string()),
    };
    Some(SeedSurvey {
        own,
        responses: answers,
        planned: plan.map(|plan| plan.map(|plan| plan.group_id)),
        disk_allows_bootstrap: member.may_bootstrap(),
        sightings_allow_bootstrap: bootstrap.sightings.allow_bootstrap(),
    })
}

/// Bootstraps the group with all seeds.
pub(crate) async fn bootstrap(member: &Arc<Member>, seeds: &SeedSurvey) -> Result<(), String> {
    let others = seeds.responses.clone().into_iter();
    let others = others
        .filter_map(|(seed, response)| Some((seed, response.ok()?)))
        .collect();
    two_phase::bootstrap(member, seeds.own.clone(), others).await
}

/// Introduces this member at these addresses, except its own. Returns the responses, or why there was none.
async fn introduce(
    member: &Member,
    own: &Introduction,
    addresses: Vec<String>,
) -> BTreeMap<String, Result<Introduction, String>> {
    let others = addresses.iter().filter(|address| **address != own.peer_address);
    let answers = others.map(|address| async {
        let call = async |mut client: Client| client.introduce(own.clone()).await;
        (
            address.clone(),
            call_seed(member, address, QUERY_TIMEOUT, call).await,
        )
    });
    join_all(answers).await.into_iter().collect()
}

/// Records a Raft RPC from a group that this member is not in. The sender's peer port is assumed to equal this
/// member's; if it differs, gossip provides the right one.
pub(crate) fn note_foreign_call(member: &Member, group: &str, from: Option<SocketAddr>) {
    if let (Some(bootstrap), Ok(group), Some(from)) = (member.bootstrap.get(), Uuid::parse_str(group), from) {
        let address = SocketAddr::new(from.ip().to_canonical(), member.options.peer_listen.port());
        bootstrap.sightings.note(group, address.to_string());
    }
}

/// Joins `group` through the member at `seed`, following one redirect to the leader.
pub(crate) async fn join(
    member: &Arc<Member>,
    own: &Introduction,
    seed: &str,
    group: Uuid,
) -> Result<(), String> {
    member.may_join(group)?;
    let ask = async |seed: &str| {
        let call = async |mut client: Client| client.join(own.clone()).await;
        call_seed(member, seed, CHANGE_TIMEOUT, call)
            .await
            .map_err(|why| format!("{seed}: {why}"))
    };
    let Place { leader, .. } = match ask(seed).await? {
        place if place.leader.is_empty() => return accept_admission(member, &place, group).await,
        place => place,
    };
    match ask(&leader).await? {
        place if place.leader.is_empty() => accept_admission(member, &place, group).await,
        _ => Err("the group is electing a leader".to_owned()),
    }
}

async fn accept_admission(member: &Arc<Member>, place: &Place, group: Uuid) -> Result<(), String> {
    if place.group != group.to_string() {
        return Err(format!(
            "the leader admitted this member to the group {} instead of {group}",
            place.group
        ));
    }
    let stored = StoredIdentity {
        identity: Identity {
            group_id: group,
            node_id: place.node,
        },
        is_bootstrapping: false,
    };
    become_member(member, stored, None)
        .await
        .map_err(|error| error.to_string())
}

/// Waits until this member learns that its group has removed it. It then marks its data directory and fails, so that it
/// joins as a new member at its next start. A member that is in contact with a leader does not check.
pub(crate) async fn end_when_removed(member: &Arc<Member>) {
    let looking = async {
        loop {
            sleep(REMOVAL_CHECK_INTERVAL).await;
            let Some(running) = member.running() else {
                continue;
            };
            // A leader receives no heartbeats, so for a leader a valid lease is the sign of contact with the group.
            let is_alone =
                !member.leader.lease.is_valid() && running.since_leader_contact() >= REMOVAL_CHECK_INTERVAL;
            if is_alone && is_removed(member, running.identity).await {
                return running.identity;
            }
        }
    };
    if let Some(identity) = member.stop.run_until_cancelled(looking).await {
        member.quarantine(identity, Cause::Removed, "says its leader");
    }
}

async fn is_removed(member: &Member, Identity { group_id, node_id }: Identity) -> bool {
    let place = Place {
        group: group_id.to_string(),
        node: node_id,
        leader: String::new(),
    };
    let ask = async |address: &str| {
        let call = async |mut client: Client| client.check(place.clone()).await;
        call_seed(member, address, QUERY_TIMEOUT, call)
            .await
            .unwrap_or_default()
    };
    let seeds = member
        .bootstrap
        .get()
        .map_or_else(Vec::new, |bootstrap| bootstrap.seeds().addresses().to_vec());
    // Ask the known members as well as the seeds, because all seeds may have been replaced by other machines.
    let members = member.running().map(Running::peer_addresses).unwrap_or_default();
    let mut others: BTreeSet<&String> = seeds.iter().chain(&members).collect();
    others.remove(&member.options.peer_advertise);
    for seed in others {
        let verdict = ask(seed).await;
        if verdict.removed || (!verdict.leader.is_empty() && ask(&verdict.leader).await.removed) {
            return true;
        }
    }
    false
}

/// Asks the leader to promote this member to a voter.
pub(crate) async fn request_promotion(member: &Arc<Member>) -> Result<(), MembershipError> {
    use openraft::async_runtime::watch::WatchReceiver as _;
    let no_leader = MembershipError::NotLeader {
        leader_admin_address: None,
    };
    let Some(running) = member.running() else {
        return Err(no_leader);
    };
    let leader: Option<NodeId> = running.raft.metrics().borrow_watched().current_leader;
    let Some((leader, node)) = leader.and_then(|leader| Some((leader, running.node(leader)?))) else {
        return Err(no_leader);
    };
    let invalid = |why: String| MembershipError::Invalid(why);
    let client = running.peers.client(leader, &node.peer_address, Lane::Bulk);
    let mut client = client.map_err(|error| invalid(error.to_string()))?;
    match timeout(CHANGE_TIMEOUT, client.promote(proto::Empty {})).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(status)) => Err(invalid(reason(&status))),
        Err(_) => Err(MembershipError::Timeout(format!(
            "the leader did not promote this member within {} s",
            CHANGE_TIMEOUT.as_secs()
        ))),
    }
}
