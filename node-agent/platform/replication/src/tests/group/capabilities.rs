//! Members that differ in their timing, and what a group knows about the formats that its members read.

use super::*;
use crate::LOG_FORMAT;

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_is_no_longer_than_the_promises_of_the_followers() {
    let mut group = Group::new();
    group.start(0).await;
    let follower = NodeOptions {
        timing: Timing::Lan,
        ..group.options(1)
    };
    group.start_with(1, follower).await;
    group.members[&0].node.initialize(group.group_id).await.unwrap();
    group.admit(1).await;
    let edge = &group.members[&0];
    let lease = edge.replica.lease();
    let lease_end = within("a lease of the member with `Timing::Edge`", async {
        loop {
            group.propose("renews the lease").await;
            let now = tokio::time::Instant::now();
            // While it was the only voter, its lease lasted a day.
            match lease.remaining() {
                Duration::ZERO => {}
                remaining if remaining > Duration::from_secs(3600) => continue,
                remaining => break now + remaining,
            }
            // On a busy machine the other member may have been elected.
            let leader = group.leader().await;
            leader.node.transfer(Some(edge.replica.id())).await.ok();
        }
    })
    .await;
    let promise = &group.members[&1].node.member.running().unwrap().promise;
    assert!(lease_end < promise.lock().await.until);
}

#[tokio::test(flavor = "multi_thread")]
async fn format_stays_when_all_restart_without_one_member_and_a_new_one_is_unreachable() {
    let mut group = Group::new().of_three().await;
    group.propose("follows the format").await;
    group.everyone_has("follows the format").await;
    let stopped = [group.stop(0).await, group.stop(1).await, group.stop(2).await];
    for (number, options) in stopped.into_iter().enumerate().skip(1) {
        group.start_with(number, options).await;
    }
    assert_eq!(group.leader().await.replica.group_format(), LOG_FORMAT);

    let absent = group.options(3);
    let add = async |leader: &Node| {
        let (name, peer, admin) = (&absent.name, &absent.peer_advertise, &absent.admin_advertise);
        leader
            .add_learner(name.clone(), peer.clone(), admin.clone())
            .await
    };
    group.step(add).await;
    assert_eq!(group.leader().await.replica.group_format(), LOG_FORMAT);
}
