//! Membership changes whose caller is cancelled, or whose leader dies.

use std::collections::BTreeSet;

use openraft::Membership;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::entry::RaftPayload;

use super::*;

/// Starts an operation and drops it as soon as `begun` holds, as an HTTP server does when the client disconnects.
async fn abandon<T>(step: impl Future<Output = T>, begun: impl Future) {
    tokio::select! {
        biased;
        _ = within("the beginning of the step", begun) => {}
        _ = step => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_serves_again_after_a_transfer_whose_caller_was_cancelled() {
    let group = Group::new().of_three().await;
    let old = group.leader().await;
    let mut leadership = old.replica.leadership();
    leadership.mark_unchanged();
    abandon(old.node.transfer(None), leadership.changed()).await;
    within(
        "its end",
        leadership.wait_for(|now| matches!(now, Leadership::Follower { leader: Some(_) })),
    )
    .await
    .unwrap();
    let id = old.replica.id();
    within("a leader that hands over", async {
        while group.leader().await.node.transfer(Some(id)).await.is_err() {}
    })
    .await;
    within(
        "its return",
        leadership.wait_for(|now| matches!(now, Leadership::Leader { .. })),
    )
    .await
    .unwrap();
    old.replica.propose("served".to_owned()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_completes_when_its_caller_is_cancelled() {
    let mut group = Group::new().of_three().await;
    group.start(3).await;
    let options = group.members[&3].options.clone();
    let identity = group
        .step(async |leader| {
            let (name, peer) = (options.name.clone(), options.peer_advertise.clone());
            leader.add_learner(name, peer, String::new()).await
        })
        .await;
    let node = group.members[&3].node.clone();
    // The join has started once the identity is on disk; Raft is not running yet at that point.
    let stored = async {
        while !options.data_dir.join("identity.json").exists() {
            tokio::task::yield_now().await;
        }
    };
    abandon(node.join(identity), stored).await;
    group.propose("for all").await;
    group.everyone_has("for all").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_transfer_fails_steps_down_and_serves_when_a_quorum_is_back() {
    let mut group = Group::new().of_three().await;
    let leader = group.leader().await;
    let (id, node) = (leader.replica.id(), leader.node.clone());
    let others: Vec<usize> = group
        .members
        .iter()
        .filter(|(_, member)| member.replica.id() != id)
        .map(|(number, _)| *number)
        .collect();
    let behind = group.stop(others[0]).await;
    group.propose("missed").await;
    group.step(async |leader| leader.transfer(Some(id)).await).await;
    group.stop(others[1]).await;
    let error = node.transfer(None).await.unwrap_err();
    assert!(
        error.to_string().contains("too few members are reachable"),
        "{error}"
    );
    until("the end of the leadership", || node.status().role != Role::Leader).await;
    group.start_with(others[0], behind).await;
    group.propose("served").await;
    group.everyone_has("missed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_completes_a_joint_consensus() {
    let group = Group::new().of_three().await;
    let raft = &group.leader().await.node.member.running().unwrap().raft;
    let (voters, nodes) = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let nodes: BTreeMap<_, _> = membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
        (membership.voter_ids().collect::<BTreeSet<_>>(), nodes)
    };
    // The membership that a leader leaves behind when it dies in the middle of promoting the third member.
    let former = voters.iter().copied().take(2).collect();
    let half = Membership::new(vec![former, voters], nodes).unwrap();
    let appended = raft
        .append_membership(half, RaftPayload::blank(), [])
        .await
        .unwrap();
    let mut metrics = raft.metrics();
    within("the end of the change", async {
        while metrics.borrow_and_update().membership_config.log_id().as_ref() <= Some(&appended.log_id) {
            metrics.changed().await.unwrap();
        }
    })
    .await;
    let configs = metrics
        .borrow_watched()
        .membership_config
        .membership()
        .get_joint_config()
        .len();
    assert_eq!(configs, 1);
}
