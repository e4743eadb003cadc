//! Members that find damage while they run.

use super::quarantine::follower;
use super::repair::{LINES, SEGMENT, flip};
use super::*;
use crate::Repaired;
use crate::storage::codec;
use crate::storage::types::EntryPayload;

#[tokio::test(flavor = "multi_thread")]
async fn scrub_rewrites_the_files_of_the_only_member_from_memory() {
    let mut group = Group::with_lines(1).await;
    for (file, text, what) in [
        (SEGMENT, LINES[1], Repaired::Log),
        ("snapshot", LINES[1], Repaired::Snapshot),
        ("identity.json", "1,", Repaired::Identity),
    ] {
        let member = &group.members[&0];
        flip(&member.options, file, text);
        for _ in 0..2 {
            member.node.scrub().await.unwrap();
            assert_eq!(member.node.repairs().count(what), 1, "{file}");
        }
    }
    group.restart(|_, _| {}).await;
    assert_eq!(group.lines().await, LINES);
    assert_eq!(group.members[&0].node.health().alarm(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_with_a_damaged_snapshot_still_fills_a_new_member() {
    let mut group = Group::with_lines(1).await;
    let leader = &group.members[&0];
    // This replaces the log by a snapshot.
    flip(&leader.options, SEGMENT, LINES[0]);
    leader.node.scrub().await.unwrap();
    group.propose("later").await;
    flip(&leader.options, "snapshot", LINES[0]);
    group.start(1).await;
    group.admit(1).await;
    group.everyone_has(LINES[0]).await;
    assert_eq!(group.members[&0].node.repairs().count(Repaired::Snapshot), 1);
}

/// Changes a member's state behind Raft's back.
fn diverge(member: &Member) {
    let applied = &member.node.member.applied;
    let command = codec::proposal(0, &postcard::to_allocvec("wrong").unwrap());
    applied
        .apply(applied.position().0.unwrap(), &EntryPayload::Normal(command))
        .unwrap();
}

async fn compare(group: &Group) {
    within("a comparison", async {
        while !group.leader().await.node.check_states().await {}
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_whose_state_differs_from_the_majority_stops_and_is_rebuilt() {
    for is_leader in [false, true] {
        let mut group = Group::with_lines(3).await;
        let number = if is_leader { 0 } else { follower(&group).await.0 };
        group
            .members
            .values()
            .for_each(|member| member.node.enable_state_checks("same".to_owned()));
        let (wrong, id) = (
            group.members[&number].node.clone(),
            group.members[&number].replica.id(),
        );
        diverge(&group.members[&number]);
        // With a write during each comparison, the members hash their states at a blank entry.
        let comparing = async {
            loop {
                tokio::join!(compare(&group), async {
                    if is_leader {
                        group.propose("busy").await
                    }
                });
            }
        };
        tokio::select! {
            why = within("the detection", wrong.failed()) => assert!(why.contains("differed"), "{why}"),
            () = comparing => {}
        }
        assert_eq!(
            group
                .members
                .values()
                .filter(|member| member.node.needs_restart())
                .count(),
            1
        );
        drop(wrong);
        let options = group.stop(number).await;
        group.start_with(number, options).await;
        group.step(async |leader| leader.remove(id).await).await;
        group.admit(number).await;
        group.everyone_has(LINES[3]).await;
        let rebuilt = &group.members[&number];
        assert!(
            rebuilt
                .replica
                .local(|ledger| ledger.lines.iter().all(|line| line != "wrong"))
        );
        assert_eq!(rebuilt.node.repairs().count(Repaired::State), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn difference_without_a_majority_is_an_alarm_unless_the_builds_differ() {
    for builds in [["old", "new"], ["same", "same"]] {
        let group = Group::with_lines(2).await;
        for (member, build) in group.members.values().zip(builds) {
            member.node.enable_state_checks(build.to_owned());
        }
        diverge(&group.members[&1]);
        compare(&group).await;
        let has_alarm = group
            .members
            .values()
            .any(|member| member.node.health().alarm().is_some());
        assert_eq!(has_alarm, builds[0] == builds[1]);
        assert!(group.members.values().all(|member| !member.node.needs_restart()));
    }
}
