//! Members and edge caches talk only to peers that read the format floor, and a leader commits it before it serves.

use futures::stream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::backup::{backup, restored};
use super::*;
use crate::transport::dial::Lane;
use crate::transport::peers::Peers;
use crate::transport::proto;
use crate::{FORMAT_FLOOR, LOG_FORMAT, Seeds, below_floor};

/// The format in the log of a group's only member, at the moment when it begins to lead.
async fn format_at_first_lead(group: &Group) -> u32 {
    let member = &group.members[&0];
    let mut office = member.replica.office();
    let leads = office.wait_for(|office| matches!(office, Leadership::Leader { .. }));
    let _held = within("an election", leads).await.unwrap();
    member.node.member.applied.format()
}

#[tokio::test(flavor = "multi_thread")]
async fn new_and_restored_groups_have_the_newest_format_and_edge_caches_the_floor_before_they_serve() {
    let mut group = Group::new();
    group.start(0).await;
    let node = &group.members[&0].node;
    node.initialize(group.group_id).await.unwrap();
    assert_eq!(format_at_first_lead(&group).await, LOG_FORMAT);

    let mut new = restored(&backup(node, "ledger", 0).await);
    new.start(0).await;
    new.members[&0].node.initialize(new.group_id).await.unwrap();
    assert_eq!(format_at_first_lead(&new).await, LOG_FORMAT);

    let (mut cache, seeds) = (
        Group::new(),
        Seeds::try_new(vec![free_port().to_string()]).unwrap(),
    );
    cache.start(0).await;
    cache.members[&0]
        .node
        .follow(&seeds, String::new(), 1 << 16)
        .await
        .unwrap();
    assert_eq!(format_at_first_lead(&cache).await, FORMAT_FLOOR);
}

#[tokio::test(flavor = "multi_thread")]
async fn older_leader_is_refused_in_each_role_until_it_starts_again() {
    const OLDER: NodeId = 77;
    let mut group = Group::new();
    group.start(0).await;
    let member = &group.members[&0];
    let own = member.node.initialize(group.group_id).await.unwrap();
    group.leader().await;
    let identity = Identity {
        node_id: OLDER,
        ..own
    };
    let runtime = tokio::runtime::Handle::current();
    let peers = Peers::new(
        identity,
        None,
        runtime,
        TaskTracker::new(),
        CancellationToken::new(),
    );
    let mut client = peers
        .client(own.node_id, &member.options.peer_advertise, Lane::Log)
        .unwrap();
    let refusal = below_floor("node 77");

    let heartbeat = proto::Heartbeat {
        formats: format!("{OLDER}={},1=15", FORMAT_FLOOR - 1),
        ..proto::Heartbeat::default()
    };
    let replies = async {
        client
            .heartbeats(stream::iter([heartbeat]))
            .await?
            .into_inner()
            .message()
            .await
    };
    assert_eq!(replies.await.unwrap_err().message(), refusal);
    let vote = client.pre_vote(proto::VoteRequest::default()).await;
    assert_eq!(vote.unwrap_err().message(), refusal);
    assert_eq!(
        client.promote(proto::Empty {}).await.unwrap_err().message(),
        refusal
    );

    client.hello(proto::Empty {}).await.unwrap();
    client.read_volatile(proto::Empty {}).await.unwrap();
    let heartbeat = client.append(proto::AppendRequest::default()).await;
    assert_eq!(heartbeat.unwrap_err().message(), refusal);
}

#[tokio::test(flavor = "multi_thread")]
async fn polls_of_an_older_edge_cache_are_refused() {
    let mut group = Group::new();
    group.start(0).await;
    group.start(1).await;
    let (member, cache) = (&group.members[&0], &group.members[&1]);
    let seeds = Seeds::try_new(vec![member.options.peer_advertise.clone()]).unwrap();
    member.node.find_group(seeds.clone()).await;
    member.node.refuse_caches_if(|name| name == "m-1");
    let link = cache.node.follow(&seeds, String::new(), 1 << 16).await.unwrap();
    let error = link
        .ask(0, "poll".into(), Some(0))
        .await
        .err()
        .unwrap()
        .to_string();
    assert!(error.contains(&below_floor("the edge cache m-1")), "{error}");
}
