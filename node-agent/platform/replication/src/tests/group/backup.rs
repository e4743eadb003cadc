//! Groups that are restored from another group's backup.

use std::fs;

use super::*;
use crate::Backup;

/// A group without members yet, which will be restored from this backup.
pub(super) fn restored(bytes: &[u8]) -> Group {
    let mut group = Group::new();
    let file = group.directory.path().join("backup");
    fs::write(&file, bytes).unwrap();
    group.restore = Some(RestoreFrom {
        is_optional: false,
        file,
        service: "ledger".to_owned(),
        read: |file, _| Backup::read(file),
    });
    group
}

pub(super) async fn backup(node: &Node, service: &str, at_least: u64) -> Bytes {
    let mut bytes = Vec::new();
    let taken = node.backup(service, at_least).await.unwrap();
    taken.write(&mut bytes).unwrap();
    bytes.into()
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::disallowed_methods, reason = "the test removes its own files")]
async fn a_restored_group_uses_no_number_of_the_old_group() {
    let group = Group::new().of_three().await;
    for line in ["one", "two"] {
        group.propose(line).await;
    }
    group.everyone_has("two").await;
    let leader = group.leader().await.replica.id();
    let follower = group
        .members
        .values()
        .find(|member| member.replica.id() != leader);
    let node = &follower.unwrap().node;
    let at_least = group.leader().await.node.status().applied_index;
    let bytes = backup(node, "ledger", at_least).await;
    group.propose("late").await;
    assert!(Backup::decode(&bytes).unwrap().header.index >= at_least);
    let last = group.leader().await.node.status().applied_index;

    let mut new = restored(&bytes).of_three().await;
    new.propose("three").await;
    new.everyone_has("three").await;
    let successor = new.members[&0].node.status().group_id.unwrap();
    assert!(successor != group.group_id && crate::same_lineage(successor, group.group_id));
    let mut stopped = Vec::new();
    for number in 0..3 {
        let id = new.members[&number].replica.id();
        // The ids are far above the old group's, because other groups may have been restored from the same backup.
        assert!(id > last + 1_000_000, "node id {id} may have been used before");
        stopped.push((number, new.stop(number).await));
    }
    // The backup is needed only for the bootstrap.
    fs::remove_file(new.restore.take().unwrap().file).unwrap();
    for (number, options) in stopped {
        new.start_with(number, options).await;
    }
    new.propose("four").await;
    new.everyone_has("four").await;
    for member in new.members.values() {
        let lines = member.replica.local(|ledger| ledger.lines.clone());
        assert_eq!(lines, ["one", "two", "three", "four"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_backup_is_not_restored_and_says_why() {
    let mut group = Group::new();
    group.start(0).await;
    let node = &group.members[&0].node;
    let error = node.backup("ledger", 0).await.err().unwrap();
    assert!(
        error.to_string().contains("has not joined a group yet"),
        "{error}"
    );
    node.initialize(group.group_id).await.unwrap();
    group.propose("one").await;
    let node = &group.members[&0].node;
    let bytes = backup(node, "ledger", 1).await;
    let mut damaged = bytes.to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let other = backup(node, "other", 1).await;
    for (bytes, words) in [
        (&damaged[..], "the backup is damaged: its checksum does not match"),
        (&bytes[..bytes.len() / 2], "the backup is damaged"),
        (b"", "not a Quorate backup"),
        (&other, "from a other group"),
    ] {
        let mut new = restored(bytes);
        new.start(0).await;
        let error = new.members[&0].node.initialize(new.group_id).await.unwrap_err();
        assert!(error.to_string().contains(words), "{error}");
        assert_eq!(new.members[&0].node.status().node_id, None);
        // With a valid file, the same member can bootstrap the group.
        fs::write(new.restore.clone().unwrap().file, backup(node, "ledger", 1).await).unwrap();
        new.members[&0].node.initialize(new.group_id).await.unwrap();
        new.everyone_has("one").await;
    }
}
