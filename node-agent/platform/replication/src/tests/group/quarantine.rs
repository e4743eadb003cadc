//! Members whose disks were rolled back or copied.

use std::process::Command;

use super::*;
use crate::member::remains::Cause;

fn copy(from: &Path, to: &Path) {
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([from, to])
            .status()
            .unwrap()
            .success()
    );
}

/// The number and the node id of a follower.
pub(super) async fn follower(group: &Group) -> (usize, NodeId) {
    let leader = group.leader().await.replica.id();
    let mut all = group
        .members
        .iter()
        .map(|(number, member)| (*number, member.replica.id()));
    all.find(|(_, id)| *id != leader).unwrap()
}

/// Checks that a member waits with its data, but without its node id.
async fn is_quarantined(member: &Member, why: &str) {
    let status = member.node.status();
    assert_eq!((status.node_id, status.ready), (None, false));
    assert!(
        status.alarm.as_ref().is_some_and(|alarm| alarm.contains(why)),
        "{status:?}"
    );
    let refused = member.node.initialize(Uuid::new_v4()).await.unwrap_err();
    assert!(refused.to_string().contains("does not give up"), "{refused}");
    assert!(member.options.data_dir.join("log").is_dir());
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::disallowed_methods, reason = "the test removes its own files")]
async fn follower_whose_disk_was_rolled_back_is_rebuilt() {
    let mut group = Group::new().of_three().await;
    let (number, id) = follower(&group).await;
    let image = group.directory.path().join("image");
    let options = group.close(number).await;
    copy(&options.data_dir, &image);
    group.start_with(number, options).await;
    group.propose("acknowledged").await;
    within("the acknowledgement", async {
        loop {
            let status = group.leader().await.node.status();
            let member = status.members.iter().find(|member| member.id == id).unwrap();
            if member.matched_index == Some(status.last_log_index) {
                return;
            }
            tokio::task::yield_now().await;
        }
    })
    .await;
    let options = group.stop(number).await;
    std::fs::remove_dir_all(&options.data_dir).unwrap();
    copy(&image, &options.data_dir);

    group.start_with(number, options).await;
    let node = group.members[&number].node.clone();
    assert!(!node.status().ready);
    assert!(
        within("the detection", node.failed())
            .await
            .contains("rolled back")
    );
    drop(node);
    let options = group.stop(number).await;
    group.start_with(number, options).await;
    is_quarantined(&group.members[&number], "rolled back").await;
    group.step(async |leader| leader.remove(id).await).await;
    assert!(group.admit(number).await.node_id > id);
    within("the end of the alarm", async {
        loop {
            let status = group.members[&number].node.status();
            assert_eq!(status.alarm.is_none(), status.ready, "{status:?}");
            if status.ready {
                return;
            }
            tokio::task::yield_now().await;
        }
    })
    .await;
    group.everyone_has("acknowledged").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_of_a_data_directory_is_rebuilt_whether_it_starts_before_or_after_the_original() {
    let mut group = Group::new().of_three().await;
    group.propose("kept").await;
    group.everyone_has("kept").await;
    let (number, id) = follower(&group).await;
    let original = group.close(number).await;
    let (early, late) = (group.options(3), group.options(4));
    copy(&original.data_dir, &early.data_dir);
    copy(&original.data_dir, &late.data_dir);

    // Without the original, this is a member that has moved.
    group.start_with(3, early).await;
    assert_eq!(group.members[&3].replica.id(), id);
    group.start_with(number, original).await;
    let why = within("the detection", group.members[&3].node.failed()).await;
    assert!(why.contains("is a copy"), "{why}");
    group.stop(3).await;

    let refused = Node::start::<Ledger>(late.clone()).await.err().unwrap();
    assert!(refused.0.contains("is a copy"), "{refused}");
    group.start_with(4, late).await;
    is_quarantined(&group.members[&4], "is a copy").await;
    assert!(group.admit(4).await.node_id > id);
    group.propose("later").await;
    group.everyone_has("later").await;
    assert_eq!(group.members[&number].replica.id(), id);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_reaches_itself_at_its_recorded_address_is_no_copy() {
    let mut group = Group::new();
    group.start(0).await;
    let identity = group.members[&0].node.initialize(group.group_id).await.unwrap();
    group.propose("kept").await;
    let mut options = group.stop(0).await;
    let recorded = std::mem::replace(&mut options.peer_advertise, "alias:1".to_owned());
    group.start_with(0, options).await;
    let member = &group.members[&0].node.member;
    assert_eq!(member.yield_to_original(identity, &recorded).await, None);
}

/// Leaves only the leader running, with the only copy of the write `acknowledged`. Returns the stopped members: one that
/// has missed the write, and one whose disk was rolled back.
#[expect(clippy::disallowed_methods, reason = "the test removes its own files")]
async fn roll_back_second_copy(group: &mut Group) -> Vec<(usize, NodeOptions)> {
    group.settle().await;
    let (rolled_back, _) = follower(group).await;
    let image = group.directory.path().join("image");
    let options = group.close(rolled_back).await;
    copy(&options.data_dir, &image);
    let (lagging, _) = follower(group).await;
    group.start_with(rolled_back, options).await;
    group.propose("everywhere").await;
    group.everyone_has("everywhere").await;
    let mut stopped = vec![(lagging, group.stop(lagging).await)];
    group.propose("acknowledged").await;
    let options = group.stop(rolled_back).await;
    std::fs::remove_dir_all(&options.data_dir).unwrap();
    copy(&image, &options.data_dir);
    stopped.push((rolled_back, options));
    stopped
}

#[tokio::test(flavor = "multi_thread")]
async fn member_whose_applied_entry_the_leader_lacks_is_quarantined() {
    let mut group = Group::new().of_three().await;
    let stopped = roll_back_second_copy(&mut group).await;
    let former = *group.members.keys().next().unwrap();
    let options = group.close(former).await;
    for (number, options) in stopped {
        group.start_with(number, options).await;
    }
    group.propose("another history").await;
    group.start_with(former, options).await;
    let why = within("the detection", group.members[&former].node.failed()).await;
    assert!(why.contains("lacks the committed log entry"), "{why}");
    let options = group.stop(former).await;
    group.start_with(former, options).await;
    is_quarantined(&group.members[&former], "differed from the majority's").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolled_back_and_lagging_members_do_not_outvote_the_only_complete_log() {
    let mut group = Group::new().of_three().await;
    let stopped = roll_back_second_copy(&mut group).await;
    let complete = *group.members.keys().next().unwrap();
    let options = group.stop(complete).await;
    group.start_with(complete, options).await;
    for (number, options) in stopped {
        // With this timing, they campaign before the member that has the write.
        group
            .start_with(
                number,
                NodeOptions {
                    timing: Timing::Lan,
                    ..options
                },
            )
            .await;
    }
    group.everyone_has("acknowledged").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rolled_back_member_with_seeds_and_without_a_leader_resumes_its_node_id() {
    // Without one of two voters there is no leader, so the member repairs itself.
    let mut group = Group::new().of_three().await;
    let (third, id) = follower(&group).await;
    group.stop(third).await;
    group.step(async |leader| leader.remove(id).await).await;
    group.propose("kept").await;
    group.everyone_has("kept").await;
    let (intact, _) = follower(&group).await;
    let intact_options = group.close(intact).await;
    let (&number, rolled_back) = group.members.first_key_value().unwrap();
    let identity = rolled_back.node.member.running().unwrap().identity;
    Cause::RolledBack
        .mark(&rolled_back.node.member.data, identity)
        .unwrap();
    let options = group.close(number).await;
    group.start_with(number, options).await;
    let seeds = crate::Seeds::try_new(vec![intact_options.peer_advertise.clone()]).unwrap();
    group.start_with(intact, intact_options).await;
    for member in group.members.values() {
        within("the repair", member.node.find_group(seeds.clone())).await;
    }
    assert_eq!(group.members[&number].replica.id(), identity.node_id);
    group.everyone_has("kept").await;
}
