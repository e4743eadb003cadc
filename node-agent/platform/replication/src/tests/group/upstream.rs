//! Edge caches send requests to a group without joining it.

use futures::{TryStreamExt as _, stream};

use super::*;
use crate::Seeds;
use crate::edge::EdgeCacheReport;

/// The window: maximum bytes in flight.
const WINDOW: u32 = 1 << 16;

#[tokio::test(flavor = "multi_thread")]
async fn cache_asks_the_member_that_answers_and_is_listed_there() {
    let mut group = Group::new();
    group.start(0).await;
    let member = &group.members[&0];
    let unused = free_port().to_string();
    let seeds = Seeds::try_new(vec![member.options.peer_advertise.clone(), unused]).unwrap();
    let alone = Seeds::try_new(vec![member.options.peer_advertise.clone()]).unwrap();
    member.node.find_group(alone).await;
    member.replica.set_request_handler(Arc::new(|question| {
        stream::iter([Ok(question), Ok("end".into())]).boxed()
    }));

    group.start(1).await;
    let (member, cache) = (&group.members[&0], &group.members[&1]);
    let line = cache.node.follow(&seeds, String::new(), WINDOW).await.unwrap();
    let report = EdgeCacheReport {
        name: "m-1".to_owned(),
        admin_address: "admin-1".to_owned(),
        lacks: 3,
        ..EdgeCacheReport::default()
    };
    for _ in 0..2 {
        let replies = line.ask(0, "question".into(), Some(3)).await.unwrap();
        assert_eq!(member.node.edge_caches()[0].0, report);
        let replies: Vec<Bytes> = replies.try_collect().await.unwrap();
        assert_eq!(replies.concat(), b"questionend");
        // Switch to the other seed, where no member listens.
        line.turn();
    }
    let host = line.introduce(&member.options.peer_advertise).await.unwrap();
    assert_eq!(host.name, "m-0");

    let status = cache.node.status();
    assert_eq!(
        (status.role, status.node_id, status.members),
        (Role::Cache, None, Vec::new())
    );
    assert_eq!(member.node.status().members.len(), 1);
    let refused = cache
        .node
        .add_learner("x".to_owned(), String::new(), String::new())
        .await;
    assert!(refused.unwrap_err().to_string().contains("this is an edge cache"));
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_a_cache_and_of_a_member_are_told_apart() {
    let mut group = Group::new();
    let seeds = Seeds::try_new(vec![free_port().to_string()]).unwrap();
    group.start(0).await;
    group.members[&0]
        .node
        .follow(&seeds, String::new(), WINDOW)
        .await
        .unwrap();
    let options = group.stop(0).await;
    group.start_with(0, options).await;
    let node = &group.members[&0].node;
    // It restarts as an edge cache.
    node.follow(&seeds, String::new(), WINDOW).await.unwrap();
    node.find_group(seeds.clone()).await;
    assert!(
        within("a refusal", node.failed())
            .await
            .contains("the data of an edge cache")
    );

    group.start(1).await;
    let node = &group.members[&1].node;
    node.initialize(group.group_id).await.unwrap();
    let refused = node.follow(&seeds, String::new(), WINDOW).await.err().unwrap();
    assert!(refused.to_string().contains("the data of a member"), "{refused}");
}
